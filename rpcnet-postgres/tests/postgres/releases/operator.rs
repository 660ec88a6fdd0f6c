//! The operator of the open orders in the fixtures.

use std::time::Duration;

use rpcnet::{
    CallError, CallOptions, Channel, Code, Identity, Reason, ServerBuilder,
    prelude::Uuid,
    requests::{RequestFilter, RequestInfo, RequestState, RequestsClient},
};
use tokio::time::{Instant, sleep};

const PATIENCE: Duration = Duration::from_secs(120);

/// The ids of steps and of their log depend on the caller, so each one has placed each order.
pub(super) const CALLERS: [Option<&str>; 2] = [None, Some("spiffe://prod/web")];

pub(super) fn options_of(caller: Option<&str>) -> CallOptions {
    match caller {
        Some(caller) => CallOptions::new().on_behalf_of(&Identity::new(caller)),
        None => CallOptions::new(),
    }
}

#[track_caller]
pub(super) fn assert_needs_operator(error: &CallError) {
    assert_eq!(
        (error.reason(), error.code()),
        (Some(Reason::StepIncomplete), Some(Code::FailedPrecondition)),
        "{error}"
    );
}

pub(super) struct Operator(RequestsClient<Channel>);

impl Operator {
    /// Starts a further worker of checkout, on a port at which an operator needs no access rule.
    pub(super) async fn start(checkout: ServerBuilder) -> Self {
        let server = checkout.bind("127.0.0.1:0").await.unwrap();
        let channel = Channel::builder(server.local_addr()).connect_lazy();
        tokio::spawn(server.serve());

        Self(RequestsClient::new(channel.with(CallOptions::new().timeout(PATIENCE)), "Checkout"))
    }

    /// Retries a held order. Returns the state in which it stops next, or `None` if it finishes.
    pub(super) async fn release(&self, caller: Option<&str>, order: Uuid) -> Option<RequestState> {
        let held = self.find(caller, order).await.expect("the order is open");
        assert_eq!(held.state, RequestState::Held, "{held:?}");
        self.0.retry(held.key).await.unwrap();

        let deadline = Instant::now() + PATIENCE;
        loop {
            let info = self.find(caller, order).await?;
            if !matches!(info.state, RequestState::Waiting | RequestState::Running) {
                return Some(info.state);
            }

            assert!(Instant::now() < deadline, "{info:?}");
            sleep(Duration::from_millis(50)).await;
        }
    }

    async fn find(&self, caller: Option<&str>, order: Uuid) -> Option<RequestInfo> {
        let open = self.0.list(&RequestFilter::default()).await.unwrap().requests;
        open.into_iter().find(|info| (info.caller.as_deref(), info.request_id) == (caller, Some(order)))
    }
}
