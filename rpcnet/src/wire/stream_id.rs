//! The identifier of a call on its connection.

use std::fmt;

/// Identifies a call on its connection by its opener, its slot and a sequence number.
///
/// ```text
///  63                      24 23              1   0
/// +--------------------------+-----------------+---+
/// |     sequence number      |      slot       | r |   r = 1: opened by the acceptor of the connection
/// +--------------------------+-----------------+---+
/// ```
///
/// The sequence number increases with each call, so ids are ordered and never reused. A late response can therefore not
/// be assigned to another call, and GOAWAY can name the last accepted call.
///
/// The slot is an index into the call tables of both ends and is reused after the call. No hashing is needed, and a
/// malicious peer cannot cause hash collisions. A new slot is used only if no old one is free, so the tables grow only
/// with the number of concurrent calls.
///
/// At a million calls per second, the ids of a connection last for 12 days. Then the connection is closed.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct StreamId(u64);

impl StreamId {
    /// The number of slots that fit into an id.
    pub(crate) const SLOTS_MAX: u32 = 1 << 23;
    const SEQUENCE_MAX: u64 = (1 << 40) - 1;

    /// Returns `None` if the sequence number or the slot is too large for an id.
    pub(crate) fn new(sequence: u64, slot: u32, opened_by_acceptor: bool) -> Option<Self> {
        let fits = sequence <= Self::SEQUENCE_MAX && slot < Self::SLOTS_MAX;
        fits.then_some(Self(sequence << 24 | u64::from(slot) << 1 | u64::from(opened_by_acceptor)))
    }

    pub(crate) const fn from_bits(bits: u64) -> Self {
        Self(bits)
    }

    pub(crate) const fn to_bits(self) -> u64 {
        self.0
    }

    pub(crate) const fn sequence(self) -> u64 {
        self.0 >> 24
    }

    pub(crate) const fn slot(self) -> usize {
        (self.0 as u32 >> 1 & (Self::SLOTS_MAX - 1)) as usize
    }

    pub(crate) const fn is_opened_by_acceptor(self) -> bool {
        self.0 & 1 == 1
    }
}

impl fmt::Debug for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.sequence(), self.slot())
    }
}
