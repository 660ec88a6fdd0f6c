//! The limits for the number of connections, and the selection of an idle connection that makes room for a new one.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv6Addr},
    time::Instant,
};

use crate::transport::Peer;

/// The maximum number of connections that are checked per new connection. It limits the cost if most of them are busy.
const CHECKS_MAX: usize = 64;

/// The connections that count towards [`connections_max`](crate::ServerBuilder::connections_max).
///
/// `K` identifies a connection. The table does not know when calls run. It stores for each connection a time at which it was
/// possibly busy, and corrects it with `idle_since` only when the connection is a candidate to be closed.
#[derive(Debug)]
pub(super) struct ConnectionTable<K> {
    connections_max: usize,
    /// At most `connections_max`, from which the share of a network follows.
    total_max: usize,
    connections: BTreeMap<K, Entry>,
    by_time: BTreeSet<(Instant, K)>,
    by_network: BTreeMap<IpAddr, BTreeSet<(Instant, K)>>,
}

#[derive(Debug, Clone, Copy)]
struct Entry {
    network: Option<IpAddr>,
    last_busy: Instant,
}

/// The decision about a new connection.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Room<K> {
    Free,
    /// There is room if this idle connection is closed.
    AfterClosing(K),
    /// All checked connections are busy. `limit` is the number that was reached.
    Full {
        limit: usize,
    },
}

/// Returns the network that is limited as one client, or `None` for processes of this host.
///
/// Unix domain sockets, proxies on this host and tests have the same address for many clients. With IPv6, one client usually
/// has a network with a prefix of 64 bits.
fn client_network(peer: Peer) -> Option<IpAddr> {
    match peer.socket_addr()?.ip() {
        ip if ip.is_loopback() => None,
        IpAddr::V4(ip) => Some(ip.into()),
        IpAddr::V6(ip) => Some(Ipv6Addr::from_bits(ip.to_bits() >> 64 << 64).into()),
    }
}

impl<K: Copy + Ord> ConnectionTable<K> {
    pub(super) fn new(connections_max: usize) -> Self {
        Self {
            connections_max,
            total_max: connections_max,
            connections: BTreeMap::new(),
            by_time: BTreeSet::new(),
            by_network: BTreeMap::new(),
        }
    }

    /// Returns the maximum number of connections from one network: three quarters of all, so that one host cannot block the
    /// others. Many clients can share an address, for example behind a proxy, so a smaller share would reject valid clients.
    fn network_connections_max(&self) -> usize {
        self.connections_max - self.connections_max / 4
    }

    pub(super) fn len(&self) -> usize {
        self.connections.len()
    }

    pub(super) fn insert(&mut self, key: K, peer: Peer, now: Instant) {
        self.link(key, Entry { network: client_network(peer), last_busy: now });
    }

    pub(super) fn remove(&mut self, key: K) {
        let Some(Entry { network, last_busy }) = self.connections.remove(&key) else { return };
        self.by_time.remove(&(last_busy, key));
        if let Some(network) = network
            && let Some(connections) = self.by_network.get_mut(&network)
        {
            connections.remove(&(last_busy, key));
            if connections.is_empty() {
                self.by_network.remove(&network);
            }
        }
    }

    fn link(&mut self, key: K, entry: Entry) {
        self.connections.insert(key, entry);
        self.by_time.insert((entry.last_busy, key));
        if let Some(network) = entry.network {
            self.by_network.entry(network).or_default().insert((entry.last_busy, key));
        }
    }

    pub(super) fn with_total(self, total_max: usize) -> Self {
        Self { total_max, ..self }
    }

    /// Returns whether a connection from `peer` can be accepted. If a limit is reached, selects the connection that has been idle
    /// longest: from the same network if that has reached its share, and otherwise from all.
    ///
    /// `idle_since` returns the time of the last call, or `None` for a busy connection.
    pub(super) fn find_room(
        &mut self,
        peer: Peer,
        now: Instant,
        idle_since: impl Fn(K) -> Option<Instant>,
    ) -> Room<K> {
        let network_max = self.network_connections_max();
        let full_network = client_network(peer).filter(|network| {
            self.by_network.get(network).is_some_and(|connections| connections.len() >= network_max)
        });
        if full_network.is_none() && self.len() < self.total_max {
            return Room::Free;
        }

        let limit = if full_network.is_some() { network_max } else { self.total_max };
        self.longest_idle(full_network, now, idle_since).map_or(Room::Full { limit }, Room::AfterClosing)
    }

    /// Selects the connection that has been idle longest, in one network or in all.
    pub(super) fn longest_idle(
        &mut self,
        network: Option<IpAddr>,
        now: Instant,
        idle_since: impl Fn(K) -> Option<Instant>,
    ) -> Option<K> {
        // If many connections have had a call since their last check, the checks run out before they reach a correct time.
        let mut longest_idle = None;
        for _ in 0..CHECKS_MAX {
            let candidates = match network {
                Some(network) => self.by_network.get(&network),
                None => Some(&self.by_time),
            };
            let Some(&(last_busy, key)) = candidates.and_then(BTreeSet::first) else { break };
            match idle_since(key) {
                Some(since) if since <= last_busy => return Some(key),
                Some(since) => {
                    longest_idle = longest_idle.into_iter().chain([(since, key)]).min();
                    self.update(key, since);
                }
                None => self.update(key, now),
            }
        }
        longest_idle.map(|(_, key)| key)
    }

    fn update(&mut self, key: K, last_busy: Instant) {
        if let Some(entry) = self.connections.get(&key).copied() {
            self.remove(key);
            self.link(key, Entry { last_busy, ..entry });
        }
    }
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, time::Duration};

    use super::*;

    struct TestTable {
        table: ConnectionTable<u32>,
        start: Instant,
        idle_since: BTreeMap<u32, Option<Instant>>,
    }

    impl TestTable {
        fn new(connections_max: usize) -> Self {
            Self {
                table: ConnectionTable::new(connections_max),
                start: Instant::now(),
                idle_since: BTreeMap::new(),
            }
        }

        fn at(&self, second: u64) -> Instant {
            self.start + Duration::from_secs(second)
        }

        /// Adds connections, each a second after the previous one.
        fn add(&mut self, peer: &str, keys: std::ops::Range<u32>) {
            for key in keys {
                let now = self.at(key.into());
                self.table.insert(key, tcp(peer), now);
                self.idle_since.insert(key, Some(now));
            }
        }

        fn set_all_busy(&mut self) {
            self.idle_since.values_mut().for_each(|idle_since| *idle_since = None);
        }

        fn find_room(&mut self, peer: Peer) -> Room<u32> {
            let (now, idle_since) = (self.at(1_000), &self.idle_since);
            self.table.find_room(peer, now, |key| idle_since[&key])
        }
    }

    fn tcp(ip: &str) -> Peer {
        SocketAddr::new(ip.parse().expect("the address is valid"), 1).into()
    }

    #[test]
    fn selects_the_connection_that_has_been_idle_longest() {
        let mut test = TestTable::new(4);
        test.add("10.0.0.1", 0..2);
        test.add("10.0.0.2", 2..3);
        assert_eq!(test.find_room(tcp("10.0.0.3")), Room::Free);
        test.add("10.0.0.3", 3..4);
        assert_eq!(test.find_room(tcp("10.0.0.4")), Room::AfterClosing(0));
        test.idle_since.insert(0, None);
        test.idle_since.insert(1, Some(test.at(9)));
        assert_eq!(test.find_room(tcp("10.0.0.4")), Room::AfterClosing(2));
        test.table.remove(2);
        assert_eq!(test.find_room(tcp("10.0.0.4")), Room::Free);
        test.add("10.0.0.4", 4..5);
        test.set_all_busy();
        assert_eq!(test.find_room(tcp("10.0.0.4")), Room::Full { limit: 4 });
    }

    #[test]
    fn finds_room_among_many_idle_connections_that_have_each_had_a_call() {
        let mut test = TestTable::new(200);
        test.add("127.0.0.1", 0..200);
        for key in 0..200 {
            test.idle_since.insert(key, Some(test.at(500 + u64::from(key))));
        }

        assert_eq!(test.find_room(tcp("127.0.0.1")), Room::AfterClosing(0));
    }

    #[test]
    fn one_network_can_use_three_quarters_of_the_connections() {
        for (client, neighbour, other) in
            [("10.0.0.1", "10.0.0.1", "10.0.0.2"), ("2001:db8::1", "2001:db8::2", "2001:db8:0:1::1")]
        {
            let mut test = TestTable::new(8);
            test.add(other, 0..1);
            test.add(client, 1..7);
            assert_eq!(
                test.find_room(tcp(neighbour)),
                Room::AfterClosing(1),
                "not the connection of another host"
            );
            assert_eq!(test.find_room(tcp(other)), Room::Free);
            test.set_all_busy();
            assert_eq!(test.find_room(tcp(neighbour)), Room::Full { limit: 6 });
        }
    }

    #[test]
    fn one_proxy_can_use_all_of_a_lowered_total() {
        let mut test = TestTable::new(100);
        test.table = test.table.with_total(8);
        test.add("10.0.0.1", 0..7);
        assert_eq!(test.find_room(tcp("10.0.0.1")), Room::Free);
        test.add("10.0.0.1", 7..8);
        assert_eq!(test.find_room(tcp("10.0.0.1")), Room::AfterClosing(0));
    }

    #[test]
    fn processes_of_this_host_can_use_all_connections() {
        let process = Peer::Process { pid: Some(1), uid: None };
        let mut test = TestTable::new(4);
        test.add("127.0.0.1", 0..3);
        assert_eq!((test.find_room(tcp("127.0.0.1")), test.find_room(process)), (Room::Free, Room::Free));
        test.add("::1", 3..4);
        assert_eq!(test.find_room(process), Room::AfterClosing(0));
    }
}
