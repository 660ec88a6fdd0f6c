//! The durable requests of a store in memory, with their steps and the indexes of the open ones.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Bound,
    time::Duration,
};

use tokio::time::Instant;
use uuid::Uuid;

use crate::idempotency::{
    Demand, DurableRequest, Lane, ListPosition, RequestFacts, RunHistory, StepRow, Stop, store::RecordId,
};

/// The cluster, the method and the lane. One demand reads one such key.
type LaneKey = (String, u64, Lane);

#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The time from which the positions of a list count.
    first_opened_at: Option<Instant>,
    rows: BTreeMap<RecordId, Row>,
    lanes: BTreeMap<LaneKey, BTreeSet<(Instant, RecordId)>>,
    /// The open and the cancelled requests.
    listed: BTreeSet<ListPosition>,
    /// Also by the id of the HTTP key.
    by_request_id: BTreeSet<(Uuid, RecordId)>,
}

#[derive(Debug)]
pub(super) struct Row {
    pub(super) request: DurableRequest,
    pub(super) opened_at: Instant,
    pub(super) position: ListPosition,
    /// `None` if the request waits for an operator, or has ended.
    pub(super) run_at: Option<Instant>,
    pub(super) history: RunHistory,
    pub(super) stop: Stop,
    pub(super) facts: RequestFacts,
    pub(super) steps: Vec<StepRow>,
    /// The number of values at its last claim.
    pub(super) value_count: usize,
    pub(super) has_ended: bool,
    pub(super) cancelled_by: Option<String>,
}

impl Row {
    fn known_ids(&self) -> impl Iterator<Item = Uuid> + use<> {
        std::iter::once(self.request.request_id).chain(self.request.http_key)
    }

    fn lane(&self) -> LaneKey {
        (self.request.cluster.clone(), self.request.method_id, self.history.lane)
    }

    pub(super) fn history_at(&self, now: Instant) -> RunHistory {
        RunHistory { age: now - self.opened_at, ..self.history }
    }

    pub(super) fn last_step(&self) -> Option<String> {
        self.steps.iter().rfind(|step| !step.is_optional).map(|step| step.name.clone())
    }

    pub(super) fn run_in(&self, now: Instant) -> Option<Duration> {
        self.run_at.map(|time| time.saturating_duration_since(now))
    }
}

impl Requests {
    pub(super) fn insert(&mut self, now: Instant, id: RecordId, request: &DurableRequest, run_at: Instant) {
        self.remove(id);
        let since_first = now - *self.first_opened_at.get_or_insert(now);

        self.put(Row {
            request: request.clone(),
            opened_at: now,
            position: ListPosition { opened_at: since_first.as_micros() as i64, record: id },
            run_at: Some(run_at),
            history: RunHistory::default(),
            stop: Stop::default(),
            facts: RequestFacts::default(),
            steps: Vec::new(),
            value_count: 0,
            has_ended: false,
            cancelled_by: None,
        });
    }

    pub(super) fn get(&self, id: RecordId) -> Option<&Row> {
        self.rows.get(&id)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &Row> {
        self.rows.values()
    }

    pub(super) fn is_open(&self, id: RecordId) -> bool {
        self.get(id).is_some_and(|row| !row.has_ended)
    }

    /// Changes a request, and its place in the indexes.
    pub(super) fn update<T>(&mut self, id: RecordId, change: impl FnOnce(&mut Row) -> T) -> Option<T> {
        let mut row = self.remove(id)?;
        let result = change(&mut row);

        self.put(row);
        Some(result)
    }

    /// Returns the open and the cancelled requests in the order of a list.
    pub(super) fn listed_after(&self, after: Option<ListPosition>) -> impl Iterator<Item = &Row> {
        let positions =
            self.listed.range((after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded));
        positions.map(|position| &self.rows[&position.record])
    }

    /// Returns the requests with this request id or key.
    pub(super) fn with_id(&self, id: Uuid) -> impl Iterator<Item = &Row> {
        let [first, last] = [0, u128::MAX].map(|bits| (id, RecordId::from_bits(bits)));
        let records = self.by_request_id.range(first..=last).map(|(_, record)| *record);

        records.chain([RecordId::from_bits(id.as_u128())]).filter_map(|record| self.get(record))
    }

    pub(super) fn bytes(&self) -> usize {
        let step_bytes =
            |step: &StepRow| step.name.len() + step.value.as_ref().map_or(0, |value| value.json.len());
        self.rows
            .values()
            .map(|row| row.request.arguments.len() + row.steps.iter().map(step_bytes).sum::<usize>())
            .sum()
    }

    pub(super) fn first_due(&self, now: Instant, cluster: &str, demand: &Demand) -> Option<RecordId> {
        let lane = self.lanes.get(&(cluster.to_owned(), demand.method_id, demand.lane))?;
        let &(run_at, id) = lane.first()?;
        (run_at <= now).then_some(id)
    }

    pub(super) fn make_due(&mut self, id: RecordId) -> bool {
        let first_of_lane = self.get(id).and_then(|row| self.lanes.get(&row.lane())?.first());
        let before_first = first_of_lane.and_then(|(run_at, _)| run_at.checked_sub(Duration::from_nanos(1)));

        let make_due = |row: &mut Row| {
            row.run_at = before_first.into_iter().chain([row.opened_at]).min();
            (row.history.crashes, row.stop.obstacle) = (0, None);
        };
        self.is_open(id) && self.update(id, make_due).is_some()
    }

    fn put(&mut self, row: Row) {
        let id = row.position.record;
        if let Some(run_at) = row.run_at {
            self.lanes.entry(row.lane()).or_default().insert((run_at, id));
        }
        if !row.has_ended || row.cancelled_by.is_some() {
            self.listed.insert(row.position);
        }

        self.by_request_id.extend(row.known_ids().map(|known| (known, id)));
        self.rows.insert(id, row);
    }

    pub(super) fn remove(&mut self, id: RecordId) -> Option<Row> {
        let row = self.rows.remove(&id)?;
        if let (Some(run_at), Some(lane)) = (row.run_at, self.lanes.get_mut(&row.lane())) {
            lane.remove(&(run_at, id));
        }

        self.listed.remove(&row.position);
        for known in row.known_ids() {
            self.by_request_id.remove(&(known, id));
        }
        Some(row)
    }
}
