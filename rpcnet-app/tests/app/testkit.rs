//! Apps in a test cluster.

use std::{future::pending, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Reason, prelude::*};
use rpcnet_app::{App, AppBuilder, testkit::*};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait]
trait Payments {
    /// Returns the worker and the request id.
    #[rpc(keyed)]
    async fn charge(&self, ctx: Context, time: Duration) -> rpcnet::Result<String>;
}

struct Bank(String);

impl Payments for Bank {
    async fn charge(&self, ctx: Context, time: Duration) -> rpcnet::Result<String> {
        sleep(time).await;
        Ok(format!("{} {:?}", self.0, ctx.request_id()))
    }
}

async fn bank(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.handle_signals().bind().await?;
    let label = app.label();
    Ok(app.service(PaymentsServer::new(Bank(label))))
}

fn new_cluster(seed: u64) -> TestCluster {
    discard_other_logs();
    TestCluster::new(seed)
}

async fn connect(caller: TestAppBuilder) -> PaymentsClient<rpcnet_cluster::ResilientClient> {
    PaymentsClient::new(caller.connect().await.unwrap().client())
}

#[test]
fn a_seed_repeats_the_request_ids_the_workers_and_the_times() {
    let runs = &Mutex::new(Vec::new());

    for_each_seed([1, 1, 2], |seed| async move {
        let cluster = new_cluster(seed);
        let started_at = Instant::now();
        let workers = ["a", "b", "c"].map(|label| cluster.app(label).spawn(bank).unwrap());
        let payments = connect(cluster.app("web")).await;

        let mut calls = JoinSet::new();
        for number in 0..100 {
            let payments = payments.clone();
            calls.spawn(async move {
                sleep(number / 20 * SECOND).await;
                (payments.charge(SECOND).await.ok(), started_at.elapsed())
            });
        }
        workers[0].drain().await.unwrap();
        workers[1].kill();

        let results = calls.join_all().await;
        runs.lock().push(results);
    });

    let runs = runs.lock();
    assert_eq!(runs[0], runs[1]);
    assert_ne!(runs[0], runs[2]);
}

#[tokio::test(start_paused = true)]
async fn access_rules_apply_to_the_identities_of_callers() {
    let cluster = new_cluster(1);
    let add_rules = |app: App| app.allow("Payments/*", CLIENTS).allow("rpcnet/feed", ["spiffe://test/*"]);
    let guarded = async move |settings| bank(settings).await.map(add_rules);
    assert_contains(cluster.app("a").start(guarded).await.unwrap_err(), &["app a", "`identity`"]);
    cluster.app("a").identity("spiffe://test/workers/1").start(guarded).await.unwrap();

    connect(cluster.app("web").identity("spiffe://test/clients/web")).await.charge(SECOND).await.unwrap();
    let other = connect(cluster.app("report").identity("spiffe://test/reports/1")).await;
    assert_eq!(other.charge(SECOND).await.unwrap_err().reason(), Some(Reason::PermissionDenied));
    assert_contains(cluster.app("anonymous").connect().await.unwrap_err(), &["identity"]);
}

#[tokio::test(start_paused = true)]
async fn a_start_returns_the_cause_of_its_failure() {
    let cluster = new_cluster(1);
    let never_ready = async |settings| {
        bank(settings).await.map(|app| app.ready_when("database", || async { Err("refused") }))
    };
    assert_contains(cluster.app("a").start(never_ready).await.unwrap_err(), &["database: refused"]);
    assert_contains(cluster.app("b").start(AppBuilder::bind).await.unwrap_err(), &["service"]);

    for name in ["RPCNET_DRAIN_SECONDS", "RPCNET_SECURITY"] {
        assert_contains(cluster.app("c").var(name, "soon").start(bank).await.unwrap_err(), &[name]);
    }
}

#[tokio::test]
async fn a_start_fails_if_the_app_is_not_made_from_its_settings() {
    let ignores_settings = |_| bank(app(&[]));
    assert_contains(new_cluster(1).app("a").start(ignores_settings).await.unwrap_err(), &["`AppBuilder`"]);
}

#[tokio::test(start_paused = true)]
async fn a_caller_without_a_worker_gets_advice_for_tests() {
    assert_contains(new_cluster(1).app("web").connect().await.unwrap_err(), &["start one first"]);
}

#[tokio::test(start_paused = true)]
async fn a_drain_finishes_the_calls_that_fit_its_variable() {
    let cluster = new_cluster(1);
    let worker = cluster.app("a").var("RPCNET_DRAIN_SECONDS", 3).start(bank).await.unwrap();
    let payments = connect(cluster.app("web")).await;

    let (short, long, report) =
        tokio::join!(payments.charge(4 * SECOND), payments.charge(9 * SECOND), worker.drain());
    assert!(short.is_ok() && long.is_err());
    assert_eq!(report.unwrap().calls_aborted, 1);
}

#[tokio::test(start_paused = true)]
async fn a_kill_ends_a_drain_and_the_jobs_but_not_the_next_process() {
    let cluster = new_cluster(1);
    let (job_token, job_end) = tokio::sync::oneshot::channel::<()>();
    let job = async |_| {
        let _token = job_token;
        pending().await
    };
    let old =
        cluster.app("a").start(async |settings| bank(settings).await.map(|app| app.job(job))).await.unwrap();

    let (result, ()) = tokio::join!(old.drain(), async {
        sleep(SECOND).await;
        old.kill();
    });
    assert_contains(result.unwrap_err(), &["killed"]);
    tokio::time::timeout(SECOND, job_end).await.unwrap().unwrap_err();

    cluster.app("a").start(bank).await.unwrap();
    old.kill();
    connect(cluster.app("web")).await.charge(SECOND).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn members_lose_and_find_an_app_that_is_paused_or_cut_off() {
    let cluster = new_cluster(1);
    let observer = cluster.node("observer").start().await;
    cluster.app("member").start(AppBuilder::join).await.unwrap();
    let worker = cluster.app("worker").start(bank).await.unwrap();
    cluster.converged().await;

    worker.pause();
    observer.wait_until_sees(&["observer", "member"]).await;
    worker.resume();
    cluster.converged().await;

    worker.cut_off();
    observer.wait_until_sees(&["observer", "member"]).await;
    cluster.app("web").connect().await.unwrap_err();
    cluster.heal();
    cluster.converged().await;
}
