//! The shared store of a test cluster.

use super::*;

#[tokio::test(start_paused = true)]
async fn the_test_store_conforms() {
    rpcnet::store::conformance::check_store(async |window| {
        let store = TestStore::new("bank");
        store.set_window(window);
        store
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn the_first_cluster_owns_the_test_store() {
    use rpcnet::workspace::Ownership;

    let store = TestStore::new("bank");
    assert_eq!(store.owner().await.unwrap(), None);
    assert_eq!(store.claim_owner("shop").await.unwrap(), "shop");

    let guest = store.with_owner("billing");
    assert_eq!((store.stated_owner(), guest.stated_owner()), (None, Some("billing")));
    assert_eq!(guest.claim_owner("billing").await.unwrap(), "shop");
}

#[tokio::test(start_paused = true)]
async fn records_survive_their_worker_and_an_outage_of_the_store() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let store = cluster.store();
    let old = bank.start(cluster.app("old").store(&store)).await;
    let client = caller(&cluster, "first").await;
    client.charge(id(1), 0).await.unwrap();

    bank.start(cluster.app("new").store(&store)).await;
    tokio::time::timeout(5 * SECOND, old.drain()).await.unwrap().unwrap();

    store.stop();
    assert_eq!(failure(client.charge(id(1), 0).await), (Reason::StoreUnavailable, Executed::Unknown));
    assert_eq!(failure(client.charge(id(2), 0).await), (Reason::StoreUnavailable, Executed::No));

    let operator = cluster.app("operator").connect().await.unwrap().client();
    assert_contains(operator.why("Cards").await, &["cannot use its store"]);

    store.start();
    store.set_latency(2 * SECOND);
    let (unaware, started_at) = (caller(&cluster, "second").await, Instant::now());
    unaware.charge(id(1), 0).await.unwrap();
    assert_eq!((bank.charge_count(), store.record_count(), started_at.elapsed().as_secs()), (1, 1, 2));
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_is_paused_killed_or_cut_off_loses_its_claim() {
    let faults: [fn(&TestCluster, &TestApp); 3] =
        [|_, app| app.pause(), |_, app| app.kill(), |cluster, app| cluster.network().cut_off(app.ip())];

    for fault in faults {
        let (cluster, bank) = (new_cluster(), Bank::default());
        let worker = bank.start(cluster.app("bank").store(&cluster.store())).await;
        let client = caller(&cluster, "shop").await;
        tokio::spawn(async move { client.charge(id(1), 8).await });
        sleep(SECOND).await;
        fault(&cluster, &worker);

        let other = Server::builder().service(CardsServer::new(bank)).store(cluster.store());
        let repeat = CardsClient::new(other.in_process().unwrap()).charge(id(1), 8).await;
        assert_eq!(failure(repeat), (Reason::OutcomeUnknown, Executed::Unknown));
    }
}

#[tokio::test(start_paused = true)]
async fn a_quota_reads_the_store_but_does_not_wait_for_a_slow_one() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    bank.start(cluster.app("bank").store(&cluster.store())).await;
    caller(&cluster, "first").await.charge(id(1), 0).await.unwrap();
    bank.is_over_quota.store(true, Relaxed);

    let unaware = caller(&cluster, "second").await;
    assert_eq!(failure(unaware.charge(id(1), 0).await), (Reason::QuotaExceeded, Executed::Unknown));
    assert_eq!(failure(unaware.charge(id(2), 0).await), (Reason::QuotaExceeded, Executed::No));

    cluster.store().set_latency(60 * SECOND);
    let started_at = Instant::now();
    assert_eq!(failure(unaware.charge(id(3), 0).await), (Reason::QuotaExceeded, Executed::Unknown));
    assert!(started_at.elapsed() < SECOND);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_a_layer_sheds_gets_its_response_from_another_worker() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    let shed = AuthorizeLayer::new(|request| match request.descriptor() {
        Some(_) => Err(Status::new(Reason::Overloaded, Executed::No, "too many calls")),
        None => Ok(()),
    });
    let wire = |settings: AppBuilder| {
        Box::pin(bank.clone().wire(settings.with_server(|server| server.layer_once(shed))))
    };
    cluster.app("shedding").store(&cluster.store()).start(wire).await.unwrap();
    bank.start(cluster.app("healthy").store(&cluster.store())).await;
    cluster.converged().await;

    for number in 0..10 {
        caller(&cluster, &format!("shop-{number}")).await.charge(id(1), 0).await.unwrap();
    }
    assert_eq!(bank.charge_count(), 1);
}
