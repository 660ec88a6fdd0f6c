//! Layers of workers that count the calls of a cluster client.

use std::{
    collections::BTreeSet,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::{
    Channel, Identity, Reason, Request, ServerBuilder, Status,
    layer::{AuthorizeLayer, BearerLayer},
    prelude::*,
    workspace::{FailureKind, Handover, HandoverStep},
};
use rpcnet_cluster::LoadBalancing;

use super::{ComputeClient, ComputeCluster, HandlerBehavior, ms};

async fn start(serve: impl Fn(ServerBuilder) -> ServerBuilder) -> ComputeCluster {
    ComputeCluster::with_settings(3, LoadBalancing::Random, |node| node, serve).await
}

/// Accepts each request id once in the whole cluster.
fn nonces() -> AuthorizeLayer {
    let used = Mutex::new(BTreeSet::new());
    AuthorizeLayer::new(move |request| {
        let is_new = used.lock().insert(request.context().request_id());
        is_new
            .then_some(())
            .ok_or_else(|| Status::new(Reason::Unauthenticated, Executed::No, "the nonce is used"))
    })
}

/// Accepts as many calls as `tokens` has.
fn quota(tokens: &Arc<AtomicUsize>) -> AuthorizeLayer {
    let tokens = Arc::clone(tokens);
    AuthorizeLayer::new(move |request| {
        let is_accepted =
            request.is_query() || tokens.fetch_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_ok();
        is_accepted.then_some(()).ok_or_else(|| Status::new(Reason::QuotaExceeded, Executed::No, "no tokens"))
    })
}

#[tokio::test(start_paused = true)]
async fn keyed_calls_to_new_or_missed_workers_use_their_nonce_once() {
    for were_missed in [false, true] {
        let (bearer, nonces) = (AuthorizeLayer::bearer([("shop", "s3cret")]).unwrap(), nonces());
        let fixture = start(|server| server.layer_once(nonces.clone()).layer(bearer.clone())).await;
        for worker in fixture.gateway.registry().workers().into_iter().filter(|_| were_missed) {
            let host = fixture.cluster.network().host(fixture.gateway.ip());
            let channel = Channel::builder(worker.addr).transport(host).connect_lazy();
            let mut request = Request::untyped("Compute/charge", "", CallOptions::new());
            request.request_id = Some(Uuid::from_u128(1));

            let report = Handover { turn: 0, step: HandoverStep::Missed };
            let reply = channel.invoke_attempt(request, report.into()).await.unwrap_err();
            assert!(matches!(reply.kind, FailureKind::Note(_)), "{reply:?}");
        }

        // A client without the token cannot use up a nonce.
        ComputeClient::new(fixture.client()).charge(Uuid::from_u128(1)).await.unwrap_err();

        let compute = ComputeClient::new(fixture.client().layer(BearerLayer::new("s3cret").unwrap()));
        for id in 1..=200 {
            compute.charge(Uuid::from_u128(id)).await.unwrap();
        }
        assert_eq!(fixture.started_calls(), 200);
    }
}

#[tokio::test(start_paused = true)]
async fn any_layer_can_tell_a_query_from_a_call() {
    let tokens = Arc::new(AtomicUsize::new(1_000));
    let fixture = start(|server| server.layer(quota(&tokens))).await;

    let compute = ComputeClient::new(fixture.client());
    for id in 1..=200 {
        compute.charge(Uuid::from_u128(id)).await.unwrap();
    }
    assert_eq!(tokens.load(Relaxed), 800);
}

#[tokio::test(start_paused = true)]
async fn the_search_for_room_uses_no_quota_and_a_rejected_call_leaves_no_trace() {
    for is_keyed in [false, true] {
        let tokens = Arc::new(AtomicUsize::new(0));
        let fixture = start(|server| server.slots("jobs", 1, ["*"]).layer_once(quota(&tokens))).await;
        fixture.handlers.iter().for_each(|handler| handler.set_behavior(HandlerBehavior::Responds(ms(500))));

        let compute = ComputeClient::new(fixture.client());
        let call = async |id| {
            if is_keyed { compute.charge(Uuid::from_u128(id)).await } else { compute.launch().await }
        };
        for result in join_all((1..=8).map(call)).await {
            assert_eq!(result.unwrap_err().reason(), Some(Reason::QuotaExceeded));
        }

        tokens.store(8, Relaxed);
        join_all((1..=8).map(call)).await.into_iter().for_each(Result::unwrap);
        assert_eq!((tokens.load(Relaxed), fixture.started_calls()), (0, 8));
    }
}

#[tokio::test(start_paused = true)]
async fn a_layer_that_sees_no_queries_cannot_set_the_identity() {
    let layer = AuthorizeLayer::new(|request| {
        request.set_identity(Identity::new("shop"));
        Ok(())
    });
    let fixture = start(|server| server.layer_once(layer.clone())).await;

    let error = ComputeClient::new(fixture.client()).charge(Uuid::from_u128(1)).await.unwrap_err();
    assert!(error.to_string().contains("add it with `ServerBuilder::layer`"), "{error}");
    assert_eq!(fixture.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_long_rejection_of_a_retry_still_reports_the_earlier_run() {
    let tokens = Arc::new(AtomicUsize::new(1));
    let layer = AuthorizeLayer::new(move |request| {
        let is_accepted = request.is_query() || tokens.swap(0, Relaxed) == 1;
        is_accepted
            .then_some(())
            .ok_or_else(|| Status::new(Reason::QuotaExceeded, Executed::No, "no tokens ".repeat(1_000)))
    });
    let serve = |server: ServerBuilder| server.layer(layer.clone());
    let fixture = ComputeCluster::with_settings(1, LoadBalancing::Random, |node| node, serve).await;
    ComputeClient::new(fixture.client()).charge(Uuid::from_u128(1)).await.unwrap();

    // Only the worker can tell this client of the first call.
    let host = fixture.cluster.network().host(fixture.gateway.ip());
    let channel =
        Channel::builder(fixture.gateway.registry().workers()[0].addr).transport(host).connect_lazy();

    let error = ComputeClient::new(channel).charge(Uuid::from_u128(1)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::QuotaExceeded), Executed::Unknown));
}
