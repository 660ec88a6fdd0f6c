//! A call as the layers of a client see it.

use std::sync::OnceLock;

use tokio::time::Instant;

use crate::{
    base::Metadata,
    call::{CallOptions, DeadlineOrigin, ExecutionTracker, Request},
    telemetry::span::Destination,
};

/// A call that passes through the layers of a client.
///
/// A layer can change it, pass it on or drop it, but not create one: this is how RpcNet knows [whether the call was passed
/// on](super#errors-of-layers).
#[derive(Debug)]
pub struct ClientRequest {
    /// Can have attachments, which the code of users must not see.
    pub(super) request: Request,
    /// A copy without attachments, once a layer has read the request.
    whole: OnceLock<Box<Request>>,
    deadline: Option<Instant>,
    pub(super) deadline_origin: DeadlineOrigin,
    pub(super) destination: Destination,
    pub(super) tracker: ExecutionTracker,
}

impl ClientRequest {
    /// Determines the deadline, the trace and the priority of the call. They can come from the context of the current task, and a layer may
    /// move the call to another task.
    pub(super) fn new(mut request: Request, defaults: &CallOptions, destination: Destination) -> Self {
        // A copy would lack the stream.
        if request.items.is_some() {
            request.make_contiguous();
        }

        request.options = request.options.or(defaults);
        request.options.capture_trace();
        request.options.capture_queue_terms(request.method_priority());
        let (deadline, deadline_origin) = request.deadline_with_origin(Instant::now().into_std());
        let tracker = ExecutionTracker::new(Some(request.name.clone()));
        let deadline = deadline.map(Instant::from_std);
        Self { request, whole: OnceLock::new(), deadline, deadline_origin, destination, tracker }
    }

    /// Returns the encoded call. This copies the large `Bytes` of its arguments once.
    pub fn request(&self) -> &Request {
        if self.request.arguments().attachments.is_empty() {
            return &self.request;
        }

        self.whole.get_or_init(|| {
            let mut whole = self.request.clone_without_items();
            whole.make_contiguous();
            Box::new(whole)
        })
    }

    /// Returns the encoded call, to change it. A layer can also replace the client's stream.
    pub fn request_mut(&mut self) -> &mut Request {
        self.keep_whole();
        self.request.make_contiguous();
        &mut self.request
    }

    pub(super) fn options_mut(&mut self) -> &mut CallOptions {
        self.keep_whole();
        &mut self.request.options
    }

    /// Continues with the copy that a layer has read, because a change would outdate it.
    fn keep_whole(&mut self) {
        if let Some(whole) = self.whole.take() {
            self.request = *whole;
        }
    }

    /// Returns the metadata that is sent with the call, to change it.
    pub fn metadata_mut(&mut self) -> &mut Metadata {
        self.options_mut().metadata_mut()
    }

    /// Returns the deadline of the call, or `None` for a call with streams that has no deadline. Changing the options of the
    /// request does not move it.
    pub fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    /// Clones the call, for a layer that retries. Returns `None` if the client streams, because a stream can be read only once.
    ///
    /// Before a retry, check [`Request::idempotency`] and [`Status::executed`](crate::Status::executed).
    pub fn try_clone(&self) -> Option<Self> {
        let request = self.whole.get().map_or(&self.request, Box::as_ref);
        let request = request.items.is_none().then(|| request.clone_without_items())?;
        Some(Self {
            request,
            whole: OnceLock::new(),
            deadline: self.deadline,
            deadline_origin: self.deadline_origin,
            destination: self.destination.clone(),
            tracker: self.tracker.clone(),
        })
    }

    /// Returns the parts of the call, with the remaining time as its timeout.
    pub(super) fn into_parts(mut self) -> (Request, ExecutionTracker) {
        let remaining = self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()));
        self.request.options.limit_timeout(remaining);
        (self.request, self.tracker)
    }
}
