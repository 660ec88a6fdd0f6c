//! Workloads of real services: structs, handlers that wait, clients of another version, and a network with latency.
//!
//! Each measurement gets new processes, so that it does not depend on the memory that earlier ones left behind.

mod delay;
mod messages;
pub(crate) mod report;
mod rpc;
#[cfg(feature = "peers")]
mod tarpc;
#[cfg(feature = "peers")]
mod tonic;
pub(crate) mod workload;

use std::{collections::BTreeSet, net::SocketAddr};

use self::{
    report::Report,
    workload::{Framework, Pattern, Workload},
};
use crate::{
    BoxError,
    args::{Args, Point},
    process::{self, Measurement, ProcessPair, Role},
};

/// Measures the workloads. The frameworks alternate within each round.
pub(crate) fn compare(workloads: &[Workload], args: &Args) -> Result<Report, BoxError> {
    let runs: BTreeSet<_> = workloads.iter().flat_map(|workload| workload.runs()).collect();
    let mut report = Report::new(workloads);

    for _ in 0..args.rounds {
        for &(workload, framework) in &runs {
            report.add(workload, framework, measure(workload, framework, args)?);
        }
    }
    Ok(report)
}

fn measure(workload: Workload, framework: Framework, args: &Args) -> Result<Measurement, BoxError> {
    let words = [workload.to_string(), framework.to_string()];
    let route = |server: SocketAddr| match workload.pattern {
        Pattern::Stream { round_trip } => delay::start(server, round_trip / 2),
        _ => Ok(server),
    };
    let mut pair = ProcessPair::start(["serve-workload", "call-workload"], &words, route)?;

    // The callers bring their own messages.
    pair.measure(Point { bytes: 0, callers: workload.pattern.callers() }, args.duration)
}

/// Runs one of the two processes until its standard input is closed.
pub(crate) fn run(workload: Workload, framework: Framework, role: Role) -> Result<(), BoxError> {
    match framework {
        Framework::RpcNet => process::run(rpc::RpcNet(workload), role),
        #[cfg(feature = "peers")]
        Framework::Tarpc => process::run(tarpc::Tarpc(workload.pattern), role),
        #[cfg(feature = "peers")]
        Framework::Tonic => process::run(tonic::Tonic(workload.pattern), role),
    }
}
