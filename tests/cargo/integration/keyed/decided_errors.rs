//! Which errors of a keyed handler are recorded, for each way in which its nested calls can end.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
    time::Duration,
};

use rpcnet::{AnyChannel, Code, Executed, Reason, Status, prelude::*, transport::BoxFuture};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestStore},
};
use tokio::time::{sleep, timeout};

const ID: Uuid = Uuid::from_u128(7);
const SECOND: Duration = Duration::from_secs(1);

#[rpc_trait]
trait Payment {
    #[rpc(timeout = "2s")]
    async fn charge(&self, request_id: Uuid, seconds: u32) -> rpcnet::Result<()>;
    #[rpc(timeout = "2s")]
    async fn notify(&self, seconds: u32) -> rpcnet::Result<()>;
    #[rpc(idempotent, timeout = "2s")]
    async fn set_limit(&self, seconds: u32) -> rpcnet::Result<()>;
    #[rpc(read, timeout = "2s")]
    async fn balance(&self, seconds: u32) -> rpcnet::Result<()>;

    async fn decline(&self) -> rpcnet::Result<()>;
    async fn refuse(&self, ctx: Context) -> rpcnet::Result<()>;
    async fn crash(&self) -> rpcnet::Result<()>;
    async fn pay_out(&self, breaks: bool) -> rpcnet::Result<Streaming<u32>>;
}

/// Each call takes the time in its argument, divided by the divisor.
struct Bank(u32);

impl Payment for Bank {
    async fn charge(&self, _: Uuid, seconds: u32) -> rpcnet::Result<()> {
        self.notify(seconds).await
    }

    async fn notify(&self, seconds: u32) -> rpcnet::Result<()> {
        sleep(seconds * SECOND / self.0).await;
        Ok(())
    }

    async fn set_limit(&self, seconds: u32) -> rpcnet::Result<()> {
        self.notify(seconds).await
    }

    async fn balance(&self, seconds: u32) -> rpcnet::Result<()> {
        self.notify(seconds).await
    }

    async fn decline(&self) -> rpcnet::Result<()> {
        Err("declined".into())
    }

    async fn refuse(&self, ctx: Context) -> rpcnet::Result<()> {
        Err(ctx.not_executed("the ledger is away".into()))
    }

    async fn crash(&self) -> rpcnet::Result<()> {
        panic!("the bank crashes after the payment");
    }

    async fn pay_out(&self, breaks: bool) -> rpcnet::Result<Streaming<u32>> {
        let failure = breaks.then(|| Err(Status::new(Reason::StreamAborted, Executed::Yes, "broken")));
        Ok(Streaming::from_results(futures_util::stream::iter([Ok(1)].into_iter().chain(failure))))
    }
}

type Payments = PaymentClient<AnyChannel>;

fn payments() -> Payments {
    let bank = Server::builder().service(PaymentServer::new(Bank(1))).in_process().unwrap();
    PaymentClient::new(AnyChannel::new(bank))
}

fn within(client: &Payments, seconds: u32) -> Payments {
    client.with(CallOptions::new().timeout(seconds * SECOND))
}

#[rpc_trait]
trait Checkout {
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
    #[rpc(on_unknown = "rerun")]
    async fn rerun(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
    #[rpc(on_unknown = "rerun")]
    async fn typed_rerun(&self, ctx: Context, request_id: Uuid) -> Result<(), String>;
    #[rpc(durable)]
    async fn durable(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

struct Script(Box<dyn Fn(Context) -> BoxFuture<'static, rpcnet::Result<()>> + Send + Sync>);

impl Checkout for Script {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }

    async fn rerun(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }

    async fn typed_rerun(&self, ctx: Context, _: Uuid) -> Result<(), String> {
        self.0(ctx).await.map_err(|error| error.to_string())
    }

    async fn durable(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }
}

/// A checkout whose methods run one script.
struct TestShop {
    client: CheckoutClient<AnyChannel>,
    runs: Arc<AtomicU32>,
}

impl TestShop {
    fn new<F>(script: impl Fn(Context, Payments) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = rpcnet::Result<()>> + Send + 'static,
    {
        Self::with_store(&TestStore::new("shop"), script)
    }

    fn with_store<F>(
        store: &TestStore,
        script: impl Fn(Context, Payments) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = rpcnet::Result<()>> + Send + 'static,
    {
        let (payments, runs) = (payments(), Arc::new(AtomicU32::new(0)));
        let counted = Arc::clone(&runs);
        let script = Script(Box::new(move |ctx| {
            counted.fetch_add(1, Relaxed);
            Box::pin(script(ctx, payments.clone()))
        }));

        let server = Server::builder().store(store.clone()).service(CheckoutServer::new(script));
        Self { client: CheckoutClient::new(AnyChannel::new(server.in_process().unwrap())), runs }
    }

    fn runs(&self) -> u32 {
        self.runs.load(Relaxed)
    }

    async fn assert_unknown(&self) {
        for _ in 0..2 {
            let error = self.client.place(ID).await.unwrap_err();
            assert_eq!((error.reason(), error.executed()), (Some(Reason::OutcomeUnknown), Executed::Unknown));
        }
        assert_eq!(self.runs(), 1);
    }

    async fn assert_recorded(&self) {
        for _ in 0..2 {
            let result = self.client.place(ID).await;
            assert!(matches!(result, Err(CallError::App(_))), "{result:?}");
        }
        assert_eq!(self.runs(), 1);
    }
}

fn sold_out() -> rpcnet::Result<()> {
    Err("sold out".into())
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_write_without_a_response_leaves_the_outcome_unknown() {
    TestShop::new(|_, bank| async move { Ok(bank.notify(3).await?) }).assert_unknown().await;
    TestShop::new(|_, bank| async move { Ok(bank.set_limit(3).await?) }).assert_unknown().await;
    TestShop::new(|_, bank| async move { Ok(bank.crash().await?) }).assert_unknown().await;
}

#[tokio::test(start_paused = true)]
async fn a_refusal_beside_a_dropped_write_leaves_the_outcome_unknown() {
    let shop = TestShop::new(|_, bank| async move {
        tokio::try_join!(bank.charge(ID, 1), bank.decline())?;
        Ok(())
    });
    shop.assert_unknown().await;
}

#[tokio::test(start_paused = true)]
async fn a_waiting_retry_gets_the_error_of_the_handler_in_its_message() {
    let shop = TestShop::new(|_, bank| async move { bank.notify(3).await.or_else(|_| sold_out()) });

    for result in <[_; 2]>::from(tokio::join!(shop.client.place(ID), shop.client.place(ID))) {
        let Err(CallError::OutcomeUnknown(status)) = result else { panic!("{result:?}") };
        assert!(status.message().ends_with("sold out"), "{status}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_with_a_response_stream_has_its_result_at_the_end_of_that_stream() {
    let shop = |breaks| {
        TestShop::new(move |_, bank| async move {
            let mut payments = bank.pay_out(breaks).await?;
            while payments.next().await.transpose()?.is_some() {}
            sold_out()
        })
    };

    shop(true).assert_unknown().await;
    shop(false).assert_recorded().await;
}

#[tokio::test(start_paused = true)]
async fn an_error_is_recorded_if_no_write_can_have_run() {
    TestShop::new(|_, bank| async move { Ok(bank.balance(3).await?) }).assert_recorded().await;
    TestShop::new(|_, bank| async move { Ok(within(&bank, 0).charge(ID, 0).await?) }).assert_recorded().await;
    TestShop::new(|_, bank| async move { Ok(bank.refuse().await?) }).assert_recorded().await;
    TestShop::new(|_, bank| async move { Ok(bank.decline().await?) }).assert_recorded().await;
    TestShop::new(|_, bank| async move { Ok(timeout(SECOND, bank.balance(3)).await??) })
        .assert_recorded()
        .await;
}

#[tokio::test(start_paused = true)]
async fn the_response_to_a_retry_settles_a_keyed_or_idempotent_write() {
    let shop = TestShop::new(|_, bank| async move {
        bank.charge(ID, 3).await.unwrap_err();
        bank.charge(ID, 3).await.unwrap();

        bank.set_limit(3).await.unwrap_err();
        within(&bank, 4).set_limit(3).await.unwrap();
        sold_out()
    });
    shop.assert_recorded().await;
}

#[tokio::test(start_paused = true)]
async fn the_response_to_another_call_does_not_settle_a_write() {
    let other_id = TestShop::new(|_, bank| async move {
        bank.charge(ID, 3).await.unwrap_err();
        bank.charge(Uuid::from_u128(8), 0).await.unwrap();
        sold_out()
    });
    let other_arguments = TestShop::new(|_, bank| async move {
        bank.set_limit(3).await.unwrap_err();
        bank.set_limit(0).await.unwrap();
        sold_out()
    });
    let plain_write = TestShop::new(|_, bank| async move {
        bank.notify(3).await.unwrap_err();
        within(&bank, 4).notify(3).await.unwrap();
        sold_out()
    });

    for shop in [other_id, other_arguments, plain_write] {
        shop.assert_unknown().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_success_stays_a_success() {
    let shop = TestShop::new(|_, bank| async move {
        bank.notify(3).await.unwrap_err();
        Ok(())
    });

    shop.client.place(ID).await.unwrap();
    shop.client.place(ID).await.unwrap();
    assert_eq!(shop.runs(), 1);
}

#[tokio::test(start_paused = true)]
async fn only_the_marked_error_is_final_after_a_write_without_a_response() {
    let shop = |marked: &'static str| {
        TestShop::new(move |ctx, bank| async move {
            bank.notify(3).await.unwrap_err();
            let _ = ctx.final_error(AppError::msg(marked));
            sold_out()
        })
    };

    shop("sold out").assert_recorded().await;
    shop("declined").assert_unknown().await;
}

#[tokio::test(start_paused = true)]
async fn not_executed_does_not_hide_a_write_without_a_response() {
    let shop = TestShop::new(|ctx, bank| async move {
        Ok(bank.notify(3).await.map_err(|error| ctx.not_executed(error))?)
    });
    shop.assert_unknown().await;
}

#[tokio::test(start_paused = true)]
async fn a_commit_is_the_result_after_a_write_without_a_response() {
    let store = TestStore::new("shop");
    let shop = TestShop::with_store(&store.clone(), move |ctx, bank| {
        let store = store.clone();
        async move {
            bank.notify(3).await.unwrap_err();
            store.commit(&ctx, &()).await?;
            sold_out()
        }
    });
    shop.client.place(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_rerun_method_records_only_a_marked_app_error() {
    let marked = TestShop::new(|ctx, _| async move { Err(ctx.final_error("sold out".into())) });
    let passed_on = TestShop::new(|_, bank| async move { Ok(bank.decline().await?) });

    for (shop, runs) in [(marked, 1), (passed_on, 2)] {
        for _ in 0..2 {
            let result = shop.client.rerun(ID).await;
            assert!(matches!(result, Err(CallError::App(_))), "{result:?}");
        }
        assert_eq!(shop.runs(), runs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_fails_early_does_not_deny_the_charge_of_an_earlier_run() {
    let shop = TestShop::new(|ctx, bank| async move {
        if ctx.is_rerun() {
            return Err("the database is away".into());
        }
        Ok(bank.charge(ctx.request_id().unwrap(), 3).await?)
    });
    let other_id = Uuid::from_u128(8);
    shop.client.rerun(ID).await.unwrap_err();
    shop.client.durable(other_id).await.unwrap_err();

    let result = shop.client.rerun(ID).await;
    let Err(CallError::OutcomeUnknown(status)) = result else { panic!("{result:?}") };
    assert!(status.message().ends_with("the database is away"), "{status}");

    // The stored error of a durable request can name inner services, so a retry does not get its text.
    let result = shop.client.durable(other_id).await;
    assert!(matches!(result, Err(CallError::OutcomeUnknown(_))), "{result:?}");
}

#[tokio::test(start_paused = true)]
async fn a_rerun_method_records_a_typed_refusal() {
    let own = TestShop::new(|_, _| async { sold_out() });
    let after_optional_read = TestShop::new(|_, bank| async move {
        bank.balance(3).await.unwrap_err();
        Ok(bank.decline().await?)
    });
    let beside_dropped_read = TestShop::new(|_, bank| async move {
        tokio::try_join!(bank.balance(1), bank.decline())?;
        Ok(())
    });

    for shop in [own, after_optional_read, beside_dropped_read] {
        for _ in 0..2 {
            assert!(matches!(shop.client.typed_rerun(ID).await, Err(CallError::App(_))));
        }
        assert_eq!(shop.runs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_reaches_no_server_does_not_deny_the_charge_of_an_earlier_run() {
    let shop = TestShop::new(|ctx, bank| async move {
        // The client of another worker has no history of the request id.
        let bank = if ctx.is_rerun() { within(&payments(), 0) } else { bank };
        Ok(bank.charge(ID, 3).await?)
    });

    for runs in 1..=2 {
        let error = shop.client.typed_rerun(ID).await.unwrap_err();
        assert_eq!((error.reason(), error.code()), (Some(Reason::OutcomeUnknown), Some(Code::Unavailable)));
        assert_eq!(shop.runs(), runs);
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_does_not_store_an_outage_that_its_method_passes_on() {
    let inner = TestShop::new(|ctx, bank| async move {
        let bank = if ctx.is_rerun() { bank } else { within(&bank, 0) };
        Ok(bank.charge(ID, 0).await?)
    });
    let outer = TestShop::new(move |ctx, _| {
        let inner = inner.client.clone();
        async move { Ok(ctx.run_step("order", |id| inner.rerun(id)).await?) }
    });

    assert_eq!(outer.client.durable(ID).await.unwrap_err().reason(), Some(Reason::StepIncomplete));
    outer.client.durable(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_step_does_not_store_an_error_that_its_method_has_not_recorded() {
    let inner = TestShop::new(|ctx, bank| async move {
        // An error that the handler has ignored is not the cause.
        bank.decline().await.unwrap_err();
        if ctx.is_rerun() { Ok(()) } else { Err("the database is away".into()) }
    });
    let outer = TestShop::new(move |ctx, _| {
        let inner = inner.client.clone();
        async move { Ok(ctx.run_step("order", |id| inner.rerun(id)).await?) }
    });

    assert_eq!(outer.client.durable(ID).await.unwrap_err().reason(), Some(Reason::StepIncomplete));
    outer.client.durable(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_cleanup_does_not_make_a_rejected_write_final() {
    let shop = TestShop::new(|ctx, bank| async move {
        if ctx.is_rerun() {
            return Ok(());
        }
        let rejected = within(&bank, 0).charge(ID, 0).await;
        bank.decline().await.unwrap_err();
        Ok(rejected?)
    });

    shop.client.typed_rerun(ID).await.unwrap_err();
    shop.client.typed_rerun(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_durable_method_records_only_a_marked_app_error_before_its_first_step() {
    let marked = TestShop::new(|ctx, _| async move { Err(ctx.final_error("sold out".into())) });
    for _ in 0..2 {
        assert!(matches!(marked.client.durable(ID).await, Err(CallError::App(_))));
    }
    assert_eq!(marked.runs(), 1);

    let outage = TestShop::new(|ctx, _| async move {
        if ctx.is_rerun() { Ok(()) } else { Err("the database is away".into()) }
    });
    outage.client.durable(ID).await.unwrap_err();
    outage.client.durable(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_step_of_a_method_without_durable_fails_before_its_function_and_no_result_is_recorded() {
    let shop = TestShop::new(|ctx, _| async move {
        let step = ctx.run_infallible_step::<(), _>("charge", async |_| panic!("the function runs"));
        step.await.unwrap_err();
        Ok(())
    });

    for runs in 1..=2 {
        let error = shop.client.rerun(ID).await.unwrap_err();
        assert!(error.to_string().contains("`#[rpc(durable)]`"), "{error}");
        assert_eq!((error.code(), shop.runs()), (Some(Code::FailedPrecondition), runs));
    }

    let error = shop.client.place(ID).await.unwrap_err();
    assert!(error.to_string().contains("`#[rpc(durable)]`"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_nested_error_that_is_marked_as_not_executed_is_not_recorded() {
    let cluster = TestCluster::new(1);
    let node = cluster.node("bank").serve(|server| server.service(PaymentServer::new(Bank(1)))).start().await;
    let of_cluster = PaymentClient::new(AnyChannel::new(ResilientClient::new(node.registry())));

    for bank in [payments(), of_cluster] {
        let shop = TestShop::new(move |ctx, _| {
            let bank = bank.clone();
            async move { Ok(bank.refuse().await.map_err(|error| ctx.not_executed_if_rejected(error))?) }
        });

        for runs in 1..=2 {
            assert_eq!(shop.client.place(ID).await.unwrap_err().to_string(), "the ledger is away");
            assert_eq!(shop.runs(), runs);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_one_nested_call_does_not_apply_to_the_error_of_another() {
    let shop = TestShop::new(|ctx, bank| async move {
        let (declined, _) = tokio::join!(bank.decline(), bank.refuse());
        Ok(declined.map_err(|error| ctx.not_executed_if_rejected(error))?)
    });

    for _ in 0..2 {
        shop.client.place(ID).await.unwrap_err();
    }
    assert_eq!(shop.runs(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_error_in_buffer_unordered_starts_no_new_step_and_the_next_run_finishes_each_item_once() {
    use futures_util::{StreamExt, stream};

    let (sent, labels) = tokio::sync::watch::channel(Vec::new());
    let shop = TestShop::new(move |ctx, _| {
        let sent = sent.clone();
        let buy_label = move |item: u32| {
            let (ctx, sent) = (ctx.clone(), sent.clone());
            async move {
                let buy = async |_| {
                    sleep((item + 1) * SECOND).await;
                    if item == 0 && !ctx.is_rerun() {
                        return sold_out();
                    }
                    sent.send_modify(|labels| labels.push(item));
                    Ok(())
                };
                ctx.run_step(&format!("label {item}"), buy).await
            }
        };

        async move {
            let results: Vec<_> = stream::iter(0..4).map(buy_label).buffer_unordered(2).collect().await;
            Ok(results.into_iter().collect::<Result<(), _>>()?)
        }
    });

    let error = shop.client.durable(ID).await.unwrap_err();
    assert!(error.to_string().contains(r#"step "label 0""#), "{error}");
    assert_eq!(*labels.borrow(), [1]);

    shop.client.durable(ID).await.unwrap();
    assert_eq!((&labels.borrow()[..], shop.runs()), (&[1, 0, 2, 3][..], 2));
}

/// Any rare option is an allocation.
#[tokio::test(start_paused = true)]
async fn a_nested_call_outside_of_a_step_gets_no_options() {
    #[derive(Clone)]
    struct WithoutOptions;

    impl rpcnet::CallInvoker for WithoutOptions {
        async fn invoke(&self, request: rpcnet::Request) -> Result<rpcnet::Response, Status> {
            assert_eq!(request.options, CallOptions::new());
            Err(Status::new(Reason::Overloaded, Executed::No, ""))
        }
    }

    let shop = TestShop::new(|_, _| async {
        PaymentClient::new(WithoutOptions).decline().await.unwrap_err();
        Ok(())
    });
    shop.client.rerun(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn broadcasts_and_untyped_calls_count_as_nested_writes() {
    let cluster = TestCluster::new(1);
    let slow = cluster.node("slow").serve(|server| server.service(PaymentServer::new(Bank(1)))).start().await;
    let _fast =
        cluster.node("fast").serve(|server| server.service(PaymentServer::new(Bank(2)))).start().await;
    cluster.converged().await;
    let client = ResilientClient::new(slow.registry());

    let of_broadcast = client.clone();
    let broadcast = TestShop::new(move |_, _| {
        let client = of_broadcast.clone();
        async move {
            let set_limit = |worker| async { PaymentClient::new(worker).set_limit(3).await };
            let results = client.broadcast("!canary", set_limit).unwrap().concurrency_max(1).await;
            assert_eq!(results.iter().filter(|(_, result)| result.is_ok()).count(), 1);
            sold_out()
        }
    });
    broadcast.assert_unknown().await;

    let untyped = TestShop::new(move |_, _| {
        let client = client.with(CallOptions::new().timeout(SECOND));
        async move {
            let error = client.call("Payment/notify", [rpcnet::Codec::JSON_PREFIX, b"[9]"].concat()).await;
            Ok(error.map(drop)?)
        }
    });
    untyped.assert_unknown().await;
}

#[tokio::test]
async fn a_blocking_handler_reports_its_nested_writes() {
    #[rpc_trait]
    trait Printer {
        #[rpc(blocking)]
        fn print(&self, request_id: Uuid) -> rpcnet::Result<()>;
    }

    impl Printer for Payments {
        fn print(&self, _: Uuid) -> rpcnet::Result<()> {
            Ok(tokio::runtime::Handle::current().block_on(self.crash())?)
        }
    }

    let error = PrinterClient::in_process(payments()).print(ID).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::OutcomeUnknown));
}
