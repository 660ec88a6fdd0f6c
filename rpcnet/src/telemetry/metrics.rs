//! Histograms of the durations of calls, for all clients and servers of this process.
//!
//! The crate `rpcnet-http` enables them and serves them to Prometheus. To export them in another way, read them yourself:
//!
//! ```
//! use rpcnet::{Channel, Server, metrics::{self, Side}};
//!
//! # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
//! metrics::enable();
//! let server = Server::builder().register("echo", |bytes| async move { Ok(bytes) }).bind("127.0.0.1:0").await?;
//! let channel = Channel::builder(server.local_addr()).connect_lazy();
//! tokio::spawn(server.serve());
//! channel.call("echo", vec![1]).await?;
//!
//! let durations = metrics::call_durations(Side::Server);
//! assert_eq!((&*durations[0].method, durations[0].status_code, durations[0].count()), ("echo", "OK", 1));
//! # Ok(()) }
//! ```
//!
//! A call with a response stream is measured until its method has returned the stream. If the stream fails later, the call counts a
//! second time, as `STREAM_ERROR`. A stream that reaches the deadline of its call has not failed.

// The durations do not use the crate `metrics`. Its exporter stores each sample, which is slow for calls of a
// few microseconds, and the live page of `rpcnet-http` could not read the histograms of another recorder.

use std::{
    collections::BTreeMap,
    sync::atomic::{AtomicBool, Ordering::Relaxed},
    time::Duration,
};

use parking_lot::Mutex;

#[doc(hidden)]
pub use super::call_end::CallTimer;
use crate::{
    base::{Code, MethodId, ResponseKind, Status, shard},
    call::{MethodName, Response},
    codec::{Codec, FallbackReason},
    descriptor::MethodLayout,
};

/// The inclusive upper bounds of the buckets, in microseconds. A last bucket contains all longer calls.
pub const BUCKET_BOUNDS_MICROS: [u64; 18] = [
    50, 100, 250, 500, 1_000, 2_500, 5_000, 10_000, 25_000, 50_000, 100_000, 250_000, 500_000, 1_000_000,
    2_500_000, 5_000_000, 10_000_000, 30_000_000,
];

/// The name under which calls to unknown methods are counted, as in OpenTelemetry's conventions.
pub const OTHER_METHOD: &str = "_OTHER";

/// The outcome of a response stream that has failed. Its call has already counted as `OK`.
#[doc(hidden)]
pub const STREAM_ERROR: &str = "STREAM_ERROR";

/// The limit of histograms per shard. Above it, new untyped methods count as [`OTHER_METHOD`], because their names can come from
/// the clients of a gateway.
const HISTOGRAMS_MAX: usize = 1_024;

static IS_ENABLED: AtomicBool = AtomicBool::new(false);
static SHARDS: [Shard; shard::COUNT] = [const { Shard(Mutex::new(BTreeMap::new())) }; shard::COUNT];

/// Starts to measure calls. At both ends together, this adds about 3 % to the processor time of a call of 64 bytes.
pub fn enable() {
    IS_ENABLED.store(true, Relaxed);
}

#[inline]
pub(crate) fn is_enabled() -> bool {
    IS_ENABLED.load(Relaxed)
}

/// Returns one histogram per method and status code, sorted by method and then by code. They contain all calls since [`enable`],
/// except those to RpcNet's own methods, whose names start with `rpcnet.` or `rpcnet/`. Calls for the schema are included.
pub fn call_durations(side: Side) -> Vec<CallDurations> {
    merge(side, |_| ()).into_iter().map(|(_, durations)| durations).collect()
}

/// Returns the histograms of the clients, each with the method whose handler has made the calls. For `rpcnet-cluster`.
#[doc(hidden)]
pub fn durations_by_handler() -> impl Iterator<Item = (Option<MethodName>, CallDurations)> {
    let served = BTreeMap::from_iter(merge(Side::Server, |key| key.method));

    // A durable method that is only started runs without a served call.
    let name = move |id| match served.get(&Some(id)) {
        Some(calls) => Some(calls.method.clone()),
        None => MethodLayout::all()
            .into_iter()
            .map(|layout| layout.descriptor.path)
            .find(|path| MethodId::from_name(path) == id)
            .map(MethodName::Static),
    };

    merge(Side::Client, |key| key.handler).into_iter().map(move |(id, calls)| (id.and_then(&name), calls))
}

/// Returns the histograms of the servers, each with whether its calls got the response of an earlier one. For `rpcnet-cluster`.
#[doc(hidden)]
pub fn durations_by_replay() -> Vec<(bool, CallDurations)> {
    merge(Side::Server, |key| key.is_replayed)
}

/// Returns the numbers of response streams of the servers, by method and by their end: `complete` or `deadline`. For `rpcnet-http`.
#[doc(hidden)]
pub fn stream_ends() -> impl Iterator<Item = (MethodName, &'static str, u64)> {
    let ends = merge_matching(|key| key.outcome.is_stream_end(), |_| ());
    ends.into_iter().map(|((), streams)| (streams.method.clone(), streams.status_code, streams.count()))
}

/// Adds up the histograms of the calls of one side.
fn merge<G: Ord>(side: Side, group: impl Fn(&Key) -> G) -> Vec<(G, CallDurations)> {
    merge_matching(|key| key.side == side && !key.outcome.is_stream_end(), group)
}

/// Adds up the histograms with the same group, method and outcome.
fn merge_matching<G: Ord>(
    matches: impl Fn(&Key) -> bool,
    group: impl Fn(&Key) -> G,
) -> Vec<(G, CallDurations)> {
    let mut merged = BTreeMap::new();
    for Shard(histograms) in &SHARDS {
        for (key, part) in histograms.lock().iter().filter(|(key, _)| matches(key)) {
            let entry = merged.entry((group(key), part.method.to_string(), part.status_code));
            entry.and_modify(|total: &mut CallDurations| total.add(part)).or_insert_with(|| part.clone());
        }
    }

    merged.retain(|(_, method, _), _| !is_own_method(method));
    merged.into_iter().map(|((group, ..), durations)| (group, durations)).collect()
}

/// Returns the number of messages that this process has encoded in another codec than bincode, sorted by method, codec and reason.
/// They are counted without [`enable`] too. RpcNet's own methods are left out.
pub fn fallback_messages() -> Vec<FallbackMessages> {
    let mut counts = BTreeMap::new();
    for method in MethodLayout::all() {
        let layouts = [&method.arguments, &method.request_item, &method.ok, &method.err];
        for (codec, name) in [(Codec::Json, "json"), (Codec::Named, "named")] {
            for reason in FallbackReason::ALL {
                let count: u64 = layouts.iter().map(|layout| layout.fallback_messages(codec, reason)).sum();
                *counts.entry((method.descriptor.path, name, reason.name())).or_default() += count;
            }
        }
    }

    counts.retain(|(method, ..), count| *count > 0 && !is_own_method(method));
    counts
        .into_iter()
        .map(|((method, codec, reason), count)| FallbackMessages { method, codec, reason, count })
        .collect()
}

pub(super) fn is_own_method(name: &str) -> bool {
    name.starts_with("rpcnet.") || name.starts_with("rpcnet/") && name != "rpcnet/schema"
}

/// The requests, responses and stream items of one method that were encoded in one codec for one reason.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct FallbackMessages {
    /// The full name, such as `Orders/get`.
    pub method: &'static str,
    /// `named` or `json`.
    pub codec: &'static str,
    /// `type` if bincode cannot represent the type, and `value` if it cannot represent the value. `peer` if the receiver has
    /// another version of the method, has called in JSON, or is a store of keyed calls.
    pub reason: &'static str,
    /// The number of messages since the start of the process.
    pub count: u64,
}

/// The end at which a call is measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Side {
    /// From the start of the call until its response, with all retries and hedges. Client layers are not included.
    Client,
    /// From the arrival of the call until its response is queued, with the layers and the time in the server's queue.
    Server,
}

/// The histogram of the calls to one method with one outcome.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct CallDurations {
    /// The full name, such as `Orders/get`, or [`OTHER_METHOD`].
    pub method: MethodName,
    /// The outcome: `OK`, `APP_ERROR` if the method returned an error, or the [name](Code::name) of the code. It is `CANCELLED` at a
    /// client that dropped the call, and at a server whose client stopped waiting well before the deadline.
    pub status_code: &'static str,
    /// The number of calls in each [bucket](BUCKET_BOUNDS_MICROS), without those of the lower buckets.
    pub buckets: [u64; BUCKET_BOUNDS_MICROS.len() + 1],
    /// The sum of the durations.
    pub sum: Duration,
}

impl CallDurations {
    /// Returns the number of calls.
    pub fn count(&self) -> u64 {
        self.buckets.iter().sum()
    }

    #[inline]
    fn record(&mut self, duration: Duration) {
        let nanos = u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX);
        self.buckets[BUCKET_BOUNDS_MICROS.iter().take_while(|bound| *bound * 1_000 < nanos).count()] += 1;
        self.sum = self.sum.saturating_add(duration);
    }

    fn add(&mut self, other: &Self) {
        self.buckets.iter_mut().zip(other.buckets).for_each(|(own, other)| *own += other);
        self.sum = self.sum.saturating_add(other.sum);
    }
}

/// Adds a call to its histogram. `duration` is only called if metrics are enabled.
#[inline]
pub(super) fn record(key: Key, name: &MethodName, duration: impl FnOnce() -> Duration) {
    if is_enabled() {
        shard::of_thread(&SHARDS).record(key, name, duration());
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Ok,
    AppError,
    StreamError,
    StreamComplete,
    StreamExpired,
    Failed(Code),
}

impl Outcome {
    #[inline]
    pub(super) fn of(result: Result<&Response, &Status>) -> Self {
        match result {
            Ok(response) if response.kind == ResponseKind::Ok => Self::Ok,
            Ok(_) => Self::AppError,
            Err(status) => Self::Failed(status.code()),
        }
    }

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Ok => "OK",
            Self::AppError => "APP_ERROR",
            Self::StreamError => STREAM_ERROR,
            Self::StreamComplete => "complete",
            Self::StreamExpired => "deadline",
            Self::Failed(code) => code.name(),
        }
    }

    /// Returns whether a stream has completed or reached its deadline. These outcomes are not status codes of its call.
    pub(super) fn is_stream_end(self) -> bool {
        matches!(self, Self::StreamComplete | Self::StreamExpired)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    /// `None` for [`OTHER_METHOD`].
    pub(super) method: Option<MethodId>,
    pub(super) side: Side,
    pub(super) outcome: Outcome,
    /// The method whose handler has made the call.
    pub(super) handler: Option<MethodId>,
    pub(super) is_replayed: bool,
}

impl Key {
    #[inline]
    pub(super) fn new(side: Side, method: MethodId) -> Self {
        Self {
            method: Some(method),
            side,
            outcome: Outcome::Failed(Code::Cancelled),
            handler: None,
            is_replayed: false,
        }
    }
}

#[derive(Default)]
#[repr(align(128))]
struct Shard(Mutex<BTreeMap<Key, CallDurations>>);

impl Shard {
    fn record(&self, key: Key, name: &MethodName, duration: Duration) {
        let mut histograms = self.0.lock();
        if let Some(histogram) = histograms.get_mut(&key) {
            return histogram.record(duration);
        }
        let has_room = histograms.len() < HISTOGRAMS_MAX || matches!(name, MethodName::Static(_));
        let key = Key { method: key.method.filter(|_| has_room), ..key };
        let method = key.method.map_or(MethodName::Static(OTHER_METHOD), |_| name.clone());
        let empty =
            CallDurations { method, status_code: key.outcome.name(), buckets: [0; _], sum: Duration::ZERO };
        histograms.entry(key).or_insert(empty).record(duration);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn record(shard: &Shard, name: MethodName, duration: Duration) {
        let key = Key::new(Side::Client, MethodId::from_name(&name));
        shard.record(key, &name, duration);
    }

    #[test]
    fn a_bucket_includes_its_upper_bound() {
        let shard = Shard::default();
        for nanos in [0, 50_000, 50_001, u64::MAX] {
            record(&shard, MethodName::Static("Orders/get"), Duration::from_nanos(nanos));
        }
        let (_, CallDurations { buckets, .. }) = shard.0.lock().pop_first().unwrap();
        assert!(matches!(buckets, [2, 1, .., 1]), "{buckets:?}");
    }

    #[test]
    fn untyped_names_are_limited_and_do_not_displace_typed_methods() {
        let shard = Shard::default();
        for number in 0..HISTOGRAMS_MAX + 7 {
            record(&shard, MethodName::Owned(number.to_string().into()), Duration::ZERO);
        }
        record(&shard, MethodName::Static("Orders/get"), Duration::ZERO);
        let count =
            |name| shard.0.lock().values().find(|found| &*found.method == name).map(CallDurations::count);
        assert_eq!((count(OTHER_METHOD), count("Orders/get")), (Some(7), Some(1)));
    }
}
