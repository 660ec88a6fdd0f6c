//! Sends a call to a worker of the cluster.

use std::{task::Poll, time::Duration};

use axum::http::header;
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rpcnet::{
    CallInvoker, CallOptions, Executed, Metadata, Reason, Request, Response, Status, Streaming,
    metrics::CallTimer, workspace::HttpCaller,
};
use rpcnet_cluster::ResilientClient;
use tokio::time::Instant;

use super::headers::invalid_metadata;
use crate::access::Caller;

/// The shortest timeout with which a call is forwarded for a timeout in the headers. A timeout counts as a failure of the
/// worker, so a shorter one would eject healthy workers. The gateway enforces a shorter timeout by cancelling the call.
const FORWARDED_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// Forwards and measures a call. `caller_timeout` is the timeout in the headers.
pub(super) async fn invoke(
    client: &ResilientClient,
    caller: &Caller,
    mut request: Request,
    caller_timeout: Option<Duration>,
) -> Result<Response, Status> {
    let metadata = forwarded_metadata(&request, caller, client)?;
    request.options = request.options.metadata(metadata).origin(caller.origin());

    // The timer needs the deadline of a stream.
    let mut measured = Request::untyped(&request.name, Bytes::new(), CallOptions::new());
    if request.streaming {
        measured.streaming = true;
        measured.options = request.options.clone().or(&client.default_options());
    }

    let mut timer = CallTimer::start(&mut measured, Instant::now());
    let mut result = forward(client, Request { measure: false, ..request }, caller_timeout).await;
    timer.finish_and_watch(&mut result);
    result
}

pub(super) fn has_token(client: &ResilientClient) -> bool {
    let options = client.default_options();
    options.get_metadata().is_some_and(|metadata| metadata.get(header::AUTHORIZATION.as_str()).is_some())
}

/// Returns the metadata of a request without the token of this port. The metadata of `client`, such as its own token, has priority,
/// but cannot name the HTTP client.
fn forwarded_metadata(
    request: &Request,
    caller: &Caller,
    client: &ResilientClient,
) -> Result<Metadata, Status> {
    let (options, defaults) = (&request.options, client.default_options());
    let [from_caller, from_client] =
        [options, &defaults].map(|options| options.get_metadata().into_iter().flat_map(Metadata::iter));
    from_caller
        .filter(|(name, _)| !(caller.has_token && *name == header::AUTHORIZATION))
        .chain(from_client.filter(|(name, _)| *name != HttpCaller::METADATA_NAME))
        .try_fold(Metadata::new(), |metadata, (name, value)| metadata.with(name, value))
        .map_err(|error| invalid_metadata(&request.name, &error))
}

/// Sends a call to the cluster, and applies [`FORWARDED_TIMEOUT_MIN`] to it and to its stream.
async fn forward(
    client: &ResilientClient,
    mut request: Request,
    caller_timeout: Option<Duration>,
) -> Result<Response, Status> {
    let Some(timeout) =
        caller_timeout.filter(|timeout| !timeout.is_zero() && *timeout < FORWARDED_TIMEOUT_MIN)
    else {
        return client.invoke(request).await;
    };
    request.options = request.options.timeout(FORWARDED_TIMEOUT_MIN);

    let name = request.name.clone();
    let timed_out = move |failure: &str| {
        let message = format!("{name}: {failure} within {timeout:?}, the timeout in the headers");
        Status::new(Reason::DeadlineExceeded, Executed::Unknown, message)
    };

    let mut timer = Box::pin(tokio::time::sleep(timeout));
    let response = tokio::select! {
        // If the runtime was blocked and both timeouts have passed, the call must still be cancelled.
        biased;
        () = &mut timer => return Err(timed_out("no response")),
        result = client.invoke(request) => result?,
    };

    let items = response.items.map(|mut items| {
        Streaming::from_results(stream::poll_fn(move |cx| match timer.as_mut().poll(cx) {
            Poll::Ready(()) => Poll::Ready(Some(Err(timed_out("the stream was not complete")))),
            Poll::Pending => items.poll_next_unpin(cx),
        }))
    });
    Ok(Response { items, ..response })
}
