//! Finds the workers that can have the record of a request id, or that another client can select for it.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use rpcnet::workspace::{Handover, ServerRecords};
use uuid::Uuid;

use super::query::{QueryFailure, reach};
use crate::{
    dispatch::{
        attempt_recorder::now,
        call::Call,
        plan::Plan,
        turn::{Turn, name_of, node_of, was_missed},
    },
    endpoint::Endpoint,
    registry::Snapshot,
};

/// The number of connections that are opened ahead of the search for earlier owners.
const CONNECTS_AHEAD: usize = 8;
/// The time after which all clients know a new worker, or have tried an unreachable one again.
const ANNOUNCEMENT_TIME: Duration = Duration::from_secs(10);

/// Returns the workers that must be asked before `target` runs the request. In a stable cluster, there are none.
///
/// All clients rank the workers alike, and the first one that is reachable and not skipped owns the request id. The result has:
///
/// - each worker before the target, because a later call can go there;
/// - the second worker while the owner is new: it has had the request id until the owner joined or came back;
/// - each further worker that is older than all before it, while those are new. These are about ln n of n workers.
///
/// A list of addresses has its own ranking. Each member of a cluster can come before the target in that of other clients.
///
/// The time in a UUIDv7 saves no query. A client that has not learned of a new worker yet sends a new id to the earlier one, so an id
/// can have a record there although it is later than all that this worker has reported.
pub(super) async fn possible_owners(
    call: &Call<'_>,
    turn: &mut Turn<'_>,
) -> Result<Vec<Arc<Endpoint>>, QueryFailure> {
    let target = turn.target;
    let ranking = ranking(call, turn);
    let target_index = ranking.iter().position(|worker| Arc::ptr_eq(worker, target));

    let tenure = Tenure::of(target, &turn.records, call.timeout());
    turn.allows_optional_notes &= target_index.is_some()
        && tenure.is_some_and(|tenure| now() >= tenure.available_at + ANNOUNCEMENT_TIME);

    let members = reach_members(call, turn, &ranking).await?;
    let mut search = Search::Start;
    let mut owners = Vec::new();
    let mut connecting = 0;

    for (index, worker) in ranking.iter().enumerate() {
        if Some(index) == target_index {
            turn.add_name(worker, turn.records);
            // A target that was missed can lack the request ids of any time.
            if !turn.has_searched {
                search.pass(tenure, now());
            }
            continue;
        }

        let mut precedes = Some(index) < target_index;
        let records = match members.get(index) {
            Some(records) => {
                precedes |= records.is_none_or(|records| node_of(&records).is_some());
                *records
            }
            None if !precedes && search == Search::Done => break,
            None if !precedes && let Some(known) = search.excluded(worker, call.timeout()) => Some(known),
            None => {
                let ahead = ranking.iter().take(index + CONNECTS_AHEAD).skip(index.max(connecting));
                ahead.for_each(Endpoint::connect_in_background);
                connecting = index + CONNECTS_AHEAD;

                records_of(call, turn, worker).await?
            }
        };

        if precedes {
            turn.preceding.insert(worker.instance().id);
        }
        let Some(records) = records else { continue };
        turn.add_name(worker, records);
        if search.pass(Tenure::of(worker, &records, call.timeout()), now()) || precedes {
            owners.push(Arc::clone(worker));
        }
    }
    Ok(owners)
}

/// Returns true only if [`possible_owners`] would find none in a first turn. It needs no connection and no allocation.
pub(super) fn is_only_owner(
    now: Instant,
    plan: &Plan<'_>,
    snapshot: &Arc<Snapshot>,
    target: &Arc<Endpoint>,
    records: &ServerRecords,
) -> bool {
    let call = plan.call();
    if was_missed(now, target) || asks_all(call, records) {
        return false;
    }
    if has_common_store(now, call, snapshot, target.shared_store()) {
        return true;
    }

    let mut search = Search::Start;
    search.pass(Tenure::of(target, records, call.timeout()), now);

    let is_owner = || call.owner(snapshot).is_some_and(|owner| Arc::ptr_eq(owner.endpoint(), target));
    search == Search::Done && (plan.starts_at_owner || is_owner())
}

/// Returns the records of all workers if the client has a list of the members of a cluster, and none otherwise.
///
/// It connects to all at once, because each silent address would add its wait.
async fn reach_members(
    call: &Call<'_>,
    turn: &Turn<'_>,
    ranking: &[Arc<Endpoint>],
) -> Result<Vec<Option<ServerRecords>>, QueryFailure> {
    let members = ranking.iter().filter(|_| asks_all(call, &turn.records));
    join_all(members.map(|worker| records_of(call, turn, worker))).await.into_iter().collect()
}

fn asks_all(call: &Call<'_>, target: &ServerRecords) -> bool {
    call.shared.registry.balancer().shares_request_ids && !target.is_shared && node_of(target).is_some()
}

fn has_common_store(now: Instant, call: &Call<'_>, snapshot: &Arc<Snapshot>, store: Option<Uuid>) -> bool {
    store.is_some() && store == call.shared.selection.common_store(now, snapshot, call.request)
}

/// Returns `None` if the worker cannot be reached.
async fn records_of(
    call: &Call<'_>,
    turn: &Turn<'_>,
    worker: &Arc<Endpoint>,
) -> Result<Option<ServerRecords>, QueryFailure> {
    if Arc::ptr_eq(worker, turn.target) {
        return Ok(Some(turn.records));
    }
    reach(call, worker, Some(&turn.records)).await.map_err(|status| (Arc::clone(worker), status))
}

/// Returns the workers that can get this call from any client, the owner of its request id first. Draining ones are included.
/// Those that the turn skips or that share the store of the target are not.
///
/// A starting worker without records has no service. If it has begun to serve meanwhile, the notes of other workers name it.
fn ranking(call: &Call<'_>, turn: &Turn<'_>) -> Vec<Arc<Endpoint>> {
    let snapshot = call.shared.registry.snapshot();
    let store = turn.target.shared_store();
    if has_common_store(now(), call, &snapshot, store) {
        return vec![Arc::clone(turn.target)];
    }

    let is_left_out = |worker: &Endpoint| {
        store.is_some() && worker.shared_store() == store
            || turn.skipped.contains(&name_of(worker.instance().id))
    };

    let mut ranking: Vec<_> = (snapshot.workers.iter())
        .filter(|worker| Arc::ptr_eq(worker.endpoint(), turn.target) || !is_left_out(worker.endpoint()))
        .filter(|worker| call.shared.selection.serves(worker, call.request))
        .map(|worker| Arc::clone(worker.endpoint()))
        .collect();
    ranking.sort_by_cached_key(|worker| call.placement().rank(worker));
    ranking
}

/// Since when a worker can have got request ids.
#[derive(Debug, Clone, Copy)]
struct Tenure {
    started_at: Instant,
    /// The start, or when this client last saw the worker appear or become reachable again.
    available_at: Instant,
    /// For how long a request can have a record.
    record_lifetime: Duration,
}

impl Tenure {
    /// Returns `None` for a worker of unknown age. It counts as older than all others.
    fn of(worker: &Endpoint, records: &ServerRecords, timeout: Duration) -> Option<Self> {
        let terms = records.terms?;
        let started_at = records.received_at.checked_sub(terms.uptime)?;

        Some(Self {
            started_at,
            available_at: worker.appeared_at().map_or(started_at, |at| at.max(started_at)),
            record_lifetime: Handover::record_lifetime(terms.window, timeout),
        })
    }
}

/// The search for the earlier owners of a request id, along its ranking.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Search {
    Start,
    /// Before this time, the request id belonged to none of the passed workers.
    Before {
        time: Instant,
        is_second: bool,
    },
    /// The passed workers have owned the request id for longer than any record exists.
    Done,
}

impl Search {
    /// Returns the last records of the next worker if they show that it cannot have owned the request id. The call then does not wait
    /// for its connection: a restart would only make it younger.
    fn excluded(mut self, worker: &Endpoint, timeout: Duration) -> Option<ServerRecords> {
        worker.last_records().filter(|known| !self.pass(Tenure::of(worker, known, timeout), now()))
    }

    /// Passes the next worker. Returns whether it can have owned the request id.
    fn pass(&mut self, tenure: Option<Tenure>, now: Instant) -> bool {
        let Some(tenure) = tenure else { return std::mem::replace(self, Self::Done) != Self::Done };

        let (time, can_have_owned) = match *self {
            Self::Start => (tenure.available_at, true),
            // Clients can learn of two workers that start together in either order.
            Self::Before { time, is_second: true } => (time.min(tenure.available_at), true),
            // After a partition, all workers come back together. Their start keeps the list short.
            Self::Before { time, .. } => (time.min(tenure.started_at), tenure.started_at < time),
            Self::Done => return false,
        };

        let is_new = now.saturating_duration_since(time) < tenure.record_lifetime;
        *self = if is_new { Self::Before { time, is_second: *self == Self::Start } } else { Self::Done };
        can_have_owned
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: Duration = Duration::from_secs(60);

    /// Returns the positions of the possible owners, given the ages of the workers in minutes. Records last 6 minutes.
    fn owners(ages: &[u32]) -> Vec<usize> {
        let now = Instant::now() + 100 * MINUTE;
        let tenure = |age: u32| {
            let started_at = now - age * MINUTE;
            Tenure { started_at, available_at: started_at, record_lifetime: 6 * MINUTE }
        };

        let mut search = Search::Start;
        (0..ages.len()).filter(|index| search.pass(Some(tenure(ages[*index])), now)).collect()
    }

    #[test]
    fn an_old_worker_is_the_only_owner_of_its_request_ids() {
        assert_eq!(owners(&[7, 1, 50]), [0]);
    }

    #[test]
    fn a_new_worker_is_followed_by_the_second_one_and_each_older_one_until_an_old_one() {
        assert_eq!(owners(&[1, 50, 60]), [0, 1]);
        assert_eq!(owners(&[2, 1, 1, 3, 2, 7, 50]), [0, 1, 3, 5]);
        assert_eq!(owners(&[3, 3, 3, 3]), [0, 1]);
    }
}
