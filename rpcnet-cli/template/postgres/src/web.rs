//! The web front. It has no login yet, so add one before you open its port to the internet.

use api::{OrderError, OrdersClient};
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use rpcnet_app::prelude::*;
use serde::Deserialize;
use tokio::net::TcpListener;

pub(crate) async fn wire(app: App, address: &str) -> rpcnet::Result<App> {
    let listener = TcpListener::bind(address).await;
    let listener = listener
        .map_err(|error| format!("cannot listen on {address}: {error}; change WEB_ADDRESS"))?;
    println!("The web front: http://{}/orders/", listener.local_addr()?);

    let router = router(app.channel());
    Ok(app.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop)))
}

/// Returns the routes, which call the services through `channel`.
pub fn router(channel: AnyChannel) -> Router {
    Router::new().route("/orders/{id}", put(place)).with_state(OrdersClient::new(channel))
}

#[derive(Deserialize)]
struct NewOrder {
    item: String,
}

/// The customer chooses the id, so that a repeated request cannot place a second order.
async fn place(
    State(orders): State<OrdersClient<AnyChannel>>,
    Path(id): Path<Uuid>,
    Json(order): Json<NewOrder>,
) -> Response {
    match orders.place(id, order.item).await {
        Ok(receipt) => Json(receipt).into_response(),
        Err(error) => describe(id, &error).into_response(),
    }
}

/// Only the log gets the cause of an outage, which can name internals.
fn describe(id: Uuid, error: &CallError<OrderError>) -> (StatusCode, String) {
    match error {
        CallError::App(OrderError::UnknownItem) => (StatusCode::NOT_FOUND, error.to_string()),
        CallError::App(OrderError::Declined) => (StatusCode::PAYMENT_REQUIRED, error.to_string()),
        _ if error.reason() == Some(Reason::RequestIdReused) => {
            (StatusCode::CONFLICT, "another order has this id".to_owned())
        }
        _ if error.reason() == Some(Reason::RequestCancelled) => {
            (StatusCode::GONE, "the order was cancelled".to_owned())
        }
        _ => {
            tracing::warn!(%id, %error, "an order has no result yet");
            (StatusCode::SERVICE_UNAVAILABLE, "no result yet; retry with the same id".to_owned())
        }
    }
}
