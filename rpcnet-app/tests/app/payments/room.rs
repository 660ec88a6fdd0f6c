//! The room for records and responses. The limits and the rates are a thousandth or a hundredth of the defaults.

use super::*;

async fn metrics(app: &TestApp) -> String {
    send(app, Request::get("/metrics"), "").await
}

#[tokio::test(start_paused = true)]
async fn one_caller_keeps_its_records_and_responses_for_the_window() {
    for store in ["memory?bytes_max=671088", "memory?entries_max=1000"] {
        let (warnings, cluster, bank) = (Warnings::capture(), new_cluster(), Bank::default());
        bank.start(cluster.app("bank").var("RPCNET_STORE", store)).await;
        let client = caller(&cluster, "shop").await;

        for number in 0..295 {
            tokio::join!(client.charge(id(number), 0), sleep(SECOND)).0.unwrap();
        }
        client.charge(id(0), 0).await.unwrap();

        assert_eq!(bank.charge_count(), 295);
        assert!(!warnings.text().contains("out of room"), "{}", warnings.text());
    }
}

#[tokio::test(start_paused = true)]
async fn a_warning_precedes_the_first_discard_and_the_metrics_show_it() {
    let (warnings, cluster, bank) = (Warnings::capture(), new_cluster(), Bank::default());
    let worker = bank.start(cluster.app("bank").var("RPCNET_STORE", "memory?bytes_max=201000")).await;
    let client = caller(&cluster, "shop").await;

    for number in 0..150 {
        tokio::join!(client.charge(id(number), 0), sleep(SECOND)).0.unwrap();
        if number == 80 {
            client.charge(id(0), 0).await.unwrap();
            assert_contains(warnings.text(), &["out of room", "`bytes_max=75"]);
        }
    }

    sleep(SECOND / 2).await;
    assert_eq!(warnings.text().matches("out of room").count(), 1);
    assert_contains(
        metrics(&worker).await,
        &[
            r#"rpc_store_fill_ratio{store="memory",limit="bytes_max"} 0.99"#,
            r#"rpc_store_oldest_response_age_seconds{store="memory"} 100"#,
            r#"rpc_store_window_seconds{store="memory"} 300"#,
        ],
    );
}

#[tokio::test(start_paused = true)]
async fn a_full_table_blocks_no_replay() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    bank.start(cluster.app("bank").var("RPCNET_STORE", "memory?entries_max=20&caller_percent=100")).await;
    let client = caller(&cluster, "shop").await.with(CallOptions::new().timeout(SECOND));

    for number in 0..500 {
        assert_eq!(client.charge(id(number), 0).await.is_ok(), number < 20);
    }
    for number in 0..20 {
        client.charge(id(number), 0).await.unwrap();
    }
    assert_eq!(bank.charge_count(), 20);
}

#[tokio::test(start_paused = true)]
async fn a_gateway_waits_only_for_room_that_comes_before_the_deadline() {
    let (cluster, bank) = (new_cluster(), Bank::default());
    bank.start(cluster.app("bank").var("RPCNET_STORE", "memory?entries_max=4&caller_percent=25")).await;
    let gateway = gateway(&cluster).await;
    assert_contains(charge_with_http(&gateway, "first", false).await, &["200 OK"]);

    let (started_at, log) = (Instant::now(), Warnings::capture());
    assert_contains(charge_with_http(&gateway, "second", false).await, &["429 Too", "retry-after"]);
    assert_contains(log.lines_with("an HTTP call failed").concat(), &["caller_percent"]);
    assert!(started_at.elapsed() < SECOND / 10, "{:?}", started_at.elapsed());

    sleep(293 * SECOND).await;
    assert_contains(charge_with_http(&gateway, "second", false).await, &["200 OK"]);
}

#[tokio::test(start_paused = true)]
async fn why_names_the_limit_that_discards_responses() {
    let cluster = new_cluster();
    Bank::default().start(cluster.app("bank").var("RPCNET_STORE", "memory?bytes_max=201000")).await;
    let client = cluster.app("shop").connect().await.unwrap().client();

    let cards = CardsClient::new(client.clone());
    tokio::spawn(async move {
        for number in 0.. {
            tokio::join!(cards.charge(id(number), 0), sleep(SECOND / 20)).0.unwrap();
        }
    });
    sleep(6 * SECOND).await;
    assert_contains(client.why("Cards").await, &["100 % of `bytes_max`", "its window is 300 s"]);
}
