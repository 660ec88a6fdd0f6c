//! Logs the lasting problems of this process, with the words of `rpcnet why` and of the live page.

use std::{
    collections::BTreeMap,
    pin::pin,
    time::{Duration, Instant},
};

use rpcnet::{
    ServerHandle,
    workspace::{LastingFault, text::Printable},
};

use super::{Problem, diagnosis::states::full_limit};

/// The target of the events. Applications name it in their filters, so it must not change.
const TARGET: &str = "rpcnet::problems";

/// The time between two checks of a server. A problem must last for two checks, because a short burst can fill a limit.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// The time without a problem after which it has ended. A limit under load often has room for a moment.
const END_DELAY: Duration = Duration::from_secs(10);

/// The lines of one problem.
#[derive(Debug, Default)]
pub(crate) struct ProblemLog(LastingFault);

impl ProblemLog {
    /// Ignores a problem that ends within `delay`.
    pub(crate) fn starting_after(delay: Duration) -> Self {
        Self(LastingFault::default().starting_after(delay))
    }

    pub(crate) fn handle_found(&mut self, now: Instant, subject: &str, Problem { text, fix, .. }: &Problem) {
        if let Some(seconds) = self.0.handle_failure(now) {
            tracing::warn!(target: TARGET, subject, seconds, fix, "this process {}", Printable(text));
        }
    }

    pub(crate) fn handle_absent(&mut self, now: Instant, subject: &str) {
        if let Some(seconds) = self.0.handle_success(now) {
            tracing::info!(target: TARGET, subject, seconds, "the problem has ended");
        }
    }
}

/// Checks a server until it has stopped.
pub(crate) async fn log_server_problems(server: ServerHandle) {
    let new_log =
        || ProblemLog(LastingFault::default().starting_after(CHECK_INTERVAL).ending_after(END_DELAY));
    let mut logs = BTreeMap::new();

    let mut stopped = pin!(server.stopped());
    while tokio::time::timeout(CHECK_INTERVAL, &mut stopped).await.is_err() {
        let now = tokio::time::Instant::now().into_std();
        let problems = server_problems(&server);

        for (subject, problem) in &problems {
            logs.entry(subject.clone()).or_insert_with(new_log).handle_found(now, subject, problem);
        }
        for (subject, log) in logs.iter_mut().filter(|(subject, _)| !problems.contains_key(*subject)) {
            log.handle_absent(now, subject);
        }
    }
}

fn server_problems(server: &ServerHandle) -> BTreeMap<String, Problem> {
    server.full_limits(true).into_iter().map(|limit| (limit.setting.clone(), full_limit(&limit))).collect()
}
