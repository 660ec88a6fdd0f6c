//! The recent reports of several workers, from which the graph of their calls follows.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    CallTree, Cause, ServerStatus,
    diagnosis::{
        STORE_FIX, TIMEOUT_FIX,
        states::{full_limit, node_problems},
        store_problem,
    },
    graph::CallGraph,
    is_in,
};

/// The id, the name and the report of a worker.
pub type Reading = (Uuid, String, ServerStatus);

/// The reports of the last seconds by worker, the oldest first.
#[derive(Debug, Default)]
pub struct Survey(BTreeMap<(String, Uuid), VecDeque<(Instant, ServerStatus)>>);

impl Survey {
    /// The time between two readings.
    pub const INTERVAL: Duration = Duration::from_secs(1);

    /// The time for which calls count. A call with the default timeout ends in it.
    pub const WINDOW: Duration = rpcnet::CallOptions::TIMEOUT_DEFAULT;

    /// The number of reports of each worker without a call, after which a service counts as idle.
    const IDLE_REPORTS: usize = 3;

    /// Reads the workers until the calls of a service or method allow a diagnosis, until it counts as idle, or for one window.
    pub async fn follow<F: Future<Output = Vec<Reading>>>(name: &str, read: impl Fn() -> F) -> CallTree {
        let (mut survey, started_at) = (Self::default(), Instant::now());
        survey.record(read().await);

        loop {
            tokio::time::sleep(Self::INTERVAL).await;
            survey.record(read().await);

            let tree = survey.tree(Some(name));
            if tree.is_conclusive || tree.is_idle || started_at.elapsed() >= Self::WINDOW {
                return tree;
            }
        }
    }

    /// Adds reports, and forgets those before the window.
    pub fn record(&mut self, readings: impl IntoIterator<Item = Reading>) {
        let is_old = |(read_at, _): &(Instant, _)| read_at.elapsed() >= Self::WINDOW;

        for (id, name, status) in readings {
            let reports = self.0.entry((name, id)).or_default();
            while reports.get(1).is_some_and(is_old) {
                reports.pop_front();
            }
            reports.push_back((Instant::now(), status));
        }
        self.0.retain(|_, reports| !reports.back().is_some_and(is_old));
    }

    /// Returns the calls below a service or method, or else all calls between methods and all failing methods.
    pub fn tree(&self, name: Option<&str>) -> CallTree {
        let mut graph = CallGraph::default();
        for ((worker, _), reports) in &self.0 {
            if let Some(((_, earlier), (_, status))) = reports.front().zip(reports.back()) {
                graph.add(worker, earlier, status);
            }
        }

        let mut tree = graph.tree(name);
        if let Some(name) = name {
            // The calls that fill a limit may never end, and then have no row.
            let is_in_tree =
                |method: &str| is_in(method, name) || tree.methods.iter().any(|row| row.method == method);
            let (full_limits, mut states) = (self.full_limits(is_in_tree), self.worker_states(is_in_tree));

            // The cause of failing calls can include the state.
            states.retain(|state| {
                !tree.causes.iter().any(|cause| cause.problem.text.contains(&state.problem.text))
            });

            tree.is_idle = self.runs_no_call(is_in_tree) && !tree.methods.iter().any(|row| row.has_calls);

            tree.causes.extend(full_limits.into_iter().chain(states));
            blame_failing_store(&mut tree);
            tree.causes.sort_by_key(|cause| cause.problem.rank());
        }
        tree
    }

    /// Returns the full limits of the workers that serve a selected method.
    pub fn full_limits(&self, is_selected: impl Fn(&str) -> bool) -> Vec<Cause> {
        let causes = self.serving(is_selected).flat_map(|(worker, method, status)| {
            status.full_limits.iter().map(|limit| Cause {
                method: method.clone(),
                workers: vec![worker.clone()],
                problem: full_limit(limit),
            })
        });
        causes.collect()
    }

    /// Returns false without a worker of a selected method, because a client that has just started can still learn of one.
    fn runs_no_call(&self, is_selected: impl Fn(&str) -> bool) -> bool {
        let serves = |status: &ServerStatus| status.methods.keys().any(|method| is_selected(method));
        let workers = self.0.values().filter(|reports| reports.iter().any(|(_, status)| serves(status)));

        let is_idle = |reports: &VecDeque<(Instant, ServerStatus)>| {
            reports.len() >= Self::IDLE_REPORTS
                && reports.back().is_some_and(|(_, status)| status.running == 0 && status.queued == 0)
        };
        workers.map(is_idle).min().unwrap_or(false)
    }

    /// Returns the problems that need no call to show, each with all workers that have it.
    fn worker_states(&self, is_selected: impl Fn(&str) -> bool) -> Vec<Cause> {
        let mut causes = BTreeMap::<String, Cause>::new();

        for (worker, method, status) in self.serving(is_selected) {
            // The text about a full store has numbers, which differ between its workers.
            let store = store_problem(status).map(|problem| (problem.kind.to_owned(), problem));
            let others = node_problems(status).into_iter().map(|problem| (problem.text.clone(), problem));

            for (key, problem) in others.chain(store) {
                let new = Cause { method: method.clone(), workers: Vec::new(), problem };
                causes.entry(key).or_insert(new).workers.push(worker.clone());
            }
        }
        causes.into_values().collect()
    }

    /// Returns the workers that serve a selected method, each with the first such method and its last report.
    fn serving(
        &self,
        is_selected: impl Fn(&str) -> bool,
    ) -> impl Iterator<Item = (&String, &String, &ServerStatus)> {
        self.0.iter().filter_map(move |((worker, _), reports)| {
            let (_, status) = reports.back()?;
            let method = status.methods.keys().find(|method| is_selected(method))?;
            Some((worker, method, status))
        })
    }
}

/// While a store fails, calls wait for it, also those of other services. A longer timeout would not help them.
fn blame_failing_store(tree: &mut CallTree) {
    let Some(store) = tree.causes.iter().find(|cause| cause.problem.kind == "store") else { return };
    let workers = store.workers.clone();
    tree.is_conclusive = true;

    for Cause { workers: own, problem, .. } in &mut tree.causes {
        if problem.kind == "slow_calls" || problem.fix == TIMEOUT_FIX {
            let has_store = own.iter().any(|worker| workers.contains(worker));
            let fix = if has_store { STORE_FIX } else { "repair the failing store first" };
            fix.clone_into(&mut problem.fix);
        }
    }
}
