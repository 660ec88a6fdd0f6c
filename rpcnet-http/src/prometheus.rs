//! The metrics in the text format of Prometheus.
//!
//! The counters of the cluster and the program's own metrics come from a recorder. Gauges are read for each request, so that they
//! cost nothing between two requests and disappear with their worker.

use std::{
    collections::BTreeSet,
    convert::Infallible,
    fmt::Display,
    sync::LazyLock,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use metrics_exporter_prometheus::{PrometheusBuilder, PrometheusHandle};
use rpcnet::{
    Identity, KeyedCallMonitor, MethodLoad, ServerLoad,
    metrics::{BUCKET_BOUNDS_MICROS, Side, call_durations, fallback_messages, stream_ends},
    transport::tls::{Expiry, certificates_in_use},
    workspace::{OpenSummary, text::Printable},
};
use rpcnet_cluster::{
    CircuitState, ClusterMembership, Health, MemberView, NodeState, WorkerHealth, metrics::WORKER_LABELS_MAX,
};

use crate::process::Process;

/// The interval at which the recorder aggregates the samples of the program's histograms, which would otherwise fill the memory.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);

const OTHER_RECORDER: &str = "/metrics lacks the counters of failures and retries, because the program has installed its own metrics recorder";

/// `None` if the program has its own recorder.
static RECORDER: LazyLock<Option<PrometheusHandle>> = LazyLock::new(|| {
    rpcnet::metrics::enable();
    let recorder = PrometheusBuilder::new().with_recommended_naming(true).install_recorder();
    rpcnet_cluster::metrics::describe();
    recorder.inspect_err(|_| tracing::warn!("{OTHER_RECORDER}")).ok()
});

pub(crate) fn install_recorder() {
    LazyLock::force(&RECORDER);
}

pub(crate) async fn run_upkeep() -> Infallible {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        RECORDER.iter().for_each(PrometheusHandle::run_upkeep);
    }
}

pub(crate) async fn render(process: &Process) -> String {
    let mut out = Exposition(
        RECORDER.as_ref().map_or_else(|| format!("# Note: {OTHER_RECORDER}\n"), PrometheusHandle::render),
    );
    out.single("rpc_ready", "1 if /readyz succeeds, otherwise 0", u8::from(process.check_ready().is_ok()));
    out.labelled(
        "rpc_http_rejected_requests_total",
        "HTTP requests that have failed without running a method",
        "status",
        process.rejections.counts(),
    );
    out.durations("rpc_server_call_duration_seconds", "durations of calls at the server", Side::Server);
    out.durations(
        "rpc_client_call_duration_seconds",
        "durations of calls at the client, with their retries",
        Side::Client,
    );
    out.stream_ends();
    out.fallback_messages();
    out.certificates();
    if let Some(server) = process.server.get() {
        out.server(server.load());
        out.methods(&server.load().methods());
        out.store(server.keyed_gauge());
        out.records(server.keyed_gauge());
        out.open_requests(&server.keyed_gauge().open_requests());
    }
    if let Some(node) = process.node.get().filter(|node| node.has_gossip()) {
        out.membership(node, &node.members().await);
        out.gossip(node);
    }
    if process.client.lock().is_some() {
        out.workers(process.workers());
    }
    escape_control_characters(&out.0)
}

/// Labels contain text of other nodes, which must not control the terminal of a user with `curl`. The format has no escapes for
/// these characters, so the label gets the text of one. This includes the labels from the recorder.
fn escape_control_characters(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for character in text.chars() {
        match character {
            '\n' | ' '..='~' => escaped.push(character),
            _ => escaped += &Printable(character).to_string().replace('\\', r"\\"),
        }
    }
    escaped
}

fn state_name(state: NodeState) -> String {
    format!("{state:?}").to_lowercase()
}

struct Exposition(String);

impl Exposition {
    fn durations(&mut self, name: &str, help: &str, side: Side) {
        self.describe(name, "histogram", help);
        for durations in call_durations(side) {
            let labels = [("rpc_method", &*durations.method), ("rpc_status_code", durations.status_code)];
            let bounds = BUCKET_BOUNDS_MICROS.iter().map(|micros| (*micros as f64 / 1e6).to_string());
            let mut count = 0;
            for (bound, calls) in bounds.chain(["+Inf".to_owned()]).zip(durations.buckets) {
                count += calls;
                self.sample(format_args!("{name}_bucket"), &[labels[0], labels[1], ("le", &bound)], count);
            }
            self.sample(format_args!("{name}_sum"), &labels, durations.sum.as_secs_f64());
            self.sample(format_args!("{name}_count"), &labels, count);
        }
    }

    fn open_requests(&mut self, summaries: &[OpenSummary]) {
        if summaries.is_empty() {
            return;
        }

        let mut gauge = |name, help, value: fn(&OpenSummary) -> u64| {
            self.labelled(
                name,
                help,
                "rpc_method",
                summaries.iter().map(|summary| (&summary.method, value(summary))),
            );
        };
        gauge("rpc_open_requests", "durable requests that are stored, and have no result", |summary| {
            summary.open
        });
        gauge("rpc_open_requests_needing_operator", "open requests that are held or refused", |summary| {
            summary.needing_operator
        });
        gauge("rpc_open_requests_oldest_age_seconds", "the age of the oldest open request", |summary| {
            summary.oldest_age.as_secs()
        });
    }

    fn stream_ends(&mut self) {
        let name = "rpc_server_stream_ends_total";
        self.describe(name, "counter", "response streams that were complete, or have reached their deadline");
        for (method, end, count) in stream_ends() {
            self.sample(name, &[("rpc_method", &method), ("end", end)], count);
        }
    }

    fn fallback_messages(&mut self) {
        let name = "rpc_fallback_messages_total";
        self.describe(name, "counter", "messages that were encoded in another codec than bincode");
        for messages in fallback_messages() {
            self.sample(
                name,
                &[("rpc_method", messages.method), ("codec", messages.codec), ("reason", messages.reason)],
                messages.count,
            );
        }
    }

    fn certificates(&mut self) {
        let expiries = certificates_in_use();
        let mut timestamps = |name, help, time: fn(&Expiry) -> SystemTime| {
            self.describe(name, "gauge", help);
            for (identity, expiry) in &expiries {
                let seconds = time(expiry).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
                self.sample(name, &[("identity", identity.as_ref().map_or("", Identity::as_str))], seconds);
            }
        };

        timestamps(
            "rpc_certificate_expiry_timestamp_seconds",
            "time at which a certificate of this process expires",
            |expiry| expiry.expires_at,
        );
        timestamps(
            "rpc_certificate_renewal_timestamp_seconds",
            "time from which the renewal of a certificate is overdue",
            |expiry| expiry.renew_by,
        );
    }

    fn server(&mut self, load: &ServerLoad) {
        self.single("rpc_server_running_calls", "calls whose handler runs", load.running());
        self.single("rpc_server_queued_calls", "calls that wait in the queue", load.queued());
        self.single(
            "rpc_server_shed_calls_total",
            "calls that were rejected because the server was busy",
            load.shed(),
        );
        self.single(
            "rpc_server_saturated_seconds_total",
            "time in which any call was waiting in the queue",
            load.saturated_time().as_secs_f64(),
        );
        self.single("rpc_server_connections", "open connections of the server", load.connections());
        self.single(
            "rpc_server_request_bytes",
            "memory that counts towards request_bytes_max",
            load.request_bytes(),
        );
    }

    fn methods(&mut self, methods: &[MethodLoad]) {
        let mut by_method = |name, help, value: fn(&MethodLoad) -> Option<u64>| {
            let values = methods.iter().filter_map(|load| Some((&load.method, value(load)?)));
            self.labelled(name, help, "rpc_method", values);
        };

        by_method(
            "rpc_server_method_limit",
            "slots of a method, or the limit that the server has found",
            |load| load.limit.map(|limit| limit as u64),
        );
        by_method("rpc_server_method_running_calls", "running calls of a method", |load| {
            Some(load.running as u64)
        });
        by_method("rpc_server_method_queued_calls", "waiting calls of a method", |load| {
            Some(load.queued as u64)
        });
        by_method("rpc_server_method_shed_calls_total", "rejected calls of a method", |load| Some(load.shed));

        let name = "rpc_server_queue_wait_seconds";
        self.describe(name, "summary", "waits of the calls that have started from the queue");
        for load in methods {
            let labels = [("rpc_method", &*load.method)];
            self.sample(format_args!("{name}_sum"), &labels, load.wait_time.as_secs_f64());
            self.sample(format_args!("{name}_count"), &labels, load.waits);
        }
    }

    fn store(&mut self, keyed: &KeyedCallMonitor) {
        let Some(health) = keyed.store_health() else { return };
        let mut sample = |name, help, value: u64| self.labelled(name, help, "store", [(health.kind, value)]);

        sample(
            "rpc_store_healthy",
            "1 if the store of keyed calls works, otherwise 0",
            health.error.is_none().into(),
        );
        sample(
            "rpc_store_errors_total",
            "operations of the store that have failed",
            health.failed_operations,
        );
    }

    fn records(&mut self, keyed: &KeyedCallMonitor) {
        let Some(stats) = keyed.stats() else { return };
        let kind = keyed.store_health().map_or("memory", |health| health.kind);
        let mut sample = |name, help, value: f64| self.labelled(name, help, "store", [(kind, value)]);

        sample("rpc_store_records", "records of keyed calls in the store", stats.entries as f64);
        let Some(limits) = stats.limits() else { return };
        sample(
            "rpc_store_window_seconds",
            "time for which the store should keep a record",
            limits.window.as_secs_f64(),
        );
        sample(
            "rpc_store_oldest_response_age_seconds",
            "age of the response that the store discards next",
            stats.oldest_response_age.unwrap_or_default().as_secs_f64(),
        );

        let name = "rpc_store_fill_ratio";
        self.describe(name, "gauge", "used part of a limit of the store");
        for (limit, fill) in [("entries_max", stats.entries_fill()), ("bytes_max", stats.bytes_fill())] {
            self.sample(name, &[("store", kind), ("limit", limit)], fill.unwrap_or_default());
        }
    }

    fn membership(&mut self, node: &ClusterMembership, members: &[MemberView]) {
        let states = [NodeState::Alive, NodeState::Suspect, NodeState::Failed, NodeState::Left];
        let counts = states
            .map(|state| (state_name(state), members.iter().filter(|member| member.state == state).count()));
        self.labelled("cluster_members", "members in the view of this node", "state", counts);
        let quorum = *node.quorum().borrow();
        self.single(
            "cluster_quorum_held",
            "1 if this node holds the quorum, otherwise 0",
            u8::from(node.holds_quorum()),
        );
        self.single(
            "cluster_quorum_visible_nodes",
            "reachable nodes that count for the quorum",
            quorum.visible,
        );
        self.single("cluster_quorum_needed_nodes", "nodes that the quorum needs", quorum.needed);
    }

    fn gossip(&mut self, node: &ClusterMembership) {
        let counters = node.counters();
        let datagrams = [("sent", counters.datagrams_sent), ("received", counters.datagrams_received)];
        self.labelled("gossip_datagrams_total", "gossip datagrams", "direction", datagrams);
        let bytes = [("sent", counters.datagram_bytes_sent), ("received", counters.datagram_bytes_received)];
        self.labelled("gossip_datagram_bytes_total", "size of the gossip datagrams", "direction", bytes);
        let errors = counters.datagram_decode_errors.total() + counters.stream_decode_errors.total();
        self.single(
            "gossip_decode_errors_total",
            "gossip messages that could not be decrypted or decoded",
            errors,
        );
    }

    fn workers(&mut self, mut workers: Vec<WorkerHealth>) {
        let states = [Health::Healthy, Health::Degraded, Health::Draining, Health::Failed];
        let counts =
            states.map(|health| (health, workers.iter().filter(|worker| worker.health == health).count()));
        self.labelled("rpc_client_workers", "workers in the registry of the client", "health", counts);
        self.single(
            "rpc_client_connections",
            "workers with an open connection",
            workers.iter().filter(|worker| worker.is_connected).count(),
        );
        let in_flight: u64 = workers.iter().map(|worker| u64::from(worker.in_flight)).sum();
        self.single("rpc_client_running_calls", "attempts that run on workers", in_flight);

        // A restarted worker can be listed twice for a moment, and Prometheus rejects equal labels.
        workers.retain(|worker| worker.circuit.is_some());
        workers.sort_by_key(|worker| worker.addr);
        workers.dedup_by_key(|worker| worker.addr);
        workers.sort_by_key(|worker| worker.circuit == Some(CircuitState::Closed));
        self.circuit_states(&workers);
        self.ejected_methods(&workers);
    }

    fn ejected_methods(&mut self, workers: &[WorkerHealth]) {
        let name = "rpc_client_ejected";
        self.describe(
            name,
            "gauge",
            "1 for each method whose calls a worker has lost, with the kind of the error",
        );

        // Clients with different selectors can each eject the worker for a method, and Prometheus rejects equal labels.
        let mut ejections = BTreeSet::new();
        for worker in workers {
            let methods = worker.ejected_methods.iter();
            ejections.extend(
                methods.map(|ejected| (&worker.label, worker.addr, &ejected.method, ejected.error_code)),
            );
        }

        for (label, addr, method, error) in ejections.into_iter().take(WORKER_LABELS_MAX) {
            let labels =
                [("worker", &**label), ("address", &addr.to_string()), ("method", method), ("error", error)];
            self.sample(name, &labels, 1);
        }
    }

    fn circuit_states(&mut self, workers: &[WorkerHealth]) {
        let name = "circuit_state";
        self.describe(name, "gauge", "circuit breaker of a worker: 0 closed, 1 half-open, 2 open");
        for worker in workers.iter().take(WORKER_LABELS_MAX) {
            let value = match worker.circuit {
                Some(CircuitState::Open) => 2,
                Some(CircuitState::HalfOpen) => 1,
                _ => 0,
            };
            self.sample(name, &[("worker", &worker.label), ("address", &worker.addr.to_string())], value);
        }
    }

    fn single(&mut self, name: &str, help: &str, value: impl Display) {
        self.describe(name, kind(name), help);
        self.sample(name, &[], value);
    }

    fn labelled(
        &mut self,
        name: &str,
        help: &str,
        label: &str,
        values: impl IntoIterator<Item = (impl Display, impl Display)>,
    ) {
        self.describe(name, kind(name), help);
        for (label_value, value) in values {
            self.sample(name, &[(label, &label_value.to_string())], value);
        }
    }

    fn describe(&mut self, name: &str, kind: &str, help: &str) {
        self.0 += &format!("# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn sample(&mut self, name: impl Display, labels: &[(&str, &str)], value: impl Display) {
        let escape = |text: &str| text.replace('\\', r"\\").replace('"', "\\\"").replace('\n', r"\n");
        let labels: Vec<_> =
            labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escape(value))).collect();
        let labels = if labels.is_empty() { String::new() } else { format!("{{{}}}", labels.join(",")) };
        self.0 += &format!("{name}{labels} {value}\n");
    }
}

fn kind(name: &str) -> &'static str {
    if name.ends_with("_total") { "counter" } else { "gauge" }
}
