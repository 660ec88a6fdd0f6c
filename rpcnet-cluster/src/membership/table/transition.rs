//! A change of a member, which the table returns so that the other parts can react to it.

use super::encoded_record::EncodedRecord;
use super::member::Member;
use super::record::RecordChanges;
use crate::base::{NodeId, NodeState};

/// The origin of an update.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum UpdateSource {
    /// A datagram from any node.
    Gossip,
    /// The member itself.
    Owner,
    /// A stream, which may carry many records. `rebroadcast` tells whether to forward them as gossip.
    Stream { rebroadcast: bool },
    /// A decision of this node.
    Local,
}

/// A member before and after a change.
#[derive(Clone, Debug)]
pub(crate) struct Transition {
    /// `None` if the member is new.
    pub(crate) previous: Option<MemberSnapshot>,
    pub(crate) current: MemberSnapshot,
    pub(crate) change: RecordChanges,
}

/// The record of a member with its effective state; see [`Member::state`].
#[derive(Clone, Debug)]
pub(crate) struct MemberSnapshot {
    pub(crate) state: NodeState,
    pub(crate) record: EncodedRecord,
}

impl Transition {
    pub(crate) fn id(&self) -> NodeId {
        self.current.record.id
    }

    pub(crate) fn previous_state(&self) -> Option<NodeState> {
        self.previous.as_ref().map(|previous| previous.state)
    }

    pub(crate) fn changes_state(&self) -> bool {
        self.previous_state() != Some(self.current.state)
    }

    /// Returns whether the member itself has raised its generation or incarnation.
    pub(crate) fn raises_version(&self) -> bool {
        let version = self.current.record.version();
        self.previous.as_ref().is_some_and(|previous| version > previous.record.version())
    }
}

impl From<&Member> for MemberSnapshot {
    fn from(member: &Member) -> Self {
        Self { state: member.state(), record: member.record.clone() }
    }
}
