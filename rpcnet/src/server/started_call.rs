//! A call after it was dispatched: its response, or the future of it.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::Arc,
    task::{Context as TaskContext, Poll, Waker},
};

use super::{handler::HandlerFuture, router::Route};
use crate::{
    base::{Executed, ResponseKind, Status},
    call::{Context, Response},
    codec::plain_json::ErrorDetails,
    descriptor::MethodLayout,
};

/// A call after it was dispatched.
pub(crate) enum StartedCall {
    Completed(Response),
    /// Dropping the future cancels the call. `may_block` is true if the handler may occupy its thread for long.
    Pending {
        response: HandlerFuture,
        may_block: bool,
        /// The method, if the call was polled already because it is usually fast.
        polled: Option<Arc<Route>>,
    },
}

impl StartedCall {
    /// Polls a call once if its method is usually fast. This saves a task if the call completes.
    #[inline]
    pub(super) fn poll_if_cheap(
        route: &Arc<Route>,
        mut call: impl Future<Output = Result<Response, Status>> + Send + Unpin + 'static,
    ) -> Result<Self, Status> {
        let is_cheap = route.cost.is_cheap();
        if is_cheap
            && let Poll::Ready(result) = Pin::new(&mut call).poll(&mut TaskContext::from_waker(Waker::noop()))
        {
            return result.map(Self::Completed);
        }

        let polled = is_cheap.then(|| Arc::clone(route));
        Ok(Self::Pending { response: Box::pin(call), may_block: route.cost.may_block(), polled })
    }

    /// Ends a pending call with the status of `timeout`, if that completes first.
    pub(super) fn fail_at(&mut self, timeout: impl Future<Output = Status> + Send + 'static) {
        self.wrap_pending(|call| async move {
            tokio::select! {
                biased;
                result = call => result,
                status = timeout => Err(status),
            }
        });
    }

    /// Appends the [`ErrorDetails`] to an error of the method. Layers and records get the error without them.
    pub(super) fn add_error_details(&mut self, layout: &'static MethodLayout, context: Context) {
        let add = move |response: &mut Response| {
            if response.kind == ResponseKind::Ok {
                return;
            }

            let read_status = || layout.http_status.get()?(&layout.err, &response.payload);
            let http_status = catch_unwind(AssertUnwindSafe(read_status)).ok().flatten();
            let executed = if context.is_marked_not_executed() { Executed::No } else { Executed::Yes };
            let details = ErrorDetails { http_status, executed };
            response.payload = details.append_to(std::mem::take(&mut response.payload));
        };

        match self {
            Self::Completed(response) => add(response),
            Self::Pending { .. } => self.wrap_pending(|call| async move {
                let mut response = call.await?;
                add(&mut response);
                Ok(response)
            }),
        }
    }

    /// Replaces the future of a pending call by one that contains it.
    pub(super) fn wrap_pending<F>(&mut self, wrap: impl FnOnce(HandlerFuture) -> F)
    where
        F: Future<Output = Result<Response, Status>> + Send + 'static,
    {
        if let Self::Pending { response, .. } = self {
            let call = std::mem::replace(response, Box::pin(std::future::pending()));
            *response = Box::pin(wrap(call));
        }
    }

    /// Waits for the response.
    pub(crate) async fn response(self) -> Result<Response, Status> {
        match self {
            Self::Completed(response) => Ok(response),
            Self::Pending { response, .. } => response.await,
        }
    }
}
