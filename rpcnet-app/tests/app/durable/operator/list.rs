//! Lists of requests, and their details.

use super::*;

#[tokio::test(start_paused = true)]
async fn show_has_the_caller_the_arguments_the_age_the_steps_the_last_error_and_the_next_run() {
    let (_shop, requests) = Shop::secured_with_open_order().await;
    sleep(3 * MINUTE).await;

    let order = requests.show(ID).await.unwrap().unwrap();

    assert_eq!(
        (&*order.method, order.request_id, order.caller.as_deref()),
        ("Checkout/place", Some(ID), Some(CUSTOMER))
    );
    assert_eq!((order.state, order.arguments.as_deref()), (RequestState::Waiting, Some(r#"{"cents":5}"#)));
    assert_eq!(steps_of(&order), [("charge", StepState::Done), ("ship", StepState::Started)]);
    assert_eq!((order.steps[0].value.as_deref(), order.step.as_deref()), (Some("5"), Some("ship")));
    assert_contains(order.error.as_ref().unwrap(), &["the warehouse is down"]);
    assert!(order.age.abs_diff(3 * MINUTE) < MINUTE && order.failures > 5, "{order:?}");
    assert!(order.next_run_in.unwrap() <= MINUTE);

    assert_eq!(requests.show(order.key).await.unwrap().unwrap().request_id, Some(ID));
    assert_eq!(requests.show(Uuid::from_u128(8)).await.unwrap(), None);
}

#[tokio::test(start_paused = true)]
async fn the_error_for_an_operator_does_not_advise_a_retry_of_the_call() {
    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, _, _| async move {
        Ok(ctx.run_step_within("label", SECOND, |_| std::future::pending::<Outcome>()).await?)
    })
    .await;
    shop.assert_continued(5).await;

    let order = shop.requests_as(OPERATOR).await.show(ID).await.unwrap().unwrap();
    assert_eq!(
        order.error.unwrap(),
        r#"step "label" has no value after 1s (limit: `Context::run_step_within`)"#
    );
}

#[tokio::test(start_paused = true)]
async fn pages_have_each_order_once_while_earlier_ones_end() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    let ids = Vec::from_iter((7..=11).map(Uuid::from_u128));
    for id in &ids[1..] {
        CheckoutClient::new(shop.client.clone()).place(*id, 5).await.unwrap_err();
    }

    let (mut listed, mut next) = (Vec::new(), filter(|filter| filter.limit = Some(2)));
    for size in [2, 2, 1] {
        let page = requests.list(&next).await.unwrap();
        assert_eq!((page.requests.len(), page.next.is_some()), (size, size == 2));

        requests.cancel(page.requests[0].key).await.unwrap();
        listed.extend(page.requests.iter().map(|request| request.request_id.unwrap()));
        next.after = page.next;
    }
    assert_eq!(listed, ids);
}

#[tokio::test(start_paused = true)]
async fn each_filter_selects_its_orders() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    sleep(MINUTE).await;
    let (other, declined) = (shop.client_as("spiffe://shop/app").await, Uuid::from_u128(8));
    CheckoutClient::new(other.clone()).place(declined, DECLINED).await.unwrap_err();

    let cases = [
        (filter(|_| {}), vec![ID, declined]),
        (filter(|filter| filter.caller = Some(CUSTOMER.into())), vec![ID]),
        (filter(|filter| filter.step = Some("charge".into())), vec![declined]),
        (filter(|filter| filter.older_than = Some(MINUTE)), vec![ID]),
        (filter(|filter| filter.older_than = Some(Duration::MAX)), vec![]),
        (filter(|filter| filter.state = Some(RequestState::Held)), vec![]),
    ];
    for (filter, expected) in cases {
        let page = requests.list(&filter).await.unwrap();
        assert_eq!(
            Vec::from_iter(page.requests.iter().filter_map(|request| request.request_id)),
            expected,
            "{filter:?}"
        );
    }

    let client = shop.client_as(MONITOR).await;
    for (methods, count) in [("Checkout/place", 2), ("Checkout/*", 2), ("Checkout/pl", 0), ("Backend", 0)] {
        let page = RequestsClient::new(client.clone(), methods).list(&filter(|_| {})).await.unwrap();
        assert_eq!(page.requests.len(), count, "{methods}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_id_that_two_callers_have_used_changes_neither_order() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    CheckoutClient::new(shop.client_as("spiffe://shop/app").await).place(ID, 6).await.unwrap_err();
    let orders = requests.list(&filter(|_| {})).await.unwrap().requests;

    assert_fails(
        requests.cancel(ID).await,
        Code::InvalidArgument,
        &format!("{} (Checkout/place of {CUSTOMER})", orders[0].key),
    );
    assert_eq!(shop.store.open_requests(), 2);

    requests.cancel(orders[1].key).await.unwrap();
    shop.set_warehouse_down(false);
    shop.assert_finished_within(2 * MINUTE).await;
    assert_eq!(shop.place(5).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_request_id_that_equals_a_key_neither_protects_nor_changes_the_other_order() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    let key = requests.show(ID).await.unwrap().unwrap().key;
    CheckoutClient::new(shop.client.clone()).place(key, 7).await.unwrap_err();

    assert_fails(requests.cancel(key).await, Code::InvalidArgument, &format!("{ID} (Checkout/place"));
    assert_eq!(shop.store.open_requests(), 2);

    assert_eq!(requests.cancel(ID).await.unwrap().key, key);
    assert_eq!(shop.store.open_requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn bad_input_and_an_outage_of_the_store_get_clear_errors() {
    let (shop, requests) = Shop::secured_with_open_order().await;
    let unknown = Uuid::from_u128(8);

    assert_fails(requests.retry(unknown).await, Code::NotFound, "is not open");
    assert_fails(requests.cancel(unknown).await, Code::NotFound, "is not open");
    assert_fails(
        requests.list(&filter(|filter| filter.limit = Some(0))).await,
        Code::InvalidArgument,
        "from 1 to 1000",
    );
    assert_fails(
        requests.list(&filter(|filter| filter.after = Some("2".into()))).await,
        Code::InvalidArgument,
        "no position",
    );

    shop.store.stop();
    assert_fails(requests.cancel(ID).await, Code::Unavailable, "the store of the requests has failed");
    shop.store.start();
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn the_orders_of_a_removed_method_are_still_listed_and_can_be_cancelled() {
    #[rpc_trait(name = "Checkout")]
    trait Closed {
        async fn hours(&self) -> rpcnet::Result<u8> {
            Ok(0)
        }
    }
    impl Closed for () {}

    let (shop, requests) = Shop::secured_with_open_order().await;
    shop.kill();
    let _worker = start_secured(shop.next_checkout(), |_| ClosedServer::new(())).await;
    sleep(MINUTE).await;

    assert_eq!(requests.list(&filter(|_| {})).await.unwrap().requests[0].method, "Checkout/place");
    assert_eq!(requests.cancel(ID).await.unwrap().state, RequestState::Cancelled);
}

#[tokio::test(start_paused = true)]
async fn the_operator_of_staging_does_not_see_the_orders_of_production() {
    let (shop, _) = Shop::secured_with_open_order().await;

    let staging = TestCluster::new(2);
    let app = |label| staging.app(label).var("RPCNET_CLUSTER", "staging");
    let script = shop.script(plain_order);
    let _worker =
        start_secured(app("checkout").store(&shop.store), |tiers| CheckoutServer::new(script(tiers))).await;
    let operator = app("ops").identity(OPERATOR).start(|settings| Box::pin(settings.join())).await.unwrap();
    let requests = RequestsClient::new(operator.client(), "Checkout");

    assert_eq!(requests.list(&filter(|_| {})).await.unwrap().requests, []);
    assert_fails(requests.cancel(ID).await, Code::NotFound, "is not open");
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_step_keeps_its_sources() {
    #[derive(Debug)]
    struct LabelError(std::io::Error);

    impl Display for LabelError {
        fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
            f.write_str("cannot buy a label")
        }
    }

    impl std::error::Error for LabelError {
        fn source(&self) -> Option<&(dyn std::error::Error + 'static)> {
            Some(&self.0)
        }
    }

    let mut shop = Shop::secured().await;
    shop.deploy(|ctx, _, _| async move {
        let error = AppError::from(LabelError(std::io::Error::other("connection refused")));
        Ok(ctx.run_step("label", |_| async { Err(error) }).await?)
    })
    .await;

    let warnings = Warnings::capture();
    shop.assert_continued(5).await;

    let order = shop.requests_as(OPERATOR).await.show(ID).await.unwrap().unwrap();
    for text in [order.error.unwrap(), warnings.text()] {
        assert_contains(text, &["cannot buy a label", "connection refused"]);
    }
}
