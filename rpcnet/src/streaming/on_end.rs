//! Reports the end of a stream.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;

use super::{ItemSource, PollFill, Streaming};
use crate::{base::Status, wire::flow_control::ItemQueue};

#[derive(Debug, Clone, Copy)]
pub(crate) enum StreamEnd<'a> {
    Complete,
    Failed(&'a Status),
    Dropped,
}

impl Streaming<Bytes> {
    /// Calls `report` once, when the stream ends or is dropped.
    pub(crate) fn on_end(self, report: impl FnOnce(StreamEnd<'_>) + Send + Unpin + 'static) -> Self {
        Self::from_source(OnEnd { items: self, report: Some(report) })
    }
}

struct OnEnd<F: FnOnce(StreamEnd<'_>)> {
    items: Streaming<Bytes>,
    report: Option<F>,
}

impl<F: FnOnce(StreamEnd<'_>)> OnEnd<F> {
    fn handle_end(&mut self, error: Option<&Status>) {
        if let Some(report) = self.report.take() {
            report(error.map_or(StreamEnd::Complete, StreamEnd::Failed));
        }
    }
}

impl<F: FnOnce(StreamEnd<'_>) + Send + Unpin> ItemSource<Bytes> for OnEnd<F> {
    fn poll_item(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let item = ready!(Pin::new(&mut self.items).poll_next(cx));
        match &item {
            Some(Ok(_)) => {}
            Some(Err(status)) => self.handle_end(Some(status)),
            None => self.handle_end(None),
        }
        Poll::Ready(item)
    }

    fn poll_fill(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        let end = ready!(self.items.poll_fill(cx, queue, bytes));
        if let Some(end) = &end {
            self.handle_end(end.as_ref().err());
        }
        Poll::Ready(end)
    }

    fn len_hint(&self) -> (usize, Option<usize>) {
        self.items.size_hint()
    }

    fn interruption(&self) -> Option<Status> {
        self.items.interruption()
    }
}

impl<F: FnOnce(StreamEnd<'_>)> Drop for OnEnd<F> {
    fn drop(&mut self) {
        if let Some(report) = self.report.take() {
            report(StreamEnd::Dropped);
        }
    }
}
