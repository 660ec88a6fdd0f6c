//! Compares RpcNet with raw TCP and with a bare multiplexer, using echo calls.
//!
//! ```text
//! cargo run --release -p rpcnet-bench --features compare -- compare [rounds=5] [millis=500] [systems=mux,rpcnet]
//!     [points=64x512,1024x64] [table=FILE] [plot=FILE]
//! ```
//!
//! A point is the payload size in bytes and the number of concurrent callers. Each caller makes one call after the other. The server
//! and the client of each system run in separate processes, with tokio's multi-thread runtime. The systems alternate within each
//! round, so that other load on the machine affects all of them. Results are medians over the rounds; ratios are calculated per round.

mod allocations;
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
mod raw;
mod report;
mod rpc;
mod streams;
mod subject;
mod workers;

use std::{collections::BTreeSet, error::Error};

use self::{
    args::{Args, Command, Workload},
    net::Certificates,
    process::{ProcessPair, Role},
    report::Report,
};

/// Any error ends the program.
pub(crate) type BoxError = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), BoxError> {
    match Command::from_env() {
        Command::Compare(args) => compare(&args),
        Command::Workers(args) => workers::run(&args),
        Command::Serve { subject, certificates } => subject.run(Role::Server, &certificates),
        Command::Call { subject, certificates, address } => subject.run(Role::Client(address), &certificates),
    }
}

fn compare(args: &Args) -> Result<(), BoxError> {
    let certificates = Certificates::generate()?;
    let mut pairs = Vec::new();
    for subject in &args.subjects {
        pairs.push((*subject, ProcessPair::start(*subject, certificates.folder())?));
    }
    let mut report = Report::default();
    for round in 0..args.rounds {
        // The systems alternate for each point, so that compared values are measured shortly after each other.
        for point in all_workloads(args) {
            for (subject, pair) in &mut pairs {
                if subject.workloads(&args.workloads).contains(&point) {
                    report.add(round, point, *subject, pair.measure(point, args.duration)?);
                }
            }
        }
    }
    drop(pairs);
    report.print(args, allocations::count_allocations()?)
}

/// Returns the workloads of all systems, without duplicates.
fn all_workloads(args: &Args) -> BTreeSet<Workload> {
    args.subjects.iter().flat_map(|subject| subject.workloads(&args.workloads)).collect()
}
