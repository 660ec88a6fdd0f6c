//! The cost of request ids: `cargo run --release -p rpcnet-bench --features stores -- keyed`. It needs `redis-server` and PostgreSQL.
//!
//! Each variant has three workers and a client of `App`. The variants alternate within each round.

mod databases;
mod service;

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    time::{Duration, Instant},
};

use clap::ValueEnum;

pub(crate) use self::service::Variant;
use self::{databases::Databases, service::Cluster};
use crate::{
    BoxError,
    args::{Args, Point},
    net::Certificates,
    process::{self, Role},
    process_group::{Measurement, ProcessGroup, Program},
    services::{
        self,
        workload::{Framework, Workload},
    },
    spread::Spread,
};

const LOAD: Point = Point { bytes: 0, callers: 64 };
const FEW_RECORDS: u32 = 100_000;
const MANY_RECORDS: u32 = 1_000_000;

/// No call reaches these limits.
const LIMITS: &str = "entries_max=100000000&bytes_max=4000000000";

/// A worker is settled after its window, the timeout of a call, and a minute. The default window would take five minutes.
const SETTLED_WINDOW: &str = "window=30s";
const SETTLING_TIME: Duration = Duration::from_secs(105);

/// The compared measurements.
const ROWS: [(&str, &str); 8] = [
    ("settled", "plain"),
    ("generated", "plain"),
    ("supplied", "plain"),
    ("supplied", "tarpc"),
    ("redis", "redis_by_hand"),
    ("postgres", "postgres_by_hand"),
    ("redis_million", "redis"),
    ("postgres_million", "postgres"),
];

pub(crate) fn compare(args: &Args) -> Result<(), BoxError> {
    println!("{}\n", crate::report::describe_method(args));
    let mut databases = Databases::start();
    let mut groups = start_groups(args, &mut databases)?;

    let (supplied, certificates) = (Workload::from_name("app-keyed")?, Certificates::generate()?);
    let mut rounds = BTreeMap::<_, Vec<_>>::new();

    for _ in 0..args.rounds {
        // New processes for each round, because a handover costs most in the first seconds of a worker.
        for (name, framework) in [("tarpc", Framework::Tarpc), ("supplied", Framework::RpcNet)] {
            rounds.entry(name).or_default().push(services::measure(
                supplied,
                framework,
                args,
                &certificates,
            )?);
        }
        for (name, group) in &mut groups {
            rounds.entry(*name).or_default().push(group.measure(LOAD, args.duration)?);
        }
    }

    print_table(&rounds);
    Ok(())
}

fn start_groups(
    args: &Args,
    databases: &mut Databases,
) -> Result<Vec<(&'static str, ProcessGroup)>, BoxError> {
    let program = Program::own(args.malloc)?;
    let start = |variant: Variant, url: String| {
        let name = variant.to_possible_value().ok_or("the variant has no name")?.get_name().to_owned();
        ProcessGroup::start(["run-keyed"; 2], &[name, url], service::WORKERS, &program, Ok)
    };

    // The client joins at its first measurement, and must then know the workers for long enough too.
    let mut settled = start(Variant::Supplied, format!("memory?{LIMITS}&{SETTLED_WINDOW}"))?;
    settled.measure(LOAD, args.duration)?;
    let started_at = Instant::now();

    let mut with_stores = vec![("redis_by_hand", start(Variant::RedisByHand, databases.add_redis()?)?)];
    for (name, records) in [("redis", FEW_RECORDS), ("redis_million", MANY_RECORDS)] {
        let url = databases.add_redis()?;
        let mut group = start(Variant::Supplied, format!("{url}?{LIMITS}&window=1h&may_lose_writes=true"))?;

        while databases::redis_keys(&url)? < records {
            group.measure(LOAD, Duration::from_millis(500))?;
        }
        with_stores.push((name, group));
    }

    for (name, variant, records) in [
        ("postgres_by_hand", Variant::PostgresByHand, FEW_RECORDS),
        ("postgres", Variant::Postgres, FEW_RECORDS),
        ("postgres_million", Variant::Postgres, MANY_RECORDS),
    ] {
        with_stores.push((name, start(variant, databases.add_postgres(name, records)?)?));
    }

    let mut groups = vec![
        ("settled", settled),
        ("plain", start(Variant::Plain, "memory".to_owned())?),
        ("generated", start(Variant::Generated, format!("memory?{LIMITS}"))?),
    ];
    groups.extend(with_stores);

    std::thread::sleep(SETTLING_TIME.saturating_sub(started_at.elapsed()));
    Ok(groups)
}

fn print_table(rounds: &BTreeMap<&str, Vec<Measurement>>) {
    let rates = |name: &str| rounds.get(name).into_iter().flatten().map(|measured| measured.calls_per_second);
    let mut summary = Vec::new();

    println!("| keyed calls | calls/s | against | calls/s | ratio |\n|---|---:|---|---:|---:|");
    for (keyed, other) in ROWS {
        let ratio = Spread::of(rates(keyed).zip(rates(other)).map(|(keyed, other)| keyed / other));
        let [own_rate, other_rate] = [keyed, other].map(|name| Spread::of(rates(name)));

        println!("| {keyed} | {own_rate:.0} | {other} | {other_rate:.0} | {ratio:.2} |");
        summary.push(format!("{keyed}_vs_{other}={:.2}", ratio.median));
    }
    println!("\nsummary: {}", summary.join(" "));
}

/// Runs the client of `servers`, or without them a worker, until its standard input is closed.
pub(crate) fn run(variant: Variant, url: String, servers: &[SocketAddr]) -> Result<(), BoxError> {
    let role = servers.first().map_or(Role::Server, |first| Role::Client(*first));
    process::run(Cluster::new(variant, url), role)
}
