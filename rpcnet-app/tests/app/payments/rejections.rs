//! A rejected retry does not report its request as not executed.

use rpcnet::{
    AnyChannel, Channel, Identity,
    layer::{CallInvokerExt, ClientRequest},
};

use super::*;

fn marked() -> CallOptions {
    CallOptions::new().first_sent_at(Instant::now().into_std())
}

#[tokio::test(start_paused = true)]
async fn a_quota_does_not_hide_a_charge_that_has_timed_out() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    bank.start(cluster.app("bank")).await;
    let first = caller(&cluster, "first").await;
    let restarted = caller(&cluster, "restarted").await.with(marked());
    let unaware = caller(&cluster, "unaware").await;

    assert_eq!(failure(first.charge(id(1), 11).await), (Reason::DeadlineExceeded, Executed::Unknown));
    sleep(2 * SECOND).await;
    bank.is_over_quota.store(true, Relaxed);

    for client in [&first, &restarted, &unaware] {
        let error = client.charge(id(1), 11).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::QuotaExceeded), Executed::Unknown));
        assert_eq!(error.status().unwrap().retry_after(), Some(7 * SECOND));
    }
    for _ in 0..2 {
        assert_eq!(failure(first.charge(id(2), 0).await), (Reason::QuotaExceeded, Executed::No));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quota_before_the_queue_finds_the_record_of_the_identity_that_a_layer_has_set() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let quota = bank.quota();
    let authenticate = AuthorizeLayer::new(|request| {
        request.set_identity(Identity::new("ann"));
        Ok(())
    });
    let wire = |settings: AppBuilder| {
        Box::pin(bank.clone().wire(settings.with_server(|server| server.layer(authenticate).layer(quota))))
    };
    cluster.app("bank").start(wire).await.unwrap();

    caller(&cluster, "first").await.charge(id(1), 0).await.unwrap();
    bank.is_over_quota.store(true, Relaxed);

    let unaware = caller(&cluster, "unaware").await;
    assert_eq!(failure(unaware.charge(id(1), 0).await), (Reason::QuotaExceeded, Executed::Unknown));
    assert_eq!(failure(unaware.charge(id(2), 0).await), (Reason::QuotaExceeded, Executed::No));
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_client_remembers_an_attempt_that_may_have_run() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let worker = bank.start(cluster.app("bank")).await;
    let app = cluster.app("caller").connect().await.unwrap();
    let channels = [
        AnyChannel::new(app.client()),
        AnyChannel::new(app.client().registry().workers()[0].clone()),
        AnyChannel::new(
            Channel::builder(worker.rpc_addr()).transport(cluster.network().host(app.ip())).connect_lazy(),
        ),
        AnyChannel::new(Server::builder().service(CardsServer::new(bank)).in_process().unwrap()),
    ];

    for (number, channel) in (0..).step_by(10).zip(channels) {
        let [timed_out, answered, new, foreign] = [0, 1, 2, 3].map(|offset| id(number + offset));
        let client = CardsClient::new(channel.clone());
        client.charge(timed_out, 11).await.unwrap_err();
        client.charge(answered, 0).await.unwrap();

        let shed = |_: ClientRequest| {
            std::future::ready(Err::<rpcnet::Response, _>(Status::new(Reason::Overloaded, Executed::No, "")))
        };
        let shedding = channel.layer(tower::layer::layer_fn(|_| tower::service_fn(shed)));
        for unsent in [
            client.with(CallOptions::new().timeout(Duration::ZERO)),
            CardsClient::new(AnyChannel::new(shedding)),
        ] {
            assert_eq!(failure(unsent.charge(timed_out, 11).await).1, Executed::Unknown, "{number}");
            assert_eq!(failure(unsent.charge(answered, 0).await).1, Executed::Unknown, "{number}");
            assert_eq!(
                failure(unsent.with(marked()).charge(foreign, 0).await).1,
                Executed::Unknown,
                "{number}"
            );
            assert_eq!(failure(unsent.charge(new, 0).await).1, Executed::No, "{number}");
        }

        assert_eq!(failure(client.charge(timed_out, 1).await), (Reason::RequestIdReused, Executed::Unknown));
        assert_eq!(failure(client.charge(answered, 1).await), (Reason::RequestIdReused, Executed::No));
    }
}

#[tokio::test(start_paused = true)]
async fn a_rejected_http_retry_keeps_its_status_and_has_an_unknown_outcome() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let worker = bank.start(cluster.app("bank")).await;

    for port in [&worker, &gateway(&cluster).await] {
        bank.is_over_quota.store(false, Relaxed);
        assert_contains(charge_with_http(port, "paid", false).await, &["200 OK"]);
        bank.is_over_quota.store(true, Relaxed);

        for (key, is_retry, executed) in [
            ("paid", true, "unknown"),
            ("paid", false, "unknown"),
            ("lost", true, "unknown"),
            ("new", false, "no"),
        ] {
            let outcome = format!(r#""reason":"QuotaExceeded","executed":"{executed}""#);
            assert_contains(
                charge_with_http(port, key, is_retry).await,
                &["429 Too", r#""retry-after": "7""#, &outcome],
            );
        }

        let retry = Request::post("/api/Cards/removed")
            .header("idempotency-key", "paid")
            .header("rpcnet-retry-age-ms", "1");
        assert_contains(send(port, retry, "{}").await, &["404 Not", r#""rpcnet-executed": "unknown""#]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_changes_nothing_leaves_the_outcome_unknown_for_http() {
    let worker = Bank::default().start(new_cluster().app("bank")).await;
    let refund = || send(&worker, Request::post("/api/Cards/refund").header("idempotency-key", "1"), "{}");

    assert_contains(refund().await, &["Panicked"]);
    assert_contains(refund().await, &[r#""reason":"MethodError","executed":"unknown""#]);
}

#[tokio::test(start_paused = true)]
async fn an_id_whose_overlapping_calls_were_all_rejected_has_not_run() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let worker = bank.start(cluster.app("bank")).await;
    let app = cluster.app("caller").connect().await.unwrap();
    let channel = Channel::builder(worker.rpc_addr())
        .transport(cluster.network().host(app.ip()))
        .connect()
        .await
        .unwrap();
    CardsClient::new(app.client()).charge(id(0), 0).await.unwrap();
    bank.is_over_quota.store(true, Relaxed);

    // So slow that a cluster client does not wait for the first call.
    cluster.network().set_latency(SECOND);
    for client in [AnyChannel::new(channel), AnyChannel::new(app.client())].map(CardsClient::new) {
        let _ = tokio::join!(client.charge(id(1), 0), client.charge(id(1), 0));
        assert_eq!(failure(client.charge(id(1), 0).await), (Reason::QuotaExceeded, Executed::No));
    }
}

#[rpc_trait]
trait Checkout {
    async fn order(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<String>;
}

impl Checkout for CardsClient<ResilientClient> {
    async fn order(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<String> {
        Ok(self.charge(request_id, 0).await.map_err(|error| ctx.not_executed_if_rejected(error))?)
    }
}

#[tokio::test(start_paused = true)]
async fn the_rejected_retry_of_a_nested_call_is_not_recorded() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    bank.start(cluster.app("bank")).await;
    let cards = caller(&cluster, "shop").await;
    cards.charge(id(1), 0).await.unwrap();

    let checkout = CheckoutClient::in_process(cards);
    for is_over_quota in [true, false] {
        bank.is_over_quota.store(is_over_quota, Relaxed);
        assert_eq!(checkout.order(id(1)).await.is_err(), is_over_quota);
    }
    assert_eq!(bank.charge_count(), 1);
}
