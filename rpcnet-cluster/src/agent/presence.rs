//! Records when a node was last paused or cut off. Clients can then have sent its request ids to other workers.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::RwLock;
use rpcnet::workspace::ServerNode;
use uuid::Uuid;

use super::clock::now;
use crate::base::NodeId;

#[derive(Debug, Default)]
pub(super) struct Presence {
    /// The time after which the node counts as absent, unless it has run again.
    until: Option<Instant>,
    absent_at: Option<Instant>,
}

impl Presence {
    pub(super) fn renew(&mut self, now: Instant, until: Option<Instant>) {
        *self = Self { until, absent_at: self.absent_at(now) };
    }

    /// After a pause, a call can be handled before the node runs again.
    fn absent_at(&self, now: Instant) -> Option<Instant> {
        self.until.filter(|until| *until <= now).map_or(self.absent_at, |_| Some(now))
    }
}

/// The view that a server has of its node. It does not keep the node running.
#[derive(Debug)]
pub(super) struct LocalNode {
    pub(super) id: NodeId,
    pub(super) presence: Arc<RwLock<Presence>>,
}

impl ServerNode for LocalNode {
    fn id(&self) -> Uuid {
        *self.id.as_uuid()
    }

    fn time_since_absence(&self) -> Option<Duration> {
        let now = now();
        Some(now - self.presence.read().absent_at(now)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_shows_before_and_after_the_node_runs_again() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut presence = Presence::default();

        presence.renew(at(0), Some(at(2)));
        assert_eq!([1, 7].map(|now| presence.absent_at(at(now))), [None, Some(at(7))]);

        presence.renew(at(7), Some(at(9)));
        assert_eq!(presence.absent_at(at(8)), Some(at(7)));
    }
}
