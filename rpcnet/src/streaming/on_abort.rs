//! Reports a stream that ends before it is complete.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
};

use bytes::Bytes;
use futures_core::Stream;

use super::{ItemSource, PollFill, Streaming};
use crate::{base::Status, wire::flow_control::ItemQueue};

impl Streaming<Bytes> {
    /// Calls `report` with the error of the stream, or with `None` if the stream is dropped before its end.
    pub(crate) fn on_abort(self, report: impl FnOnce(Option<&Status>) + Send + Unpin + 'static) -> Self {
        Self::from_source(OnAbort { items: self, report: Some(report) })
    }
}

struct OnAbort<F: FnOnce(Option<&Status>)> {
    items: Streaming<Bytes>,
    report: Option<F>,
}

impl<F: FnOnce(Option<&Status>)> OnAbort<F> {
    fn handle_end(&mut self, error: Option<&Status>) {
        if let Some(report) = self.report.take().filter(|_| error.is_some()) {
            report(error);
        }
    }
}

impl<F: FnOnce(Option<&Status>) + Send + Unpin> ItemSource<Bytes> for OnAbort<F> {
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

impl<F: FnOnce(Option<&Status>)> Drop for OnAbort<F> {
    fn drop(&mut self) {
        if let Some(report) = self.report.take() {
            report(None);
        }
    }
}
