//! The [reserve](crate::base::reserve) of `calls_max` and `buffered_bytes_max`.
//!
//! It is a further connection, so it needs nothing from the protocol.

use std::sync::Arc;

use parking_lot::Mutex;

use super::{super::connection::ClientConnection, reconnecting::ReconnectingConnection};
use crate::{
    base::reserve,
    call::{AttemptTerms, Request},
    wire::{CallHead, LimitUse},
};

#[derive(Debug)]
pub(super) struct Reserve {
    pub(super) connection: Arc<ReconnectingConnection>,
    /// Held from the check of a call until its start, so that two threads do not take the same room.
    pub(super) starting: Mutex<()>,
}

impl Reserve {
    pub(super) fn new(connection: Arc<ReconnectingConnection>) -> Self {
        Self { connection, starting: Mutex::default() }
    }
}

/// A call that has no room on its connection.
#[derive(Debug)]
pub(super) struct DisplacedCall {
    head: CallHead,
    payload_len: usize,
    limits: [LimitUse; 2],
}

impl DisplacedCall {
    /// Returns `None` if the call waits for no limit that has a reserve.
    pub(super) fn new(request: &Request, terms: AttemptTerms, full: &ClientConnection) -> Option<Self> {
        let head = request.head(None, terms);
        let payload_len = request.arguments_len();
        let limits = full.limit_uses(&head, payload_len)?;

        let is_displaced = limits.iter().any(|limit| limit.is_full() && !limit.is_lowered);
        is_displaced.then_some(Self { head, payload_len, limits })
    }

    pub(super) fn is_of_only_caller(&self) -> bool {
        self.limits.iter().all(|limit| limit.held == limit.total)
    }

    pub(super) fn fits_empty_reserve(&self) -> bool {
        self.limits.iter().all(|limit| admits(limit, 0, 0))
    }

    pub(super) fn fits(&self, reserve: &ClientConnection) -> bool {
        let Some(uses) = reserve.limit_uses(&self.head, self.payload_len) else { return false };
        self.limits.iter().zip(uses).all(|(limit, used)| admits(limit, used.held, used.total))
    }
}

fn admits(limit: &LimitUse, held_in_reserve: usize, total_in_reserve: usize) -> bool {
    // A server that has lowered a limit relies on it as the limit of a client.
    let size = if limit.is_lowered { 0 } else { reserve::size(limit.max) };
    // Many long polls do not count against a caller that only lacks bytes.
    let held = held_in_reserve + if limit.is_full() { limit.held } else { 0 };

    limit.needed == 0 || reserve::admits(held, limit.needed, size.saturating_sub(total_in_reserve))
}
