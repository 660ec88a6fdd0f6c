//! The network between the nodes: latency, loss, duplication, delay, blocked links and splits.

use std::collections::BTreeSet;
use std::time::Duration;

use fastrand::Rng;

/// The time after which TCP first repeats a lost segment.
pub(crate) const FIRST_RETRANSMISSION: Duration = Duration::from_secs(1);

/// The number of sides into which a network can split.
pub(crate) const SIDES_MAX: usize = 4;

/// The maximum delay of a replayed datagram.
const REPLAY_DELAY_MILLIS_MAX: u64 = 20_000;

/// The state of the simulated network.
#[derive(Debug)]
pub(crate) struct Network {
    /// The share of datagrams that is lost on each link.
    pub(crate) loss_ratio: f64,
    /// The share of datagrams that arrive twice.
    pub(crate) duplicate_ratio: f64,
    /// The share of datagrams that are delayed by up to 50 ms, which reorders them.
    pub(crate) delay_ratio: f64,
    /// Whether a firewall rejects blocked packets instead of dropping them.
    pub(crate) rejects_blocked: bool,
    host_links: Vec<HostLink>,
    /// Whether packets pass from one side to another.
    connected_sides: [[bool; SIDES_MAX]; SIDES_MAX],
    /// Directed links that drop all packets.
    blocked_links: BTreeSet<(u32, u32)>,
    /// The time until which views may still differ because of the last split.
    merge_grace_until: Duration,
}

/// The network connection of one node.
#[derive(Clone, Copy, Debug, Default)]
struct HostLink {
    side: u8,
    /// The share of incoming packets that is lost.
    ingress_loss: f64,
    /// The share of outgoing packets that is lost.
    egress_loss: f64,
}

/// The fate of one datagram.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Delivery {
    Lost,
    Delivered { delay: Duration, duplicate_delay: Option<Duration>, is_delayed: bool },
}

impl Network {
    pub(crate) fn new(nodes: usize) -> Self {
        Self {
            loss_ratio: 0.0,
            duplicate_ratio: 0.0,
            delay_ratio: 0.0,
            rejects_blocked: false,
            host_links: vec![HostLink::default(); nodes],
            connected_sides: [[true; SIDES_MAX]; SIDES_MAX],
            blocked_links: BTreeSet::new(),
            merge_grace_until: Duration::ZERO,
        }
    }

    /// Draws the latency in one direction: 0.5 ± 0.25 ms.
    pub(crate) fn latency(rng: &mut Rng) -> Duration {
        Duration::from_nanos(rng.u64(250_000..750_000))
    }

    pub(crate) fn draw_delivery(&self, rng: &mut Rng, from: u32, to: u32) -> Delivery {
        if !self.is_reachable(from, to) || rng.f64() < self.loss_between(from, to) {
            return Delivery::Lost;
        }
        let is_delayed = self.delay_ratio > 0.0 && rng.f64() < self.delay_ratio;
        let extra_delay = if is_delayed { Duration::from_micros(rng.u64(..50_000)) } else { Duration::ZERO };
        let is_duplicated = self.duplicate_ratio > 0.0 && rng.f64() < self.duplicate_ratio;
        let duplicate_delay = is_duplicated.then(|| {
            if rng.u8(..4) == 0 {
                Duration::from_millis(rng.u64(..REPLAY_DELAY_MILLIS_MAX))
            } else {
                Self::latency(rng) * 3
            }
        });
        Delivery::Delivered { delay: Self::latency(rng) + extra_delay, duplicate_delay, is_delayed }
    }

    /// Draws the time that a stream needs for a number of round trips, or `None` if the connection fails.
    ///
    /// A lost segment is retransmitted after 1, 2, 4 … seconds.
    pub(crate) fn stream_duration(
        &self,
        rng: &mut Rng,
        from: u32,
        to: u32,
        round_trips: u32,
    ) -> Option<Duration> {
        if !self.is_reachable(from, to) || !self.is_reachable(to, from) {
            return None;
        }
        let round_trip_success = (1.0 - self.loss_between(from, to)) * (1.0 - self.loss_between(to, from));
        let mut duration = Duration::ZERO;
        for _ in 0..round_trips {
            duration += Self::latency(rng) * 2;
            let mut retransmission_timeout = FIRST_RETRANSMISSION;
            while rng.f64() >= round_trip_success {
                duration += retransmission_timeout;
                retransmission_timeout *= 2;
                if retransmission_timeout > Duration::from_secs(64) {
                    return None;
                }
            }
        }
        Some(duration)
    }

    pub(crate) fn is_reachable(&self, from: u32, to: u32) -> bool {
        let (a, b) = (self.host_links[from as usize], self.host_links[to as usize]);
        self.connected_sides[usize::from(a.side)][usize::from(b.side)]
            && (self.blocked_links.is_empty() || !self.blocked_links.contains(&(from, to)))
    }

    /// Returns whether a firewall answers a packet with an error.
    pub(crate) fn is_rejected(&self, from: u32, to: u32) -> bool {
        self.rejects_blocked && !self.is_reachable(from, to)
    }

    fn loss_between(&self, from: u32, to: u32) -> f64 {
        let (egress, ingress) =
            (self.host_links[from as usize].egress_loss, self.host_links[to as usize].ingress_loss);
        1.0 - (1.0 - self.loss_ratio) * (1.0 - egress) * (1.0 - ingress)
    }

    pub(crate) fn block_link(&mut self, from: u32, to: u32) {
        self.blocked_links.insert((from, to));
    }

    /// Splits the network: packets pass only within a side. With `bridged`, the first side still reaches all others.
    pub(crate) fn split(&mut self, sides: &[Vec<u32>], bridged: bool) {
        self.host_links.iter_mut().for_each(|link| link.side = 0);
        for (side, nodes) in sides.iter().enumerate() {
            nodes.iter().for_each(|&node| self.host_links[node as usize].side = side as u8);
        }
        for (from, row) in self.connected_sides.iter_mut().enumerate() {
            for (to, is_connected) in row.iter_mut().enumerate() {
                *is_connected = from == to || (bridged && (from == 0 || to == 0));
            }
        }
    }

    /// Returns the side of each node.
    pub(crate) fn sides(&self) -> Vec<u8> {
        self.host_links.iter().map(|link| link.side).collect()
    }

    /// Returns whether two nodes may have wrong views of each other because of a split that is active or has ended recently.
    pub(crate) fn is_partitioned(&self, now: Duration, a: u32, b: u32) -> bool {
        let are_on_two_sides = self.host_links[a as usize].side != self.host_links[b as usize].side;
        are_on_two_sides
            && (!(self.is_reachable(a, b) && self.is_reachable(b, a)) || now < self.merge_grace_until)
    }

    pub(crate) fn set_node_loss(&mut self, node: u32, ingress: f64, egress: f64) {
        let link = &mut self.host_links[node as usize];
        (link.ingress_loss, link.egress_loss) = (ingress, egress);
    }

    /// Ends all splits, blocked links and losses of single nodes. [`is_partitioned`](Self::is_partitioned) still excuses wrong
    /// views for one minute, in which the views merge.
    pub(crate) fn heal(&mut self, now: Duration) {
        self.blocked_links.clear();
        self.connected_sides = [[true; SIDES_MAX]; SIDES_MAX];
        self.host_links.iter_mut().for_each(|link| (link.ingress_loss, link.egress_loss) = (0.0, 0.0));
        self.merge_grace_until = now + Duration::from_secs(60);
    }
}
