//! Rejects calls whose arguments have stopped arriving while the server lacks memory.
//!
//! Such calls hold memory before access rules and layers check them. A fixed timeout would also reject the calls of slow links.

use std::time::{Duration, Instant};

use super::{
    InboundCalls,
    slot::{ExpiredCall, InboundSlot},
};
use crate::{
    base::{Executed, Reason, Status},
    wire::StreamId,
};

/// The time between two checks. It equals the default timeout of a whole call.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A connection makes progress if the arguments of one interval are more than this part of its incomplete calls. A single byte is not
/// sufficient, because holding memory would then cost a client nothing. For a message of 16 MiB, this is 0.4 Mbit/s.
const PROGRESS_DIVISOR: usize = 32;

/// The time of the next check, and the state one interval before it.
#[derive(Debug, Clone, Copy)]
pub(super) struct StallCheck {
    at: Instant,
    last_accepted: StreamId,
    server_rejections: usize,
    /// The bytes of arguments that have arrived in the interval.
    received_bytes: usize,
}

impl InboundCalls {
    pub(super) fn schedule_stall_check(&mut self, now: Instant) {
        let check = self.stall_check.get_or_insert_with(|| {
            Box::new(StallCheck {
                at: now + CHECK_INTERVAL,
                last_accepted: self.last_accepted,
                server_rejections: self.memory.server_rejections(),
                received_bytes: 0,
            })
        });
        self.earliest_deadline = self.earliest_deadline.into_iter().chain([check.at]).min();
    }

    /// Counts a further part of the arguments of a call.
    pub(super) fn record_progress(&mut self, bytes: usize) {
        if let Some(check) = &mut self.stall_check {
            check.received_bytes = check.received_bytes.saturating_add(bytes);
        }
    }

    pub(in crate::wire) fn discard_incomplete_calls(&mut self) {
        for slot in 0..self.slots.len() {
            if let InboundSlot::Receiving(call, _) = &self.slots[slot] {
                self.discard_arguments(call.id);
            }
        }
    }

    /// Rejects the calls that were incomplete for a whole interval without progress, in which the server has rejected other data.
    pub(super) fn reject_stalled_calls(&mut self, now: Instant, expired: &mut Vec<ExpiredCall>) {
        let due = self.stall_check.take_if(|check| check.at <= now);
        let due = due.filter(|check| check.server_rejections != self.memory.server_rejections());
        let due = due.filter(|check| check.received_bytes <= self.incomplete_bytes() / PROGRESS_DIVISOR);

        for slot in 0..self.slots.len() {
            let InboundSlot::Receiving(call, _) = &self.slots[slot] else { continue };
            let id = call.id;
            if due.as_ref().is_some_and(|check| id <= check.last_accepted) {
                self.discard_arguments(id);
                expired.push(ExpiredCall {
                    id,
                    status: stalled_status(),
                    was_running: false,
                    response_sent: false,
                });
            } else {
                self.schedule_stall_check(now);
            }
        }
    }

    /// Returns the memory of the calls whose arguments are incomplete.
    fn incomplete_bytes(&self) -> usize {
        let bytes = self.slots.iter().map(|slot| match slot {
            InboundSlot::Receiving(call, _) => call.memory.server_bytes(),
            _ => 0,
        });
        bytes.sum()
    }
}

fn stalled_status() -> Status {
    let message = format!(
        "call rejected: its arguments have barely grown for {CHECK_INTERVAL:?}, and other calls need the memory (limit: the server's \
         `ServerBuilder::request_bytes_max`); retry later"
    );
    Status::new(Reason::Overloaded, Executed::No, message)
}
