//! The cost of request ids, durable methods and components: `cargo run --release -p rpcnet-bench --features stores -- keyed`.
//! It needs `redis-server` and PostgreSQL.
//!
//! Each side of a row has three workers and a client of `App`. The two sides alternate within each round.

mod caller;
mod databases;
mod handlers;
#[path = "../../http-calls/client.rs"]
mod http;
mod service;

use std::{net::SocketAddr, time::Duration};

use clap::ValueEnum;

pub(crate) use self::service::Variant;
use self::{databases::Databases, service::Cluster};
use crate::{
    BoxError,
    args::{Args, Point},
    process::{self, Role},
    process_group::{ProcessGroup, Program},
    spread::Spread,
};

/// The lines in a small and in a large message.
const LINES: [usize; 2] = [1, 100];

const FEW_RECORDS: u32 = 100_000;
const MANY_RECORDS: u32 = 1_000_000;

/// No call reaches these limits.
const LIMITS: &str = "entries_max=100000000&bytes_max=4000000000";

/// A worker is settled after its window, the timeout of a call, and a minute. The default window would take five minutes.
const SETTLED_WINDOW: &str = "window=30s";
const SETTLING_TIME: Duration = Duration::from_secs(105);

/// A comparison of two kinds of calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
#[value(rename_all = "snake_case")]
pub(crate) enum Row {
    /// Keyed calls at old workers, against plain calls
    Settled,
    /// `#[rpc(keyed)]` at new workers, against plain calls
    Generated,
    /// The caller's request id at new workers, against plain calls
    Supplied,
    /// Keyed calls over HTTP at new workers, against plain ones
    Http,
    /// Records in Redis, against `SET NX` and `SET` in the handler
    Redis,
    /// A million records in Redis, against 100 000
    RedisMillion,
    /// Records in PostgreSQL, against `INSERT` and `UPDATE` in the handler
    Record,
    /// `commit`, against an `INSERT` in the handler's transaction
    Commit,
    /// The same with one caller
    CommitAlone,
    /// `commit` with a million records, against 100 000
    CommitMillion,
    /// `start` and `status_within`, against a call of the durable method
    Start,
    /// The `status` of a finished request, against a `SELECT` in the handler
    Status,
    /// A request that fails, and that `RequestsClient` cancels and reads until it is undone, against a call of the durable method
    Undo,
    /// Calls of one caller to a component of its process, against `in_process`
    Component,
}

/// The store of one side, or the database of its handler.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Setup {
    Memory,
    /// New processes for each round, because a handover costs most in the first seconds of a worker.
    NewMemory,
    SettledMemory,
    Redis(u32),
    Postgres(u32),
}

type Side = (Variant, Setup);

impl Row {
    /// Returns the measured side, the other one, and the number of callers.
    fn sides(self) -> (Side, Side, usize) {
        let plain = (Variant::Plain, Setup::Memory);
        let redis = |records| (Variant::Supplied, Setup::Redis(records));
        let postgres = |variant| (variant, Setup::Postgres(FEW_RECORDS));

        match self {
            Self::Settled => ((Variant::Supplied, Setup::SettledMemory), plain, 64),
            Self::Generated => ((Variant::Generated, Setup::NewMemory), plain, 64),
            Self::Supplied => ((Variant::Supplied, Setup::NewMemory), plain, 64),
            Self::Http => ((Variant::HttpKeyed, Setup::NewMemory), (Variant::HttpPlain, Setup::Memory), 64),
            Self::Redis => (redis(FEW_RECORDS), (Variant::RedisByHand, Setup::Redis(0)), 64),
            Self::RedisMillion => (redis(MANY_RECORDS), redis(FEW_RECORDS), 64),
            Self::Record => (postgres(Variant::Supplied), postgres(Variant::RecordByHand), 32),
            Self::Commit => (postgres(Variant::Commit), postgres(Variant::CommitByHand), 64),
            Self::CommitAlone => (postgres(Variant::Commit), postgres(Variant::CommitByHand), 1),
            Self::CommitMillion => {
                ((Variant::Commit, Setup::Postgres(MANY_RECORDS)), postgres(Variant::Commit), 64)
            }
            Self::Start => (postgres(Variant::Start), postgres(Variant::Durable), 32),
            Self::Status => (postgres(Variant::Status), postgres(Variant::StatusByHand), 32),
            Self::Undo => (postgres(Variant::Undo), postgres(Variant::Durable), 32),
            Self::Component => ((Variant::Component, Setup::Memory), (Variant::InProcess, Setup::Memory), 1),
        }
    }
}

pub(crate) fn compare(args: &Args, rows: &[Row]) -> Result<(), BoxError> {
    println!("{}\n", crate::report::describe_method(args));
    println!("| row | callers | lines | calls/s | against | ratio |");
    println!("|---|---:|---:|---:|---:|---:|");

    let mut summary = Vec::new();
    for row in if rows.is_empty() { Row::value_variants() } else { rows } {
        summary.extend(measure(*row, args)?);
    }
    println!("\nsummary: {}", summary.join(" "));
    Ok(())
}

/// Prints the lines of a row, and returns their parts of the summary.
fn measure(row: Row, args: &Args) -> Result<Vec<String>, BoxError> {
    let (own, other, callers) = row.sides();
    let mut databases = Databases::start()?;
    let mut own_group = start(own, args, &mut databases)?;
    let mut other_group = start(other, args, &mut databases)?;

    let mut summary = Vec::new();
    for lines in LINES {
        // The callers take the length of the payload as their number of lines.
        let point = Point { bytes: lines, callers };

        let mut rounds = Vec::new();
        for _ in 0..args.rounds {
            if own.1 == Setup::NewMemory {
                own_group = start(own, args, &mut databases)?;
            }
            rounds
                .push([own_group.measure(point, args.duration)?, other_group.measure(point, args.duration)?]);
        }

        let [own_rate, other_rate] =
            [0, 1].map(|side| Spread::of(rounds.iter().map(|round| round[side].calls_per_second)).median);
        let ratio =
            Spread::of(rounds.iter().map(|[own, other]| own.calls_per_second / other.calls_per_second));

        let name = name_of(&row)?;
        println!("| {name} | {callers} | {lines} | {own_rate:.0} | {other_rate:.0} | {ratio:.2} |");
        summary.push(format!("{name}_{lines}={:.2}", ratio.median));
    }
    Ok(summary)
}

fn start((variant, setup): Side, args: &Args, databases: &mut Databases) -> Result<ProcessGroup, BoxError> {
    let url = match setup {
        Setup::Memory | Setup::NewMemory => format!("memory?{LIMITS}"),
        Setup::SettledMemory => format!("memory?{LIMITS}&{SETTLED_WINDOW}"),
        Setup::Redis(_) => databases.add_redis()?,
        Setup::Postgres(records) => databases.add_postgres(records)?,
    };
    let store = match setup {
        Setup::Redis(1..) => format!("{url}?{LIMITS}&window=1h&may_lose_writes=true"),
        _ => url.clone(),
    };

    let mut program = Program::own(args.malloc)?;
    program.variables.push((service::HTTP_PORTS_VARIABLE, databases.add_folder()?.into()));
    let mut group =
        ProcessGroup::start(["run-keyed"; 2], &[name_of(&variant)?, store], service::WORKERS, &program, Ok)?;

    let load = Point { bytes: 1, callers: 64 };
    match setup {
        Setup::SettledMemory => {
            // The client joins at its first measurement, and must then know the workers for long enough too.
            group.measure(load, args.duration)?;
            std::thread::sleep(SETTLING_TIME);
        }
        Setup::Redis(records) => {
            while databases::redis_keys(&url)? < records {
                group.measure(load, Duration::from_millis(500))?;
            }
        }
        _ => {}
    }
    Ok(group)
}

fn name_of(value: &impl ValueEnum) -> Result<String, BoxError> {
    Ok(value.to_possible_value().ok_or("the value has no name")?.get_name().to_owned())
}

/// Runs the client of `servers`, or without them a worker, until its standard input is closed.
pub(crate) fn run(variant: Variant, url: String, servers: &[SocketAddr]) -> Result<(), BoxError> {
    let role = servers.first().map_or(Role::Server, |first| Role::Client(*first));
    process::run(Cluster::new(variant, url), role)
}
