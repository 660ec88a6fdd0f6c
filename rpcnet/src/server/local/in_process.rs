//! Calls a service in the same process, without a network.

use std::{convert::Infallible, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::{runtime::Handle, task::JoinSet, time::Instant};

use super::call::LocalCall;
use crate::{
    base::{Executed, Status, task},
    call::{
        AttemptTerms, PeerInfo, Request, RequestIdTracker, Response, SentCall, SentRequests,
        step_call::StepCall,
    },
    client::invoker::CallInvoker,
    codec::Codecs,
    descriptor::MethodLayout,
    server::{
        bind_error::BindError,
        dispatcher::RequestDispatcher,
        routing::{router::Router, service::Service},
        settings::ServerSettings,
    },
    telemetry::metrics::CallTimer,
    transport::Identity,
    wire::{CallHead, Reservation, RetryHead},
};

/// Calls a service in the same process, without a network. The function `in_process` of every generated client creates one.
///
/// Calls behave as over a network: arguments and responses are encoded, deadlines apply, panics are caught, dropping the future
/// cancels a read, an unmarked write runs to its end, and a repeated request id gets the stored response. The method runs in its own task. Needs a
/// tokio runtime.
///
/// ```
/// # use rpcnet::prelude::*;
/// #[rpc_trait]
/// trait Greeter {
///     async fn greet(&self, name: String) -> rpcnet::Result<String>;
/// }
///
/// struct EnglishGreeter;
///
/// impl Greeter for EnglishGreeter {
///     async fn greet(&self, name: String) -> rpcnet::Result<String> {
///         Ok(format!("hello, {name}"))
///     }
/// }
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), CallError> {
/// let greeter = GreeterClient::in_process(EnglishGreeter);
/// assert_eq!(greeter.greet("Ann".into()).await?, "hello, Ann");
/// # Ok(()) }
/// ```
#[derive(Debug, Clone)]
pub struct InProcessChannel {
    dispatcher: Arc<RequestDispatcher>,
    request_ids: Arc<RequestIdTracker<()>>,
    /// The task that continues open requests, if the service has a durable method. It starts with a call, which has a runtime.
    runner: Option<Arc<Mutex<JoinSet<Infallible>>>>,
}

impl InProcessChannel {
    /// Creates a channel to `service`, which runs with the default limits of a server on its calls. Their size is not limited.
    ///
    /// To use the settings and layers of a server, call [`ServerBuilder::in_process`](crate::ServerBuilder::in_process).
    ///
    /// # Errors
    ///
    /// Returns an error if two methods of the service have the same id. The macro prevents this.
    pub fn new(service: impl Service) -> Result<Self, BindError> {
        let mut router = Router::default();
        router.add_service(service)?;
        Ok(Self::from_router(router, ServerSettings::default()))
    }

    pub(crate) fn from_router(router: Router, settings: ServerSettings) -> Self {
        // The records must be older than the first call, even if the clock is paused. Otherwise its retries would be rejected.
        let started_at = Instant::now() - Duration::from_micros(1);
        let dispatcher = RequestDispatcher::new(router, settings, started_at.into_std());
        let runner = dispatcher.router.durable_routes().next().map(|_| Arc::default());
        Self { dispatcher, request_ids: Arc::default(), runner }
    }

    /// Starts the runner, unless it runs. It can have ended with the runtime of an earlier call.
    fn start_runner(&self) {
        let Some(runner) = &self.runner else { return };

        let mut runner = runner.lock();
        runner.try_join_next();
        if runner.is_empty() {
            task::spawn_in(&mut runner, self.dispatcher.continue_requests(None));
        }
    }

    /// Runs a call until the method has responded or the deadline has passed.
    async fn run(&self, mut request: Request, now: Instant) -> Result<Response, Status> {
        request.adapt_to(&self.dispatcher.methods, AttemptTerms::default())?;
        self.start_runner();

        let id = request.tracking_id();
        let is_first = id.is_some_and(|id| self.request_ids.first_target(id).is_none());
        let identity = request.options.get_on_behalf_of().map(|caller| Identity::new(caller.name()));
        let call = LocalCall {
            head: CallHead {
                retry: self.record_attempt(&request),
                ..request.head(None, AttemptTerms::default())
            },
            request,
            peer: Arc::new(PeerInfo { identity, ..PeerInfo::default() }),
            memory: Reservation::default(),
            runtime: Handle::current(),
            is_stopped: None,
        };

        call.run(Arc::clone(&self.dispatcher), now).await.or_else(|failure| {
            if let (Some(id), Executed::No) = (id, failure.status.executed()) {
                self.request_ids.record_rejection(id);
                if is_first {
                    self.request_ids.forget(id);
                }
            }
            failure.into_result()
        })
    }

    /// Records an attempt of a keyed call, and returns the earlier ones.
    fn record_attempt(&self, request: &Request) -> Option<Box<RetryHead>> {
        let (id, now) = (request.tracking_id()?, Instant::now().into_std());
        let prior = self.request_ids.record_attempt(now, id, (), request.options.get_first_sent_at());
        let prior = StepCall::attempts_to_cover(request, prior)?;
        let age = now.saturating_duration_since(prior.first_sent_at);
        Some(Box::new(RetryHead {
            first_attempt_age: age,
            connection_age: age,
            may_have_run_elsewhere: false,
        }))
    }
}

impl CallInvoker for InProcessChannel {
    fn codecs(&self, method: Option<&MethodLayout>) -> Codecs {
        method.map_or(Codecs::ALL, |method| method.codecs_for(&self.dispatcher.methods))
    }

    fn sent_requests(&self) -> SentRequests {
        SentRequests::new(&self.request_ids)
    }

    async fn invoke(&self, mut request: Request) -> Result<Response, Status> {
        let now = Instant::now();
        let name = request.name.clone();
        let call = SentCall::of(&request);

        let mut timer = CallTimer::start(&mut request, now);
        let mut result = self.run(request, now).await;
        timer.finish_and_watch(&mut result);

        let mut result = result.map_err(|status| status.with_context(name));
        call.settle(&*self.request_ids, &mut result);
        result
    }
}
