//! The caller of a durable method: its retries, its identity, and the calls that are refused.

use rpcnet::{
    BindError, CallInvoker, Codec, Identity, Metadata, Request, TraceContext,
    layer::AuthorizeLayer,
    store::RedbStore,
    transport::Peer,
    workspace::{HttpCaller, KeyRoute},
};

use super::*;

#[tokio::test(start_paused = true)]
async fn a_retry_waits_for_the_next_run() {
    let shop = Shop::with_open_order().await;
    shop.set_warehouse_down(false);

    assert_eq!(shop.place(5).await.unwrap(), 5);
    shop.assert_books(&[5], 1);
}

#[tokio::test(start_paused = true)]
async fn retries_do_not_defeat_the_backoff() {
    let shop = Shop::with_open_order().await;

    let end = Instant::now() + 5 * MINUTE;
    while Instant::now() < end {
        shop.assert_continued(5).await;
        sleep(SECOND / 2).await;
    }

    assert!((9..=13).contains(&shop.runs()), "{}", shop.runs());
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn the_id_of_an_open_order_is_refused_with_other_arguments() {
    let shop = Shop::with_open_order().await;

    assert_eq!(shop.place(6).await.unwrap_err().reason(), Some(Reason::RequestIdReused));
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn each_run_has_the_same_identity_and_trace_and_none_has_metadata() {
    let trace: TraceContext = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01".parse().unwrap();
    let tenant = Identity::new("acme");
    let options =
        || CallOptions::new().trace(trace).metadata(Metadata::new().with("language", "de").unwrap());

    let over_http = HttpCaller { identity: Some(tenant.clone()), route: KeyRoute::Worker };
    let calls =
        [("gateway", options().on_behalf_of(&tenant)), ("acme", over_http.add_to(options()).unwrap())];

    for (sender, options) in calls {
        discard_other_logs();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let layer_calls = Arc::new(Mutex::new(0));

        let log = Arc::clone(&seen);
        let script = Script(Box::new(move |ctx, cents| {
            let log = Arc::clone(&log);
            Box::pin(async move {
                let record = |id| {
                    let mut log = log.lock();
                    log.push((
                        id,
                        ctx.identity().cloned(),
                        ctx.trace(),
                        ctx.metadata().get("language").is_some(),
                    ));
                    std::future::ready(if log.len() == 1 { Err(ShopError::Declined) } else { Ok(cents) })
                };
                Ok(ctx.run_step("record", record).await?)
            })
        }));
        let counted = Arc::clone(&layer_calls);
        let count = AuthorizeLayer::new(move |_| {
            *counted.lock() += 1;
            Ok(())
        });

        let server = Server::builder().service(CheckoutServer::new(script)).store(TestStore::new("checkout"));
        let server = server.transport(TestCluster::new(1).network().host([10, 0, 0, 1]));
        let server = server.layer(count).allow_on_behalf(["gateway"]).bind("10.0.0.1:80").await.unwrap();
        let handle = server.handle();
        tokio::spawn(server.serve());
        sleep(SECOND).await;

        let place = || {
            let payload = [Codec::JSON_PREFIX, br#"{"cents":5}"#].concat();
            let mut request = Request::untyped("Checkout/place", payload, options.clone());
            request.request_id = Some(ID);

            let peer = Peer::Process { pid: None, uid: None };
            handle.invoke_for(peer, Some(Identity::new(sender)), request)
        };
        assert_eq!(place().await.unwrap_err().reason(), Reason::StepIncomplete);
        sleep(MINUTE).await;
        assert_eq!(*layer_calls.lock(), 1);
        place().await.unwrap();

        let seen = seen.lock();
        let run = (seen[0].0, Some(tenant.clone()), Some(trace), false);
        assert_eq!(*seen, [run.clone(), run]);
    }
}

#[tokio::test(start_paused = true)]
async fn reading_metadata_warns_and_other_work_does_not() {
    #[rpc_trait]
    trait Mailer {
        #[rpc(durable)]
        async fn send(&self, ctx: Context, request_id: Uuid, reads: bool) -> rpcnet::Result<bool> {
            let _ = request_id;
            ctx.run_step("send", |_| async { Ok::<_, AppError>(()) }).await?;
            Ok(reads && ctx.metadata().get("language").is_some())
        }
    }
    impl Mailer for () {}

    let warnings = Warnings::capture();
    let mailer = MailerClient::in_process(());

    for (reads, count) in [(false, 0), (true, 1)] {
        mailer.send(Uuid::new_v4(), reads).await.unwrap();
        assert_eq!(warnings.lines_with("reads metadata").len(), count);
    }
}

#[tokio::test(start_paused = true)]
async fn a_durable_step_of_a_durable_order_continues_too() {
    #[rpc_trait]
    trait Fulfilment {
        #[rpc(durable)]
        async fn fulfil(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, ShopError>;
    }
    impl Fulfilment for Tiers {
        async fn fulfil(&self, ctx: Context, _: Uuid, cents: u64) -> Outcome {
            plain_order(ctx, self.clone(), cents).await
        }
    }

    let mut shop = Shop::start().await;
    shop.set_warehouse_down(true);
    let app = shop.cluster.app("fulfilment").store(&shop.store);
    let _child = start_app(app, FulfilmentServer::new).await;

    let fulfilment = FulfilmentClient::new(shop.client.clone());
    shop.deploy(move |ctx, _, cents| {
        let fulfilment = fulfilment.clone();
        async move { Ok(ctx.run_step("fulfil", |id| fulfilment.fulfil(id, cents)).await?) }
    })
    .await;

    shop.place(5).await.unwrap_err();
    sleep(10 * MINUTE).await;
    assert_eq!(shop.store.open_requests(), 2);

    shop.set_warehouse_down(false);
    shop.assert_finished_within(3 * MINUTE).await;
    shop.assert_books(&[5], 1);
    assert_eq!(shop.place(5).await.unwrap(), 5);
}

#[tokio::test(start_paused = true)]
async fn without_a_store_the_orders_continue_in_memory() {
    discard_other_logs();
    let runs = Arc::new(Mutex::new(0));

    let counter = Arc::clone(&runs);
    let checkout = CheckoutClient::in_process(Script(Box::new(move |ctx, cents| {
        let mut runs = counter.lock();
        *runs += 1;
        let result = if *runs < 3 { Err(ShopError::Declined) } else { Ok(cents) };
        Box::pin(async move { Ok(ctx.run_step("label", |_| async { result }).await?) })
    })));

    checkout.place(ID, 5).await.unwrap_err();
    sleep(HOUR).await;

    assert_eq!((checkout.place(ID, 5).await.unwrap(), *runs.lock()), (5, 3));
}

#[tokio::test]
async fn a_worker_with_a_store_that_cannot_keep_requests_does_not_start() {
    let folder = tempfile::tempdir().unwrap();
    let store = Arc::new(RedbStore::open(folder.path().join("records.redb"), Default::default()).unwrap());
    let service = || CheckoutServer::new(Script(Box::new(|_, cents| Box::pin(async move { Ok(cents) }))));

    let error =
        Server::builder().store(Arc::clone(&store)).service(service()).bind("127.0.0.1:0").await.unwrap_err();
    assert!(matches!(error, BindError::StoreNotDurable { .. }));

    let app = crate::support::app(&[]).with_server(|server| server.store(store)).bind().await.unwrap();
    let error = app.service(service()).run_until(async {}).await.unwrap_err();
    assert_contains(error.to_string(), &["Checkout/place is durable", "`redb`", "use PostgreSQL"]);
}

#[tokio::test(start_paused = true)]
async fn arguments_that_cannot_be_stored_are_refused_before_the_handler_runs() {
    /// Hides its content from logs in JSON.
    #[derive(Deserialize)]
    struct Password(String);

    impl Serialize for Password {
        fn serialize<S: serde::Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
            let text = if serializer.is_human_readable() { "***" } else { &self.0 };
            serializer.serialize_newtype_struct("Password", text)
        }
    }

    #[rpc_trait]
    trait Accounts {
        #[rpc(durable)]
        async fn create(&self, request_id: Uuid, password: Password) -> rpcnet::Result<()> {
            panic!("{request_id} runs with {}", password.0)
        }

        #[rpc(durable)]
        async fn import(&self, request_id: Uuid, file: String) -> rpcnet::Result<()> {
            panic!("{request_id} runs with {} bytes", file.len())
        }
    }
    impl Accounts for () {}

    discard_other_logs();
    let channel = Server::builder().service(AccountsServer::new(())).in_process().unwrap();
    let accounts = AccountsClient::new(channel.clone());

    let error = accounts.create(ID, Password("secret".into())).await.unwrap_err();
    assert_eq!(error.executed(), Executed::No);
    assert_contains(error.to_string(), &["would read other values"]);

    let error = accounts.import(ID, "f".repeat(1 << 20)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));

    let mut request = Request::untyped(
        "Accounts/import",
        [Codec::JSON_PREFIX, br#"{"file":5}"#].concat(),
        CallOptions::new(),
    );
    request.request_id = Some(ID);
    assert_contains(channel.invoke(request).await.unwrap_err().to_string(), &["cannot decode the arguments"]);
}

#[tokio::test(start_paused = true)]
async fn a_marked_retry_that_is_older_than_the_records_of_the_store_does_not_run() {
    let mut shop = Shop::start().await;
    shop.deploy(plain_order).await;

    let as_retry = CallOptions::new().first_sent_at(Instant::now().into_std());
    shop.place(5).await.unwrap();
    sleep(SECOND).await;
    shop.store.lose_records();
    shop.deploy(plain_order).await;

    let error = CheckoutClient::new(shop.client.clone()).with(as_retry).place(ID, 5).await.unwrap_err();
    assert_eq!((error.reason(), shop.runs()), (Some(Reason::DedupWindowExceeded), 1), "{error}");
    assert_eq!(shop.store.open_requests(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_full_store_refuses_a_new_order_and_finishes_a_paid_one() {
    let shop = Shop::with_open_order().await;
    shop.store.set_full(true);

    let error = CheckoutClient::new(shop.client.clone()).place(OTHER_ID, 6).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No), "{error}");
    shop.assert_finishes().await;
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_has_found_its_order_is_not_told_that_nothing_ran_when_the_store_fails() {
    // The first client would mark its repeat.
    let store = TestStore::new("checkout");
    let [first, checkout] =
        [(); 2].map(|()| local_checkout(store.clone(), |_, cents| async move { Ok(cents) }));
    first.place(ID, 5).await.unwrap();

    // The first operation of the repeat finds that its id exists, and the second one reads the record.
    store.set_latency(SECOND);
    let stop_in_between = async {
        sleep(SECOND + SECOND / 2).await;
        store.stop();
    };
    let (result, ()) = tokio::join!(checkout.place(ID, 5), stop_in_between);

    let error = result.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::StoreUnavailable), "{error}");
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
}
