//! `rpcnet why` for a service, a method, or the whole cluster.

use std::{collections::BTreeSet, process::ExitCode};

use futures_util::{StreamExt, stream};
use rpcnet::{schema::Type, workspace::service_of};
use rpcnet_cluster::status::{
    ALL_METHODS, CallTree, Cause, Evidence, Member, MemberState, MethodState, Problem, Reading,
    STATUS_METHOD, Severity, Survey, diagnose, find_name_conflict, is_in,
};

use super::requests::{LONG_RUNS, NESTED_REQUESTS, Servers, find_causes};
use crate::{
    catalog::fetch_schema,
    cluster::{CONCURRENT_READS_MAX, Cluster, Worker, read},
    output::{self, Tone},
};

const TYPED_ERRORS: &str = "typed_errors";

/// The kind of the problem of a method without a ready worker.
const NO_WORKER: &str = "no_worker";

/// The cluster with the first report of each worker that has responded.
struct Inquiry<'a> {
    cluster: &'a Cluster,
    /// A service, a method, or [`ALL_METHODS`].
    name: &'a str,
    workers: Vec<Worker>,
    readings: Vec<Reading>,
}

/// Returns an error if the cluster has no service or method with this name.
pub(super) async fn run(cluster: &Cluster, name: &str, is_json: bool) -> rpcnet::Result<ExitCode> {
    let mut workers = cluster.readable_workers();
    let readings = read_workers(&workers).await;

    // A silent worker would delay each reading.
    workers.retain(|worker| readings.iter().any(|(_, name, _)| *name == worker.name));
    let inquiry = Inquiry { cluster, name, workers, readings };
    inquiry.check_name()?;

    let mut tree = Survey::follow(name, || read_workers(&inquiry.workers)).await;
    inquiry.excuse_typed_errors(&mut tree).await;
    inquiry.add_open_requests(&mut tree).await;
    inquiry.add_member_states(&mut tree);

    let services = BTreeSet::from_iter(inquiry.served_methods().filter_map(service_of));
    let services = services.into_iter().filter(|service| is_in(name, service) || name == ALL_METHODS);
    tree.causes.extend(services.filter_map(|service| find_name_conflict(service, &inquiry.readings)));

    tree.causes.sort_by_key(|cause| {
        let problem = &cause.problem;
        (!is_fault(problem), problem.rank(), problem.kind == NESTED_REQUESTS)
    });
    if name == ALL_METHODS {
        tree.remove_idle_methods();
    }

    let has_fault = tree.causes.iter().any(|cause| is_fault(&cause.problem));
    if is_json {
        output::json::print(&serde_json::json!(tree));
    } else {
        output::lines("", Tone::Plain, tree.to_string().trim_start_matches('\n'));
    }
    Ok(ExitCode::from(u8::from(has_fault)))
}

/// Returns false for a finding that can be the ordinary work of a service.
pub(super) fn is_fault(problem: &Problem) -> bool {
    problem.severity == Severity::Error || ![TYPED_ERRORS, LONG_RUNS].contains(&problem.kind)
}

/// Turns the problem of a failing method into a remark.
pub(super) fn mark_as_typed_errors(problem: &mut Problem) {
    (problem.severity, problem.kind) = (Severity::Warning, TYPED_ERRORS);
    problem.fix = format!("none, if these typed errors are ordinary refusals; otherwise {}", problem.fix);
}

/// Returns the methods of a worker that have an error type of their own.
pub(super) async fn methods_with_typed_errors(worker: &Worker) -> BTreeSet<String> {
    let Ok(schema) = fetch_schema(worker, "").await else { return BTreeSet::new() };

    // The schema numbers the types that share a name.
    let is_app_error = |name: &str| name.split('_').next() == Some("AppError");
    let mut typed = BTreeSet::new();
    for (service, schema) in &schema.services {
        for (name, method) in &schema.methods {
            if !matches!(&method.error, Type::Named(error) if is_app_error(error)) {
                typed.insert(format!("{service}/{name}"));
            }
        }
    }
    typed
}

impl Inquiry<'_> {
    fn check_name(&self) -> Result<(), String> {
        let Self { cluster, name, .. } = *self;
        let is_served = |name: &str| self.served_methods().any(|method| is_in(method, name));
        let has_stopped =
            !is_served(service_of(name).unwrap_or(name)) && self.members_of(name).next().is_some();

        let has_requests = self.durable_methods().any(|method| is_in(method, name));
        if name == ALL_METHODS || is_served(name) || has_stopped || has_requests {
            return Ok(());
        }
        Err(format!("{}\n`rpcnet services` lists the services and methods.", cluster.unknown_member(name)))
    }

    /// If each failing method only returns errors of its own type, the system works as it should.
    async fn excuse_typed_errors(&self, tree: &mut CallTree) {
        let is_failing = |state| matches!(state, MethodState::Cause | MethodState::Affected);

        let mut typed = BTreeSet::new();
        for row in tree.methods.iter().filter(|row| is_failing(row.state)) {
            let (Some(worker), true) = (self.worker_of(&row.method), row.has_only_app_errors) else { return };
            if !typed.contains(&row.method) {
                typed.extend(methods_with_typed_errors(worker).await);
            }
            if !typed.contains(&row.method) {
                return;
            }
        }

        for row in tree.methods.iter_mut().filter(|row| is_failing(row.state)) {
            row.state = MethodState::Healthy;
            row.text += "; these are typed errors";
        }
        for cause in tree.causes.iter_mut().filter(|cause| cause.problem.kind == "failing_calls") {
            mark_as_typed_errors(&mut cause.problem);
        }
    }

    /// Replaces the workers' counts of open requests, and the calls that have failed because of them, with their causes.
    async fn add_open_requests(&self, tree: &mut CallTree) {
        let methods =
            BTreeSet::from_iter(self.durable_methods().filter(|method| self.is_in_tree(method, tree)));
        if methods.is_empty() {
            return;
        }

        let servers = Servers::connect(self.cluster).await;
        for method in methods {
            // Each read would wait for that store.
            if tree.causes.iter().any(|cause| cause.problem.kind == "store") {
                return;
            }
            let Some(mut causes) = find_causes(&servers, method).await else { continue };

            let is_about = |cause: &Cause, kind| cause.method == method && cause.problem.kind == kind;
            let is_delayed = tree.causes.extract_if(.., |cause| is_about(cause, "open_requests")).count() > 0;
            let failing_calls = tree.causes.iter().position(|cause| is_about(cause, "unfinished_calls"));

            // A replayed error has no text in the counts of its method. The requests have it, and the step that it stops.
            let has_failing_callee = rows_below(tree, method).any(|row| {
                tree.causes.iter().any(|cause| cause.method == row && cause.problem.kind == "failing_calls")
            });

            let has_worker = self.has_ready_worker(method);
            for Cause { problem, .. } in causes.iter_mut().filter(|cause| cause.problem.kind != "store") {
                if !has_worker {
                    (problem.severity, problem.kind) = (Severity::Error, NO_WORKER);
                    problem.text = format!("has no ready worker for {method}, and {}", problem.text);
                    "start a worker that serves this method, or make one ready".clone_into(&mut problem.fix);
                } else if failing_calls.is_some() || has_failing_callee && is_fault(problem) {
                    problem.severity = Severity::Error;
                } else if is_delayed && problem.kind == LONG_RUNS {
                    problem.kind = "open_requests";
                }
            }

            match failing_calls {
                Some(index) if !causes.is_empty() => drop(tree.causes.splice(index..=index, causes)),
                _ => drop(tree.causes.splice(..0, causes)),
            }
        }
    }

    /// If calls reach no worker, the states of the workers can be the reason. They then precede the errors of these calls.
    fn add_member_states(&self, tree: &mut CallTree) {
        let unreached = match tree.first_measured_cause() {
            Some(cause) => cause.workers.is_empty().then(|| cause.method.clone()),
            None => tree.slowest.is_none().then(|| self.name.to_owned()),
        };

        // The calls of a run without a caller can lack their row, but its error names the called method.
        let is_needed = |service: &str| {
            self.name == ALL_METHODS
                || is_in(self.name, service)
                || tree.methods.iter().any(|row| is_in(&row.method, service))
                || tree.causes.iter().any(|cause| cause.problem.text.contains(&format!(" {service}/")))
        };

        let mut causes = Vec::new();
        for member in self.members() {
            let services = member.services().unwrap_or_default();
            let has_service = |name: &str| services.iter().any(|service| is_in(name, service));

            let stopped =
                services.iter().find(|service| is_needed(service) && !self.members_of(service).any(is_ready));

            let is_suspected = self.name == ALL_METHODS || unreached.as_deref().is_some_and(has_service);
            if stopped.is_none() && (!is_suspected || member.state == MemberState::Left) {
                continue;
            }

            let evidence = Evidence { member: Some(member.clone()), ..Evidence::default() };
            let Some(mut problem) = diagnose(&evidence).into_iter().next() else { continue };
            if let Some(service) = stopped {
                problem.severity = Severity::Error;
                problem.text = format!("{}; {service} has no ready worker", problem.text);
            }

            let method = stopped.map(|service| (*service).to_owned()).or(unreached.clone());
            let method = method.unwrap_or_else(|| self.name.to_owned());
            causes.push((stopped.is_some(), Cause { method, workers: vec![member.name()], problem }));
        }

        for (is_root, cause) in causes {
            tree.causes.insert(if is_root { 0 } else { tree.causes.len() }, cause);
        }
    }

    fn is_in_tree(&self, method: &str, tree: &CallTree) -> bool {
        is_in(method, self.name) || tree.methods.iter().any(|row| is_in(&row.method, method))
    }

    fn served_methods(&self) -> impl Iterator<Item = &str> {
        self.readings.iter().flat_map(|(.., status)| status.methods.keys().map(String::as_str))
    }

    /// Returns the durable methods of the workers, and the other methods with open requests in their stores.
    fn durable_methods(&self) -> impl Iterator<Item = &str> {
        self.readings
            .iter()
            .flat_map(|(.., status)| &status.open_requests)
            .map(|summary| summary.method.as_str())
    }

    fn worker_of(&self, method: &str) -> Option<&Worker> {
        let (_, name, _) = self.readings.iter().find(|(.., status)| status.methods.contains_key(method))?;
        self.workers.iter().find(|worker| worker.name == *name)
    }

    fn has_ready_worker(&self, method: &str) -> bool {
        let reading_of = |member: &Member| self.readings.iter().find(|(id, ..)| *id == member.id);
        let serves = |member: &&Member| match reading_of(member) {
            Some((.., status)) => status.methods.contains_key(method),
            None => member.services().iter().flatten().any(|service| is_in(method, service)),
        };

        match self.cluster.view() {
            Ok(view) => view.members.iter().filter(serves).any(is_ready),
            Err(_) => self.worker_of(method).is_some(),
        }
    }

    fn members(&self) -> impl Iterator<Item = &Member> {
        self.cluster.view().into_iter().flat_map(|view| &view.members)
    }

    /// Returns the members that announce the service of a name, including those that have failed or left.
    fn members_of(&self, name: &str) -> impl Iterator<Item = &Member> {
        self.members()
            .filter(move |member| member.services().iter().flatten().any(|service| is_in(name, service)))
    }
}

/// Returns the methods that the handler of a method calls, also through others.
fn rows_below<'a>(tree: &'a CallTree, method: &str) -> impl Iterator<Item = &'a str> {
    let mut rows = tree.methods.iter().skip_while(move |row| row.method != method);
    let depth = rows.next().map(|row| row.depth);

    rows.take_while(move |row| Some(row.depth) > depth).map(|row| row.method.as_str())
}

/// Returns whether clients call a member, at least if its service has no better one.
fn is_ready(member: &Member) -> bool {
    ["alive", "degraded", "suspect"].contains(&member.condition())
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
