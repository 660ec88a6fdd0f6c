//! The names of release 0.1, as aliases and forwarders. Each warning contains the new name.
//!
//! The crate re-exports `root`. The aliases of `membership`, `metrics` and `testkit` are in these modules.

#![expect(
    non_snake_case,
    non_upper_case_globals,
    reason = "functions and constants stand for renamed variants"
)]

use std::{
    fmt, io,
    net::SocketAddr,
    time::{Duration, Instant},
};

use rpcnet::{Address, Service, Status};

#[cfg(feature = "tls")]
use crate::SecurityError;
#[cfg(feature = "testkit")]
use crate::testkit::{RecordedEvent, TestCluster, TestNode};
use crate::{
    AttemptEnd, CallReport, Candidate, CircuitBreaker, ClusterMembership, ClusterMembershipBuilder,
    FailedAttempts, KeyError, Node, NodeId, NodeState, PickContext, RemoteRegistryBuilder, Resilience,
    ResilientClient, SelectError, SelectorError, StateFileError, StaticRegistryBuilder, Worker, WorkerHealth,
    WorkerRegistry,
    membership::{
        DecodeError, Membership, MembershipConfig, MembershipOutput, MessageError, StreamFailure,
        StreamRequestId,
    },
};

pub(crate) mod root {
    #[doc(hidden)]
    #[deprecated(note = "use `MembershipEvents`")]
    pub type Events = crate::MembershipEvents;

    #[doc(hidden)]
    #[deprecated(note = "use `RemoteRegistryBuilder`")]
    pub type Follow = crate::RemoteRegistryBuilder;

    #[doc(hidden)]
    #[deprecated(note = "use `StaticRegistryBuilder`")]
    pub type Listed = crate::StaticRegistryBuilder;

    #[doc(hidden)]
    #[deprecated(note = "use `PickContext`")]
    pub type Pick<'a> = crate::PickContext<'a>;

    #[doc(hidden)]
    #[deprecated(note = "use `StateFileError`")]
    pub type StateError = crate::StateFileError;

    #[doc(hidden)]
    #[deprecated(note = "use `DecodeErrorCounts`")]
    pub type UnreadableCounts = crate::DecodeErrorCounts;
}

#[doc(hidden)]
impl AttemptEnd {
    #[deprecated(note = "use `Responded`")]
    pub const Answered: Self = Self::Responded;

    #[deprecated(note = "use `LostRace`")]
    pub const Outrun: Self = Self::LostRace;
}

#[doc(hidden)]
impl CallReport {
    #[deprecated(note = "use `is_hedged`")]
    pub fn hedged(&self) -> bool {
        self.is_hedged()
    }
}

#[doc(hidden)]
impl Candidate<'_> {
    #[deprecated(note = "use `recent_failures`")]
    pub fn failing(&self) -> u32 {
        self.recent_failures()
    }
}

#[doc(hidden)]
impl CircuitBreaker {
    #[deprecated(note = "use `CircuitBreakerBuilder::consecutive_failures_max`")]
    pub fn failures_in_a_row(self, failures: u32) -> Self {
        self.to_builder().consecutive_failures_max(failures).build()
    }

    #[deprecated(note = "use `CircuitBreakerBuilder::open_duration`")]
    pub fn open_for(self, base: Duration, max: Duration) -> Self {
        self.to_builder().open_duration(base, max).build()
    }

    #[deprecated(note = "use `CircuitBreakerBuilder::probe_timeout`")]
    pub fn probe_timeout(self, timeout: Duration) -> Self {
        self.to_builder().probe_timeout(timeout).build()
    }

    #[deprecated(note = "use `CircuitBreakerBuilder::success_rate_min`")]
    pub fn success_share(self, rate: f64, calls: u32) -> Self {
        self.to_builder().success_rate_min(rate, calls).build()
    }
}

#[doc(hidden)]
impl ClusterMembershipBuilder {
    #[deprecated(note = "use `bind_addr`")]
    pub fn bind(self, address: impl fmt::Display) -> Self {
        self.bind_addr(address)
    }

    #[deprecated(note = "use `with_config`, which keeps the name of the cluster and the quorum rule")]
    pub fn config(self, config: MembershipConfig) -> Self {
        self.with_config(|_| config)
    }
}

#[doc(hidden)]
impl DecodeError {
    #[deprecated(note = "use `FromSelf`")]
    pub const Own: Self = Self::FromSelf;

    #[deprecated(note = "use `UnsupportedVersion`")]
    pub const Version: Self = Self::UnsupportedVersion;
}

#[doc(hidden)]
impl FailedAttempts {
    #[deprecated(note = "use `ATTEMPTS_MAX`")]
    pub const KEPT_MAX: usize = Self::ATTEMPTS_MAX;

    #[deprecated(note = "use `from_status`")]
    pub fn of(status: &Status) -> Option<&Self> {
        Self::from_status(status)
    }
}

#[doc(hidden)]
impl KeyError {
    #[deprecated(note = "use `InvalidKey`")]
    pub const Text: Self = Self::InvalidKey;
}

#[doc(hidden)]
impl Membership {
    #[deprecated(note = "use `records_rejected_by_tombstone`")]
    pub fn covered_records(&self) -> u64 {
        self.records_rejected_by_tombstone()
    }

    #[deprecated(note = "use `handle_stream_response`")]
    pub fn handle_stream_reply(
        &mut self,
        now: Instant,
        id: StreamRequestId,
        result: Result<Vec<u8>, StreamFailure>,
    ) -> Result<(), MessageError> {
        self.handle_stream_response(now, id, result)
    }

    #[deprecated(note = "use `handle_port_unreachable`")]
    pub fn handle_unreachable(&mut self, now: Instant, addr: SocketAddr) {
        self.handle_port_unreachable(now, addr);
    }

    #[deprecated(note = "use `mark_reconciled`")]
    pub fn reconciled(&mut self, now: Instant) {
        self.mark_reconciled(now);
    }

    #[deprecated(note = "use `records_rejected_by_limit`")]
    pub fn refused_records(&self) -> u64 {
        self.records_rejected_by_limit()
    }

    #[cfg(feature = "__internals")]
    #[deprecated(note = "use `with_record_pool`")]
    pub fn sharing(
        identity: crate::membership::NodeIdentity,
        config: MembershipConfig,
        seed: u64,
        pool: &crate::membership::RecordPool,
    ) -> Self {
        Self::with_record_pool(identity, config, seed, pool)
    }

    #[deprecated(note = "use `node_state`")]
    pub fn state(&self, id: NodeId) -> Option<NodeState> {
        self.node_state(id)
    }

    #[deprecated(note = "use `visible_nodes`")]
    pub fn visible(&self) -> impl Iterator<Item = Node> + '_ {
        self.visible_nodes()
    }
}

#[doc(hidden)]
impl MembershipConfig {
    #[deprecated(note = "use `requires_reconciliation`")]
    pub fn reconciles(self, required: bool) -> Self {
        self.requires_reconciliation(required)
    }
}

#[doc(hidden)]
impl MembershipOutput {
    #[deprecated(note = "use `Left`")]
    pub const Departed: Self = Self::Left;
}

#[doc(hidden)]
impl MessageError {
    #[deprecated(note = "use `FromSelf`")]
    pub const Own: Self = Self::FromSelf;

    #[deprecated(note = "use `InvalidField`")]
    pub const fn Value(value: &'static str) -> Self {
        Self::InvalidField(value)
    }

    #[deprecated(note = "use `UnsupportedVersion`")]
    pub const Version: Self = Self::UnsupportedVersion;
}

#[doc(hidden)]
impl PickContext<'_> {
    #[deprecated(note = "use `random_below`")]
    pub fn below(&mut self, limit: usize) -> usize {
        self.random_below(limit)
    }

    #[deprecated(note = "use `random_fraction`")]
    pub fn fraction(&mut self) -> f64 {
        self.random_fraction()
    }
}

#[doc(hidden)]
impl RemoteRegistryBuilder {
    #[deprecated(note = "use `build`")]
    pub fn start(self) -> WorkerRegistry {
        self.build()
    }
}

#[doc(hidden)]
impl Resilience {
    #[deprecated(note = "use `retries_per_second_min`")]
    pub fn retry_reserve(self, retries: u32) -> Self {
        self.retries_per_second_min(retries)
    }

    #[deprecated(note = "use `retry_ratio`")]
    pub fn retry_share(self, ratio: f64) -> Self {
        self.retry_ratio(ratio)
    }
}

#[doc(hidden)]
impl ResilientClient {
    #[deprecated(note = "use `READY_TIMEOUT_DEFAULT`")]
    pub const WAIT_FOR_READY_DEFAULT: Duration = Self::READY_TIMEOUT_DEFAULT;

    #[deprecated(note = "use `on_call_report`")]
    pub fn reporting(self, callback: impl Fn(&CallReport) + Send + Sync + 'static) -> Self {
        self.on_call_report(callback)
    }

    #[deprecated(note = "use `select`")]
    pub fn try_select(self, selector: &str) -> Result<Self, SelectorError> {
        self.select(selector)
    }

    #[deprecated(note = "use `ready_timeout`")]
    pub fn wait_for_ready(self, timeout: Duration) -> Self {
        self.ready_timeout(timeout)
    }
}

#[cfg(feature = "tls")]
#[doc(hidden)]
impl SecurityError {
    #[deprecated(note = "use `InvalidServerPattern`")]
    pub const fn Servers(value: rpcnet::transport::InvalidIdentityPattern) -> Self {
        Self::InvalidServerPattern(value)
    }
}

#[doc(hidden)]
impl SelectError {
    #[deprecated(note = "use `InvalidSelector`")]
    pub const fn Selector(value: SelectorError) -> Self {
        Self::InvalidSelector(value)
    }
}

#[doc(hidden)]
impl StateFileError {
    #[deprecated(note = "use `NotAStateFile`")]
    pub const Foreign: Self = Self::NotAStateFile;

    #[deprecated(note = "use `NodeIdMismatch`")]
    pub const fn OfAnother(value: NodeId) -> Self {
        Self::NodeIdMismatch(value)
    }

    #[deprecated(note = "use `ReadFailed`")]
    pub const fn Unreadable(value: io::Error) -> Self {
        Self::ReadFailed(value)
    }
}

#[doc(hidden)]
impl StaticRegistryBuilder {
    #[deprecated(note = "use `build`")]
    pub fn start(self) -> WorkerRegistry {
        self.build()
    }
}

#[doc(hidden)]
impl StreamFailure {
    #[deprecated(note = "use `Undecodable`")]
    pub const fn Unreadable(value: DecodeError) -> Self {
        Self::Undecodable(value)
    }
}

#[cfg(feature = "testkit")]
#[doc(hidden)]
impl TestCluster {
    #[deprecated(note = "use `disconnect`")]
    pub fn cut(&self, one: &TestNode, other: &TestNode) {
        self.disconnect(one, other);
    }

    #[deprecated(note = "use `disconnect_one_way`")]
    pub fn cut_one_way(&self, from: &TestNode, to: &TestNode) {
        self.disconnect_one_way(from, to);
    }

    #[deprecated(note = "use `set_loss`")]
    pub fn lose(&self, share: f64) {
        self.set_loss(share);
    }
}

#[cfg(feature = "testkit")]
#[doc(hidden)]
impl TestNode {
    #[deprecated(note = "use `wait_until_sees`")]
    pub async fn sees(&self, labels: &[&str]) {
        self.wait_until_sees(labels).await;
    }

    #[deprecated(note = "use `set_extra_latency`")]
    pub fn slow_down(&self, latency: Duration) {
        self.set_extra_latency(latency);
    }

    #[deprecated(note = "use `recorded_events`")]
    pub fn told(&self) -> Vec<RecordedEvent> {
        self.recorded_events()
    }
}

#[doc(hidden)]
impl Worker {
    #[deprecated(note = "use `in_flight`")]
    pub fn active_connections(&self) -> u32 {
        self.in_flight()
    }
}

#[doc(hidden)]
impl WorkerHealth {
    #[deprecated(note = "use `utilization`")]
    pub fn load(&self) -> Option<f64> {
        self.utilization()
    }
}

#[doc(hidden)]
impl WorkerRegistry {
    #[deprecated(note = "use `remote`")]
    pub fn follow<A: Into<Address>>(addresses: impl IntoIterator<Item = A>) -> RemoteRegistryBuilder {
        Self::remote(addresses)
    }

    #[deprecated(note = "use `wait_until_fresh`")]
    pub async fn fresh(&self) {
        self.wait_until_fresh().await;
    }

    #[deprecated(note = "use `static_list`")]
    pub fn listed<N: Into<String>>(names: impl IntoIterator<Item = N>) -> StaticRegistryBuilder {
        Self::static_list(names)
    }

    #[deprecated(note = "use `feed_service`")]
    pub fn service(cluster: &ClusterMembership) -> impl Service + use<> {
        Self::feed_service(cluster)
    }

    #[deprecated(note = "use `staleness`")]
    pub fn stale_for(&self) -> Option<Duration> {
        self.staleness()
    }
}
