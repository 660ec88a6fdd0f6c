//! The scheduled events of a simulation, ordered by time and then by the order in which they were scheduled.

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::time::Duration;

use super::protocol_core::RequestFailure;

/// An event for one process of one node.
#[derive(Debug)]
pub(crate) struct ScheduledEvent {
    /// The time since the start of the simulation.
    pub(crate) at: Duration,
    sequence: u64,
    pub(crate) node: u32,
    /// The process that the event is for. A restarted process does not receive the events of its predecessor.
    pub(crate) start_number: u32,
    pub(crate) event: HostEvent,
}

/// An input of a host.
#[derive(Debug)]
pub(crate) enum HostEvent {
    Timer,
    Datagram {
        from: u32,
        bytes: Vec<u8>,
    },
    /// An ICMP "port unreachable" message for a datagram to this address.
    Unreachable {
        addr: u32,
    },
    Request {
        from: u32,
        from_start_number: u32,
        id: u64,
        bytes: Vec<u8>,
        /// A segment was lost, so the request arrives only if the host of its sender still runs.
        needs_retransmission: bool,
    },
    Reply {
        id: u64,
        result: Result<Vec<u8>, RequestFailure>,
    },
}

impl HostEvent {
    /// Returns the kind and size of the event as one number for the trace hash.
    pub(crate) fn digest(&self) -> u64 {
        let (kind, size) = match self {
            Self::Timer => (0, 0),
            Self::Datagram { bytes, .. } => (1, bytes.len()),
            Self::Unreachable { addr } => (5, *addr as usize),
            Self::Request { bytes, .. } => (2, bytes.len()),
            Self::Reply { result: Ok(bytes), .. } => (3, bytes.len()),
            Self::Reply { result: Err(failure), .. } => (4, *failure as usize),
        };
        kind << 32 | size as u64
    }
}

#[derive(Debug, Default)]
pub(crate) struct EventQueue {
    heap: BinaryHeap<Reverse<ScheduledEvent>>,
    sequence: u64,
}

impl EventQueue {
    pub(crate) fn push(&mut self, at: Duration, (node, start_number): (u32, u32), event: HostEvent) {
        self.sequence += 1;
        self.heap.push(Reverse(ScheduledEvent { at, sequence: self.sequence, node, start_number, event }));
    }

    /// Removes the next event, if it is not later than `until`.
    pub(crate) fn pop(&mut self, until: Duration) -> Option<ScheduledEvent> {
        let is_due = self.heap.peek().is_some_and(|Reverse(next)| next.at <= until);
        if is_due { self.heap.pop().map(|Reverse(next)| next) } else { None }
    }

    pub(crate) fn len(&self) -> usize {
        self.heap.len()
    }
}

impl PartialEq for ScheduledEvent {
    fn eq(&self, other: &Self) -> bool {
        (self.at, self.sequence) == (other.at, other.sequence)
    }
}
impl Eq for ScheduledEvent {}
impl PartialOrd for ScheduledEvent {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}
impl Ord for ScheduledEvent {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.at, self.sequence).cmp(&(other.at, other.sequence))
    }
}
