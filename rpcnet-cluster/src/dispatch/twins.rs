//! Keeps a call from following another call with its request id while that one still searches for room.
//!
//! The second call would count as a retry of an attempt that a full worker is about to refuse. The worker that gets the id in the end
//! could not tell that no attempt has run, and would reject both.

use std::{collections::hash_map::Entry, sync::Arc, time::Duration};

use rpcnet::{Executed, Reason, Status, private::watch};
use tokio::time::Instant;
use uuid::Uuid;

use super::call::Call;
use crate::registry::MovingIds;

/// The time in which a refusal arrives. An attempt that exceeds its wait limit by this much has been accepted.
const REFUSAL_TIME_MAX: Duration = Duration::from_secs(1);

/// The entry of a call in [`MovingIds`]. Dropping it lets the waiting calls go on.
pub(super) struct MovingId {
    ids: Arc<MovingIds>,
    id: Uuid,
    until: watch::Sender<Option<Instant>>,
}

impl MovingId {
    /// Announces an attempt that its worker can refuse within `wait`.
    pub(super) fn handle_sent(&self, now: Instant, wait: Duration) {
        self.until.send_replace(Some(now + wait + REFUSAL_TIME_MAX));
    }

    /// Announces that the call has no worker.
    pub(super) fn handle_failed(&self) {
        self.until.send_replace(None);
    }
}

impl Drop for MovingId {
    fn drop(&mut self) {
        self.ids.lock().remove(&self.id);
    }
}

/// Waits until no other call of this process moves the request id. Returns `Some` if this is the first call with it.
pub(super) async fn wait_for_twin(call: &Call<'_>, id: Uuid) -> Result<Option<MovingId>, Status> {
    let ids = call.shared.registry.moving_ids();
    let deadline = Instant::from_std(call.deadline);

    loop {
        let mut twin = match ids.lock().entry(id) {
            Entry::Occupied(entry) => entry.get().clone(),
            Entry::Vacant(_) if call.first_target().is_some() => return Ok(None),
            Entry::Vacant(entry) => {
                let (until, receiver) = watch::channel(None);
                entry.insert(receiver);
                return Ok(Some(MovingId { ids: Arc::clone(ids), id, until }));
            }
        };

        let until = twin.borrow_and_update().unwrap_or(deadline);
        if tokio::time::timeout_at(until.min(deadline), twin.changed()).await.is_ok() {
            continue;
        }
        if until < deadline {
            return Ok(None);
        }
        let message = format!(
            "{}: the deadline has passed while another call with the same request id was in progress",
            call.request.name
        );
        return Err(Status::new(Reason::DeadlineExceeded, Executed::Unknown, message));
    }
}
