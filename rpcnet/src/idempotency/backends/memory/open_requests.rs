//! The open durable requests of a store in memory, ordered by their next runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::Instant;

use crate::idempotency::{
    interface::{Demand, DurableRequest, Lane, NextRun, OpenRequest, RunHistory},
    values::RecordId,
};

/// The cluster, the method and the lane. One demand reads one such key.
type LaneKey = (String, u64, Lane);

#[derive(Debug, Default)]
pub(super) struct OpenRequests {
    rows: BTreeMap<RecordId, Row>,
    lanes: BTreeMap<LaneKey, BTreeSet<(Instant, RecordId)>>,
}

#[derive(Debug)]
struct Row {
    request: Arc<DurableRequest>,
    opened_at: Instant,
    /// `None` if the request waits for an operator.
    run_at: Option<Instant>,
    history: RunHistory,
    /// The last run that is counted in `history` as a crash.
    crashed_fence: Option<u64>,
}

impl Row {
    fn lane(&self) -> LaneKey {
        (self.request.cluster.clone(), self.request.method_id, self.history.lane)
    }
}

impl OpenRequests {
    pub(super) fn len(&self) -> usize {
        self.rows.len()
    }

    pub(super) fn bytes(&self) -> usize {
        self.rows.values().map(|row| row.request.arguments.len()).sum()
    }

    pub(super) fn insert(
        &mut self,
        now: Instant,
        id: RecordId,
        request: &Arc<DurableRequest>,
        run_at: Instant,
    ) {
        let request = Arc::clone(request);
        self.put(
            id,
            Row {
                request,
                opened_at: now,
                run_at: Some(run_at),
                history: RunHistory::default(),
                crashed_fence: None,
            },
        );
    }

    pub(super) fn remove(&mut self, id: RecordId) -> Option<Arc<DurableRequest>> {
        Some(self.take(id)?.request)
    }

    pub(super) fn find(&self, now: Instant, id: RecordId, fingerprints: [u128; 2]) -> Option<OpenRequest> {
        let row = self.rows.get(&id)?;
        Some(OpenRequest {
            request: DurableRequest::clone(&row.request),
            fingerprints,
            run_in: row.run_at.map(|time| time.saturating_duration_since(now)),
            history: RunHistory { age: now - row.opened_at, ..row.history },
            has_new_crash: false,
        })
    }

    pub(super) fn first_due(&self, now: Instant, cluster: &str, demand: &Demand) -> Option<RecordId> {
        let lane = self.lanes.get(&(cluster.to_owned(), demand.method_id, demand.lane))?;
        let &(run_at, id) = lane.first()?;
        (run_at <= now).then_some(id)
    }

    pub(super) fn postpone(&mut self, id: RecordId, run_at: Instant) {
        if let Some(row) = self.take(id) {
            self.put(id, Row { run_at: Some(run_at), ..row });
        }
    }

    /// Counts the run with this fence as a crash. Returns false if it is counted already.
    pub(super) fn count_crash(&mut self, id: RecordId, fence: u64) -> bool {
        let Some(row) = self.rows.get_mut(&id) else { return false };

        let is_new = row.crashed_fence.replace(fence) != Some(fence);
        row.history.crashes += u32::from(is_new);
        is_new
    }

    pub(super) fn schedule(&mut self, now: Instant, id: RecordId, next: &NextRun) {
        let Some(mut row) = self.take(id) else { return };

        if row.run_at.is_some() {
            row.run_at = next.run_in.map(|delay| now + delay);
            row.history = next.history;
        }
        self.put(id, row);
    }

    fn put(&mut self, id: RecordId, row: Row) {
        if let Some(run_at) = row.run_at {
            self.lanes.entry(row.lane()).or_default().insert((run_at, id));
        }
        self.rows.insert(id, row);
    }

    fn take(&mut self, id: RecordId) -> Option<Row> {
        let row = self.rows.remove(&id)?;
        if let (Some(run_at), Some(lane)) = (row.run_at, self.lanes.get_mut(&row.lane())) {
            lane.remove(&(run_at, id));
        }
        Some(row)
    }
}
