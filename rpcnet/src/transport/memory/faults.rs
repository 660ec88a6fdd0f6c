//! The current faults of a network in memory: broken links, paused hosts, latency and loss.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
    time::Duration,
};

#[derive(Debug)]
pub(super) struct Faults {
    /// The one-way latency between two hosts without extra latency.
    pub(super) latency: Duration,
    /// The probability that a datagram is lost, from 0 to 1.
    pub(super) loss: f64,
    /// Pairs of sender and receiver whose link is broken in this direction.
    disconnected: BTreeSet<(IpAddr, IpAddr)>,
    /// The hosts whose links are all broken.
    pub(super) cut_off: BTreeSet<IpAddr>,
    paused: BTreeSet<IpAddr>,
    /// The additional latency of each packet to or from a host.
    extra_latency: BTreeMap<IpAddr, Duration>,
}

impl Faults {
    pub(super) fn none() -> Self {
        let (disconnected, cut_off, paused, extra_latency) = Default::default();
        Self { latency: Duration::from_micros(500), loss: 0.0, disconnected, cut_off, paused, extra_latency }
    }

    pub(super) fn disconnect(&mut self, from: IpAddr, to: IpAddr) {
        self.disconnected.insert((from, to));
    }

    pub(super) fn heal(&mut self) {
        self.disconnected.clear();
        self.cut_off.clear();
    }

    pub(super) fn pause(&mut self, ip: IpAddr) {
        self.paused.insert(ip);
    }

    pub(super) fn resume(&mut self, ip: IpAddr) {
        self.paused.remove(&ip);
    }

    pub(super) fn is_paused(&self, ip: IpAddr) -> bool {
        self.paused.contains(&ip)
    }

    pub(super) fn set_extra_latency(&mut self, ip: IpAddr, extra: Duration) {
        match extra {
            Duration::ZERO => self.extra_latency.remove(&ip),
            extra => self.extra_latency.insert(ip, extra),
        };
    }

    /// Returns the time that a packet takes from one host to another.
    pub(super) fn latency(&self, from: IpAddr, to: IpAddr) -> Duration {
        if from == to || self.extra_latency.is_empty() {
            return self.latency;
        }
        let extra = |ip| self.extra_latency.get(&ip).copied().unwrap_or_default();
        self.latency + extra(from) + extra(to)
    }

    /// Returns whether the link is broken in this direction.
    pub(super) fn is_disconnected(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_cut_off = self.cut_off.contains(&from) || self.cut_off.contains(&to);
        from != to && (is_cut_off || self.disconnected.contains(&(from, to)))
    }

    /// Returns whether data cannot arrive now: the link is broken, or one of the two hosts is paused.
    pub(super) fn is_blocked(&self, from: IpAddr, to: IpAddr) -> bool {
        let is_paused = self.is_paused(from) || self.is_paused(to);
        self.is_disconnected(from, to) || from != to && is_paused
    }
}
