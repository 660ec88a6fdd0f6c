//! Runs a plan in a test cluster.

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{CallOptions, Metadata};
use rpcnet_cluster::{
    Hedge, LoadBalancing, ResilientClient, WorkerRegistry, health_dashboard,
    testkit::{TestCluster, TestNode},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep, sleep_until, timeout},
};

use super::{
    earlier_release::CallerHost,
    history::{EndedCall, History},
    plan::{Call, Cause, DISTANCE, Plan},
    services::{self, Handler, Run},
    store::Store,
};

/// The time in which the first nodes start and find each other.
const START_TIME: Duration = Duration::from_secs(2);
/// Longer than any handler, so that a drain cancels none.
const DRAIN_GRACE: Duration = Duration::from_secs(120);
/// A fixed delay, because a run has too few calls for a 95th percentile.
const HEDGE: Hedge = Hedge::After(Duration::from_millis(100));

/// Runs the plan until all its calls have ended.
pub(super) async fn run_plan(seed: u64, plan: Plan) -> (Arc<Run>, History) {
    let cluster = TestCluster::new(seed);
    cluster.network().set_latency(plan.latency);

    let epoch = Instant::now() + START_TIME + plan.idle_time;
    let shared_store = Arc::new(Store::shared());
    let run =
        Arc::new(Run { plan, epoch, history: Mutex::default(), shared_store, worker_ips: Mutex::default() });

    // The first two hosts are the gossip seeds, and client processes never stop.
    let mut processes = JoinSet::new();
    for process in 0..run.plan.processes.len() {
        processes.spawn(run_process(cluster.clone(), Arc::clone(&run), process));
    }
    for worker in 0..run.plan.workers.len() {
        tokio::spawn(run_worker(cluster.clone(), Arc::clone(&run), worker));
    }
    processes.join_all().await;

    // An attempt that is still in the network can start an execution.
    sleep(Duration::from_millis(100)).await;
    let history = std::mem::take(&mut *run.history.lock());
    (run, history)
}

async fn run_worker(cluster: TestCluster, run: Arc<Run>, worker: usize) {
    let lifetime = run.plan.workers[worker];
    if let Some(at) = lifetime.joins_at {
        sleep_until(run.epoch + at).await;
    }

    let handler = Handler { run: Arc::clone(&run), worker };
    let name = format!("worker-{worker}");
    let node = cluster.node(&name).tag("role", "worker").tag("name", &name);
    let node = node.tag("pool", if worker == 0 { "hot" } else { "cold" });
    let node = Box::pin(node.serve(|server| handler.serve(server)).start()).await;
    run.worker_ips.lock().insert(worker, node.ip());

    let readiness = async {
        if let Some(during) = run.plan.period(Cause::NotReady(worker)) {
            sleep_until(run.epoch + during.start).await;
            node.set_not_ready("no connection to the database");
            sleep_until(run.epoch + during.end).await;
            node.set_ready();
        }
    };
    let drain = async {
        if let Some(at) = lifetime.drains_at {
            sleep_until(run.epoch + at).await;
            node.drain(DRAIN_GRACE).await;
        }
    };
    let pause = async {
        if let Some(during) = run.plan.period(Cause::Paused).filter(|_| worker == 0) {
            sleep_until(run.epoch + during.start).await;
            cluster.network().pause(node.ip());
            sleep_until(run.epoch + during.end).await;
            cluster.network().resume(node.ip());
        }
    };
    tokio::join!(readiness, drain, pause);
}

/// Starts a client process with its own node, registry and client, and makes its calls.
async fn run_process(cluster: TestCluster, run: Arc<Run>, process: usize) {
    if let Some(at) = run.plan.processes[process] {
        sleep_until(run.epoch + at).await;
    }

    let node = cluster.node(&format!("caller-{process}")).balancing(LoadBalancing::default());
    let node = node.call_transport(|host| CallerHost { host, run: Arc::clone(&run) });
    let node = Box::pin(node.start()).await;

    let mut registry = node.registry();
    if let Some((_, at)) = run.plan.frozen_view.filter(|(frozen, _)| *frozen == process) {
        sleep_until(run.epoch + at).await;
        let host = cluster.network().host(node.ip());
        registry = WorkerRegistry::of_nodes(node.membership().visible_nodes(), Arc::new(host));
    }
    let client = ResilientClient::new(registry);

    let mut calls = JoinSet::new();
    for call in run.plan.calls.iter().filter(|call| call.process == process) {
        calls.spawn(make_call(client.clone(), Arc::clone(&run), *call));
    }

    let ip = node.ip();
    tokio::spawn(record_ejections(node, Arc::clone(&run), process));
    if let Some(during) = run.plan.period(Cause::Offline).filter(|_| process == 0) {
        sleep_until(run.epoch + during.start).await;
        cluster.network().pause(ip);
        sleep_until(run.epoch + during.end).await;
        cluster.network().resume(ip);
    }
    if let Some(during) = run.plan.period(Cause::Distant).filter(|_| process == 0) {
        sleep_until(run.epoch + during.start).await;
        cluster.network().set_extra_latency(ip, DISTANCE);
        sleep_until(run.epoch + during.end).await;
        cluster.network().set_extra_latency(ip, Duration::ZERO);
    }
    for fault in run.plan.faults.iter().filter(|_| process == run.plan.processes.len() - 1) {
        let Cause::CutOff(count) = fault.cause else { continue };
        run.worker_ips
            .lock()
            .range(..count)
            .for_each(|(_, worker)| cluster.network().disconnect(ip, *worker));
        sleep_until(run.epoch + fault.during.end).await;
        cluster.network().heal();
    }
    calls.join_all().await;
}

async fn make_call(client: ResilientClient, run: Arc<Run>, call: Call) {
    sleep_until(run.epoch + call.at).await;

    let mut client = client.with(CallOptions::new().timeout(call.timeout));
    if let Some(selector) = call.selector {
        client = client.select(selector).expect("the selectors of a plan are valid");
    }
    if call.has_token {
        let token = Metadata::new().with("authorization", "Bearer new").expect("the token is valid metadata");
        client = client.with(CallOptions::new().metadata(token));
    }
    if call.is_hedged {
        client = client.hedge(HEDGE);
    }

    let response = timeout(2 * call.timeout, Box::pin(services::call(client, call.method, call.task))).await;
    let response = response.expect("a call ends at its deadline");
    run.history.lock().calls.push(EndedCall { call, ended_at: run.epoch.elapsed(), response });
}

/// Reads the dashboard while the faults start.
async fn record_ejections(node: TestNode, run: Arc<Run>, process: usize) {
    for second in 1..20 {
        sleep_until(run.epoch + Duration::from_secs(second)).await;

        for worker in health_dashboard(&node.registry()).workers() {
            let ejections = worker.ejected_methods.iter();
            let ejections = ejections.map(|method| (process, worker.label.to_string(), method.error_code));
            run.history.lock().ejections.extend(ejections);
        }
    }
}
