//! The paths of the HTTP server.

use std::{convert::Infallible, fmt::Display, future::ready, sync::Arc};

use axum::{
    BoxError, Extension, Router,
    body::{Body, HttpBody},
    extract::{Request, State},
    http::{self, HeaderMap, HeaderValue, Method, StatusCode, Uri, header},
    middleware::{Next, from_fn, from_fn_with_state},
    response::{IntoResponse, Response},
    routing::{get, post},
};
use bytes::Bytes;
use futures_util::FutureExt;
use rpcnet::{Code, Executed, Reason, Status, workspace::Verb};
use tower::{Layer, Service, service_fn};
use tower_http::{
    CompressionLevel,
    compression::{
        Compression, Predicate,
        predicate::{NotForContentType, SizeAbove},
    },
    cors::CorsLayer,
};

use crate::{
    access::{AccessPolicy, Caller},
    cors,
    disclosure::Reader,
    failure::Failure,
    gateway::{self, Gateway, Target},
    limits::HttpLimits,
    openapi, page,
    process::{NotReady, Process},
    prometheus,
    rejections::NotRejected,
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
    gateway: Arc<Gateway>,
    router: Router,
    cors: Option<CorsLayer>,
}

impl Routes {
    pub(crate) fn new(process: Arc<Process>, origins: Vec<HeaderValue>, limits: HttpLimits) -> Self {
        let gateway = Gateway::new(&process, limits);
        let router = router(&process, Arc::clone(&gateway));
        let cors = (!origins.is_empty()).then(|| cors::layer(origins));
        Self { process, limits, gateway, router, cors }
    }

    pub(crate) async fn respond<B>(&self, request: http::Request<B>, source: Source) -> Response
    where
        B: HttpBody<Data = Bytes, Error: Into<BoxError>> + Send + Unpin + 'static,
    {
        let mut request = request.map(|body| Body::new(DrainOnDrop::new(body, self.limits.read_timeout)));

        // The authority takes precedence over the header `Host`, which HTTP/2 leaves out (RFC 9113, section 8.3.1).
        if let Some(Ok(host)) = request.uri().authority().map(|authority| authority.as_str().parse()) {
            request.headers_mut().insert(header::HOST, host);
        }
        let may_withhold_body =
            request.version() == http::Version::HTTP_11 && request.headers().contains_key(header::EXPECT);

        let encodings = accepted_encodings(request.headers());

        let mut response = match &self.cors {
            // Outside of the authentication: a preflight has no credentials, and scripts must be able to read a rejection.
            Some(cors) => {
                let routes = service_fn(|request| self.route(request, &source).map(Ok::<_, Infallible>));
                let Ok(response) = Box::pin(cors.layer(routes).call(request)).await;
                response
            }
            None => self.route(request, &source).await,
        };
        if is_worth_compressing().should_compress(&response) {
            response = Box::pin(compress(response, encodings)).await;
        }
        self.process.rejections.handle_response(&response);

        // Without `100 Continue`, the client sends no body. The server would take its next request for that body.
        if may_withhold_body && !response.status().is_success() {
            response.headers_mut().insert(header::CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Passes a request to its handler. Calls skip the router, whose boxed layers and extractors cost as much as a short method.
    async fn route(&self, mut request: Request, source: &Source) -> Response {
        let target = Target::of(request.uri());
        let is_plain_call = target.is_some_and(|target| !target.method.contains('%'));

        // A status runs nothing, so neither its result nor its failure depends on an earlier attempt.
        if target.is_some_and(|target| target.verb == Some(Verb::Status)) {
            gateway::remove_retry_mark(request.headers_mut());
        }

        if request.method() != Method::POST || !is_plain_call {
            request.extensions_mut().insert(source.clone());
            let Ok(response) = Box::pin(self.router.clone().call(request)).await;
            return response;
        }

        let (head, body) = request.into_parts();
        let caller = match admit(&self.process.access, source, &head.uri, &head.headers).await {
            Ok(caller) => caller,
            Err(status) => return refusal(&self.process.access, &head.uri, &head.headers, status),
        };

        let target = Target::of(&head.uri).expect("the path was checked above");
        let response = self.gateway.call(caller, target, &head.headers, body, source.shutdown()).await;
        response.unwrap_or_else(|failure| failure.of_request(&head.headers).into_response())
    }
}

/// Returns the header `Accept-Encoding`, which can have several lines.
fn accepted_encodings(headers: &HeaderMap) -> Option<HeaderValue> {
    let join = |first: HeaderValue, second: HeaderValue| {
        HeaderValue::try_from([first.as_bytes(), b",", second.as_bytes()].concat()).unwrap_or(first)
    };
    headers.get_all(header::ACCEPT_ENCODING).iter().cloned().reduce(join)
}

fn is_worth_compressing() -> impl Predicate {
    // A compressor would hold back events until it has a block of them.
    SizeAbove::new(COMPRESSED_BYTES_MIN).and(NotForContentType::SSE)
}

/// Compresses a response if `encodings` allow it. As a layer around the routes, [`Compression`] would slow down small calls too.
async fn compress(response: Response, encodings: Option<HeaderValue>) -> Response {
    let mut request = http::Request::new(());
    request.headers_mut().extend(encodings.map(|encodings| (header::ACCEPT_ENCODING, encodings)));

    let mut response = Some(response);
    let service =
        service_fn(move |_| ready(Ok::<_, Infallible>(response.take().expect("there is one request"))));
    let mut service =
        Compression::new(service).quality(CompressionLevel::Fastest).compress_when(is_worth_compressing());

    let Ok(response) = service.call(request).await;
    response.map(Body::new)
}

fn router(process: &Arc<Process>, gateway: Arc<Gateway>) -> Router {
    let access = Arc::clone(&process.access);
    let document = get(openapi_document).with_state((Arc::clone(process), access.tokens.is_some()));
    let call = post(gateway::call).with_state(gateway);
    Router::new()
        .route("/", get(page::html))
        .route("/events", get(page::events))
        .route("/metrics", get(metrics))
        .route_layer(from_fn(require_monitoring))
        .route("/api/openapi.json", document)
        .route("/api/{service}/{method}/start", call.clone())
        .route("/api/{service}/{method}/status", call.clone())
        .route("/api/{service}/{method}", call)
        .method_not_allowed_fallback(wrong_method)
        // Applies only to the routes above.
        .route_layer(from_fn_with_state(access, authenticate))
        .route("/livez", get(async |State(process): ProcessState| health(process.check_live().await)))
        .route("/readyz", get(readiness))
        .fallback(unknown_path)
        .with_state(Arc::clone(process))
}

/// Needs no credentials. The program's reason is often the error of a database, so only a reader of error texts gets it.
async fn readiness(
    State(process): ProcessState,
    Extension(source): Extension<Source>,
    headers: HeaderMap,
) -> Response {
    process.has_readiness_probes.get_or_init(|| ());

    let may_read_reason = || {
        let caller = identify(&process.access, &source, &headers);
        caller.is_ok_and(|caller| Reader::new(&process, &caller).may_read_texts(&process))
    };
    match process.check_ready() {
        Err(NotReady::Reported(_)) if !may_read_reason() => health(Err("not ready: the log has the reason")),
        result => health(result),
    }
}

async fn authenticate(
    State(access): State<Arc<AccessPolicy>>,
    Extension(source): Extension<Source>,
    mut request: Request,
    next: Next,
) -> Response {
    match admit(&access, &source, request.uri(), request.headers()).await {
        Ok(caller) => {
            request.extensions_mut().insert(caller);
            next.run(request).await
        }
        Err(status) => refusal(&access, request.uri(), request.headers(), status),
    }
}

async fn require_monitoring(Extension(caller): Extension<Caller>, request: Request, next: Next) -> Response {
    match caller.check_monitoring() {
        Ok(()) => next.run(request).await,
        Err(status) => Failure::from(status).into_response(),
    }
}

/// Authenticates the client of a request, and waits for its turn.
async fn admit(
    access: &AccessPolicy,
    source: &Source,
    uri: &Uri,
    headers: &HeaderMap,
) -> Result<Caller, Status> {
    let caller = identify(access, source, headers)?;

    // The metrics are needed most during an overload.
    let is_urgent = uri.path() == "/metrics";
    source.admit(caller.origin(), is_urgent).await?;
    Ok(caller)
}

fn identify(access: &AccessPolicy, source: &Source, headers: &HeaderMap) -> Result<Caller, Status> {
    let mut caller = match source {
        Source::Application { peer, identity: Some(identity), .. } => {
            access.accept_authenticated(*peer, identity.as_ref())?
        }
        _ => access.authenticate(source.peer(), source.identity(), headers)?,
    };
    caller.arrived_at = source.arrived_at();
    caller.is_mounted = matches!(source, Source::Application { .. });
    Ok(caller)
}

/// Returns the response for an error of [`admit`].
fn refusal(access: &AccessPolicy, uri: &Uri, headers: &HeaderMap, status: Status) -> Response {
    let needs_token = status.code() == Code::Unauthenticated && access.has_tokens();
    let mut response = Failure::from(status).of_request(headers).into_response();

    if needs_token {
        // `Basic` makes a browser ask for the token.
        let challenge = if uri.path() == "/" { r#"Basic realm="RpcNet""# } else { "Bearer" };
        response.headers_mut().insert(header::WWW_AUTHENTICATE, HeaderValue::from_static(challenge));
    }
    response
}

/// Needs no authentication, so the response depends only on the request, and not on the methods that exist.
async fn unknown_path(method: Method, uri: Uri, headers: HeaderMap) -> Response {
    let path = uri.path();
    let all_paths = "use /, /livez, /readyz, /metrics, /api/openapi.json, or POST /api/Service/method, to which a durable method can add /start or /status";

    if path.split('/').nth(1) == Some("api") {
        let message = format!("{path:.256}: unknown path; {all_paths}");
        return Failure::from(Status::new(Reason::UnknownMethod, Executed::No, message)).into_response();
    }

    let is_call = method == Method::POST && path.strip_prefix('/').and_then(Target::parse).is_some();
    if !is_call && path != "/openapi.json" {
        return (StatusCode::NOT_FOUND, format!("unknown path; {all_paths}\n")).into_response();
    }

    let mut message = format!("unknown path; insert /api before {path:.256}: {method} /api{path:.256}\n");
    if is_call && headers.contains_key("idempotency-key") {
        // Stores can have records of this path, which belong to another caller than those under `/api`.
        message += "if an earlier attempt with this `Idempotency-Key` may have run without /api, check its outcome first: \
                    it can run again under /api\n";
    }
    (StatusCode::NOT_FOUND, message).into_response()
}

async fn wrong_method() -> Failure {
    let message = "unsupported HTTP method for this path; use one from the header `Allow`";
    let failure = Failure::from(Status::new(Reason::UndecodableArguments, Executed::No, message));
    failure.with_http_status(StatusCode::METHOD_NOT_ALLOWED)
}

fn health(result: Result<(), impl Display>) -> Response {
    match result {
        Ok(()) => "ok\n".into_response(),
        Err(reason) => {
            (StatusCode::SERVICE_UNAVAILABLE, Extension(NotRejected), format!("{reason}\n")).into_response()
        }
    }
}

async fn metrics(State(process): ProcessState) -> impl IntoResponse {
    ([(header::CONTENT_TYPE, "text/plain; version=0.0.4; charset=utf-8")], prometheus::render(&process).await)
}

async fn openapi_document(State((process, has_tokens)): State<(Arc<Process>, bool)>) -> impl IntoResponse {
    let mut schema = process.forwarded.clone();
    schema.services.extend(process.server_schema().into_owned().services);
    ([(header::CONTENT_TYPE, "application/json")], openapi::document(&schema, has_tokens))
}
