//! Draws the workers, the faults and the calls of a run from its seed: the `life` of a system for an even one, and `races` for an
//! odd one.

mod episodes;
mod life;
mod races;
mod traffic;

use std::{fmt, ops::Range, time::Duration};

use bytes::Bytes;
use fastrand::Rng;
use serde::{Deserialize, Serialize};

/// Everything that happens in a run. Times count from the end of `idle_time`.
#[derive(Debug, Default, Clone)]
pub(super) struct Plan {
    pub(super) latency: Duration,
    /// The time between the start of the cluster and the first call.
    pub(super) idle_time: Duration,
    pub(super) workers: Vec<Lifetime>,
    /// When each client process starts. `None` for those that start with the cluster.
    pub(super) processes: Vec<Option<Duration>>,
    /// At most one of each cause.
    pub(super) faults: Vec<Fault>,
    pub(super) calls: Vec<Call>,
    pub(super) authentication: Authentication,
    pub(super) records: Records,
    /// The workers with a lower limit of records and notes, and this limit.
    pub(super) entries_max: Option<(Range<usize>, usize)>,
    /// A process, and the time from which its list of workers stays the same, as if its gossip had failed.
    pub(super) frozen_view: Option<(usize, Duration)>,
    /// From when the failed calls of one worker must have led to a probe of the other one, which has recovered.
    pub(super) probed_at: Option<Duration>,
    /// `None` for the default.
    pub(super) drain_time: Option<Duration>,
    /// `None` for one tier of workers without limits, whose callers are members.
    pub(super) system: Option<System>,
    /// The number of calls that each batch job runs at once.
    pub(super) batch_widths: Vec<usize>,
    /// Whether all apps use round robin and one attempt, and no automatic limit or throttle.
    pub(super) is_plain: bool,
    /// Whether the callers use a version of the methods without `resume`.
    pub(super) lacks_resume: bool,
}

/// A time after the end of each run.
pub(super) const NEVER: Duration = Duration::from_secs(24 * 3600);

/// Tiers of workers. Each tier calls the next one, and the last one uses a database.
#[derive(Debug, Default, Clone)]
pub(super) struct System {
    /// For each tier, the number of workers that planned changes leave ready.
    pub(super) workers_min: Vec<usize>,
    /// The number of database connections per worker.
    pub(super) pool: usize,
    /// Whether the last tier has one slot per connection.
    pub(super) has_slots: bool,
    /// The calls per second that a layer admits on each worker of the first tier.
    pub(super) rate_max: Option<usize>,
    /// Whether the apps have identities and access rules.
    pub(super) has_identities: bool,
    /// By client process.
    pub(super) discoveries: Vec<Discovery>,
}

/// How a client process finds the workers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Discovery {
    Member,
    Caller,
    /// The addresses of the running processes of the first tier, ready or not.
    List,
}

/// The place in which the workers keep the records of keyed calls.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Records {
    #[default]
    Memory,
    OwnStores,
    SharedStore,
}

/// The position of the layer that sets the identity of all callers.
#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) enum Authentication {
    #[default]
    None,
    BeforeShedding,
    AfterShedding,
}

#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Lifetime {
    /// `None` for a worker that starts with the cluster.
    pub(super) joins_at: Option<Duration>,
    pub(super) drains_at: Option<Duration>,
    pub(super) killed_at: Option<Duration>,
    pub(super) tier: usize,
    /// The time between `bind` and the readiness.
    pub(super) load_time: Duration,
    /// Whether it loads before `run`. Otherwise a readiness check fails meanwhile.
    pub(super) loads_before_run: bool,
    /// The first worker of its host, if that is another one. It starts when the host is free.
    pub(super) host: Option<usize>,
}

#[derive(Debug, Clone)]
pub(super) struct Fault {
    pub(super) cause: Cause,
    pub(super) during: Range<Duration>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Cause {
    /// The payments and jobs of this worker fail at once.
    Fails(usize),
    /// This worker refuses payments and jobs with `not_executed`.
    Refuses(usize),
    /// The payments and jobs of this worker wait for the end of the fault.
    Stalls(usize),
    NotReady(usize),
    /// Payments take 3 s longer on all workers.
    SlowProvider,
    /// Workers reject the calls of one method of `Orders`.
    Outage(Outage),
    /// Workers do not accept the token of some payments yet.
    UnknownToken,
    /// Process 0 has no network for slightly longer than its connections survive.
    Offline,
    /// A layer of this worker rejects payments as overloaded.
    Sheds(usize),
    /// A layer of this worker does not accept the callers of payments.
    Denies(usize),
    /// The last process cannot reach this number of workers, from the first one on.
    CutOff(usize),
    /// The process of this worker is stopped.
    Paused(usize),
    /// Queries take this many times as long.
    SlowDatabase(u32),
    /// The queries of one worker or of all fail.
    BrokenDatabase(Option<usize>),
    /// The packets of process 0 take [`DISTANCE`] longer.
    Distant,
}

pub(super) const DISTANCE: Duration = Duration::from_millis(80);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Outage {
    Overload,
    /// Only worker 0 is overloaded, which is alone in [`HOT_POOL`].
    PoolOverload,
    Store,
    Quorum,
}

pub(super) const ALL_WORKERS: &str = "role=worker";
pub(super) const HOT_POOL: &str = "pool=hot";
pub(super) const COLD_POOL: &str = "pool=cold";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Method {
    Pay,
    Compact,
    Render,
    Report,
    Export,
    Put,
    PutNoCancel,
    CreateOrder,
    UpdateOrder,
    GetOrder,
    Price,
    Notify,
    Download,
    Subscribe,
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Call {
    pub(super) method: Method,
    pub(super) process: usize,
    pub(super) at: Duration,
    pub(super) timeout: Duration,
    pub(super) is_hedged: bool,
    pub(super) has_token: bool,
    /// The selector of a client that is derived for this call alone.
    pub(super) selector: Option<&'static str>,
    /// The batch job in which the call waits for its turn.
    pub(super) batch: Option<usize>,
    pub(super) task: Task,
}

/// The argument of each method.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Task {
    /// Identifies the call. Only the repeats of a payment share it.
    pub(super) key: usize,
    /// The time that the first execution takes on a healthy worker.
    pub(super) first: Duration,
    /// The time that each further execution takes.
    pub(super) further: Duration,
    /// Whether the first execution panics at its end, so that the call needs a retry.
    pub(super) panics: bool,
    /// The time for which the call needs a database connection, after it has passed all tiers.
    pub(super) query_time: Option<Duration>,
    /// The number of items that the caller of a stream reads. `first` is the time between two.
    pub(super) items: usize,
    pub(super) padding: Padding,
}

/// A number of bytes in a message.
#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
#[serde(from = "Bytes", into = "Bytes")]
pub(super) struct Padding(pub(super) usize);

impl From<Bytes> for Padding {
    fn from(bytes: Bytes) -> Self {
        Self(bytes.len())
    }
}

impl From<Padding> for Bytes {
    fn from(Padding(length): Padding) -> Self {
        vec![0; length].into()
    }
}

impl Call {
    /// Creates a short call of process 0.
    pub(super) fn new(method: Method, key: usize, at: Duration) -> Self {
        let time = Duration::from_millis(20);
        let task = Task { key, first: time, further: time, ..Task::default() };
        let timeout = rpcnet::CallOptions::TIMEOUT_DEFAULT;
        Self {
            method,
            process: 0,
            at,
            timeout,
            is_hedged: false,
            has_token: false,
            selector: None,
            batch: None,
            task,
        }
    }
}

impl Plan {
    pub(super) fn draw(seed: u64) -> Self {
        if seed.is_multiple_of(2) { Self::draw_life(seed / 2) } else { Self::draw_races(seed / 2) }
    }

    /// Returns the same traffic without faults and changes, on the fewest workers that are ever ready in each tier.
    pub(super) fn without_events(&self) -> Self {
        let of_tier = |(tier, count): (usize, &usize)| vec![Lifetime { tier, ..Lifetime::default() }; *count];
        let workers =
            self.system.iter().flat_map(|system| system.workers_min.iter().enumerate().flat_map(of_tier));
        Self { workers: workers.collect(), faults: Vec::new(), ..self.clone() }
    }

    /// Returns the time of the first kill or fault.
    pub(super) fn first_fault_at(&self) -> Duration {
        let kills = self.workers.iter().filter_map(|worker| worker.killed_at);
        kills.chain(self.faults.iter().map(|fault| fault.during.start)).min().unwrap_or(NEVER)
    }

    pub(super) fn discovery(&self, process: usize) -> Discovery {
        self.system.as_ref().map_or(Discovery::Member, |system| system.discoveries[process])
    }

    /// Returns the period of a fault.
    pub(super) fn period(&self, cause: Cause) -> Option<&Range<Duration>> {
        self.faults.iter().find(|fault| fault.cause == cause).map(|fault| &fault.during)
    }

    /// Returns the outage with its period.
    pub(super) fn outage(&self) -> Option<(Outage, &Range<Duration>)> {
        self.faults.iter().find_map(|fault| match fault.cause {
            Cause::Outage(outage) => Some((outage, &fault.during)),
            _ => None,
        })
    }
}

/// Shows the system and its events, in indented lines.
impl fmt::Display for Plan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { system, records, processes, batch_widths, faults, .. } = self;
        writeln!(f, "  {system:?}, records: {records:?}")?;
        writeln!(
            f,
            "  starts of callers: {processes:?}, widths of batch jobs: {batch_widths:?}, faults: {faults:.3?}"
        )?;

        for (number, worker) in self.workers.iter().enumerate() {
            write!(f, "  worker-{number}: tier {}, host {}", worker.tier, worker.host.unwrap_or(number))?;
            let events = [
                ("starts at", worker.joins_at),
                ("loads for", Some(worker.load_time).filter(|time| !time.is_zero())),
                ("drains at", worker.drains_at),
                ("is killed at", worker.killed_at),
            ];
            for (event, time) in events {
                time.iter().try_for_each(|time| write!(f, ", {event} {time:.3?}"))?;
            }
            writeln!(f)?;
        }
        Ok(())
    }
}

impl Outage {
    /// Returns the method whose calls are rejected.
    pub(super) fn method(self) -> Method {
        if self == Self::Store { Method::CreateOrder } else { Method::UpdateOrder }
    }
}

fn millis(rng: &mut Rng, range: Range<u64>) -> Duration {
    Duration::from_millis(rng.u64(range))
}

/// Returns a time below `limit` milliseconds. Short times are frequent, because races need them.
fn millis_before(rng: &mut Rng, limit: u64) -> Duration {
    let limit = [30, 3_000, limit, limit][rng.usize(..4)];
    millis(rng, 0..limit)
}

fn pick<T: Copy>(rng: &mut Rng, values: &[T]) -> T {
    values[rng.usize(..values.len())]
}

fn one_in(rng: &mut Rng, count: u8) -> bool {
    rng.u8(..count) == 0
}
