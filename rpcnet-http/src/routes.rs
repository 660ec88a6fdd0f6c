//! The paths of the HTTP server.

use std::{fmt::Display, sync::Arc};

use axum::{
    Extension, Router,
    extract::{Request, State},
    http::{HeaderValue, StatusCode, header},
    middleware::{Next, from_fn_with_state, map_response_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use rpcnet::Code;

use crate::{
    access::AccessPolicy,
    dialect::Dialect,
    failure::Failure,
    gateway::{self, Gateway},
    listener::Connection,
    openapi, page,
    process::Process,
    prometheus,
};

type ProcessState = State<Arc<Process>>;

pub(crate) fn router(process: &Arc<Process>) -> Router {
    let access = Arc::clone(&process.access);
    let not_found =
        "unknown path; use /, /livez, /readyz, /metrics, /openapi.json, or POST /Service/method\n";
    let call = post(gateway::call).with_state(Gateway::new(process));
    let document = get(openapi_document).with_state((Arc::clone(process), access.tokens.is_some()));
    Router::new()
        .route("/", get(page::html))
        .route("/events", get(page::events))
        .route("/metrics", get(metrics))
        .route("/openapi.json", document.clone())
        .route("/api/openapi.json", document)
        .route("/{service}/{method}", call.clone())
        .route("/api/{service}/{method}", call)
        // Applies only to the routes above.
        .route_layer(from_fn_with_state(access, authenticate))
        .route("/livez", get(async |State(process): ProcessState| health(process.check_live().await)))
        .route("/readyz", get(async |State(process): ProcessState| health(process.check_ready())))
        .fallback((StatusCode::NOT_FOUND, not_found))
        .layer(map_response_with_state(Arc::clone(process), close_unless_ready))
        .with_state(Arc::clone(process))
}

async fn authenticate(
    State(access): State<Arc<AccessPolicy>>,
    Extension(connection): Extension<Arc<Connection>>,
    dialect: Dialect,
    mut request: Request,
    next: Next,
) -> Response {
    let caller = access.authenticate(connection.peer, connection.identity.as_ref(), request.headers());
    // The metrics are needed most during an overload. Their connection is then not admitted, so a new one can replace it.
    let admit = |caller| match connection.admit() {
        Err(status) if request.uri().path() != "/metrics" => Err(status),
        _ => Ok(caller),
    };
    match caller.and_then(admit) {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(status) if status.code() == Code::Unauthenticated && access.tokens.is_some() => {
            // `Basic` makes a browser ask for the token.
            let challenge = if request.uri().path() == "/" { r#"Basic realm="RpcNet""# } else { "Bearer" };
            (
                [(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge))],
                Failure::from(status).into_response(dialect),
            )
                .into_response()
        }
        Err(status) => Failure::from(status).into_response(dialect),
    }
}

/// Closes the connection after the response if the process is not ready. A TCP load balancer cannot move an open connection, so the
/// client would otherwise keep using this server until it rejects calls.
async fn close_unless_ready(State(process): ProcessState, mut response: Response) -> Response {
    if process.check_ready().is_err() {
        response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
    }
    response
}

fn health(result: Result<(), impl Display>) -> (StatusCode, String) {
    match result {
        Ok(()) => (StatusCode::OK, "ok\n".to_owned()),
        Err(reason) => (StatusCode::SERVICE_UNAVAILABLE, format!("{reason}\n")),
    }
}

async fn metrics(State(process): ProcessState) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], prometheus::render(&process).await)
}

async fn openapi_document(
    State((process, has_tokens)): State<(Arc<Process>, bool)>,
    dialect: Dialect,
) -> impl IntoResponse {
    let mut schema = process.forwarded.clone().unwrap_or_default();
    schema.services.extend(process.server_schema().into_owned().services);
    ([(header::CONTENT_TYPE, "application/json")], openapi::document(&schema, has_tokens, dialect))
}
