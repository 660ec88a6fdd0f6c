//! Suspect notices, which tell a process the state and version that this node has for its id, so that it can refute them.

use std::collections::{BTreeSet, VecDeque};
use std::net::SocketAddr;
use std::time::Instant;

use tracing::trace;

use crate::base::{NodeId, NodeState};
use crate::membership::limits::{REFUTATION_INTERVAL, SUSPECT_NOTICES_BATCH_MAX, SUSPECT_NOTICES_INTERVAL};
use crate::membership::message::{DatagramBody, Envelope, SuspectNotice, Transmit};
use crate::membership::table::{MemberTable, MemberUpdate, Recipient};

/// A process that needs a notice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Notice {
    pub(crate) id: NodeId,
    pub(crate) to: SocketAddr,
    pub(crate) recipient: Recipient,
}

impl Notice {
    /// Returns the notice for the sender of a message, if this node suspects it or knows a newer version of it.
    pub(crate) fn for_sender(table: &MemberTable, sender: &Envelope, to: SocketAddr) -> Option<Self> {
        let Some(member) = table.get(sender.from) else { return Self::for_removed_sender(table, sender, to) };
        let known_version = member.record.version();

        let is_outdated = sender.version() < known_version;
        let is_suspected = sender.version() == known_version
            && matches!(member.state(), NodeState::Suspect | NodeState::Failed);
        // The sender may believe that it is a member, although another process with its id is one.
        let is_rejected =
            sender.generation > member.record.generation && member.observations().claim_rejected_at.is_some();

        (is_outdated || is_suspected || is_rejected).then_some(Self {
            id: sender.from,
            to,
            recipient: Recipient::Member,
        })
    }

    /// Returns the notice for a sender that was removed from the table, if its version is not newer than its tombstone.
    pub(crate) fn for_removed_sender(table: &MemberTable, sender: &Envelope, to: SocketAddr) -> Option<Self> {
        let is_outdated = sender.version() <= table.tombstone_version(sender.from)?;
        is_outdated.then_some(Self { id: sender.from, to, recipient: Recipient::Removed })
    }

    /// Does the same for the sender of a stream message, if its own record with its address is among `updates`.
    pub(crate) fn for_removed_owner(
        table: &MemberTable,
        sender: &Envelope,
        updates: &[MemberUpdate],
    ) -> Option<Self> {
        let record =
            updates.iter().filter_map(MemberUpdate::record).find(|record| record.id == sender.from)?;
        Self::for_removed_sender(table, sender, record.profile.addr)
    }

    /// Returns the datagram, or `None` if the recipient got a notice within the last second.
    pub(crate) fn transmit(self, now: Instant, table: &MemberTable) -> Option<Transmit> {
        let Self { id, to, recipient } = self;
        let is_recent = |at| now.saturating_duration_since(at) < REFUTATION_INTERVAL;
        if table.last_notified_at(id, recipient).is_some_and(is_recent) {
            return None;
        }

        let (state, (generation, incarnation), addr) = match table.get(id) {
            Some(member) => (member.state(), member.record.version(), Some(member.addr())),
            None => (NodeState::Failed, table.tombstone_version(id)?, None),
        };
        trace!(node = ?table.local_id(), member = ?id, ?state, "sending suspect notice");

        let notice = SuspectNotice { subject: id, state, generation, incarnation, addr };
        Some(Transmit::to_member(id, to, DatagramBody::SuspectNotice(notice)))
    }
}

/// The suspects to notify in small batches.
///
/// When a network partition heals, one page of records can report half of the cluster as failed. Each of these members must be
/// notified so that it can refute. Sending all notices at once would cause a burst of datagrams.
#[derive(Debug, Default)]
pub(crate) struct NoticeQueue {
    /// The members to notify, in the order of arrival, without duplicates.
    waiting: VecDeque<NodeId>,
    queued_ids: BTreeSet<NodeId>,
    /// The earliest time of the next batch.
    not_before: Option<Instant>,
}

impl NoticeQueue {
    pub(crate) fn push(&mut self, id: NodeId) {
        if self.queued_ids.insert(id) {
            self.waiting.push_back(id);
        }
    }

    /// Returns the next batch if it is due. Skips members that are no longer suspect.
    pub(crate) fn pop_batch(&mut self, now: Instant, table: &MemberTable) -> Vec<Notice> {
        let mut batch = Vec::new();
        if self.waiting.is_empty() || self.not_before.is_some_and(|at| at > now) {
            return batch;
        }
        self.not_before = Some(now + SUSPECT_NOTICES_INTERVAL);

        while batch.len() < SUSPECT_NOTICES_BATCH_MAX
            && let Some(id) = self.waiting.pop_front()
        {
            self.queued_ids.remove(&id);
            let suspect = table.get(id).filter(|member| member.state() == NodeState::Suspect);
            batch.extend(suspect.map(|member| Notice {
                id,
                to: member.addr(),
                recipient: Recipient::Member,
            }));
        }
        batch
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.not_before.filter(|_| !self.waiting.is_empty())
    }
}
