//! A worker of a run: its app, and the events of its life.

use std::{future::ready, sync::Arc, time::Duration};

use rpcnet::{CacheLimits, ServerBuilder};
use rpcnet_app::{
    App, AppBuilder, StartError,
    testkit::{TestApp, TestCluster, TestClusterExt, TestStore},
};
use tokio::time::{Instant, sleep_until};

use super::{
    handler::Handler,
    layer::Guard,
    plan::{Cause, NEVER, Plan, Records},
    run::Run,
    services::{
        CatalogServer, FeedServer, JobsServer, LedgerServer, OrdersServer, PaymentsServer, StockServer,
    },
};

/// More than the downloads that a plan has at once.
const DOWNLOAD_SLOTS: usize = 16;

pub(super) async fn run_worker(cluster: TestCluster, run: Arc<Run>, worker: usize) {
    let lifetime = run.plan.workers[worker];
    if let Some(at) = lifetime.joins_at {
        sleep_until(run.epoch + at).await;
    }
    let host = lifetime.host.unwrap_or(worker);
    let _host = run.hosts[host].acquire().await;

    let pool = if worker == 0 { "hot" } else { "cold" };
    let mut app = run
        .identify(cluster.app(&format!("worker-{host}")), &format!("tier-{}", lifetime.tier))
        .var("RPCNET_TAGS", format!("role=worker,name=worker-{worker},pool={pool}"));
    if let Some(time) = run.plan.drain_time {
        app = app.var("RPCNET_DRAIN_SECONDS", time.as_secs());
    }
    let app =
        app.spawn(|settings| wire(settings, Arc::clone(&run), worker)).expect("the variables are valid");

    run.worker_ips.lock().insert(worker, app.ip());
    run.listed.send_if_modified(|listed| lifetime.tier == 0 && listed.insert(app.rpc_addr()));

    let drain = async {
        sleep_until(run.epoch + lifetime.drains_at.unwrap_or(NEVER)).await;
        app.drain().await
    };
    tokio::select! {
        biased;
        () = sleep_until(run.epoch + lifetime.killed_at.unwrap_or(NEVER)) => app.kill(),
        _ = drain => {}
        () = suffer_faults(&app, &run, worker) => {}
    }

    // A list keeps the address of a process that restarts.
    let restarts = run.plan.workers[worker + 1..].iter().any(|later| later.host == Some(host));
    run.listed.send_if_modified(|listed| !restarts && listed.remove(&app.rpc_addr()));
}

/// Never returns.
async fn suffer_faults(app: &TestApp, run: &Run, worker: usize) {
    let readiness = async {
        if let Some(during) = run.plan.period(Cause::NotReady(worker)) {
            sleep_until(run.epoch + during.start).await;
            app.node().set_not_ready("no connection to the database");
            sleep_until(run.epoch + during.end).await;
            app.node().set_ready();
        }
    };
    let pause = async {
        if let Some(during) = run.plan.period(Cause::Paused(worker)) {
            sleep_until(run.epoch + during.start).await;
            app.pause();
            sleep_until(run.epoch + during.end).await;
            app.resume();
        }
    };
    tokio::join!(readiness, pause, std::future::pending::<()>());
}

async fn wire(settings: AppBuilder, run: Arc<Run>, worker: usize) -> Result<App, StartError> {
    let lifetime = run.plan.workers[worker];
    let loaded_at = Instant::now() + lifetime.load_time;

    let of_server = Arc::clone(&run);
    let settings = run.configure_app(settings).with_server(move |server| {
        let server = add_store(server, &of_server, worker);
        Guard::new(of_server, worker).add_to(server)
    });
    let mut app = Box::pin(settings.bind()).await?;

    if lifetime.loads_before_run {
        sleep_until(loaded_at).await;
    } else if !lifetime.load_time.is_zero() {
        app = app.ready_when("index", move || {
            ready(if Instant::now() < loaded_at { Err("loading") } else { Ok(()) })
        });
    }
    if run.has_identities() {
        app = app.allow("*", ["spiffe://shop/*"]);
    }

    let handler = Handler::new(Arc::clone(&run), worker, run.configure_client(app.client()));
    Ok(add_slots(add_services(app, handler, lifetime.tier), &run.plan, lifetime.tier))
}

fn add_store(server: ServerBuilder, run: &Run, worker: usize) -> ServerBuilder {
    let mut limits = CacheLimits::default();
    if let Some((workers, entries_max)) = &run.plan.entries_max
        && workers.contains(&worker)
    {
        (limits.entries_max, limits.caller_percent) = (*entries_max, 100);
    }

    let store = match run.plan.records {
        Records::Memory => return server.cache_limits(limits),
        Records::OwnStores => TestStore::of_one_worker(&worker.to_string()),
        Records::SharedStore => run.shared_store.clone(),
    };

    store.set_window(limits.window);
    // The checker expects that a call takes the time of its handler.
    store.set_latency(Duration::ZERO);
    server.store(store)
}

fn add_services(app: App, handler: Handler, tier: usize) -> App {
    match tier {
        0 => app
            .service(PaymentsServer::new(handler.clone()))
            .service(JobsServer::new(handler.clone()))
            .service(OrdersServer::new(handler.clone()))
            .service(CatalogServer::new(handler.clone()))
            .service(FeedServer::new(handler)),
        1 => app.service(StockServer::new(handler)),
        _ => app.service(LedgerServer::new(handler)),
    }
}

/// The plain run keeps the slots of the system, and turns off only the automatic limit.
fn add_slots(mut app: App, plan: &Plan, tier: usize) -> App {
    let with_slots = plan.system.as_ref().filter(|system| system.has_slots);
    let pool = with_slots.filter(|system| system.workers_min.len() == tier + 1).map(|system| system.pool);

    let groups: &[(&str, Option<usize>, &[&str])] = match tier {
        0 => &[
            ("database", pool, &["Payments/*", "Jobs/*"]),
            ("downloads", with_slots.map(|_| DOWNLOAD_SLOTS), &["Feed/download"]),
        ],
        1 => &[("database", pool, &["Stock/*"])],
        _ => &[("database", pool, &["Ledger/*"])],
    };
    for (name, count, methods) in groups {
        if let Some(count) = *count {
            app = app.slots(name, count, methods.iter().copied());
        }
    }
    if plan.is_plain { app.without_automatic_limit(["*"]) } else { app }
}
