//! Records, envelopes and a member table for the tests of single parts.

use std::net::SocketAddr;
use std::ops::{Deref, DerefMut};
use std::time::Instant;

use fastrand::Rng;
use uuid::Uuid;

use crate::base::{Generation, Incarnation, NodeId, NodeState};
use crate::membership::NodeIdentity;
use crate::membership::message::Envelope;
use crate::membership::table::{MemberRecord, MemberTable, MemberUpdate, SuspicionReports, Transition};

pub(crate) fn id(number: u128) -> NodeId {
    NodeId::new(Uuid::from_u128(number))
}

pub(crate) fn addr(number: u128) -> SocketAddr {
    SocketAddr::from(([10, 0, 0, number as u8], 7_946))
}

pub(crate) fn test_record(number: u128, generation: u64) -> MemberRecord {
    NodeIdentity::new(id(number), Generation(generation), addr(number)).into_record()
}

/// Returns the envelope of a healthy node in generation 1, with the root hash 0.
pub(crate) fn envelope(number: u128) -> Envelope {
    Envelope {
        cluster_hash: 0,
        from: id(number),
        generation: Generation(1),
        incarnation: Incarnation(0),
        root_hash: 0,
        health: 0,
        view_hash: 0,
        in_minority: false,
        degraded: false,
        is_established: false,
        exclusion: None,
    }
}

/// The member table of node 0.
pub(crate) struct TestTable {
    table: MemberTable,
    pub(crate) now: Instant,
}

impl TestTable {
    /// Creates a table with the members 1 to `count`, which are alive in generation 1.
    pub(crate) fn with_peers(count: u128) -> Self {
        let mut table = Self { table: MemberTable::new(test_record(0, 1), None), now: Instant::now() };
        for number in 1..=count {
            table.merge(&MemberUpdate::Full(test_record(number, 1).into()));
        }
        table
    }

    pub(crate) fn merge(&mut self, update: &MemberUpdate) -> Transition {
        self.table
            .apply_update(self.now, update, &mut Rng::with_seed(1))
            .expect("the update changes the table")
    }

    /// Merges an edited copy of a member's record.
    pub(crate) fn change(&mut self, number: u128, edit: impl FnOnce(&mut MemberRecord)) -> Transition {
        let mut record = MemberRecord::clone(&self.get(id(number)).expect("the member exists").record);
        edit(&mut record);
        self.merge(&MemberUpdate::Full(record.into()))
    }

    /// Merges the report of the node `reporter` that a member is suspect.
    pub(crate) fn suspect(&mut self, number: u128, reporter: u128, confirmed_dead: bool) -> Transition {
        self.change(number, |record| {
            record.status.state = NodeState::Suspect;
            record.status.suspicion_reports = SuspicionReports::single(id(reporter), confirmed_dead);
        })
    }
}

impl Deref for TestTable {
    type Target = MemberTable;

    fn deref(&self) -> &MemberTable {
        &self.table
    }
}

impl DerefMut for TestTable {
    fn deref_mut(&mut self) -> &mut MemberTable {
        &mut self.table
    }
}
