//! Callers and workers start in any order.

use super::*;

async fn assert_can_call(caller: &TestApp) {
    Readers::start(&AnyChannel::new(caller.client()), 1, 1).await.finish(SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn a_caller_waits_for_a_loading_worker_within_a_limit() {
    let cluster = new_cluster();
    let worker = Program::loading(140).spawn(&cluster, "a");
    let connect = || cluster.app("caller").var("RPCNET_SEEDS", worker.rpc_addr()).connect();

    assert_contains(connect().await.unwrap_err(), &["is starting", "connect_lazy"]);
    assert_can_call(&connect().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_other_seed_stays_away_gives_its_list() {
    let cluster = new_cluster();
    let workers = Program::default().start(&cluster, ["a", "b"]).await;
    let seeds = workers.each_ref().map(|worker| worker.node().local_addr().to_string()).join(",");
    workers.iter().for_each(TestApp::kill);

    let worker = cluster.app("a").var("RPCNET_SEEDS", seeds);
    worker.start(|settings| Program::default().wire(settings)).await.unwrap();
    assert_can_call(&cluster.app("caller").connect().await.unwrap()).await;
}

#[tokio::test(start_paused = true)]
async fn a_lazy_caller_starts_before_its_worker_and_notices_each_restart_soon() {
    let cluster = new_cluster();
    let [worker] = Program::default().start(&cluster, ["a"]).await;
    worker.kill();

    let caller = cluster.app("caller").var("RPCNET_SEEDS", worker.rpc_addr());
    let caller = caller.connect_with(async |settings| settings.connect_lazy()).await.unwrap();
    for _ in 0..10 {
        sleep(60 * SECOND).await;
        let worker = Program::default().spawn(&cluster, "a");
        timeout(SECOND * 3 / 2, caller.client().registry().wait_until_fresh()).await.unwrap();
        assert_can_call(&caller).await;
        worker.drain().await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_does_not_call_a_starting_worker_draining() {
    let cluster = new_cluster();
    let worker = Program::loading(60).spawn(&cluster, "a");
    sleep(SECOND).await;

    let error = ModelClient::new(worker.client()).answer(1, None).await.unwrap_err().to_string();
    assert!(error.contains("(1 starting)") && !error.contains("draining"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_caller_learns_of_a_deployment_while_the_worker_with_its_list_is_paused() {
    let cluster = new_cluster();
    let [first, second] = Program::default().start(&cluster, ["a", "b"]).await;
    let caller = cluster.app("caller").var("RPCNET_SEEDS", first.rpc_addr()).connect().await.unwrap();

    first.pause();
    let _successor = Program::default().spawn(&cluster, "c");
    sleep(5 * SECOND).await;
    second.drain().await.unwrap();
    first.kill();
    assert_can_call(&caller).await;
}
