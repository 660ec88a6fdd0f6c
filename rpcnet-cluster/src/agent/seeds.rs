//! The configured seeds, and the addresses that their host names resolve to.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use rpcnet::{Address, workspace::LastingFault};
use tokio::time::Instant;

use super::resolver::ResolveResult;
use crate::base::Interface;

/// The interval at which host names are resolved. After an outage in which all hosts were replaced, the node finds the
/// cluster again by its host names.
const RESOLVE_INTERVAL: Duration = Duration::from_secs(60);
/// The interval of lookups while an address of the name fails. It limits the load on the DNS servers, and lets a call see
/// several lookups within its default `ready_timeout`.
const WATCH_INTERVAL: Duration = Duration::from_millis(500);
/// The time for which lookups are repeated after the failure of an address.
/// A name can change shortly after its old servers have stopped,
/// and a worker is reported only once in this time.
const WATCH_DURATION: Duration = Duration::from_secs(1);
/// The delay after a failed lookup. It doubles with each further failure.
const RETRY_DELAY_MIN: Duration = Duration::from_millis(250);
const RETRY_DELAY_MAX: Duration = Duration::from_secs(5);

/// The configured seeds and their current addresses.
#[derive(Debug)]
pub(crate) struct Seeds {
    /// Seeds with an IP address, and their configured text.
    literal_addrs: BTreeMap<SocketAddr, String>,
    host_names: BTreeMap<String, HostName>,
    /// Seed addresses that belong to this node.
    own_addrs: BTreeSet<SocketAddr>,
    /// The interface that is removed from the addresses.
    interface: Interface,
    /// The interval of lookups while nothing fails.
    pub(crate) resolve_interval: Duration,
}

/// The addresses of a host name, and the schedule of its lookups.
#[derive(Debug)]
struct HostName {
    /// The last known addresses. Several names can have the same address.
    addrs: BTreeSet<SocketAddr>,
    /// When the next lookup starts. `None` while one is running.
    resolve_at: Option<Instant>,
    /// When the last lookup has ended.
    resolved_at: Instant,
    /// The number of consecutive lookups that failed.
    failures: u32,
    /// The error of the last lookup.
    error: Option<String>,
    outage: LastingFault,
    /// Until when the name is resolved frequently, because one of its addresses has failed.
    watched_until: Option<Instant>,
}

impl Seeds {
    /// Creates the seeds from their configured texts. Host names are resolved later, see
    /// [`take_due_names`](Self::take_due_names).
    pub(crate) fn new(seeds: Vec<String>) -> Self {
        let mut literal_addrs = BTreeMap::new();
        let mut host_names = BTreeMap::new();

        for seed in seeds {
            match Address::from(&seed).socket_addr() {
                Some(addr) => drop(literal_addrs.insert(addr, seed)),
                None => drop(host_names.insert(seed, HostName::new(Instant::now()))),
            }
        }

        Self {
            literal_addrs,
            host_names,
            own_addrs: BTreeSet::new(),
            interface: Interface::default(),
            resolve_interval: RESOLVE_INTERVAL,
        }
    }

    /// Removes the node's interface from the addresses, so that they equal those of the members.
    pub(crate) fn without_interface(self, interface: Interface) -> Self {
        let literal_addrs =
            self.literal_addrs.into_iter().map(|(addr, text)| (interface.remove_from(addr), text));
        Self { literal_addrs: literal_addrs.collect(), interface, ..self }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.host_names.is_empty() && self.literal_addrs.is_empty()
    }

    /// Returns all known addresses, sorted and without duplicates.
    pub(crate) fn addrs(&self) -> Vec<SocketAddr> {
        let resolved = self.host_names.values().flat_map(|host| &host.addrs);
        let all: BTreeSet<_> = self.literal_addrs.keys().chain(resolved).copied().collect();
        all.into_iter().collect()
    }

    /// Returns the configured text of the seed with this address.
    pub(crate) fn display_name(&self, addr: SocketAddr) -> String {
        let host_name =
            || self.host_names.iter().find(|(_, host)| host.addrs.contains(&addr)).map(|(name, _)| name);
        self.literal_addrs.get(&addr).or_else(host_name).cloned().unwrap_or_else(|| addr.to_string())
    }

    /// Returns the host names that must be resolved now. Each name is not returned again until its result was passed to
    /// [`handle_resolved`](Self::handle_resolved).
    pub(crate) fn take_due_names(&mut self) -> Vec<String> {
        let now = Instant::now();
        let take_if_due = |(name, host): (&String, &mut HostName)| {
            host.resolve_at.take_if(|at| *at <= now).map(|_| name.clone())
        };

        self.host_names.iter_mut().filter_map(take_if_due).collect()
    }

    /// Makes the names of the running lookups due again, because their results are lost.
    pub(crate) fn restart_lookups(&mut self) {
        for host in self.host_names.values_mut() {
            host.resolve_at.get_or_insert_with(Instant::now);
        }
    }

    pub(crate) fn next_timeout(&self) -> Option<Instant> {
        self.host_names.values().filter_map(|host| host.resolve_at).min()
    }

    /// Returns whether a running lookup is likely to return other addresses.
    pub(crate) fn expects_new_addrs(&self) -> bool {
        self.host_names.values().any(HostName::expects_new_addrs)
    }

    /// Starts a lookup of each name, unless its last one has failed or is recent.
    pub(crate) fn refresh(&mut self) {
        let now = Instant::now();
        let is_due = |host: &&mut HostName| host.failures == 0 && host.resolved_at + WATCH_INTERVAL <= now;

        for host in self.host_names.values_mut().filter(is_due) {
            host.resolve_at = host.resolve_at.map(|_| now);
        }
    }

    /// Returns whether a lookup is running, except for names whose last one has failed.
    pub(crate) fn is_resolving(&self) -> bool {
        self.host_names.values().any(|host| host.resolve_at.is_none() && host.failures == 0)
    }

    /// Handles a seed that did not respond. If the address came from a host name, the name is resolved again, because its
    /// addresses may have changed.
    pub(crate) fn handle_unreachable(&mut self, addr: SocketAddr) {
        for host in self.host_names.values_mut().filter(|host| host.addrs.contains(&addr)) {
            host.watch(Instant::now());
        }
    }

    /// Records that an address belongs to this node.
    pub(crate) fn mark_own(&mut self, addr: SocketAddr) {
        self.own_addrs.insert(addr);
    }

    /// Returns whether a name has never had an address.
    pub(crate) fn has_unresolved(&self) -> bool {
        self.host_names.values().any(|host| host.addrs.is_empty())
    }

    /// Describes the first name whose last lookup has failed.
    pub(crate) fn lookup_error(&self) -> Option<String> {
        self.host_names
            .iter()
            .find_map(|(name, host)| Some(format!("cannot resolve {name:?}: {}", host.error.as_ref()?)))
    }

    /// Returns whether all seeds are resolved and belong to this node.
    pub(crate) fn are_all_own(&self) -> bool {
        let addrs = self.addrs();
        !self.has_unresolved() && !addrs.is_empty() && addrs.iter().all(|addr| self.own_addrs.contains(addr))
    }

    /// Handles the result of a lookup. If it failed, the name keeps its last known addresses.
    pub(crate) fn handle_resolved(&mut self, (name, result): ResolveResult) {
        let Some(host) = self.host_names.get_mut(&name) else { return };

        match result.and_then(connectable_addrs) {
            Ok(addrs) => {
                tracing::trace!(name, ?addrs, "seed resolved");
                host.addrs = addrs.into_iter().map(|addr| self.interface.remove_from(addr)).collect();
                (host.failures, host.error) = (0, None);

                if let Some(seconds) = host.outage.handle_success(Instant::now().into_std()) {
                    tracing::info!(name, seconds, "the name has addresses again");
                }
            }
            Err(error) => {
                host.failures = host.failures.saturating_add(1);
                host.error = Some(error.to_string());

                if host.outage.handle_failure(Instant::now().into_std()).is_some() {
                    tracing::warn!(
                        name,
                        %error,
                        attempts = host.failures,
                        "cannot resolve seed; its last known addresses stay in use, and the lookup is retried"
                    );
                }
            }
        }

        host.schedule_lookup(Instant::now(), self.resolve_interval);
    }
}

impl HostName {
    fn new(now: Instant) -> Self {
        Self {
            addrs: BTreeSet::new(),
            resolve_at: Some(now),
            resolved_at: now,
            failures: 0,
            error: None,
            outage: LastingFault::default(),
            watched_until: None,
        }
    }

    /// Starts a lookup now, unless the name is already watched: a lookup then follows within [`WATCH_INTERVAL`].
    fn watch(&mut self, now: Instant) {
        if self.watched_until.is_none() {
            self.resolve_at = self.resolve_at.map(|_| now);
        }

        self.watched_until = Some(now + WATCH_DURATION);
    }

    fn schedule_lookup(&mut self, now: Instant, interval: Duration) {
        self.resolved_at = now;
        self.watched_until.take_if(|until| *until <= now);

        let delay = match self.failures {
            _ if self.watched_until.is_some() => WATCH_INTERVAL,
            0 => interval,
            failures => {
                RETRY_DELAY_MIN.saturating_mul(2_u32.saturating_pow(failures - 1)).min(RETRY_DELAY_MAX)
            }
        };
        self.resolve_at = Some(now + delay);
    }

    /// Returns `false` after a failed lookup, so that calls do not wait for each timeout while DNS is down.
    fn expects_new_addrs(&self) -> bool {
        let is_running = self.resolve_at.is_none();
        is_running && self.failures == 0 && (self.addrs.is_empty() || self.watched_until.is_some())
    }
}

fn connectable_addrs(addrs: Vec<SocketAddr>) -> io::Result<BTreeSet<SocketAddr>> {
    let addrs: BTreeSet<_> = addrs.into_iter().filter(is_connectable).collect();
    if addrs.is_empty() {
        Err(io::Error::other("the resolver returned no usable address"))
    } else {
        Ok(addrs)
    }
}

/// Returns whether a connection to an address can reach another host.
///
/// Resolvers that block host names return `0.0.0.0`, and a connection to that address reaches the local host.
fn is_connectable(addr: &SocketAddr) -> bool {
    Address::from(*addr).check_connectable().is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NAME: &str = "seed.example:2";

    fn addr(host: u8) -> SocketAddr {
        SocketAddr::from(([10, 0, 0, host], 2))
    }

    fn seeds_from(names: &[&str]) -> Seeds {
        Seeds::new(names.iter().map(|name| (*name).to_owned()).collect())
    }

    fn resolve_to(seeds: &mut Seeds, name: &str, hosts: &[u8]) {
        seeds.handle_resolved((name.to_owned(), Ok(hosts.iter().map(|host| addr(*host)).collect())));
    }

    fn fail_to_resolve(seeds: &mut Seeds, name: &str) {
        seeds.handle_resolved((name.to_owned(), Err(io::ErrorKind::NotFound.into())));
    }

    #[tokio::test(start_paused = true)]
    async fn resolves_a_name_at_once_when_its_address_does_not_respond() {
        let mut seeds = seeds_from(&["127.0.0.1:1", NAME]);
        assert_eq!(seeds.take_due_names(), [NAME]);
        resolve_to(&mut seeds, NAME, &[1]);
        assert_eq!((seeds.display_name(addr(1)).as_str(), seeds.take_due_names().len()), (NAME, 0));
        seeds.handle_unreachable(addr(1));
        assert_eq!(seeds.take_due_names(), [NAME]);
        assert_eq!(seeds.take_due_names(), [""; 0], "the lookup is still in progress");
        resolve_to(&mut seeds, NAME, &[2]);
        assert_eq!(seeds.addrs(), [addr(2), SocketAddr::from(([127, 0, 0, 1], 1))]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_name_keeps_its_addresses_when_a_lookup_fails() {
        let mut seeds = seeds_from(&[NAME]);
        seeds.take_due_names();
        resolve_to(&mut seeds, NAME, &[1]);
        fail_to_resolve(&mut seeds, NAME);
        assert_eq!(seeds.addrs(), [addr(1)]);
    }

    #[tokio::test(start_paused = true)]
    async fn the_delay_after_failed_lookups_doubles_up_to_five_seconds() {
        let mut seeds = seeds_from(&[NAME]);
        for millis in [250, 500, 1_000, 2_000, 4_000, 5_000, 5_000] {
            fail_to_resolve(&mut seeds, NAME);
            assert_eq!(seeds.next_timeout(), Some(Instant::now() + Duration::from_millis(millis)));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn continuous_failures_cause_two_lookups_per_second_of_their_name_only() {
        let mut seeds = seeds_from(&[NAME, "other.example:2"]);
        resolve_to(&mut seeds, NAME, &[1]);
        resolve_to(&mut seeds, "other.example:2", &[2]);

        let mut lookup_millis = Vec::new();
        for millis in (0..10_000).step_by(10) {
            if millis < 1_000 {
                seeds.handle_unreachable(addr(1));
            }
            for name in seeds.take_due_names() {
                assert_eq!(name, NAME);
                resolve_to(&mut seeds, NAME, &[1]);
                lookup_millis.push(millis);
            }
            tokio::time::advance(Duration::from_millis(10)).await;
        }

        assert_eq!(lookup_millis, [0, 500, 1_000, 1_500, 2_000]);
    }

    #[tokio::test(start_paused = true)]
    async fn resolves_names_every_minute_and_addresses_never() {
        let mut seeds = seeds_from(&[NAME]);
        for minute in 0..5_u8 {
            assert_eq!(seeds.take_due_names(), [NAME], "minute {minute}");
            assert_eq!(seeds.next_timeout(), None, "the lookup is in progress");
            resolve_to(&mut seeds, NAME, &[minute]);
            assert_eq!(seeds.addrs(), [addr(minute)]);
            tokio::time::advance(RESOLVE_INTERVAL).await;
        }
        assert_eq!(seeds_from(&["127.0.0.1:1"]).next_timeout(), None);
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_lookup_does_not_delay_other_names() {
        let mut seeds = seeds_from(&["hangs.example:2", NAME]);
        assert_eq!(seeds.take_due_names().len(), 2);
        for _ in 0..3 {
            resolve_to(&mut seeds, NAME, &[1]);
            tokio::time::advance(RESOLVE_INTERVAL).await;
            assert_eq!(seeds.take_due_names(), [NAME]);
        }
        fail_to_resolve(&mut seeds, "hangs.example:2");
        tokio::time::advance(RETRY_DELAY_MIN).await;
        assert_eq!(seeds.take_due_names(), ["hangs.example:2"]);
    }

    #[tokio::test(start_paused = true)]
    async fn keeps_an_address_while_any_seed_resolves_to_it() {
        let mut seeds = seeds_from(&["10.0.0.1:2", "a.example:2", "b.example:2"]);
        resolve_to(&mut seeds, "a.example:2", &[1, 2]);
        resolve_to(&mut seeds, "b.example:2", &[2]);
        assert_eq!(seeds.addrs(), [addr(1), addr(2)]);
        resolve_to(&mut seeds, "a.example:2", &[3]);
        assert_eq!(seeds.addrs(), [addr(1), addr(2), addr(3)], "addr 1 is a literal seed, and b has addr 2");
        resolve_to(&mut seeds, "a.example:2", &[2]);
        fail_to_resolve(&mut seeds, "a.example:2");
        resolve_to(&mut seeds, "b.example:2", &[4]);
        assert_eq!(seeds.addrs(), [addr(1), addr(2), addr(4)], "a keeps its last known address");
    }

    #[tokio::test(start_paused = true)]
    async fn ignores_resolved_addresses_that_cannot_be_connected_to() {
        let mut seeds = seeds_from(&[NAME]);
        resolve_to(&mut seeds, NAME, &[1]);
        let unusable = ["0.0.0.0:2", "[::]:2", "224.0.0.1:2", "255.255.255.255:2", "10.0.0.9:0"];
        let unusable: Vec<SocketAddr> = unusable.iter().map(|addr| addr.parse().unwrap()).collect();
        seeds.handle_resolved((NAME.to_owned(), Ok(unusable.clone())));
        assert_eq!(seeds.addrs(), [addr(1)], "the last known address stays in use");
        seeds.handle_resolved((NAME.to_owned(), Ok([unusable, vec![addr(3)]].concat())));
        assert_eq!(seeds.addrs(), [addr(3)]);
    }

    #[tokio::test(start_paused = true)]
    async fn a_node_is_its_only_seed_when_all_names_resolve_to_its_own_address() {
        let mut seeds = seeds_from(&["one.example:2", "two.example:2"]);
        seeds.mark_own(addr(1));
        assert!(!seeds.are_all_own());
        seeds.take_due_names();
        resolve_to(&mut seeds, "one.example:2", &[1]);
        fail_to_resolve(&mut seeds, "two.example:2");
        assert!(!seeds.are_all_own(), "the second name is not resolved yet");
        resolve_to(&mut seeds, "two.example:2", &[1]);
        assert!(seeds.are_all_own());
    }
}
