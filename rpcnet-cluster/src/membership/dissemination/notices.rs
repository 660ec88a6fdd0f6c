//! Sends suspect notices in small batches, after a sync reported many members as failed.
//!
//! When a network partition heals, one page of records can report half of the cluster as failed. Each of these members
//! must be notified so that it can refute. Sending all notices at once would cause a burst of datagrams.

use std::collections::{BTreeSet, VecDeque};
use std::time::Instant;

use super::limits::{SUSPECT_NOTICES_BATCH_MAX, SUSPECT_NOTICES_INTERVAL};
use super::state_machine::LifecyclePhase;
use super::{Membership, NodeId, NodeState};

/// The members to notify.
#[derive(Debug, Default)]
pub(super) struct SuspectNoticeQueue {
    /// The members to notify, in the order of arrival, without duplicates.
    waiting: VecDeque<NodeId>,
    queued_ids: BTreeSet<NodeId>,
    /// The earliest time of the next batch.
    not_before: Option<Instant>,
}

impl SuspectNoticeQueue {
    pub(super) fn push(&mut self, id: NodeId) {
        if self.queued_ids.insert(id) {
            self.waiting.push_back(id);
        }
    }

    fn pop(&mut self) -> Option<NodeId> {
        let id = self.waiting.pop_front()?;
        self.queued_ids.remove(&id);
        Some(id)
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.not_before.filter(|_| !self.waiting.is_empty())
    }
}

impl Membership {
    /// Sends the next batch if it is due. Skips members that are no longer suspect.
    pub(super) fn flush_suspect_notices(&mut self, now: Instant) {
        if self.suspect_notices.waiting.is_empty()
            || self.suspect_notices.not_before.is_some_and(|at| at > now)
        {
            return;
        }
        if !matches!(self.phase, LifecyclePhase::Running) {
            self.suspect_notices = SuspectNoticeQueue::default();
            return;
        }
        self.suspect_notices.not_before = Some(now + SUSPECT_NOTICES_INTERVAL);
        let mut sent = 0;
        while sent < SUSPECT_NOTICES_BATCH_MAX
            && let Some(id) = self.suspect_notices.pop()
        {
            let suspect = self.table.get(id).filter(|member| member.state() == NodeState::Suspect);
            if let Some(to) = suspect.map(|member| member.record.profile.addr) {
                self.notify_subject(now, id, to);
                sent += 1;
            }
        }
    }
}
