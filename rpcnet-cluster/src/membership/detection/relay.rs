//! Indirect probes on behalf of other nodes whose own probe was not answered (SWIM, §3.1).

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;

use fastrand::Rng;

use crate::base::NodeId;
use crate::membership::limits::{NACK_DELAY, RELAYED_PROBES_MAX};
use crate::membership::message::{DatagramBody, Transmit};
use crate::membership::table::MemberTable;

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
    /// Returns the probe of `target`, or an immediate response to `requester`. The target's address comes from the member
    /// table, so that a request cannot direct a probe to a third party.
    pub(super) fn handle_request(
        &mut self,
        now: Instant,
        table: &MemberTable,
        requester: SocketAddr,
        nonce: u64,
        target: NodeId,
        rng: &mut Rng,
    ) -> Transmit {
        if target == table.local_id() {
            return Transmit::to_addr(requester, DatagramBody::Ack { nonce });
        }
        let Some(member) = table.visible(target).filter(|_| self.0.len() < RELAYED_PROBES_MAX) else {
            return Transmit::to_addr(requester, DatagramBody::Nack { nonce });
        };

        let relay_nonce = rng.u64(..);
        let probe = RelayedProbe { requester, requester_nonce: nonce, target, expires_at: now + NACK_DELAY };
        self.0.insert(relay_nonce, probe);

        // Without gossip, so that a request cannot make this node send more bytes than it contains.
        Transmit::to_addr(member.addr(), DatagramBody::Ping { nonce: relay_nonce })
    }

    /// Returns the response to the requester, if the response of `from` belongs to a probe for another node.
    pub(super) fn handle_ack(&mut self, from: NodeId, nonce: u64) -> Option<Transmit> {
        let probe = *self.0.get(&nonce).filter(|probe| probe.target == from)?;
        self.0.remove(&nonce);
        Some(Transmit::to_addr(probe.requester, DatagramBody::Ack { nonce: probe.requester_nonce }))
    }

    /// Notifies the requesters whose target did not respond, so that they can distinguish a failed target from a faulty
    /// link of their own.
    pub(super) fn expire(&mut self, now: Instant) -> Vec<Transmit> {
        let mut nacks = Vec::new();
        self.0.retain(|_, probe| {
            let is_pending = now < probe.expires_at;
            if !is_pending {
                nacks.push(Transmit::to_addr(
                    probe.requester,
                    DatagramBody::Nack { nonce: probe.requester_nonce },
                ));
            }
            is_pending
        });
        nacks
    }

    pub(super) fn next_timeout(&self) -> Option<Instant> {
        self.0.values().map(|probe| probe.expires_at).min()
    }
}
