//! The command `rpcnet why`. It collects the evidence, and `rpcnet-cluster` diagnoses it. It calls no method of the application.

use std::{process::ExitCode, time::Instant};

use clap::{ArgAction, ArgMatches, Command, arg};
use futures_util::future::join_all;
use rpcnet::{Address, CallError, Channel};
use rpcnet_cluster::status::{
    ALL_METHODS, CLIENT_METHOD, CallSummary, ClientView, Evidence, Member, PortKind, Probe, Problem,
    STATUS_METHOD, ServerStatus, Severity, Standing, Survey, diagnose, failing_method, long_queue,
};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use uuid::Uuid;

use super::why_service::{is_fault, mark_as_typed_errors, methods_with_typed_errors};
use crate::{
    cluster::{self, Cluster, READ_TIMEOUT, Worker, is_denied, is_relayed, is_unknown_method, read},
    connection::{Connector, value},
    output::{self, Tone, plain, units},
};

/// The maximum number of nodes that are asked for their view of the worker.
const CLIENTS_MAX: usize = 32;

pub(super) fn command() -> Command {
    Command::new("why")
        .about("Explains why a service, a method, a worker or the cluster fails, and what to do")
        .after_help("Exit status: 0 without a problem, 1 with a problem, 2 if the name is unknown or no node responds. Typed errors and long runs alone are no problem.")
        .arg(arg!([NAME] "A service, a method, or a worker's label, address, or the start of its id [default: all services]"))
        .arg(arg!(--client <NODE> "Asks this client for its view [default: up to 32 nodes]").action(ArgAction::Append))
        .args(cluster::arguments())
}

/// A step of the investigation. `passed` is `None` if it was not possible.
struct Check {
    name: &'static str,
    passed: Option<bool>,
    text: String,
}

#[derive(Default)]
struct Investigation {
    evidence: Evidence,
    checks: Vec<Check>,
    /// The findings for the methods that only return typed errors. Their calls are not part of the evidence.
    typed_errors: Vec<Problem>,
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let Some(name) = value(arguments, "NAME").map(rpcnet::workspace::text::unquote) else {
        let cluster = Cluster::connect(arguments).await?;
        return super::why_service::run(&cluster, ALL_METHODS, arguments.get_flag("json")).await;
    };
    let address = Some(Address::from(name)).filter(|address| address.check_connectable().is_ok());
    let connector = Connector::new(arguments)?;

    // Without seeds, the worker is the way into its cluster. If that fails, the probe finds out why.
    let cluster = match (cluster::seeds(arguments)?, &address) {
        (seeds, Some(address)) if seeds.is_empty() => {
            Cluster::connect_to(vec![address.clone()], connector.clone()).await.ok()
        }
        (seeds, _) => Some(Cluster::connect_to(seeds, connector.clone()).await?),
    };
    let connector = cluster.as_ref().map_or(connector, |cluster| cluster.connector.clone());
    let member = cluster.as_ref().map(|cluster| cluster.find_member(name)).transpose()?.flatten();

    let worker = match (member, &address, &cluster) {
        (Some(member), ..) => Worker::of_member(member, &connector).filter(|_| member.is_visible()),
        (None, None, Some(cluster)) => {
            return super::why_service::run(cluster, name, arguments.get_flag("json")).await;
        }
        (None, address, _) => address.as_ref().map(|address| Worker::at(connector.channel(address, None))),
    };

    let mut investigation = Investigation::default();
    investigation.evidence.should_serve = true;
    let unlisted = investigation.check_membership(cluster.as_ref(), member);
    if let Some(worker) = &worker {
        investigation.check_server(worker, &connector).await;
    }
    if let Some((cluster, member)) = cluster.as_ref().zip(member).filter(|_| worker.is_some()) {
        investigation.ask_clients(&select_clients(cluster, arguments)?, member.id, &connector).await;
    }

    let problems = unlisted.into_iter().chain(diagnose(&investigation.evidence));
    let problems = Vec::from_iter(problems.chain(investigation.typed_errors));
    let name = member.map_or_else(|| name.to_owned(), Member::name);
    if arguments.get_flag("json") {
        print_json(&name, &investigation.checks, &problems);
    } else {
        print_report(&name, &investigation.checks, &problems);
    }
    Ok(ExitCode::from(u8::from(problems.iter().any(is_fault))))
}

impl Investigation {
    fn record(&mut self, name: &'static str, passed: Option<bool>, text: impl Into<String>) {
        self.checks.push(Check { name, passed, text: text.into() });
    }

    /// Returns a problem if the worker is missing from a known cluster, or has not reached its seeds.
    fn check_membership(&mut self, cluster: Option<&Cluster>, member: Option<&Member>) -> Option<Problem> {
        let Some(view) = cluster.and_then(|cluster| cluster.view().ok()) else {
            self.record("membership", None, "not checked; pass the gossip address of a node with --seeds");
            return None;
        };

        let Some(member) = member else {
            self.record(
                "membership",
                Some(false),
                format!("{} knows no node with this address", view.seen_by),
            );
            return Some(Problem {
                severity: Severity::Error,
                kind: "not_advertised",
                text: "is advertised by no node, so clients do not see it".to_owned(),
                fix: "add `.advertise(server.local_addr())` to its `ClusterMembership::builder()`, and check its seeds".to_owned(),
            });
        };

        let text = format!("{} at {}, as seen by {}", member.condition(), member.addr, view.seen_by);
        self.record("membership", Some(member.condition() == "alive"), text);
        self.evidence.member = Some(member.clone());

        (member.id == view.node && !view.is_joined).then(|| Problem {
            severity: Severity::Warning,
            kind: "not_joined",
            text: "has reached none of its seeds, so the other nodes may not know it".to_owned(),
            fix: "check that RPCNET_SEEDS leads to the gossip port of a running node".to_owned(),
        })
    }

    async fn check_server(&mut self, worker: &Worker, connector: &Connector) {
        let address = worker.channel.address();
        self.evidence.probe_identity = connector.identity().map(|identity| identity.to_string());

        if worker.member.as_ref().is_some_and(|member| member.condition() == "starting") {
            return self.record("connection", None, "not checked, because its server does not serve yet");
        }
        if let Err(error) = worker.channel.ready().await {
            let is_explained = error.is_refused() || error.is_other_cluster();
            let port = if is_explained { None } else { identify_port(address, connector).await };
            self.record("connection", Some(false), error.to_string());
            self.evidence.probe = Some(Probe::ConnectFailed { error: error.to_string(), port });
            return;
        }

        let security = match &self.evidence.probe_identity {
            Some(identity) => format!("with TLS as {identity}"),
            None if connector.has_tls() => "with TLS".to_owned(),
            None => "in plain text".to_owned(),
        };
        if is_relayed(&worker.channel) {
            self.record(
                "connection",
                None,
                format!("not checked; its reports come through {address} {security}"),
            );
        } else {
            self.record("connection", Some(true), format!("connected to {address} {security}"));
        }

        match self.sample_calls(worker).await {
            Ok(()) => {}
            // The relaying worker can be the cause, so the error does not count for this one.
            Err(error) if is_denied(&error) && is_relayed(&worker.channel) => {
                self.record("calls", None, format!("not checked: {error}"));
            }
            Err(error) if is_denied(&error) => {
                self.record("calls", None, "not checked, because the server denies access");
                self.evidence.probe = Some(Probe::Denied(error.to_string()));
            }
            Err(error) if is_unknown_method(&error) => {
                self.record("calls", None, "not checked; it does not call `ClusterMembership::serve_status`");
                self.evidence.probe = lists_no_method(&error).then_some(Probe::NoCallableMethod);
            }
            Err(error) => {
                self.record("calls", Some(false), error.to_string());
                self.evidence.probe = Some(Probe::CallFailed(error.to_string()));
            }
        }
    }

    async fn sample_calls(&mut self, worker: &Worker) -> Result<(), CallError> {
        let channel = &worker.channel;
        let earlier: ServerStatus = read(channel, STATUS_METHOD, &()).await?;
        let started_at = Instant::now();

        // Slow calls need longer to end.
        let (status, recent_calls, total) = loop {
            tokio::time::sleep(Survey::INTERVAL).await;
            let status: ServerStatus = read(channel, STATUS_METHOD, &()).await?;
            let recent_calls = status.calls.since(&earlier.calls);
            let total = CallSummary::total(recent_calls.values());

            let is_idle = status.running == 0 && total.errors() == 0;
            let is_full = status.queues.keys().any(|method| long_queue(method, &status).is_some());
            // A short queue can be the start of an overload.
            let is_decided =
                total.is_failing().is_some_and(|is_failing| is_failing || is_full || status.queued == 0);
            if is_idle || is_decided || started_at.elapsed() >= Survey::WINDOW {
                break (status, recent_calls, total);
            }
        };

        let seconds = started_at.elapsed().as_secs();
        let text = format!(
            "{} in {seconds} s, of which {} failed; {} running, {} queued",
            total.calls(),
            total.errors(),
            status.running,
            status.queued
        );

        self.evidence.recent_calls = recent_calls;
        self.evidence.server = Some(status);
        self.excuse_typed_errors(worker).await;

        let passed = self.evidence.has_failing_calls().map(|is_failing| !is_failing);
        self.record("calls", passed.or((!self.typed_errors.is_empty()).then_some(true)), text);
        Ok(())
    }

    async fn excuse_typed_errors(&mut self, worker: &Worker) {
        let Evidence { recent_calls, server, .. } = &mut self.evidence;
        if !recent_calls.values().any(CallSummary::has_only_app_errors) {
            return;
        }

        for method in methods_with_typed_errors(worker).await {
            let Some(calls) = recent_calls.get(&method).filter(|calls| calls.has_only_app_errors()) else {
                continue;
            };
            self.typed_errors.extend(failing_method(&method, calls, server.as_ref()));
            recent_calls.remove(&method);
        }
        self.typed_errors.iter_mut().for_each(mark_as_typed_errors);
    }

    async fn ask_clients(&mut self, clients: &[&Member], worker: Uuid, connector: &Connector) {
        let views = join_all(clients.iter().map(|client| ask_client(client, worker, connector))).await;
        let views = Vec::from_iter(
            clients.iter().zip(views).filter_map(|(client, view)| Some((client.name(), view.ok()?))),
        );

        let count = |has: fn(&ClientView) -> bool| views.iter().filter(|(_, view)| has(view)).count();
        let avoiding = count(|view| {
            view.standing > Some(Standing::Healthy)
                || view.connect_error.is_some()
                || !view.ejections.is_empty()
        });
        let text = format!(
            "{} of {} responded: {} connected to it, {avoiding} avoiding it{}",
            views.len(),
            units::count(clients.len(), "node"),
            count(|view| view.is_connected),
            describe_standings(&views),
        );

        self.record("clients", (!views.is_empty()).then_some(avoiding == 0), text);
        self.evidence.clients = views;
    }
}

/// Lists the standings by which clients avoid a worker now, the worst one first.
fn describe_standings(views: &[(String, ClientView)]) -> String {
    let mut standings = Vec::from_iter(views.iter().filter_map(|(_, view)| view.standing));
    standings.retain(|standing| *standing != Standing::Healthy);
    standings.sort_unstable();

    let groups = standings.chunk_by(PartialEq::eq).rev();
    let texts = Vec::from_iter(groups.map(|equal| format!("{} for {}", equal[0].text(), equal.len())));
    if texts.is_empty() { String::new() } else { format!(" ({})", texts.join(", ")) }
}

/// Prefers nodes without an RPC address, because they exist only to make calls.
fn select_clients<'c>(cluster: &'c Cluster, arguments: &ArgMatches) -> Result<Vec<&'c Member>, String> {
    if let Some(names) = arguments.get_many::<String>("client") {
        return names
            .map(|name| cluster.find_member(name)?.ok_or_else(|| cluster.unknown_member(name)))
            .collect();
    }

    let mut members = Vec::from_iter(cluster.view()?.members.iter().filter(|member| member.is_visible()));
    members.sort_by_key(|member| member.rpc_addr.is_some());
    members.truncate(CLIENTS_MAX);
    Ok(members)
}

/// Asks the client's server, which also returns the texts of errors, or else its gossip port. A denial is final.
async fn ask_client(client: &Member, worker: Uuid, connector: &Connector) -> Result<ClientView, CallError> {
    if let Some(server) = Worker::of_member(client, connector).filter(|_| client.condition() != "starting") {
        match read(&server.channel, CLIENT_METHOD, &worker).await {
            Err(error) if !is_denied(&error) => {}
            result => return result,
        }
    }
    if connector.has_tls() && !connector.has_gossip_key() {
        // The node would log the connection as one from an incompatible node.
        return Err(cluster::invalid_report("the gossip port needs the gossip key"));
    }
    read(&connector.gossip_channel(&client.addr.into()), CLIENT_METHOD, &worker).await
}

/// Returns whether the error for an unknown method lists only methods of RpcNet itself.
fn lists_no_method(error: &CallError) -> bool {
    let is_own = |name: &str| name.starts_with("rpcnet/") || name.starts_with("RegistryFeed/");
    cluster::callable_methods(error).is_some_and(|names| names.into_iter().all(is_own))
}

/// Tries other protocols at the address of the worker. It sends no credentials.
async fn identify_port(address: &Address, connector: &Connector) -> Option<PortKind> {
    let speaks_plaintext =
        async { connector.has_tls() && Channel::builder(address).allow_plaintext().connect().await.is_ok() };
    let speaks_http = async {
        let mut stream = TcpStream::connect(address.to_string()).await?;
        stream.write_all(b"HEAD / HTTP/1.0\r\n\r\n").await?;

        let mut start = [0; 5];
        stream.read_exact(&mut start).await.map(|_| &start == b"HTTP/")
    };

    match tokio::join!(speaks_plaintext, tokio::time::timeout(READ_TIMEOUT, speaks_http)) {
        (true, _) => Some(PortKind::Plaintext),
        (_, Ok(Ok(true))) => Some(PortKind::Http),
        _ => None,
    }
}

fn print_report(worker: &str, checks: &[Check], problems: &[Problem]) {
    for Check { name, passed, text } in checks {
        let mark = match passed {
            Some(true) => Tone::Good.text("✓"),
            Some(false) => Tone::Bad.text("✗"),
            None => Tone::Faint.text("-"),
        };
        output::line([mark, Tone::Strong.text(format_args!(" {name:<11} ")), plain(text)]);
    }

    for problem in problems {
        output::blank_line();
        output::line(output::problem_line(worker, problem));
        output::line([Tone::Good.text("  fix: "), plain(&problem.fix)]);
    }

    if problems.is_empty() {
        output::blank_line();
        let is_measured = checks.iter().any(|check| check.name == "calls" && check.passed.is_some());
        let caveat = if is_measured {
            ""
        } else {
            ", but its calls are not measured. Clients avoid a broken worker: test it with `rpcnet call --worker`"
        };
        output::line([plain(format_args!("No problem found with {worker}{caveat}."))]);
    }
}

fn print_json(worker: &str, checks: &[Check], problems: &[Problem]) {
    let checks =
        checks.iter().map(|check| json!({ "name": check.name, "passed": check.passed, "text": check.text }));
    output::json::print(
        &json!({ "worker": worker, "checks": Value::from_iter(checks), "problems": problems }),
    );
}
