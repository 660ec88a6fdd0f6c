//! The web front. It has no login yet, so add one before you open its port to the internet.

use std::time::Duration;

use api::OrdersClient;
use axum::{
    Json, Router,
    extract::{Path, State},
    http::StatusCode,
    response::{IntoResponse, Response},
    routing::put,
};
use rpcnet::RequestStatus;
use rpcnet_app::prelude::*;
use serde::Deserialize;
use tokio::net::TcpListener;

/// The time for which a request for the status waits while its order is open.
const STATUS_WAIT: Duration = Duration::from_secs(5);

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
    let orders = OrdersClient::new(channel);
    Router::new().route("/orders/{id}", put(place).get(status)).with_state(orders)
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
    match orders.start().place(id, order.item).await {
        Ok(()) => StatusCode::ACCEPTED.into_response(),
        Err(error) => describe(id, &error),
    }
}

async fn status(State(orders): State<OrdersClient<AnyChannel>>, Path(id): Path<Uuid>) -> Response {
    match orders.status_within(STATUS_WAIT).place(id).await {
        Ok(status @ RequestStatus::Unknown) => {
            (StatusCode::NOT_FOUND, Json(status)).into_response()
        }
        Ok(status) => Json(status).into_response(),
        Err(error) => describe(id, &error),
    }
}

/// Only the status 503 asks for a retry. Only the log gets the cause, which can name internals.
fn describe(id: Uuid, error: &CallError) -> Response {
    let (status, text) = match error.reason() {
        _ if id.is_nil() || id.is_max() => {
            (StatusCode::BAD_REQUEST, "the id must be a random UUID")
        }
        Some(Reason::RequestIdReused) => (StatusCode::CONFLICT, "another order has this id"),
        Some(Reason::MessageTooLarge) => (StatusCode::PAYLOAD_TOO_LARGE, "the order is too large"),
        Some(
            Reason::AlreadyCompleted
            | Reason::PermissionDenied
            | Reason::Unauthenticated
            | Reason::UndecodableArguments,
        ) => (StatusCode::INTERNAL_SERVER_ERROR, "internal error"),
        // Outages, and versions that differ during a deployment.
        _ => (StatusCode::SERVICE_UNAVAILABLE, "retry with the same id"),
    };

    if status.is_server_error() {
        tracing::warn!(%id, %error, "a call of Orders has failed");
    }
    (status, text).into_response()
}
