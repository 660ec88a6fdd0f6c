//! `rpcnet why` for a service or a method.

use std::process::ExitCode;

use futures_util::{StreamExt, stream};
use rpcnet::workspace::service_of;
use rpcnet_cluster::status::{
    Cause, Evidence, Member, MemberState, Reading, STATUS_METHOD, Survey, diagnose, find_name_conflict, is_in,
};

use crate::{
    cluster::{CONCURRENT_READS_MAX, Cluster, Worker, read},
    output::{self, Tone},
};

/// Returns an error if the cluster has no service or method with this name.
pub(super) async fn run(cluster: &Cluster, name: &str, is_json: bool) -> rpcnet::Result<ExitCode> {
    let mut workers = cluster.readable_workers();
    let readings = read_workers(&workers).await;

    let service = service_of(name).unwrap_or(name);
    let is_served = |name| {
        readings.iter().flat_map(|(.., status)| status.methods.keys()).any(|method| is_in(method, name))
    };
    if !is_served(name) && (is_served(service) || members_of(cluster, name).next().is_none()) {
        return Err(format!(
            "{}\n`rpcnet services` lists the services and methods.",
            cluster.unknown_member(name)
        )
        .into());
    }

    // A silent worker would delay each reading.
    workers.retain(|worker| readings.iter().any(|(_, name, _)| *name == worker.name));
    let mut tree = Survey::follow(name, || read_workers(&workers)).await;

    // If calls reach no worker, the states of the workers can be the reason.
    let unreached = match tree.first_measured_cause() {
        Some(cause) => cause.workers.is_empty().then(|| cause.method.clone()),
        None => tree.slowest.is_none().then(|| name.to_owned()),
    };
    tree.causes.extend(unreached.iter().flat_map(|method| {
        members_of(cluster, method).filter_map(|member| {
            let evidence = Evidence { member: Some(member.clone()), ..Evidence::default() };
            let problem = diagnose(&evidence).into_iter().next()?;
            Some(Cause { method: method.clone(), workers: vec![member.name()], problem })
        })
    }));
    tree.causes.extend(find_name_conflict(service, &readings));
    tree.causes.sort_by_key(|cause| cause.problem.severity);

    if is_json {
        output::json::print(&serde_json::json!(tree));
    } else {
        output::lines("", Tone::Plain, &tree.to_string());
    }
    Ok(ExitCode::from(u8::from(!tree.causes.is_empty())))
}

/// Returns the members that announce the service of a name, including failed ones.
fn members_of<'a>(cluster: &'a Cluster, name: &'a str) -> impl Iterator<Item = &'a Member> {
    let members = cluster.view().into_iter().flat_map(|view| &view.members);
    let members = members.filter(|member| member.state != MemberState::Left);
    members.filter(|member| member.services().iter().flatten().any(|service| is_in(name, service)))
}

async fn read_workers(workers: &[Worker]) -> Vec<Reading> {
    let readings = stream::iter(workers).map(async |worker| {
        let id = worker.member.as_ref().map(|member| member.id).unwrap_or_default();
        let status = read(&worker.channel, STATUS_METHOD, &()).await;
        let note = |error| output::note(format_args!("{} is not measured: {error}", worker.name));
        Some((id, worker.name.clone(), status.map_err(note).ok()?))
    });
    readings.buffer_unordered(CONCURRENT_READS_MAX).filter_map(std::future::ready).collect().await
}
