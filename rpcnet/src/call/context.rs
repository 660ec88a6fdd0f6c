//! The context of a call, for its handler.

use std::{
    net::SocketAddr,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use uuid::Uuid;

use super::{
    DrainNotice, HttpCaller, KeyedExecution, PeerInfo, RetryHistory,
    missing_results::MissingResult,
    nested_time::NestedTime,
    peer::{hash, origin_of},
    response::ResponseExtras,
};
use crate::{
    base::{
        CallError, Executed, Metadata, Priority, QueueTerms, TraceContext, WaitLimit,
        trace_state::{TRACE_STATE, TraceParent, parse_trace_state},
    },
    transport::Identity,
    wire::CallHead,
};

/// The context of a call: the identity of the client, the deadline, the request id, the metadata and the trace.
///
/// A method with a parameter `ctx: Context` receives it. Other code that runs in the handler gets it from
/// [`Context::current`]. Calls that the handler makes inherit its priority and its trace. If the method can be cancelled, they also
/// inherit its [deadline](crate::CallOptions::inherit_deadline).
///
/// Cloning is cheap. All clones refer to the same call.
///
/// ```
/// use rpcnet::{Metadata, prelude::*};
///
/// #[rpc_trait]
/// trait Orders {
///     #[rpc(read)]
///     async fn latest(&self, ctx: Context) -> rpcnet::Result<String>;
/// }
///
/// struct OrderService;
///
/// impl Orders for OrderService {
///     async fn latest(&self, ctx: Context) -> rpcnet::Result<String> {
///         let language = ctx.metadata().get("language").unwrap_or("en");
///         assert!(ctx.time_remaining().is_some(), "a call without streams has a deadline");
///         Ok(format!("latest order in {language}"))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let orders = OrdersClient::in_process(OrderService); // over a network: `connect`
/// let options = CallOptions::new().metadata(Metadata::new().with("language", "de")?);
/// assert_eq!(orders.with(options).latest().await?, "latest order in de");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct Context {
    inner: Arc<Inner>,
    /// The priority that the client has sent, or else that of the method.
    priority: Option<Priority>,
    /// True for a handler that continues after the deadline of its client.
    ignores_deadline: bool,
    /// The identity that a layer of the server has set. It replaces the identity of the peer.
    #[cfg(feature = "tower")]
    identity: Option<Identity>,
}

#[derive(Debug)]
struct Inner {
    head: CallHead,
    deadline: Option<Instant>,
    /// The earlier attempts, if the client retries a keyed call.
    retry: Option<Box<RetryHistory>>,
    peer: Arc<PeerInfo>,
    cancelled: AtomicBool,
    /// The context whose cancellation also cancels this fork.
    parent: Option<Arc<Inner>>,
    /// Whether a [`Cancellation`] comes too late.
    has_ended: AtomicBool,
    /// See [`Context::runs_to_end`]. Only used in the original context.
    runs_to_end: AtomicBool,
    /// The context with which the call has arrived, if this one is a fork.
    original: Option<Arc<Inner>>,
    /// Only used in the original context.
    response_extras: Mutex<ResponseExtras>,
    /// The request of a keyed call. Set before its handler starts.
    running_request: OnceLock<Box<dyn KeyedExecution>>,
    /// Only used in the original context, so that one wait covers it and its fork.
    cancel_notify: Notify,
    nested_time: NestedTime,
}

impl Inner {
    #[inline]
    fn new(
        head: CallHead,
        deadline: Option<Instant>,
        retry: Option<Box<RetryHistory>>,
        peer: &Arc<PeerInfo>,
        parent: Option<&Context>,
    ) -> Arc<Self> {
        Arc::new(Self {
            head,
            deadline,
            retry,
            peer: Arc::clone(peer),
            cancelled: AtomicBool::new(false),
            parent: parent.map(|parent| Arc::clone(&parent.inner)),
            has_ended: AtomicBool::new(false),
            runs_to_end: AtomicBool::new(false),
            original: parent.map(|parent| Arc::clone(parent.original())),
            response_extras: Mutex::default(),
            running_request: OnceLock::new(),
            cancel_notify: Notify::new(),
            nested_time: NestedTime::default(),
        })
    }

    fn cancel(&self) {
        if !self.cancelled.swap(true, Ordering::AcqRel) {
            self.original.as_deref().unwrap_or(self).cancel_notify.notify_waiters();
        }
    }

    fn is_cancelled(&self) -> bool {
        self.cancelled.load(Ordering::Acquire) || self.parent.as_deref().is_some_and(Self::is_cancelled)
    }
}

/// Cancels a call when it is dropped, unless the call has ended. The task of the call cannot do that while the handler blocks its thread.
#[derive(Debug)]
pub(crate) struct Cancellation(std::sync::Weak<Inner>);

impl Drop for Cancellation {
    #[inline]
    fn drop(&mut self) {
        if let Some(call) = self.0.upgrade().filter(|call| !call.has_ended.load(Ordering::Acquire)) {
            call.cancel();
        }
    }
}

static EMPTY_METADATA: std::sync::LazyLock<Metadata> = std::sync::LazyLock::new(Metadata::new);

tokio::task_local! {
    static CURRENT: Context;
}

impl Context {
    /// Creates the context of a call that arrives now.
    #[inline]
    pub(crate) fn new(head: CallHead, deadline: Option<Instant>, peer: &Arc<PeerInfo>) -> Self {
        let retry = head.retry.as_deref().map(|retry| {
            let now = tokio::time::Instant::now().into_std();
            Box::new(RetryHistory::from_header(*retry, peer.accepted_at.unwrap_or(now), now))
        });
        Self {
            priority: head.queue.priority,
            ignores_deadline: false,
            inner: Inner::new(head, deadline, retry, peer, None),
            #[cfg(feature = "tower")]
            identity: None,
        }
    }

    /// Returns a copy with another deadline. It is cancelled with this context, and can also be cancelled alone.
    pub(crate) fn fork(&self, deadline: Option<Instant>) -> Self {
        let Inner { head, retry, peer, .. } = &*self.inner;
        Self {
            inner: Inner::new(head.clone(), deadline, retry.clone(), peer, Some(self)),
            priority: self.priority,
            ignores_deadline: false,
            #[cfg(feature = "tower")]
            identity: self.identity.clone(),
        }
    }

    /// Returns a copy for the handler of a durable method. Like a run without a caller, it has no metadata, and no caller cancels it.
    pub(crate) fn fork_without_metadata(&self) -> Self {
        let mut fork = self.fork(None);
        let inner = Arc::get_mut(&mut fork.inner).expect("a new fork has no clones");
        inner.head.metadata = None;
        inner.parent = None;
        fork
    }

    /// Removes the deadline from this value and its later clones.
    pub(crate) fn ignore_deadline(&mut self) {
        self.ignores_deadline = true;
    }

    /// Returns whether the call has started a handler that continues without its client, and is not keyed.
    #[inline]
    pub(crate) fn runs_to_end(&self) -> bool {
        self.original().runs_to_end.load(Ordering::Acquire)
    }

    #[inline]
    pub(crate) fn set_runs_to_end(&self, runs_to_end: bool) {
        self.original().runs_to_end.store(runs_to_end, Ordering::Release);
    }

    #[inline]
    fn original(&self) -> &Arc<Inner> {
        self.inner.original.as_ref().unwrap_or(&self.inner)
    }

    /// Returns the caller to which the request id belongs, or `None` for an anonymous one.
    pub(crate) fn request_id_owner(&self) -> Option<&Identity> {
        self.identity().or(self.inner.peer.subject.as_ref())
    }

    /// Returns the identity that the transport has verified, even if a layer has set another one.
    pub(crate) fn connection_identity(&self) -> Option<&Identity> {
        self.inner.peer.identity.as_ref()
    }

    /// Returns the identity that a layer of the server has set.
    pub(crate) fn layer_identity(&self) -> Option<&Identity> {
        #[cfg(feature = "tower")]
        return self.identity.as_ref();
        #[cfg(not(feature = "tower"))]
        None
    }

    pub(crate) fn http_caller(&self) -> Option<&HttpCaller> {
        self.inner.peer.http_caller.as_ref()
    }

    pub(crate) fn is_lookup_only(&self) -> bool {
        self.inner.peer.is_lookup_only
    }

    pub(crate) fn head(&self) -> &CallHead {
        &self.inner.head
    }

    pub(crate) fn retry(&self) -> Option<RetryHistory> {
        self.inner.retry.as_deref().copied()
    }

    pub(crate) fn is_replay_only(&self) -> bool {
        self.inner.peer.is_replay_only
    }

    /// Returns false for a call in the same process, and for one from the HTTP port of this server.
    #[inline]
    pub(crate) fn has_connection(&self) -> bool {
        !self.inner.peer.connection.0.is_nil()
    }

    /// Returns the number of the connection at its server, or 0 without one.
    pub(crate) fn connection_number(&self) -> u64 {
        self.inner.peer.connection.1
    }

    pub(crate) fn is_in_process(&self) -> bool {
        self.inner.peer.accepted_at.is_none()
    }

    /// Returns the context of the call whose handler runs this code, or `None` outside of a handler.
    ///
    /// It is also `None` in tasks that the handler spawns, because they can continue after the call.
    pub fn current() -> Option<Self> {
        CURRENT.try_with(Clone::clone).ok()
    }

    /// Like [`current`](Self::current), for the handler of a keyed method.
    #[inline]
    pub(crate) fn current_if_keyed() -> Option<Self> {
        CURRENT.try_with(|current| current.running_request().is_some().then(|| current.clone())).ok()?
    }

    /// Returns the IP address and port of the client.
    ///
    /// A worker of an `App` that calls itself has the address of its server. The result is `None` for an `in_process` client, and for a
    /// transport without such addresses, such as Unix domain sockets.
    pub fn peer(&self) -> Option<SocketAddr> {
        self.inner.peer.address
    }

    /// Returns the identity of the client: the one that a layer of the server has authenticated, such as
    /// `AuthorizeLayer::bearer`, or else the caller [for which](crate::CallOptions::on_behalf_of) a trusted client makes the call, or
    /// else the one in the client's certificate.
    ///
    /// It is `None` for a client without a certificate, unless a layer has set one.
    pub fn identity(&self) -> Option<&Identity> {
        self.layer_identity().or(self.connection_identity())
    }

    #[cfg(feature = "tower")]
    pub(crate) fn set_identity(&mut self, identity: Identity) {
        self.identity = Some(identity);
    }

    /// Returns the time at which the client stops waiting.
    ///
    /// It is `None` for a call with streams and no timeout, and in a keyed or `no_cancel` method. A method without `read` or
    /// `idempotent` continues after it.
    pub fn deadline(&self) -> Option<Instant> {
        self.inner.deadline.filter(|_| !self.ignores_deadline)
    }

    /// Returns the time until the [deadline](Self::deadline), or zero if it has passed. `None` if there is no deadline.
    pub fn time_remaining(&self) -> Option<Duration> {
        let now = tokio::time::Instant::now().into_std();
        self.deadline().map(|deadline| deadline.saturating_duration_since(now))
    }

    /// Returns the priority of the call. The calls that its handler makes inherit it.
    pub fn priority(&self) -> Priority {
        self.priority.unwrap_or_default()
    }

    /// Applies the priority that the trait sets for the method, unless the client has sent one.
    #[inline]
    pub(crate) fn set_method_priority(&mut self, priority: Option<Priority>) {
        self.priority = self.priority.or(priority);
    }

    /// Returns a number for the caller, with which it takes turns in the queue of the server.
    pub(crate) fn caller_key(&self) -> u64 {
        let PeerInfo { address, connection, http_caller, .. } = &*self.inner.peer;
        let (identity, origin) = (self.identity(), self.head().queue.origin);

        // An HTTP client can open a connection for each request.
        let is_anonymous = identity.is_none() && origin.is_none() && http_caller.is_none();
        let connection = is_anonymous.then(|| (address.map(|address| address.ip()), connection));
        hash((identity.map(Identity::as_str), origin, connection))
    }

    /// Returns the priority and the origin that a call inherits from the current task.
    #[inline]
    pub(crate) fn inherited_terms() -> QueueTerms {
        let terms = |parent: &Self| QueueTerms {
            priority: parent.priority,
            origin: Some(origin_of(parent.caller_key())),
            wait: None,
        };
        CURRENT.try_with(terms).unwrap_or_default()
    }

    /// Returns the method and the deadline of the current handler.
    #[inline]
    pub(crate) fn current_call() -> Option<(crate::base::MethodId, Option<Instant>)> {
        CURRENT.try_with(|current| (current.head().method, current.deadline())).ok()
    }

    /// Returns the time that the call has waited for room before its arrival.
    #[inline]
    pub(crate) fn waited(&self) -> Duration {
        self.head().queue.wait.map_or(Duration::ZERO, WaitLimit::waited)
    }

    /// Returns the wait that a call with this timeout inherits with the deadline of the current task.
    ///
    /// Without it, an inner tier would mistake a backlog in front of an outer one for callers with short timeouts.
    #[inline]
    pub(crate) fn inherited_wait(timeout: Option<Duration>) -> Option<Duration> {
        let wait = |parent: &Self| {
            let waited = Some(parent.waited()).filter(|waited| !waited.is_zero() && !parent.runs_to_end())?;
            (parent.time_remaining()? <= timeout?).then_some(waited)
        };
        CURRENT.try_with(wait).ok()?
    }

    #[inline]
    pub(crate) fn nested_time(&self) -> &NestedTime {
        &self.original().nested_time
    }

    /// Returns the request id (idempotency key) of a keyed call.
    pub fn request_id(&self) -> Option<Uuid> {
        self.inner.head.request_id
    }

    /// Returns whether an earlier run of the same keyed request may have changed data. Its outcome is unknown.
    ///
    /// The server runs such a request again only if its method has `#[rpc(on_unknown = "rerun")]`.
    pub fn is_rerun(&self) -> bool {
        self.running_request().is_some_and(KeyedExecution::is_rerun)
    }

    pub(crate) fn running_request(&self) -> Option<&dyn KeyedExecution> {
        self.inner.running_request.get().map(|request| &**request)
    }

    /// Returns the most serious of the results that the nested calls of a keyed handler lack.
    pub(crate) fn missing_result(&self) -> Option<MissingResult> {
        self.running_request()?.missing_results().lock().most_serious()
    }

    pub(crate) fn set_running_request(&self, request: impl KeyedExecution) {
        // This cannot fail, because a call runs only once.
        let _ = self.inner.running_request.set(Box::new(request));
    }

    /// Marks the error that the handler is about to return as *not executed*: the handler has changed nothing. Returns `error`
    /// unchanged.
    ///
    /// A client of a cluster then tries another worker, unless the call is routed or a marked retry. A keyed method that
    /// returns such an error leaves no record, and a retry with the same request id runs it again. The mark has no effect if the
    /// method returns `Ok`, panics, or returns after its [deadline](Self::deadline). A keyed method also ignores it after a nested
    /// write that may have run and has no response: its caller then gets `OutcomeUnknown`.
    ///
    /// **Return the error immediately.** If the handler continues and changes data, a retry can repeat the change. For the error of a
    /// nested call, use [`not_executed_if_rejected`](Self::not_executed_if_rejected).
    ///
    /// ```
    /// use rpcnet::prelude::*;
    ///
    /// # struct Database;
    /// # impl Database {
    /// #     async fn begin(&self) -> std::io::Result<Self> { Err(std::io::ErrorKind::ConnectionRefused.into()) }
    /// #     async fn pay(self, _cents: u64) -> std::io::Result<u64> { Ok(1) }
    /// # }
    /// #[rpc_trait]
    /// trait Bank {
    ///     async fn pay(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    /// }
    ///
    /// struct BankService(Database);
    ///
    /// impl Bank for BankService {
    ///     async fn pay(&self, ctx: Context, _request_id: Uuid, cents: u64) -> rpcnet::Result<u64> {
    ///         // Without a connection to the database, nothing was paid, and a retry can run.
    ///         let transaction = self.0.begin().await.map_err(|error| ctx.not_executed(error))?;
    ///         // If this fails, it may have paid. The error is recorded.
    ///         Ok(transaction.pay(cents).await?)
    ///     }
    /// }
    /// ```
    #[must_use = "return the error, so that the call ends"]
    pub fn not_executed<E>(&self, error: E) -> E {
        self.response_extras().is_not_executed = true;
        error
    }

    /// Marks the error of a nested call as [not executed](Self::not_executed) if that call did not run, and returns it.
    ///
    /// This includes an error that the called method has marked as not executed, unless another nested write has returned an error
    /// of its own. For several writes, use a durable method with [steps](Self::run_step).
    ///
    /// With a plain `?`, a keyed method without `on_unknown = "rerun"` would record an error such as "no worker" as its result, and
    /// each retry would get it. Use this method for a nested call before which the handler has changed nothing:
    ///
    /// ```
    /// # use rpcnet::prelude::*;
    /// # #[rpc_trait]
    /// # trait Bank {
    /// #     async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    /// # }
    /// async fn order(ctx: Context, request_id: Uuid, bank: &BankClient) -> rpcnet::Result<u64> {
    ///     Ok(bank.pay(request_id, 500).await.map_err(|error| ctx.not_executed_if_rejected(error))?)
    /// }
    /// ```
    #[must_use = "return the error, so that the call ends"]
    pub fn not_executed_if_rejected<E>(&self, error: CallError<E>) -> CallError<E> {
        // The error does not identify its call, so it counts only if no other one can be meant.
        let nested = self.response_extras().nested_failures;
        let is_marked = error.status().is_none() && nested.has_rejected_error && !nested.has_executed_error;

        // The error of a rejected retry must not become the result either: a later retry gets the recorded response.
        let is_rejected = error.status().is_some_and(|status| status.executed_in_call() == Executed::No);
        self.response_extras().follows_unknown_run |= is_rejected && error.executed() != Executed::No;

        if is_marked || is_rejected { self.not_executed(error) } else { error }
    }

    #[inline]
    pub(crate) fn response_extras(&self) -> MutexGuard<'_, ResponseExtras> {
        self.original().response_extras.lock()
    }

    pub(crate) fn drain_notice(&self) -> Option<&DrainNotice> {
        self.inner.peer.drain_notice.as_ref()
    }

    /// Returns the metadata that the client sent with the call.
    ///
    /// In the handler of a durable method, it is empty, and reading it logs a warning: no later run could have it.
    pub fn metadata(&self) -> &Metadata {
        if let Some(request) = self.running_request() {
            request.handle_metadata_read();
        }
        self.sent_metadata()
    }

    /// Like [`metadata`](Self::metadata), without its warning.
    pub(crate) fn sent_metadata(&self) -> &Metadata {
        self.inner.head.metadata.as_deref().unwrap_or(&EMPTY_METADATA)
    }

    /// Returns the trace context that the client sent with the call.
    ///
    /// With the feature `otel`, if a layer of the server has created a span in OpenTelemetry, the handler gets the context of this span.
    pub fn trace(&self) -> Option<TraceContext> {
        self.inner.head.trace.as_deref().copied()
    }

    /// Returns [`trace`](Self::trace) with its `tracestate`.
    pub(crate) fn trace_parent(&self) -> Option<TraceParent> {
        let context = self.trace()?;
        Some(TraceParent {
            context,
            state: self.sent_metadata().get(TRACE_STATE).and_then(parse_trace_state),
        })
    }

    /// Replaces the trace of a context that was just forked.
    #[cfg(feature = "otel")]
    pub(crate) fn set_trace(&mut self, trace: TraceContext) {
        Arc::get_mut(&mut self.inner).expect("a new fork has no clones").head.trace = Some(Box::new(trace));
    }

    /// Returns whether the client has given up: it cancelled the call, its connection broke, or the deadline has passed.
    ///
    /// The server then drops the handler of a method with `read`, `idempotent` or streams, which need not check. This is for code that
    /// continues: all other methods, those with `blocking` or `no_cancel`, and tasks that the handler spawned.
    ///
    /// A keyed call is not cancelled while a retry with the same request id waits for its result, so this can become false
    /// again. Retries that wait at another server with a shared [store](crate::store) do not count. If a keyed handler stops early
    /// and has changed nothing, return a [`not_executed`](Self::not_executed) error: otherwise later retries get the error.
    pub fn is_cancelled(&self) -> bool {
        self.inner.is_cancelled() && !self.running_request().is_some_and(KeyedExecution::has_attached_calls)
    }

    /// Waits until the client has [given up](Self::is_cancelled). If the call completes first, this never returns.
    pub async fn cancelled(&self) {
        loop {
            // Both futures receive notifications from here on, so that a change after the check is not missed.
            let cancelled = self.original().cancel_notify.notified();
            let attached_call_ended = self.running_request().and_then(KeyedExecution::attached_call_ended);
            if self.is_cancelled() {
                return;
            }
            match attached_call_ended {
                None => cancelled.await,
                Some(attached_call_ended) => tokio::select! {
                    biased;
                    () = cancelled => {}
                    () = attached_call_ended => {}
                },
            }
        }
    }

    /// Returns whether the server is shutting down. The call can continue until the end of the grace period.
    ///
    /// Always `false` for an `in_process` client.
    pub fn is_draining(&self) -> bool {
        self.drain_notice().is_some_and(DrainNotice::is_draining)
    }

    /// Waits until the server [shuts down](Self::is_draining). If it does not, this never returns.
    ///
    /// A stream without an end of its own delays the shutdown until the end of the grace period. With `#[rpc(resume = "…")]`, the
    /// client moves it to another worker instead, and the handler needs no such code. End other streams yourself:
    ///
    /// ```
    /// # use std::time::Duration;
    /// # use rpcnet::prelude::*;
    /// #[rpc_trait]
    /// trait Prices {
    ///     #[rpc(read)]
    ///     async fn watch(&self, ctx: Context) -> rpcnet::Result<Streaming<u64>>;
    /// }
    ///
    /// struct PriceService;
    ///
    /// impl Prices for PriceService {
    ///     async fn watch(&self, ctx: Context) -> rpcnet::Result<Streaming<u64>> {
    ///         let (sender, prices) = Streaming::channel(8);
    ///         tokio::spawn(async move {
    ///             let send_prices = async {
    ///                 while sender.send(100).await.is_ok() {
    ///                     tokio::time::sleep(Duration::from_secs(1)).await;
    ///                 }
    ///             };
    ///             tokio::select! {
    ///                 () = send_prices => {}
    ///                 () = ctx.draining() => {}
    ///             }
    ///             sender.finish();
    ///         });
    ///         Ok(prices)
    ///     }
    /// }
    /// ```
    pub fn draining(&self) -> impl Future<Output = ()> + Send + use<> {
        let notice = self.drain_notice().cloned();
        async move {
            match notice {
                Some(notice) => _ = notice.draining().await,
                None => std::future::pending().await,
            }
        }
    }

    /// Marks the call as cancelled and wakes the tasks that wait for this.
    pub(crate) fn cancel(&self) {
        self.inner.cancel();
    }

    #[inline]
    pub(crate) fn cancellation(&self) -> Cancellation {
        Cancellation(Arc::downgrade(&self.inner))
    }

    /// Makes a later [`Cancellation`] ineffective.
    #[inline]
    pub(crate) fn mark_ended(&self) {
        self.inner.has_ended.store(true, Ordering::Release);
    }

    /// Calls `run` with this context as [`Context::current`].
    #[inline]
    pub(crate) fn enter<T>(&self, run: impl FnOnce() -> T) -> T {
        #[cfg(feature = "otel")]
        let _trace = self.trace().and_then(|trace| {
            crate::base::otel::continue_trace(trace, self.sent_metadata().get(TRACE_STATE))
        });
        CURRENT.sync_scope(self.clone(), run)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_nested_call_inherits_the_wait_only_with_the_deadline() {
        let seconds = Duration::from_secs;
        let mut head = CallHead::plain("Orders/list");
        head.queue.wait = Some(WaitLimit::new(Duration::ZERO, seconds(7)));

        let deadline = tokio::time::Instant::now().into_std() + seconds(3);
        let parent = Context::new(head, Some(deadline), &Arc::default());

        let waits = parent.enter(|| [Some(seconds(3)), Some(seconds(1)), None].map(Context::inherited_wait));
        assert_eq!(waits, [Some(seconds(7)), None, None]);
    }
}
