//! Publishes whether a new node has found its cluster, and whether it has its first list of members.

use std::{net::SocketAddr, time::Duration};

use rpcnet::workspace::watch;
use tokio::time::Instant;

use crate::membership::{STREAM_SYNC_TIMEOUT, StreamFailure};

/// The time for which a new node expects its first list of members: the timeout of a join request. The first node of a
/// cluster never gets one, and its calls must not keep waiting.
const LOADING_TIMEOUT: Duration = STREAM_SYNC_TIMEOUT;

/// The progress of a node's start. `joined` and `is_loading` change at most once.
pub(super) struct JoinProgress {
    joined: watch::Sender<bool>,
    is_loading: watch::Sender<bool>,
    /// A seed whose last response was that another node has this node's id.
    id_rejected_by: watch::Sender<Option<SocketAddr>>,
    started_at: Instant,
    /// Another node was found, and `joined` has not been updated yet.
    peer_found: bool,
}

impl JoinProgress {
    /// Creates the progress of a node that starts now. A node without seeds has already joined.
    pub(super) fn new(has_seeds: bool) -> Self {
        Self {
            joined: watch::Sender::new(!has_seeds),
            is_loading: watch::Sender::new(true),
            id_rejected_by: watch::Sender::new(None),
            started_at: Instant::now(),
            peer_found: false,
        }
    }

    pub(super) fn watch_joined(&self) -> watch::Receiver<bool> {
        self.joined.subscribe()
    }

    pub(super) fn watch_loading(&self) -> watch::Receiver<bool> {
        self.is_loading.subscribe()
    }

    pub(super) fn watch_id_rejection(&self) -> watch::Receiver<Option<SocketAddr>> {
        self.id_rejected_by.subscribe()
    }

    pub(super) fn handle_seed_failure(&self, seed: SocketAddr, failure: StreamFailure) {
        self.id_rejected_by.send_modify(|rejected_by| match failure {
            StreamFailure::IdInUse { .. } => *rejected_by = Some(seed),
            _ => *rejected_by = rejected_by.filter(|other| *other != seed),
        });
    }

    /// Marks the first node of a cluster as joined.
    pub(super) fn handle_founded(&self) {
        self.joined.send_replace(true);
    }

    /// Records that another node was found. The next [`publish`](Self::publish) marks this node as joined.
    pub(super) fn handle_peer_found(&mut self) {
        self.peer_found = true;
    }

    /// Updates the receivers. `is_receiving_members` is called only while the node is loading.
    pub(super) fn publish(&mut self, is_receiving_members: impl FnOnce() -> bool) {
        if std::mem::take(&mut self.peer_found) {
            self.joined.send_replace(true);
        }
        if !*self.is_loading.borrow() {
            return;
        }

        let has_members = *self.joined.borrow() && !is_receiving_members();
        if has_members || self.started_at.elapsed() >= LOADING_TIMEOUT {
            self.is_loading.send_replace(false);
        }
    }
}
