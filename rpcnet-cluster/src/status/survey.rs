//! The recent reports of several workers, from which the graph of their calls follows.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::{
    CallTree, Cause, ServerStatus,
    diagnosis::states::{full_limit, node_problems},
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

    /// Reads the workers until the calls of a service or method allow a diagnosis, or for one window.
    pub async fn follow<F: Future<Output = Vec<Reading>>>(name: &str, read: impl Fn() -> F) -> CallTree {
        let (mut survey, started_at) = (Self::default(), Instant::now());
        survey.record(read().await);

        loop {
            tokio::time::sleep(Self::INTERVAL).await;
            survey.record(read().await);

            let tree = survey.tree(Some(name));
            if tree.is_conclusive || started_at.elapsed() >= Self::WINDOW {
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
            tree.causes.extend(full_limits.into_iter().chain(states));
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

    /// Returns the problems that need no call to show, each with all workers that have it.
    fn worker_states(&self, is_selected: impl Fn(&str) -> bool) -> Vec<Cause> {
        let mut causes = BTreeMap::<String, Cause>::new();

        for (worker, method, status) in self.serving(is_selected) {
            for problem in node_problems(status) {
                let text = problem.text.clone();
                let new = Cause { method: method.clone(), workers: Vec::new(), problem };
                causes.entry(text).or_insert(new).workers.push(worker.clone());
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
