//! The server process that is attacked. It uses the default limits, except for connections, request ids and request bytes.

use std::{
    error::Error,
    io::{self, Read, Write},
    task::{self, Poll},
};

use rpcnet::{
    CacheLimits, Identity, Metadata, Response, Status,
    layer::{AuthorizeLayer, ResponseFuture, RouterService, ServerRequest},
    prelude::*,
};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use crate::{
    event_counter,
    service::{RunningHandlers, TargetHandler, TargetServer, hold_bytes},
};

/// A limit that attackers can reach although most systems limit a process to 1024 open files.
pub(crate) const CONNECTIONS_MAX: usize = 800;

/// A limit for the stored request ids that attackers can reach within a second.
pub(crate) const REQUEST_IDS_MAX: usize = 40_000;

/// A limit for the memory of requests that attackers can reach within a second.
pub(crate) const REQUEST_BYTES_MAX: usize = 256 << 20;

/// The method whose calls wait in a layer forever.
pub(crate) const WAITING_METHOD: &str = "wait_in_layer";

/// The metadata with which the well-behaved client authenticates itself.
const TOKEN: (&str, &str) = ("authorization", "Bearer customer-token");

/// Serves until the standard input is closed. `files_max` limits the number of open files.
pub(crate) fn run(files_max: Option<u64>) -> Result<(), Box<dyn Error>> {
    if let Some(files) = files_max {
        let current = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(files), ..current })?;
    }
    tracing::subscriber::set_global_default(event_counter::EventCounter)?;
    let handlers = RunningHandlers::default();
    report_to_parent(handlers.clone());
    serve(handlers)
}

#[tokio::main]
async fn serve(handlers: RunningHandlers) -> Result<(), Box<dyn Error>> {
    let mut cache_limits = CacheLimits::default();
    cache_limits.entries_max = REQUEST_IDS_MAX;
    // Callers without the token are anonymous. They can call the same methods.
    let authenticate = AuthorizeLayer::new(|request| {
        if request.context().metadata().get(TOKEN.0) == Some(TOKEN.1) {
            request.set_identity(Identity::new("customer"));
        }
        Ok(())
    });
    let server = Server::builder()
        .service(TargetServer::new(TargetHandler(handlers)))
        .register("hold_bytes", hold_bytes)
        .register(WAITING_METHOD, hold_bytes)
        .layer(authenticate)
        .layer(tower::layer::layer_fn(WaitService))
        .request_bytes_max(REQUEST_BYTES_MAX)
        .compression(true)
        .cache_limits(cache_limits)
        .connections_max(CONNECTIONS_MAX)
        .bind("127.0.0.1:0")
        .await?;
    writeln!(io::stdout(), "{}", server.local_addr())?;
    server.serve().await;
    Ok(())
}

/// Keeps the calls of [`WAITING_METHOD`] with their encoded arguments, like a concurrency limit that is reached.
#[derive(Clone)]
struct WaitService(RouterService);

impl tower::Service<ServerRequest> for WaitService {
    type Response = Response;
    type Error = Status;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, cx: &mut task::Context<'_>) -> Poll<Result<(), Status>> {
        self.0.poll_ready(cx)
    }

    fn call(&mut self, request: ServerRequest) -> ResponseFuture {
        if request.method() != WAITING_METHOD {
            return self.0.call(request);
        }
        Box::pin(async {
            let _request = request;
            std::future::pending().await
        })
    }
}

/// Returns the metadata that authenticates the well-behaved client.
pub(crate) fn client_metadata() -> Metadata {
    Metadata::new().with(TOKEN.0, TOKEN.1).expect("a short name and value")
}

/// Writes a report for each byte that the parent sends. Exits when the parent ends, because the system then closes the standard
/// input.
fn report_to_parent(handlers: RunningHandlers) {
    std::thread::spawn(move || {
        let (mut stdin, mut stdout) = (io::stdin().lock(), io::stdout());
        while stdin.read(&mut [0; 1]).is_ok_and(|read| read > 0) {
            let report = format!("{}\n{}", handlers.peak(), event_counter::format_counts());
            if stdout.write_all(report.as_bytes()).and_then(|()| stdout.flush()).is_err() {
                break;
            }
        }
        std::process::exit(0);
    });
}
