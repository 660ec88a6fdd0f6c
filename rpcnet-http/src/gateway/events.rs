//! Sends the items of a stream as server-sent events.

use std::{convert::Infallible, task::Poll, time::Duration};

use axum::response::{
    IntoResponse, Response, Sse,
    sse::{Event, KeepAlive},
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rpcnet::{
    Streaming,
    private::{ResumeMark, hand_over_within},
};

use crate::{connection::ShutdownSignal, dialect::Encoding, failure::Failure};

/// The interval of comments in an idle stream whose client resumes it. The generated clients move after three missing ones.
const RESUMED_KEEPALIVE: Duration = Duration::from_secs(2);

/// Sends each item as an event. The last event is `end` or `error`, so that clients can detect an incomplete stream.
pub(super) fn response(items: Streaming<Bytes>, encoding: Encoding) -> Response {
    response_with(items, encoding, KeepAlive::new())
}

/// Sends a stream whose client resumes it, and hands it over when the port shuts down.
///
/// The port does not resume forwarded streams itself: it would have to keep the items of all its clients.
pub(super) fn resumed_response(
    mut items: Streaming<Bytes>,
    encoding: Encoding,
    shutdown: ShutdownSignal,
) -> Response {
    let mut handover = Box::pin(async move { hand_over_within(shutdown.requested().await).await });
    let items = Streaming::from_results(stream::poll_fn(move |cx| match handover.as_mut().poll(cx) {
        Poll::Ready(status) => Poll::Ready(Some(Err(status))),
        Poll::Pending => items.poll_next_unpin(cx),
    }));

    // The header shows the client that its mark was checked. Earlier releases ignore it.
    let response = response_with(items, encoding, KeepAlive::new().interval(RESUMED_KEEPALIVE));
    ([(ResumeMark::NAME, "accepted")], response).into_response()
}

fn response_with(items: Streaming<Bytes>, encoding: Encoding, keepalive: KeepAlive) -> Response {
    let events = stream::unfold(Some(items), move |items| async move {
        let mut items = items?;
        // In JSON, a line break can only be white space.
        let to_event =
            |item: Bytes| Ok(Event::default().data(encoding.json_text(&item)?.replace(['\r', '\n'], " ")));
        Some(match items.next().await.map(|item| item.and_then(to_event)) {
            Some(Ok(event)) => (event, Some(items)),
            Some(Err(status)) => {
                (Event::default().event("error").data(Failure::from(status).to_json(encoding.dialect)), None)
            }
            None => (Event::default().event("end").data("{}"), None),
        })
    });
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(keepalive);
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], events).into_response()
}
