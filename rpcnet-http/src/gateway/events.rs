//! Sends the items of a stream as server-sent events.

use std::{convert::Infallible, task::Poll, time::Duration};

use axum::{
    http::HeaderMap,
    response::{
        IntoResponse, Response, Sse,
        sse::{Event, KeepAlive},
    },
};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use rpcnet::{
    Executed, Reason, Status, Streaming,
    workspace::{ResumeMark, hand_over_within},
};

use crate::{connection::ShutdownSignal, disclosure::Recipient, encoding::Encoding, failure::Failure};

/// The interval of comments in an idle stream whose client resumes it. The generated clients move after three missing ones.
const RESUMED_KEEPALIVE: Duration = Duration::from_secs(2);

/// Sends each item as an event. The last event is `end` or `error`, so that clients can detect an incomplete stream.
pub(super) fn response(items: Streaming<Bytes>, encoding: Encoding, recipient: Recipient) -> Response {
    response_with(item_events(items, encoding, recipient), KeepAlive::new())
}

/// Sends a stream whose client resumes it, with the events `position` and `move`. Hands it over at the end of a shutdown.
///
/// The port does not resume forwarded streams itself: it would have to keep the items of all its clients.
pub(super) fn resumed_response(
    mut items: Streaming<Bytes>,
    position: &Bytes,
    mark: ResumeMark,
    encoding: Encoding,
    recipient: Recipient,
    shutdown: ShutdownSignal,
) -> Result<Response, Failure> {
    let position =
        (!position.is_empty()).then(|| with_data(Event::default().event("position"), position, encoding));
    let position = position.transpose().map_err(|status| recipient.call_failure(status))?;
    let mut moves = Box::pin(move_events(mark, shutdown.clone()));

    let mut handover = Box::pin(async move { hand_over_within(shutdown.requested().await).await });
    let items = Streaming::from_results(stream::poll_fn(move |cx| match handover.as_mut().poll(cx) {
        Poll::Ready(status) => Poll::Ready(Some(Err(status))),
        Poll::Pending => items.poll_next_unpin(cx),
    }));

    let mut items = Box::pin(item_events(items, encoding, recipient));
    let events = stream::poll_fn(move |cx| match moves.poll_next_unpin(cx) {
        Poll::Pending => items.poll_next_unpin(cx),
        event @ Poll::Ready(_) => event,
    });
    let events = stream::iter(position).chain(events);

    // The header shows the client that its mark was checked. A proxy can have dropped the mark.
    let response = response_with(events, KeepAlive::new().interval(RESUMED_KEEPALIVE));
    Ok(([(ResumeMark::NAME, "accepted")], response).into_response())
}

/// Refuses the continuation of a stream that still works, if it would have to move again. The port accepts that of a broken stream.
pub(super) fn check_move(mark: &ResumeMark, headers: &HeaderMap, executed: Executed) -> Result<(), Status> {
    if headers.contains_key("rpcnet-move") && mark.should_move() {
        let message =
            "the node or its worker is not ready or is shutting down; keep the stream, or try another node";
        return Err(Status::new(Reason::Draining, executed, message).with_retry_after(RESUMED_KEEPALIVE));
    }
    Ok(())
}

/// Asks the client repeatedly to try a continuation. The event has no data, so other readers of events ignore it.
fn move_events(mark: ResumeMark, shutdown: ShutdownSignal) -> impl Stream<Item = Event> {
    let should_move = move || shutdown.is_requested() || mark.should_move();

    let checks = stream::repeat(RESUMED_KEEPALIVE).then(tokio::time::sleep);
    checks.filter_map(move |()| std::future::ready(should_move().then(|| Event::default().event("move"))))
}

fn with_data(event: Event, item: &Bytes, encoding: Encoding) -> Result<Event, Status> {
    // In JSON, a line break can only be white space.
    Ok(event.data(encoding.json_text(item)?.replace(['\r', '\n'], " ")))
}

fn item_events(
    items: Streaming<Bytes>,
    encoding: Encoding,
    recipient: Recipient,
) -> impl Stream<Item = Event> {
    stream::unfold(Some((items, recipient)), move |open| async move {
        let (mut items, recipient) = open?;
        Some(match items.next().await.map(|item| with_data(Event::default(), &item?, encoding)) {
            Some(Ok(event)) => (event, Some((items, recipient))),
            Some(Err(status)) => {
                (Event::default().event("error").data(recipient.stream_failure(status).to_json()), None)
            }
            None => (Event::default().event("end").data("{}"), None),
        })
    })
}

fn response_with(events: impl Stream<Item = Event> + Send + 'static, keepalive: KeepAlive) -> Response {
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(keepalive);
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], events).into_response()
}
