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
    if id.is_nil() || id.is_max() {
        return (StatusCode::BAD_REQUEST, "the id must be a random UUID").into_response();
    }

    match orders.place(id, order.item).await {
        Ok(receipt) => Json(receipt).into_response(),
        Err(error) => describe(id, &error).into_response(),
    }
}

/// Only the status 503 asks for a retry. Only the log gets a cause that can name internals.
fn describe(id: Uuid, error: &CallError<OrderError>) -> (StatusCode, String) {
    let status = match error {
        // No `_` here, so that the compiler asks for the status of each new variant.
        CallError::App(error) => match error {
            OrderError::UnknownItem => StatusCode::NOT_FOUND,
            OrderError::Declined => StatusCode::PAYMENT_REQUIRED,
            OrderError::IdReused => StatusCode::CONFLICT,
            OrderError::Cancelled => StatusCode::GONE,
            OrderError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        },
        CallError::Status(status) | CallError::OutcomeUnknown(status) => match status.reason() {
            Reason::RequestIdReused => StatusCode::CONFLICT,
            Reason::RequestCancelled => StatusCode::GONE,
            Reason::MessageTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
            Reason::AlreadyCompleted
            | Reason::PermissionDenied
            | Reason::Unauthenticated
            | Reason::UndecodableArguments
            | Reason::Unencodable => StatusCode::INTERNAL_SERVER_ERROR,
            // Outages, and versions that differ during a deployment.
            _ => StatusCode::SERVICE_UNAVAILABLE,
        },
    };

    if status.is_server_error() {
        tracing::warn!(%id, %error, "an order has no result");
    }
    let text = match (status, error) {
        (StatusCode::SERVICE_UNAVAILABLE, _) => "no result yet; retry with the same id".to_owned(),
        (StatusCode::GONE, _) => OrderError::Cancelled.to_string(),
        (_, CallError::App(error)) => error.to_string(),
        _ => status.to_string(),
    };
    (status, text)
}
