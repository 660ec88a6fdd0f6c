//! Sends the items of a stream as server-sent events.

use std::convert::Infallible;

use axum::response::{
    IntoResponse, Response, Sse,
    sse::{Event, KeepAlive},
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rpcnet::Streaming;

use crate::{dialect::Encoding, failure::Failure};

/// Sends each item as an event. The last event is `end` or `error`, so that clients can detect an incomplete stream.
pub(super) fn response(items: Streaming<Bytes>, encoding: Encoding) -> Response {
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
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(KeepAlive::new());
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], events).into_response()
}
