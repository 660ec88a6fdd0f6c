//! Workloads of real services: structs, handlers that wait, clients of another version, and a network with latency.
//!
//! Each measurement gets new processes, so that it does not depend on the memory that earlier ones left behind.

mod link;
pub(crate) mod messages;
pub(crate) mod report;
pub(crate) mod rpc;
#[cfg(feature = "peers")]
mod tarpc;
#[cfg(feature = "peers")]
mod tonic;
pub(crate) mod workload;

use std::{collections::BTreeSet, net::SocketAddr, time::Duration};

use bytes::Bytes;

use self::{
    report::Report,
    workload::{Framework, Pattern, Workload},
};
use crate::{
    BoxError,
    args::{Args, Point},
    load::{self, Caller, LoadResult},
    net::{Certificates, SECURITY_VARIABLE},
    process::{self, Role},
    process_group::{Measurement, ProcessGroup, Program},
};

/// Measures the workloads. The frameworks alternate within each round.
pub(crate) fn compare(workloads: &[Workload], args: &Args) -> Result<Report, BoxError> {
    let mut runs: BTreeSet<_> = workloads.iter().flat_map(|workload| workload.runs()).collect();
    runs.retain(|(_, framework)| *framework != Framework::Volo || args.volo.is_some());

    let certificates = Certificates::generate()?;
    let mut report = Report::new(workloads);

    for _ in 0..args.rounds {
        for &(workload, framework) in &runs {
            report.add(workload, framework, measure(workload, framework, args, &certificates)?);
        }
    }
    Ok(report)
}

pub(crate) fn measure(
    workload: Workload,
    framework: Framework,
    args: &Args,
    certificates: &Certificates,
) -> Result<Measurement, BoxError> {
    let mut program = Program::own(args.malloc)?;
    if let (Framework::Volo, Some(path)) = (framework, &args.volo) {
        program.path.clone_from(path);
    }
    if workload.has_tls {
        program.variables.push((SECURITY_VARIABLE, certificates.security_file().into()));
        program.variables.push(("RPCNET_CLUSTER", "bench".into()));
        program.variables.push(("RPCNET_STORE", "memory?window=5min".into()));
    }

    let words = [workload.to_string(), framework.to_string()];
    let route = |server: SocketAddr| workload.pattern.link().map_or(Ok(server), |link| link.start(server));
    let commands = ["serve-workload", "call-workload"];
    let mut group = ProcessGroup::start(commands, &words, workload.servers(), &program, route)?;

    // A percentile needs more calls than a rate. The callers bring their own messages.
    let length = if workload.pattern.is_paced() { args.duration * 4 } else { args.duration };
    group.measure(Point { bytes: 0, callers: workload.callers }, length)
}

/// Runs a client of `servers`, or without them a server, until its standard input is closed.
pub(crate) fn run(
    workload: Workload,
    framework: Framework,
    servers: Vec<SocketAddr>,
) -> Result<(), BoxError> {
    let role = servers.first().map_or(Role::Server, |first| Role::Client(*first));

    match framework {
        Framework::RpcNet if workload.is_cluster => process::run(rpc::RpcNetApp(workload), role),
        Framework::RpcNet => process::run(rpc::RpcNet(workload), role),
        #[cfg(feature = "peers")]
        Framework::Tarpc => process::run(tarpc::Tarpc(workload.pattern, servers), role),
        #[cfg(feature = "peers")]
        Framework::Tonic => process::run(tonic::Tonic(workload, servers), role),
        Framework::Volo => Err("volo runs in the program of benches/volo".into()),
    }
}

/// Lets the callers make the calls of a pattern for `length`. Where it has a disturbance, the first caller makes that.
async fn drive<C: Caller>(
    pattern: Pattern,
    callers: &mut Vec<C>,
    length: Duration,
) -> Result<LoadResult, BoxError> {
    if !pattern.is_paced() {
        return load::drive(callers, &Bytes::new(), length).await;
    }

    let mut disturber = vec![callers.remove(0)];
    let payload = Bytes::new();
    let (_, result) =
        tokio::try_join!(load::drive(&mut disturber, &payload, length), load::drive_paced(callers, length))?;
    callers.splice(..0, disturber);
    Ok(result)
}
