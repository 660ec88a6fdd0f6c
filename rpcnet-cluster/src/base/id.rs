//! Identity of a process: a permanent id, a generation per start and an incarnation per refutation.

use std::fmt;

use uuid::Uuid;

/// The id of a node. It stays the same across restarts if the operator configures it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(Uuid);

impl NodeId {
    /// Creates an id from a UUID.
    ///
    /// ```
    /// use rpcnet_cluster::NodeId;
    /// let id = NodeId::new(uuid::Uuid::from_u128(7));
    /// assert_eq!(id.as_uuid().as_u128(), 7);
    /// ```
    pub const fn new(uuid: Uuid) -> Self {
        Self(uuid)
    }

    /// Returns the UUID.
    pub const fn as_uuid(&self) -> &Uuid {
        &self.0
    }

    pub(crate) const fn to_bytes(self) -> [u8; 16] {
        self.0.into_bytes()
    }

    pub(crate) const fn from_bytes(bytes: [u8; 16]) -> Self {
        Self(Uuid::from_bytes(bytes))
    }
}

impl From<Uuid> for NodeId {
    fn from(uuid: Uuid) -> Self {
        Self(uuid)
    }
}

impl From<NodeId> for Uuid {
    fn from(id: NodeId) -> Self {
        id.0
    }
}

impl fmt::Display for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl fmt::Debug for NodeId {
    /// Writes the first eight hexadecimal digits, which are enough to distinguish nodes in a log.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0.as_fields().0)
    }
}

/// The number of a process start: `max(persisted + 1, wall-clock milliseconds)`, chosen by the driver.
///
/// If two processes have used the same [`NodeId`], the one with the higher generation is the current one.
///
/// ```
/// use rpcnet_cluster::Generation;
///
/// // The process that started later replaces the earlier one.
/// assert!(Generation(1_700_000_000_001) > Generation(1_700_000_000_000));
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Generation(pub u64);

impl Generation {
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}

/// A counter that a node increments to refute a suspicion or to announce that it is degraded or has recovered.
///
/// It starts at 0 in each generation. Only the node itself increments it.
///
/// ```
/// use rpcnet_cluster::Incarnation;
///
/// assert_eq!(Incarnation::default(), Incarnation(0));
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Incarnation(pub u64);

impl Incarnation {
    pub(crate) const fn next(self) -> Self {
        Self(self.0.saturating_add(1))
    }
}
