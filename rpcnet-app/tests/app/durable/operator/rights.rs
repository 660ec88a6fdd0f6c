//! The rights to read and to change requests.

use rpcnet::Codec;

use super::*;
use crate::support::{RunningApp, app, http};

#[tokio::test(start_paused = true)]
async fn monitoring_reads_an_order_and_cannot_change_it() {
    let (shop, _) = Shop::secured_with_open_order().await;
    let requests = shop.requests_as(MONITOR).await;

    assert!(requests.show(ID).await.unwrap().unwrap().arguments.is_some());
    for result in [requests.cancel(ID).await, requests.retry(ID).await, requests.allow_step(ID, "ship").await]
    {
        assert_fails(result, Code::PermissionDenied, "rpcnet/change_request");
    }
    assert_eq!(shop.store.open_requests(), 1);
}

#[tokio::test(start_paused = true)]
async fn no_wildcard_gives_the_right_to_change_and_only_that_of_the_reports_shows_the_data() {
    for (rule, shows_data) in [(None, false), (Some("*"), false), (Some("rpcnet/*"), true)] {
        let (shop, requests) = Shop::secured_with_open_order().await;
        shop.kill();

        let script = shop.script(plain_order);
        let wire = move |settings: AppBuilder| async move {
            let app = settings.bind().await?;
            let service = CheckoutServer::new(script(BackendClient::new(app.client())));
            let add_rule =
                |app: rpcnet_app::App, rule| app.allow(rule, [OPERATOR]).allow("Checkout/*", [CUSTOMER]);
            rpcnet::Result::<_>::Ok(rule.into_iter().fold(app.service(service), add_rule))
        };
        let _worker =
            shop.next_checkout().identity(WORKER).start(|settings| Box::pin(wire(settings))).await.unwrap();
        sleep(MINUTE).await;

        assert_fails(requests.cancel(ID).await, Code::PermissionDenied, "is not enough");

        let order = requests.show(ID).await.unwrap().unwrap();
        let listed = requests.list(&filter(|_| {})).await.unwrap();
        assert_eq!(steps_of(&order), [("charge", StepState::Done), ("ship", StepState::Started)]);
        assert_eq!(
            [order.arguments.is_some(), order.steps[0].value.is_some(), order.steps[0].id.is_some()],
            [shows_data; 3]
        );
        for secret in [CUSTOMER, "the warehouse is down", &ID.to_string()] {
            assert_eq!(
                [format!("{order:?}").contains(secret), format!("{listed:?}").contains(secret)],
                [shows_data; 2],
                "{secret}"
            );
        }

        let by_caller = requests.list(&filter(|filter| filter.caller = Some(CUSTOMER.into()))).await;
        assert_eq!(by_caller.is_ok(), shows_data);
    }
}

#[tokio::test(start_paused = true)]
async fn the_rules_of_another_service_with_the_same_store_reveal_no_data() {
    let (shop, _) = Shop::secured_with_open_order().await;
    let service = BackendServer::new(shop.services.clone());
    let other = start_secured(shop.cluster.app("images").store(&shop.store), |_| service).await;

    let client = shop.client_as(MONITOR).await;
    let worker =
        client.registry().workers().into_iter().find(|worker| worker.addr == other.rpc_addr()).unwrap();
    let requests = RequestsClient::new(worker, "*");

    let order = requests.show(ID).await.unwrap().unwrap();
    assert_eq!(
        [order.caller, order.arguments, order.error, order.steps[0].value.clone()],
        [const { None }; 4]
    );

    CheckoutClient::new(shop.client.clone()).place(Uuid::from_u128(8), 5).await.unwrap_err();
    let by_caller = filter(|filter| (filter.caller, filter.limit) = (Some(CUSTOMER.into()), Some(1)));
    let page = requests.list(&by_caller).await.unwrap();
    assert_eq!((page.requests, page.next), (vec![], None));
}

#[tokio::test(start_paused = true)]
async fn an_anonymous_client_on_another_host_cannot_change_an_order() {
    let shop = Shop::with_open_order().await;
    let requests = RequestsClient::new(shop.client.clone(), "Checkout");

    assert_fails(requests.cancel(ID).await, Code::PermissionDenied, "without an identity");
    assert_eq!(requests.show(ID).await.unwrap().unwrap().arguments, None);
}

#[tokio::test]
async fn a_loopback_port_needs_no_rule_but_http_gives_no_right() {
    let script = Script(Box::new(|ctx, _| {
        Box::pin(async move { Ok(ctx.run_step("label", |_| async { Err(ShopError::Declined) }).await?) })
    }));
    let app = app(&[]).bind().await.unwrap();
    let worker = RunningApp::start(app.service(CheckoutServer::new(script))).await;
    let channel = Channel::builder(&worker.rpc).connect_lazy().with(CallOptions::new().timeout(MINUTE));
    CheckoutClient::new(channel.clone()).place(ID, 4242).await.unwrap_err();

    for method in ["change_request", "requests"] {
        let response = http(&worker.http, &format!("POST /api/rpcnet/{method}")).await;
        assert_contains(response, &["404", "unknown method"]);
    }

    let garbage = channel.call("rpcnet/requests", Codec::Json.encode(&"all").unwrap()).await;
    assert_fails(garbage, Code::InvalidArgument, "cannot decode");

    let order = RequestsClient::new(channel, "*").cancel(ID).await.unwrap();
    assert_eq!(
        (order.arguments.as_deref(), order.cancelled_by.as_deref()),
        (Some(r#"{"cents":4242}"#), Some("anonymous"))
    );
}
