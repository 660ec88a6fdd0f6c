//! The checks that decide whether an app is ready.

use std::{convert::Infallible, fmt, time::Duration};

use rpcnet::{transport::BoxFuture, workspace::warning_due};
use rpcnet_cluster::ClusterMembership;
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

#[derive(Default)]
pub(crate) struct Checks {
    checks: Vec<(String, CheckFn)>,
    /// The reason that the last round has set. Any other one is a report of the program, which the checks must not replace.
    reported: Option<String>,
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
        self.checks.push((name.to_owned(), check));
    }

    pub(crate) async fn wait_until_passed(&mut self, node: &ClusterMembership) {
        while !self.run_and_report(node).await {
            sleep(STARTING_INTERVAL).await;
        }
    }

    pub(crate) async fn repeat(&mut self, node: &ClusterMembership) -> Infallible {
        if self.checks.is_empty() {
            return std::future::pending().await;
        }

        loop {
            sleep(INTERVAL).await;
            self.run_and_report(node).await;
        }
    }

    /// Returns whether all checks have passed.
    async fn run_and_report(&mut self, node: &ClusterMembership) -> bool {
        let result = self.run().await;

        let current = node.not_ready_reason();
        if current.is_none() || current == self.reported {
            match &result {
                Err(reason) => node.set_not_ready(reason),
                Ok(()) if current.is_some() => node.set_ready(),
                Ok(()) => {}
            }
            self.reported = node.not_ready_reason().filter(|_| result.is_err());
        }
        result.is_ok()
    }

    /// Returns the reason of the first check that fails.
    async fn run(&mut self) -> Result<(), String> {
        for (name, check) in &mut self.checks {
            let problem = match timeout(TIMEOUT, catch_panic(async { check().await })).await {
                Ok(Ok(Ok(()))) => continue,
                Ok(Ok(Err(error))) => error,
                // The reason is public, so the message of the panic stays in the log.
                Ok(Err(panic)) => {
                    if let Some(suppressed) = warning_due("panicked check", name) {
                        tracing::error!(
                            check = name.as_str(),
                            panic,
                            suppressed,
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
