//! The open durable requests of a store in memory, ordered by their next runs.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use tokio::time::Instant;

use crate::idempotency::{
    interface::{
        Demand, DurableRequest, Lane, ListPosition, NextRun, OpenRequest, RequestRow, RunHistory, Stop,
    },
    values::{RecordId, RequestState},
};

/// The cluster, the method and the lane. One demand reads one such key.
type LaneKey = (String, u64, Lane);

#[derive(Debug, Default)]
pub(super) struct OpenRequests {
    /// The time from which the positions of a list count.
    first_opened_at: Option<Instant>,
    rows: BTreeMap<RecordId, Row>,
    lanes: BTreeMap<LaneKey, BTreeSet<(Instant, RecordId)>>,
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) request: Arc<DurableRequest>,
    pub(super) opened_at: Instant,
    position: ListPosition,
    /// `None` if the request waits for an operator.
    pub(super) run_at: Option<Instant>,
    pub(super) history: RunHistory,
    pub(super) stop: Stop,
    /// The last run that is counted in `history` as a crash.
    crashed_fence: Option<u64>,
}

impl Row {
    fn lane(&self) -> LaneKey {
        (self.request.cluster.clone(), self.request.method_id, self.history.lane)
    }

    fn to_open(&self, now: Instant, fingerprints: [u128; 2]) -> OpenRequest {
        OpenRequest {
            request: DurableRequest::clone(&self.request),
            fingerprints,
            run_in: self.run_at.map(|time| time.saturating_duration_since(now)),
            history: RunHistory { age: now - self.opened_at, ..self.history },
            has_new_crash: false,
        }
    }

    pub(super) fn position(&self) -> ListPosition {
        self.position
    }

    pub(super) fn state(&self, has_claim: bool) -> RequestState {
        match self.run_at {
            None => RequestState::Held,
            Some(_) if self.stop.is_refused => RequestState::Refused,
            Some(_) if has_claim => RequestState::Running,
            Some(_) => RequestState::Waiting,
        }
    }

    pub(super) fn to_listed(&self, now: Instant, state: RequestState, fingerprints: [u128; 2]) -> RequestRow {
        RequestRow {
            position: self.position,
            open: self.to_open(now, fingerprints),
            state,
            stop: self.stop.clone(),
            cancelled_by: None,
            last_journal: Vec::new(),
        }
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
        let since_first = now - *self.first_opened_at.get_or_insert(now);
        self.put(
            id,
            Row {
                request,
                opened_at: now,
                position: ListPosition { opened_at: since_first.as_micros() as i64, record: id },
                run_at: Some(run_at),
                history: RunHistory::default(),
                stop: Stop::default(),
                crashed_fence: None,
            },
        );
    }

    pub(super) fn rows(&self) -> impl Iterator<Item = &Row> {
        self.rows.values()
    }

    pub(super) fn find(&self, now: Instant, id: RecordId, fingerprints: [u128; 2]) -> Option<OpenRequest> {
        Some(self.rows.get(&id)?.to_open(now, fingerprints))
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
            (row.history, row.stop) = (next.history, next.stop.clone());
        }
        self.put(id, row);
    }

    pub(super) fn make_due(&mut self, id: RecordId) -> bool {
        let Some(mut row) = self.take(id) else { return false };

        row.run_at = Some(row.opened_at);
        (row.history.crashes, row.stop.is_refused) = (0, false);
        self.put(id, row);
        true
    }

    fn put(&mut self, id: RecordId, row: Row) {
        if let Some(run_at) = row.run_at {
            self.lanes.entry(row.lane()).or_default().insert((run_at, id));
        }
        self.rows.insert(id, row);
    }

    pub(super) fn take(&mut self, id: RecordId) -> Option<Row> {
        let row = self.rows.remove(&id)?;
        if let (Some(run_at), Some(lane)) = (row.run_at, self.lanes.get_mut(&row.lane())) {
            lane.remove(&(run_at, id));
        }
        Some(row)
    }
}
