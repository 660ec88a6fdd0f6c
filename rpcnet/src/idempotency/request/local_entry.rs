//! The entry of a request in this process. Repeats that arrive while it exists wait for its result.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use uuid::Uuid;

use super::{
    call::{AttachedResult, SharedResult},
    records::{Records, now},
    statuses,
};
use crate::{
    base::Executed,
    idempotency::values::{RecordId, RequestOutcome},
};

/// A request that `records` has as running. If it is dropped before it is closed, its outcome is unknown.
#[derive(Debug)]
pub(super) struct LocalEntry {
    pub(super) records: Arc<Records>,
    pub(super) record: RecordId,
    pub(super) request_id: Uuid,
    is_closed: bool,
}

impl LocalEntry {
    pub(super) fn new(records: &Arc<Records>, record: RecordId, request_id: Uuid) -> Self {
        Self { records: Arc::clone(records), record, request_id, is_closed: false }
    }

    /// Pauses while another process holds the claim. A call whose deadline passes meanwhile gets that as the cause.
    pub(super) async fn wait_for_holder(&self, pause: Duration) {
        self.records.state.lock().waiting_for_lease.insert(self.record);
        tokio::time::sleep(pause).await;
    }

    /// Records the outcome in memory, and sends `result` to the waiting repeats.
    pub(super) fn close(&mut self, now: Instant, outcome: RequestOutcome, result: &AttachedResult) {
        self.is_closed = true;
        self.records.finish_record(now, self.record, outcome, result);
    }

    /// Closes the entry of a request whose record is in a store. Returns `result` for this call.
    pub(super) fn share(mut self, result: SharedResult) -> SharedResult {
        let for_repeats = result.clone().map(|recorded| (recorded, Executed::Yes));

        self.close(now(), RequestOutcome::NotExecuted, &for_repeats);
        result
    }
}

impl Drop for LocalEntry {
    fn drop(&mut self) {
        if !self.is_closed {
            self.close(now(), RequestOutcome::Unknown, &Err(statuses::outcome_unknown(self.request_id)));
        }
    }
}
