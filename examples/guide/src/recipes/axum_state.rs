//! A web server that calls a service: the handlers of axum share one client.

use axum::{
    Router,
    extract::{Path, State},
    http::StatusCode,
    routing::get,
};
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum PriceError {
    #[error("unknown product: {0}")]
    UnknownProduct(String),
}

#[rpc_trait]
trait Prices {
    /// Returns the price of a product in cents.
    #[rpc(read)]
    async fn price(&self, product: String) -> Result<u64, PriceError>;
}

// ANCHOR: router
/// Shared by all handlers. axum clones it for each request, and clones of the client share their connections.
#[derive(Clone)]
struct AppState {
    prices: PricesClient<AnyChannel>,
}

async fn get_price(
    State(state): State<AppState>,
    Path(product): Path<String>,
) -> Result<String, (StatusCode, String)> {
    match state.prices.price(product).await {
        Ok(cents) => Ok(cents.to_string()),
        Err(CallError::App(error @ PriceError::UnknownProduct(_))) => {
            Err((StatusCode::NOT_FOUND, error.to_string()))
        }
        // The message of a status names workers and their addresses, so only the log has it.
        Err(CallError::Status(status) | CallError::OutcomeUnknown(status)) => {
            Err((rpcnet_app::http::status_code(&status), status.code().to_string()))
        }
    }
}

/// Creates the routes. `channel` is `app.channel()`.
fn router(channel: AnyChannel) -> Router {
    let state = AppState { prices: PricesClient::new(channel) };
    Router::new().route("/prices/{product}", get(get_price)).with_state(state)
}
// ANCHOR_END: router

struct PriceList;

impl Prices for PriceList {
    async fn price(&self, product: String) -> Result<u64, PriceError> {
        if product == "lamp" { Ok(4_900) } else { Err(PriceError::UnknownProduct(product)) }
    }
}

async fn request(router: &mut Router, path: &str) -> (StatusCode, String) {
    let request = axum::http::Request::get(path).body(axum::body::Body::empty()).unwrap();
    let response = tower::Service::call(router, request).await.unwrap();
    let status = response.status();
    let body = axum::body::to_bytes(response.into_body(), 1024).await.unwrap();
    (status, String::from_utf8(body.to_vec()).unwrap())
}

#[tokio::test]
async fn http_handlers_call_the_service() -> rpcnet::Result<()> {
    let mut router = router(AnyChannel::new(rpcnet::InProcessChannel::new(PricesServer::new(PriceList))?));
    assert_eq!(request(&mut router, "/prices/lamp").await, (StatusCode::OK, "4900".to_owned()));
    let not_found = (StatusCode::NOT_FOUND, "unknown product: sofa".to_owned());
    assert_eq!(request(&mut router, "/prices/sofa").await, not_found);
    Ok(())
}

#[tokio::test]
async fn http_handlers_report_a_failed_call() {
    let mut router = router(AnyChannel::new(super::mocks::Overloaded));
    assert_eq!(request(&mut router, "/prices/lamp").await.0, StatusCode::TOO_MANY_REQUESTS);
}
