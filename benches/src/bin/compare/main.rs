//! Compares RpcNet with tarpc and tonic on the workloads of real services, and with raw TCP and a bare multiplexer on echo calls.
//!
//! ```text
//! cargo run --release -p rpcnet-bench --features peers -- compare [rounds=5] [millis=500] [workloads=waiting,lines20-newer]
//!     [systems=mux,rpcnet] [points=64x512,1024x64] [malloc=default] [volo=FILE] [table=FILE] [plot=FILE]
//! ```
//!
//! `workloads` selects rows of the main table, `systems` and `points` rows of the echo table. A point is the payload size in bytes
//! and the number of concurrent callers. Each caller makes one call after the other. The server and the client of each system run in
//! separate processes, with tokio's multi-thread runtime. The systems alternate within each round, so that other load on the machine
//! affects all of them. Results are the median and the range over the rounds; ratios are calculated per round.

mod args;
mod dispatch;
mod idle;
mod keyed;
mod load;
mod mux;
mod net;
mod open_loop;
#[cfg(feature = "peers")]
mod peers;
mod process;
mod process_group;
mod raw;
mod report;
#[cfg(all(feature = "stores", unix))]
mod request_ids;
mod rpc;
mod services;
mod spread;
mod streams;
mod subject;
mod workers;

use std::{collections::BTreeSet, error::Error};

use self::{
    args::{Args, Command, Point},
    net::Certificates,
    process::Role,
    process_group::{ProcessGroup, Program},
    report::Report,
};

/// Any error ends the program.
pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), BoxError> {
    match Command::from_env() {
        Command::Compare(args) => compare(&args),
        Command::Workers(args) => workers::run(&args),
        #[cfg(all(feature = "stores", unix))]
        Command::Keyed { rows, args } => request_ids::compare(&args, &rows),
        #[cfg(all(feature = "stores", unix))]
        Command::RunKeyed { variant, url, servers } => request_ids::run(variant, url, &servers),
        Command::Serve { subject, certificates } => subject.run(Role::Server, &certificates),
        Command::Call { subject, certificates, address } => subject.run(Role::Client(address), &certificates),
        Command::ServeWorkload { workload, framework } => services::run(workload, framework, Vec::new()),
        Command::CallWorkload { workload, framework, servers } => services::run(workload, framework, servers),
    }
}

fn compare(args: &Args) -> Result<(), BoxError> {
    println!("{}\n", report::describe_method(args));
    let mut summary = Vec::new();

    let workloads = args.workloads();
    if !workloads.is_empty() {
        let report = services::compare(&workloads, args)?;
        println!("{report}");
        summary = report.summary();
    }

    if !args.subjects().is_empty() {
        let report = compare_echoes(args)?;
        report.print(args)?;
        summary.splice(..0, report.summary());
    }

    println!("summary: {}", summary.join(" "));
    Ok(())
}

fn compare_echoes(args: &Args) -> Result<Report, BoxError> {
    let certificates = Certificates::generate()?;
    let folder = certificates.folder().to_str().ok_or("the path of the certificates is not valid UTF-8")?;
    let program = Program::own(args.malloc)?;

    let mut pairs = Vec::new();
    for subject in args.subjects() {
        let words = [subject.to_string(), folder.to_owned()];
        pairs.push((*subject, ProcessGroup::start(["serve", "call"], &words, 1, &program, Ok)?));
    }

    let mut report = Report::default();
    for round in 0..args.rounds {
        // The systems alternate for each point, so that compared values are measured shortly after each other.
        for point in all_points(args) {
            for (subject, pair) in &mut pairs {
                if subject.points(&args.points()).contains(&point) {
                    report.add(round, point, *subject, pair.measure(point, args.duration)?);
                }
            }
        }
    }
    Ok(report)
}

/// Returns the points of all systems, without duplicates.
fn all_points(args: &Args) -> BTreeSet<Point> {
    args.subjects().iter().flat_map(|subject| subject.points(&args.points())).collect()
}
