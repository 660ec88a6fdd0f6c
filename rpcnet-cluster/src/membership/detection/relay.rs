//! Indirect probes on behalf of other nodes whose own probe was not answered (SWIM, §3.1).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use super::limits::{NACK_DELAY, RELAYED_PROBES_MAX};
use super::message::DatagramBody;
use super::{Membership, NodeId, NodeState};

/// The pending probes for other nodes, by the nonce of this node's ping.
#[derive(Debug, Default)]
pub(super) struct RelayedProbes(BTreeMap<u64, RelayedProbe>);

#[derive(Clone, Copy, Debug)]
struct RelayedProbe {
    requester: SocketAddr,
    /// The nonce of the request, which the response repeats.
    requester_nonce: u64,
    target: NodeId,
    expires_at: Instant,
}

impl RelayedProbes {
    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.0.values().map(|probe| probe.expires_at).min()
    }
}

impl Membership {
    /// Probes `target` on behalf of `requester`. The target's address comes from the member table, so that a request
    /// cannot direct a probe to a third party.
    pub(super) fn relay_probe(&mut self, now: Instant, requester: SocketAddr, nonce: u64, target: NodeId) {
        if target == self.local_id {
            self.send_without_broadcasts(requester, DatagramBody::Ack { nonce });
            return;
        }
        if !self.table.state(target).is_some_and(NodeState::is_visible)
            || self.relayed_probes.0.len() >= RELAYED_PROBES_MAX
        {
            self.send_without_broadcasts(requester, DatagramBody::Nack { nonce });
            return;
        }
        let relay_nonce = self.rng.u64(..);
        self.relayed_probes.0.insert(
            relay_nonce,
            RelayedProbe { requester, requester_nonce: nonce, target, expires_at: now + NACK_DELAY },
        );
        let Some(to) = self.table.get(target).map(|member| member.record.profile.addr) else { return };
        // Without gossip, so that a request cannot make this node send more bytes than it contains.
        self.send_without_broadcasts(to, DatagramBody::Ping { nonce: relay_nonce });
    }

    /// Forwards the response if it belongs to a probe for another node. Returns whether it does.
    pub(super) fn handle_relayed_ack(&mut self, from: NodeId, nonce: u64) -> bool {
        if self.relayed_probes.0.get(&nonce).is_none_or(|probe| probe.target != from) {
            return false;
        }
        if let Some(probe) = self.relayed_probes.0.remove(&nonce) {
            self.send_without_broadcasts(probe.requester, DatagramBody::Ack { nonce: probe.requester_nonce });
        }
        true
    }

    /// Notifies the requesters whose target did not respond, so that they can distinguish a failed target from a faulty
    /// link of their own.
    pub(super) fn expire_relayed_probes(&mut self, now: Instant) {
        let is_expired = |probe: &RelayedProbe| probe.expires_at <= now;
        let expired: Vec<_> = self.relayed_probes.0.values().copied().filter(is_expired).collect();
        self.relayed_probes.0.retain(|_, probe| !is_expired(probe));
        for probe in expired {
            self.send_without_broadcasts(
                probe.requester,
                DatagramBody::Nack { nonce: probe.requester_nonce },
            );
        }
    }
}
