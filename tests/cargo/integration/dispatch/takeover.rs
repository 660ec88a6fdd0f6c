//! Keyed calls whose worker stays paused until the cluster reports it as failed.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{
    Channel, Codec, Reason, Request, ServerBuilder, Status,
    layer::AuthorizeLayer,
    prelude::*,
    workspace::{FailureKind, Handover, HandoverStep},
};
use rpcnet_cluster::{
    LoadBalancing,
    testkit::{TestNode, TestNodeBuilder, TestStore},
};
use tokio::time::{Instant, sleep, timeout};

use super::{ComputeCluster, ms};

/// Shorter than the silence that closes a connection.
const PAUSE: Duration = ms(12_000);

#[rpc_trait]
trait Reports {
    #[rpc(on_unknown = "rerun")]
    async fn render(&self, ctx: Context, request_id: Uuid, fails: bool) -> rpcnet::Result<()>;

    async fn send(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

/// The first run of each request lasts as long as the pause, which stops only the network of its worker.
struct Printer;

impl Reports for Printer {
    async fn render(&self, ctx: Context, _: Uuid, fails: bool) -> rpcnet::Result<()> {
        if !ctx.is_rerun() {
            sleep(PAUSE).await;
        }
        if fails && ctx.is_rerun() { Err("the report is locked".into()) } else { Ok(()) }
    }

    async fn send(&self, _: Uuid) -> rpcnet::Result<()> {
        sleep(PAUSE).await;
        Ok(())
    }
}

async fn start(has_store: bool) -> ComputeCluster {
    let store = TestStore::new("shared");
    let node = |node: TestNodeBuilder| if has_store { node.store(&store) } else { node };
    ComputeCluster::with_settings(3, LoadBalancing::Random, node, |server| {
        server.service(ReportsServer::new(Printer))
    })
    .await
}

fn client(fixture: &ComputeCluster, attempts_max: u32) -> ReportsClient<rpcnet_cluster::ResilientClient> {
    ReportsClient::new(
        fixture.client().attempts_max(attempts_max).with(CallOptions::new().timeout(ms(120_000))),
    )
}

/// Pauses the worker of a call. Returns the result and the duration of the call.
async fn with_pause<T>(fixture: &ComputeCluster, call: impl Future<Output = T>) -> (T, Duration) {
    let started_at = Instant::now();
    let pause = async {
        sleep(ms(100)).await;
        let busy =
            fixture.gateway.registry().workers().into_iter().find(|worker| worker.in_flight() > 0).unwrap();
        let worker = fixture.workers.iter().find(|worker| worker.label() == &*busy.label).unwrap();

        worker.pause();
        sleep(PAUSE).await;
        worker.resume();
    };
    tokio::join!(async { (call.await, started_at.elapsed()) }, pause).0
}

#[tokio::test(start_paused = true)]
async fn a_call_that_may_run_again_moves_to_a_worker_with_the_same_store() {
    for fails in [false, true] {
        let fixture = start(true).await;
        let (result, elapsed) =
            with_pause(&fixture, client(&fixture, 3).render(Uuid::from_u128(1), fails)).await;

        // An error of the second run does not replace the result of the first one.
        result.unwrap();
        assert_eq!(elapsed < ms(8_000), !fails, "{elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn other_calls_get_the_result_of_the_paused_worker() {
    for (has_store, attempts_max, may_rerun) in [(false, 3, true), (true, 1, true), (true, 3, false)] {
        let fixture = start(has_store).await;
        let (reports, id) = (client(&fixture, attempts_max), Uuid::from_u128(1));
        let call = async { if may_rerun { reports.render(id, false).await } else { reports.send(id).await } };

        let (result, elapsed) = with_pause(&fixture, call).await;
        assert!(result.is_ok() && elapsed >= PAUSE, "{result:?} after {elapsed:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_does_not_move_to_a_worker_with_other_records() {
    let store = std::cell::Cell::new(Some(TestStore::new("shared")));
    let serve = |server| {
        store.take().into_iter().fold(server, ServerBuilder::store).service(ReportsServer::new(Printer))
    };
    let fixture = ComputeCluster::with_settings(3, LoadBalancing::Random, |node| node, serve).await;
    fixture.workers[1..].iter().for_each(|worker| worker.set_not_ready("maintenance"));
    sleep(ms(3_000)).await;

    let (result, elapsed) = with_pause(&fixture, client(&fixture, 3).render(Uuid::from_u128(1), false)).await;
    assert!(result.is_ok() && elapsed >= PAUSE, "{result:?} after {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rejected_takeover_is_repeated() {
    let attempts = AtomicUsize::new(0);
    let rejects_second = AuthorizeLayer::new(move |_| match attempts.fetch_add(1, Relaxed) {
        1 => Err(Status::new(Reason::StoreUnavailable, Executed::No, "the store is restarting")),
        _ => Ok(()),
    });
    let store = TestStore::new("shared");
    let serve =
        |server: ServerBuilder| server.service(ReportsServer::new(Printer)).layer(rejects_second.clone());
    let fixture =
        ComputeCluster::with_settings(2, LoadBalancing::Random, |node| node.store(&store), serve).await;

    let (result, elapsed) = with_pause(&fixture, client(&fixture, 3).render(Uuid::from_u128(1), false)).await;
    assert!(result.is_ok() && elapsed < PAUSE, "{result:?} after {elapsed:?}");
}

#[tokio::test(start_paused = true)]
async fn a_takeover_that_meets_a_note_is_not_repeated() {
    let arrivals = Arc::new(AtomicUsize::new(0));
    let counter = Arc::clone(&arrivals);
    let counts_arrivals = AuthorizeLayer::new(move |_| {
        counter.fetch_add(1, Relaxed);
        Ok(())
    });

    let store = TestStore::new("shared");
    let serve = |server: ServerBuilder| {
        server.service(ReportsServer::new(Printer)).store(store.clone()).layer(counts_arrivals.clone())
    };
    let fixture = ComputeCluster::with_settings(2, LoadBalancing::Random, |node| node, serve).await;
    let (reports, id) = (client(&fixture, 3), Uuid::from_u128(1));
    reports.send(Uuid::from_u128(2)).await.unwrap();

    let move_elsewhere = async {
        sleep(ms(100)).await;
        let idle = fixture.gateway.registry().workers().into_iter().find(|worker| worker.in_flight() == 0);
        let idle = idle.unwrap();
        fixture.workers.iter().find(|worker| worker.label() == &*idle.label).unwrap().resume();

        let mut query =
            Request::untyped("Reports/render", [Codec::JSON_PREFIX, b"[false]"].concat(), CallOptions::new());
        query.request_id = Some(id);
        let step = HandoverStep::Query { target: 1, is_note_optional: false };

        let host = fixture.cluster.network().host(fixture.gateway.ip());
        let channel = Channel::builder(idle.addr).transport(host).connect().await.unwrap();
        let failure = channel.invoke_attempt(query, Handover { turn: 1, step }.into()).await.unwrap_err();
        assert!(matches!(failure.kind, FailureKind::Note(_)), "{failure:?}");
        arrivals.store(0, Relaxed);
    };

    // The first worker stays paused, and so does not claim the record.
    fixture.workers.iter().for_each(TestNode::pause);
    let (result, ()) = tokio::join!(timeout(PAUSE, reports.render(id, false)), move_elsewhere);
    result.expect_err("the call must wait for the paused worker");
    assert_eq!(arrivals.load(Relaxed), 1);
}
