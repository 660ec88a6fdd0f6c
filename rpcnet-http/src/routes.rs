//! The paths of the HTTP server.

use std::{fmt::Display, sync::Arc};

use axum::{
    BoxError, Extension, Router,
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{self, HeaderValue, StatusCode, Uri, header},
    middleware::{Next, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bytes::Bytes;
use rpcnet::{Code, Executed, Reason, Status};
use tower::Service;
use tower_http::{
    CompressionLevel,
    compression::{
        Compression, Predicate,
        predicate::{NotForContentType, SizeAbove},
    },
};

use crate::{
    access::AccessPolicy,
    cors,
    dialect::Dialect,
    failure::Failure,
    gateway::{self, Gateway},
    limits::HttpLimits,
    openapi, page,
    process::Process,
    prometheus,
    source::Source,
    unread_body::DrainOnDrop,
};

/// The size from which a response is compressed. A smaller one fits into one packet anyway.
const COMPRESSED_BYTES_MIN: u16 = 1024;

type ProcessState = State<Arc<Process>>;

/// Responds to the requests of the port, and to those of an application that mounts the paths.
#[derive(Debug)]
pub(crate) struct Routes {
    pub(crate) process: Arc<Process>,
    pub(crate) limits: HttpLimits,
    router: Router,
}

impl Routes {
    pub(crate) fn new(process: Arc<Process>, origins: Vec<HeaderValue>, limits: HttpLimits) -> Self {
        let mut router = router(&process, limits);
        if !origins.is_empty() {
            // Outside of the authentication: a preflight has no credentials, and scripts must be able to read a rejection.
            router = router.layer(cors::layer(origins));
        }
        Self { process, limits, router }
    }

    pub(crate) async fn respond<B>(&self, request: http::Request<B>, source: Source) -> Response
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    {
        let mut request = request.map(|body| DrainOnDrop::new(body, self.limits.read_timeout));
        request.extensions_mut().insert(source);

        // The authority takes precedence over the header `Host`, which HTTP/2 leaves out (RFC 9113, section 8.3.1).
        if let Some(Ok(host)) = request.uri().authority().map(|authority| authority.as_str().parse()) {
            request.headers_mut().insert(header::HOST, host);
        }
        let may_withhold_body =
            request.version() == http::Version::HTTP_11 && request.headers().contains_key(header::EXPECT);

        // A compressor would hold back events until it has a block of them.
        let is_compressed = SizeAbove::new(COMPRESSED_BYTES_MIN).and(NotForContentType::SSE);
        let mut service = Compression::new(self.router.clone())
            .quality(CompressionLevel::Fastest)
            .compress_when(is_compressed);
        let Ok(mut response) = service.call(request).await;

        // Without `100 Continue`, the client sends no body. The server would take its next request for that body.
        if may_withhold_body && !response.status().is_success() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response.map(Body::new)
    }
}

fn router(process: &Arc<Process>, limits: HttpLimits) -> Router {
    let access = Arc::clone(&process.access);
    let document = get(openapi_document).with_state((Arc::clone(process), access.tokens.is_some()));
    let call = post(gateway::call).with_state(Gateway::new(process, limits));
    Router::new()
        .route("/", get(page::html))
        .route("/events", get(page::events))
        .route("/metrics", get(metrics))
        .route("/openapi.json", document.clone())
        .route("/api/openapi.json", document)
        .route("/{service}/{method}", call.clone())
        .route("/api/{service}/{method}", call)
        .method_not_allowed_fallback(wrong_method)
        // Applies only to the routes above.
        .route_layer(from_fn_with_state(access, authenticate))
        .route("/livez", get(async |State(process): ProcessState| health(process.check_live().await)))
        .route("/readyz", get(async |State(process): ProcessState| health(process.check_ready())))
        .fallback(unknown_path)
        .with_state(Arc::clone(process))
}

async fn authenticate(
    State(access): State<Arc<AccessPolicy>>,
    Extension(source): Extension<Source>,
    dialect: Dialect,
    mut request: Request,
    next: Next,
) -> Response {
    let mut caller = access.authenticate(source.peer(), source.identity(), request.headers());
    if caller.is_ok() {
        // The metrics are needed most during an overload.
        let is_urgent = request.uri().path() == "/metrics";
        caller = source.admit(is_urgent).await.and(caller);
    }

    match caller {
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

async fn unknown_path(uri: Uri) -> Response {
    let message =
        "unknown path; use /, /livez, /readyz, /metrics, /api/openapi.json, or POST /api/Service/method";
    if uri.path().split('/').nth(1) == Some("api") {
        return Failure::from(Status::new(Reason::UnknownMethod, Executed::No, message))
            .into_response(Dialect::Plain);
    }
    (StatusCode::NOT_FOUND, format!("{message}\n")).into_response()
}

async fn wrong_method(dialect: Dialect) -> Response {
    let status = StatusCode::METHOD_NOT_ALLOWED;
    match dialect {
        Dialect::Connect => status.into_response(),
        Dialect::Plain => {
            let message = "unsupported HTTP method for this path; use one from the header `Allow`";
            let failure = Failure::from(Status::new(Reason::UndecodableArguments, Executed::No, message));
            failure.with_http_status(status).into_response(dialect)
        }
    }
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
