//! The checks that decide whether an app and each of its components are ready.

use std::{convert::Infallible, fmt, future::poll_fn, task::Poll, time::Duration};

use rpcnet::{
    transport::{BoxFuture, tls::Tls},
    workspace::{error_due, watch},
};
use rpcnet_cluster::ClusterMembership;
use sync_wrapper::SyncWrapper;
use tokio::time::{sleep, timeout};

use crate::jobs::catch_panic;

/// The pause between two rounds of checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause before the first success, which delays the start.
const STARTING_INTERVAL: Duration = Duration::from_millis(250);

const TIMEOUT: Duration = Duration::from_secs(2);

/// The time that a node with a fixed id waits for its seeds. The first node of a cluster gets no response.
const JOIN_TIMEOUT: Duration = Duration::from_secs(1);

type CheckFn = Box<dyn FnMut() -> BoxFuture<'static, Result<(), String>> + Send>;

/// The results of the checks. Clones share them.
#[derive(Debug, Clone)]
pub(crate) struct Readiness {
    node: ClusterMembership,
    state: watch::Sender<State>,
}

#[derive(Debug, Clone)]
struct State {
    /// By the index of the component.
    components: Vec<ComponentState>,
    /// The reason that the checks have set. Any other one is a report of the program, which they must not replace.
    reported: Option<String>,
}

#[derive(Debug, Clone)]
struct ComponentState {
    parent: Option<usize>,
    /// Whether all its checks have passed once.
    has_passed: bool,
    /// The reason of the last round, if it has failed.
    problem: Option<String>,
}

impl State {
    /// Returns a component, and those whose checks apply to it too.
    fn with_ancestors(&self, index: usize) -> impl Iterator<Item = &ComponentState> {
        std::iter::successors(self.components.get(index), |component| self.components.get(component.parent?))
    }

    fn has_started(&self, index: usize) -> bool {
        self.with_ancestors(index).all(|component| component.has_passed)
    }
}

impl Readiness {
    /// Takes the parent of each component.
    pub(crate) fn new(node: &ClusterMembership, parents: impl Iterator<Item = Option<usize>>) -> Self {
        let components = parents.map(|parent| ComponentState { parent, has_passed: false, problem: None });
        let state = State { components: components.collect(), reported: None };
        Self { node: node.clone(), state: watch::Sender::new(state) }
    }

    /// Runs the checks of each component while the future is polled. A check can wait for another component, so they run side by side.
    pub(crate) async fn run(&self, checks: Vec<Checks>) -> Infallible {
        let rounds =
            checks.into_iter().enumerate().map(|(index, checks)| Box::pin(self.repeat(index, checks)));
        let mut rounds = Vec::from_iter(rounds);

        poll_fn(|cx| {
            for round in &mut rounds {
                let Poll::Pending = round.as_mut().poll(cx);
            }
            Poll::Pending
        })
        .await
    }

    /// Returns whether the checks of a component and of the program have passed once.
    pub(crate) fn has_started(&self, index: usize) -> bool {
        self.state.borrow().has_started(index)
    }

    pub(crate) fn started(&self, index: usize) -> impl Future<Output = ()> + Send + use<> {
        self.wait_for(move |state| state.has_started(index))
    }

    pub(crate) async fn all_started(&self) {
        self.wait_for(|state| state.components.iter().all(|component| component.has_passed)).await;
    }

    /// Calls `handle` now, and after each round of checks.
    pub(crate) async fn follow(&self, handle: impl Fn()) -> Infallible {
        let mut rounds = self.state.subscribe();
        loop {
            handle();
            // This cannot fail, because `self` has the sender.
            let _ = rounds.changed().await;
        }
    }

    /// Returns whether a component would be ready in a process of its own.
    pub(crate) fn is_ready(&self, index: usize) -> bool {
        let state = self.state.borrow();
        let passes =
            state.with_ancestors(index).all(|component| component.has_passed && component.problem.is_none());

        passes && self.node.not_ready_reason().is_none_or(|reason| Some(reason) == state.reported)
    }

    fn wait_for<F: Fn(&State) -> bool + Send>(
        &self,
        condition: F,
    ) -> impl Future<Output = ()> + Send + use<F> {
        let state = self.state.clone();
        async move { drop(state.subscribe().wait_for(condition).await) }
    }

    async fn repeat(&self, index: usize, mut checks: Checks) -> Infallible {
        loop {
            let result = checks.run().await;
            let has_passed = result.is_ok();
            let problem = checks.check_certificate().and(result).err();
            self.state.send_modify(|state| self.record(state, index, has_passed, problem));

            if checks.checks.is_empty() && checks.certificate.is_none() {
                return std::future::pending().await;
            }
            let has_passed = self.state.borrow().components[index].has_passed;
            sleep(if has_passed { INTERVAL } else { STARTING_INTERVAL }).await;
        }
    }

    /// Records the result of a round, and reports the first problem of any component.
    fn record(&self, state: &mut State, index: usize, has_passed: bool, problem: Option<String>) {
        let component = &mut state.components[index];
        component.has_passed |= has_passed;
        component.problem = problem;

        let current = self.node.not_ready_reason();
        if current.is_some() && current != state.reported {
            return;
        }

        let problem = state.components.iter().find_map(|component| component.problem.as_ref());
        match problem {
            Some(reason) => self.node.set_not_ready(reason),
            None if current.is_some() => self.node.set_ready(),
            None => {}
        }
        state.reported = problem.and_then(|_| self.node.not_ready_reason());
    }
}

/// The checks of one component.
#[derive(Default)]
pub(crate) struct Checks {
    checks: Vec<(String, SyncWrapper<CheckFn>)>,
    /// The worker is not ready while this certificate is revoked.
    pub(crate) certificate: Option<Tls>,
}

impl Checks {
    pub(crate) fn add<F, E>(&mut self, name: &str, mut check: impl FnMut() -> F + Send + 'static)
    where
        F: Future<Output = Result<(), E>> + Send + 'static,
        E: fmt::Display,
    {
        let check: CheckFn = Box::new(move || {
            let result = check();
            Box::pin(async { result.await.map_err(|error| error.to_string()) })
        });
        self.checks.push((name.to_owned(), SyncWrapper::new(check)));
    }

    /// Unlike the other checks, this one does not delay the start. All replicas can share the certificate, and still be needed by
    /// their tasks, and by clients without the list.
    fn check_certificate(&self) -> Result<(), String> {
        if self.certificate.as_ref().is_some_and(Tls::is_revoked) {
            return Err("its certificate is revoked; replace its files".to_owned());
        }
        Ok(())
    }

    /// Returns the reason of the first check that fails.
    async fn run(&mut self) -> Result<(), String> {
        for (name, check) in &mut self.checks {
            let check = check.get_mut();
            let problem = match timeout(TIMEOUT, catch_panic(async { check().await })).await {
                Ok(Ok(Ok(()))) => continue,
                Ok(Ok(Err(error))) => error,
                // The reason is public, so the message of the panic stays in the log.
                Ok(Err(panic)) => {
                    if let Some(due) = error_due("panicked check", name, &panic) {
                        tracing::error!(
                            check = name.as_str(),
                            panic,
                            suppressed = due.suppressed,
                            "a readiness check has panicked"
                        );
                    }
                    "the check has panicked".to_owned()
                }
                Err(_) => format!("no result within {TIMEOUT:?}"),
            };
            return Err(format!("{name}: {problem}"));
        }
        Ok(())
    }
}

/// Fails while the cluster rejects the node for its id. The worker would be alone, and take itself for the owner of all keys.
pub(crate) async fn check_node_id(node: ClusterMembership) -> Result<(), &'static str> {
    let has_joined = timeout(JOIN_TIMEOUT, node.joined()).await.is_ok();

    if !has_joined && node.is_id_in_use() {
        return Err("the cluster has another node with this id");
    }
    Ok(())
}

impl fmt::Debug for Checks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.checks.iter().map(|(name, _)| name)).finish()
    }
}
