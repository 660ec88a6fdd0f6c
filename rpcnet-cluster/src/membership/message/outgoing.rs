//! Messages that a part of the protocol has decided to send. They get their envelope and are encoded when they are sent.

use std::net::SocketAddr;
use std::time::Duration;

use super::{DatagramBody, PeerRequest};
use crate::base::NodeId;
use crate::membership::limits::{STREAM_PROBE_TIMEOUT, STREAM_SYNC_TIMEOUT};

/// A datagram to send.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Transmit {
    pub(crate) to: SocketAddr,
    /// The member at this address. The envelope tells it if the cluster has continued without it.
    pub(crate) receiver: Option<NodeId>,
    pub(crate) body: DatagramBody,
    pub(crate) piggyback: Piggyback,
}

/// The updates that a datagram carries after its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Piggyback {
    /// For suspects, for unknown nodes, and where a response must not be larger than its request.
    Nothing,
    /// As many pending updates as fit.
    Gossip,
    /// The record of this node.
    LocalRecord,
}

impl Transmit {
    /// Creates a datagram without updates for any node at the address.
    pub(crate) fn to_addr(to: SocketAddr, body: DatagramBody) -> Self {
        Self { to, receiver: None, body, piggyback: Piggyback::Nothing }
    }

    /// Creates a datagram without updates for a member, which may have been marked as failed.
    pub(crate) fn to_member(id: NodeId, to: SocketAddr, body: DatagramBody) -> Self {
        Self { receiver: Some(id), ..Self::to_addr(to, body) }
    }

    pub(crate) fn with(self, piggyback: Piggyback) -> Self {
        Self { piggyback, ..self }
    }
}

/// A request to send over a stream.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    pub(crate) to: SocketAddr,
    pub(crate) message: PeerRequest,
    pub(crate) purpose: RequestPurpose,
}

/// The purpose of a request, which selects the part that gets its result.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RequestPurpose {
    Join,
    Sync {
        peer: NodeId,
    },
    Push,
    Probe {
        target: NodeId,
    },
    /// Requests the own record of a member from its known address.
    AddressCheck {
        member: NodeId,
    },
    /// Checks whether another process with this node's id responds at the address.
    DuplicateCheck,
}

impl RequestPurpose {
    pub(crate) fn timeout(self) -> Duration {
        match self {
            Self::Join | Self::Sync { .. } | Self::Push => STREAM_SYNC_TIMEOUT,
            Self::Probe { .. } | Self::AddressCheck { .. } | Self::DuplicateCheck => STREAM_PROBE_TIMEOUT,
        }
    }
}
