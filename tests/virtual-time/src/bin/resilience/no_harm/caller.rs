//! A client process of a run.

use std::{sync::Arc, time::Duration};

use futures_util::stream;
use rpcnet::{CallError, CallOptions, Executed, Metadata};
use rpcnet_app::{
    AppBuilder,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use rpcnet_cluster::{Hedge, ListedWorker, ResilientClient, WorkerRegistry, health_dashboard};
use tokio::{
    task::JoinSet,
    time::{sleep_until, timeout},
};

use super::{
    history::EndedCall,
    plan::{Call, Cause, DISTANCE, Discovery, Method},
    run::Run,
    services,
};

/// A fixed delay, because a run has too few calls for a 95th percentile.
const HEDGE: Hedge = Hedge::After(Duration::from_millis(100));

/// Starts the process, and makes its calls.
pub(super) async fn run_process(cluster: TestCluster, run: Arc<Run>, process: usize) {
    if let Some(at) = run.plan.processes[process] {
        sleep_until(run.epoch + at).await;
    }
    let app = Box::pin(start(&cluster, &run, process)).await.expect("a client process starts");

    let mut client = app.client();
    if let Some((_, at)) = run.plan.frozen_view.filter(|(frozen, _)| *frozen == process) {
        sleep_until(run.epoch + at).await;
        let host = Arc::new(cluster.network().host(app.ip()));
        client = ResilientClient::new(WorkerRegistry::of_nodes(app.node().visible_nodes(), host));
    }
    let client = run.configure_client(client);

    let mut calls = JoinSet::new();
    for call in run.plan.calls.iter().filter(|call| call.process == process) {
        calls.spawn(make_call(client.clone(), Arc::clone(&run), *call));
    }

    tokio::spawn(record_ejections(client.registry().clone(), Arc::clone(&run), process));
    disturb_network(&cluster, &run, process, &app).await;
    calls.join_all().await;
}

async fn start(cluster: &TestCluster, run: &Arc<Run>, process: usize) -> rpcnet::Result<TestApp> {
    // With one identity, the processes share their request ids.
    let app = run.identify(cluster.app(&format!("caller-{process}")), "web");

    match run.plan.discovery(process) {
        Discovery::Member => app.start(|settings| run.configure_app(settings).join()).await,
        Discovery::Caller => app.connect_with(|settings| run.configure_app(settings).connect()).await,
        Discovery::List => {
            app.connect_with(|settings| follow_list(run.configure_app(settings), run).connect()).await
        }
    }
}

fn follow_list(settings: AppBuilder, run: &Run) -> AppBuilder {
    settings.workers(stream::unfold((run.listed.subscribe(), true), |(mut listed, is_first)| async move {
        if !is_first {
            listed.changed().await.ok()?;
        }
        let list = listed.borrow_and_update().iter().copied().map(ListedWorker::new).collect();
        Some((list, (listed, false)))
    }))
}

async fn disturb_network(cluster: &TestCluster, run: &Run, process: usize, app: &TestApp) {
    let ip = app.ip();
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
}

async fn make_call(client: ResilientClient, run: Arc<Run>, mut call: Call) {
    sleep_until(run.epoch + call.at).await;
    let _turn = match call.batch {
        Some(batch) => run.batches[batch].acquire().await.ok(),
        None => None,
    };
    call.at = run.epoch.elapsed();

    let result = Box::pin(services::call(&run, client_for(client, &call), call.method, call.task));
    let result = timeout(2 * call.timeout, result)
        .await
        .expect("a call ends at its deadline, and a subscription does not stall");

    let symptom = result.as_ref().err().map(services::symptom).unwrap_or_default();
    let has_not_run = result
        .as_ref()
        .is_err_and(|error| error.status().is_some_and(|status| status.executed() == Executed::No));
    let response = result.map_err(|error| match error {
        CallError::App(error) => error.message().to_owned(),
        error => error.to_string(),
    });
    run.history.lock().calls.push(EndedCall {
        call,
        ended_at: run.epoch.elapsed(),
        response,
        symptom,
        has_not_run,
    });
}

fn client_for(mut client: ResilientClient, call: &Call) -> ResilientClient {
    if call.method != Method::Subscribe {
        client = client.with(CallOptions::new().timeout(call.timeout));
    }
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
    client
}

/// Reads the dashboard while the faults start.
async fn record_ejections(registry: WorkerRegistry, run: Arc<Run>, process: usize) {
    for second in 1..20 {
        sleep_until(run.epoch + Duration::from_secs(second)).await;

        for worker in health_dashboard(&registry).workers() {
            let host = run.host_at(worker.addr.ip());
            let ejections = worker.ejected_methods.iter().map(|method| (process, host, method.error_code));
            run.history.lock().ejections.extend(ejections);
        }
    }
}
