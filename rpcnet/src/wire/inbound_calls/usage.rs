//! The part of a server's limits that the peer of a connection holds.

use std::collections::BTreeMap;

use super::{InboundCalls, slot::InboundSlot};
use crate::base::MethodId;

pub(crate) struct InboundUsage {
    pub(crate) bytes: usize,
    pub(crate) calls: BTreeMap<MethodId, OpenCalls>,
}

#[derive(Default)]
pub(crate) struct OpenCalls {
    /// The calls that run or are queued.
    pub(crate) unanswered: usize,
    /// The calls that send their response stream.
    pub(crate) streams: usize,
}

impl InboundCalls {
    pub(in crate::wire) fn usage(&self) -> InboundUsage {
        let mut calls = BTreeMap::<_, OpenCalls>::new();
        for slot in &self.slots {
            if let InboundSlot::Running(call) = slot {
                let open = calls.entry(call.method).or_default();
                open.unanswered += usize::from(!call.response_sent);
                open.streams += usize::from(call.response_sent);
            }
        }
        InboundUsage { bytes: self.memory.used(), calls }
    }
}
