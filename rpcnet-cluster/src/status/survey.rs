//! The recent reports of several workers, from which the graph of their calls follows.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use super::{CallTree, ServerStatus, graph::CallGraph};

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
        graph.tree(name)
    }
}
