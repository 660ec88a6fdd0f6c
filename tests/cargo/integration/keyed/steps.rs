//! Steps, and the errors of other nested calls. The scenario `orders` of `resilience` tests steps in a cluster with faults, and
//! `orders` in `rpcnet-app` tests their journals.

#![expect(deprecated, reason = "tests `step`")]

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use futures_util::FutureExt;
use parking_lot::Mutex;
use rpcnet::{
    AnyChannel, CacheLimits, Channel, Code, Executed, Identity, Reason, Server, ServerBuilder, Status,
    prelude::*,
    store::{
        Claim, ClaimResult, ClaimedRecord, RecordId, RecordStore, RedbStore, RequestOutcome, StoreFuture,
        StoredResponse,
    },
    transport::{BoxFuture, memory::MemoryNetwork},
};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{TestCluster, TestStore},
};
use tokio::time::{sleep, timeout};

const ID: Uuid = Uuid::from_u128(7);
const SECOND: Duration = Duration::from_secs(1);
const DECLINED: u32 = 0;

#[rpc_trait]
trait Payment {
    #[rpc(on_unknown = "rerun")]
    async fn charge(&self, ctx: Context, request_id: Uuid, cents: u32) -> rpcnet::Result<()>;
    #[rpc(keyed)]
    async fn tip(&self, ctx: Context, cents: u32) -> rpcnet::Result<()>;
    async fn charge_without_id(&self, ctx: Context, cents: u32) -> rpcnet::Result<()>;
}

#[derive(Default)]
struct Ledger {
    charges: Vec<u32>,
    /// Each call with such an amount removes it, and is not executed.
    failing: Vec<u32>,
}

#[derive(Clone, Default)]
struct Bank(Arc<Mutex<Ledger>>);

impl Payment for Bank {
    async fn charge(&self, ctx: Context, _: Uuid, cents: u32) -> rpcnet::Result<()> {
        self.tip(ctx, cents).await
    }

    async fn charge_without_id(&self, ctx: Context, cents: u32) -> rpcnet::Result<()> {
        self.tip(ctx, cents).await
    }

    async fn tip(&self, ctx: Context, cents: u32) -> rpcnet::Result<()> {
        sleep(SECOND).await;
        let mut ledger = self.0.lock();
        if let Some(index) = ledger.failing.iter().position(|failing| *failing == cents) {
            ledger.failing.remove(index);
            return Err(ctx.not_executed("the ledger is away".into()));
        }
        ledger.charges.push(cents);
        if cents == DECLINED { Err(ctx.final_error("declined".into())) } else { Ok(()) }
    }
}

type Payments = PaymentClient<AnyChannel>;

impl Bank {
    fn failing(amounts: &[u32]) -> Self {
        Self(Arc::new(Mutex::new(Ledger { charges: Vec::new(), failing: amounts.to_vec() })))
    }

    fn charges(&self) -> Vec<u32> {
        self.0.lock().charges.clone()
    }

    fn local(&self, server: ServerBuilder) -> Payments {
        PaymentClient::new(AnyChannel::new(
            server.service(PaymentServer::new(self.clone())).in_process().unwrap(),
        ))
    }

    /// Returns a client for each identity. An empty one is anonymous.
    async fn remote<const N: usize>(&self, server: ServerBuilder, clients: [&str; N]) -> [Payments; N] {
        let network = MemoryNetwork::new(1);
        let address = SocketAddr::from(([10, 0, 0, 1], 7000));
        let server = server.transport(network.host(address.ip())).service(PaymentServer::new(self.clone()));
        tokio::spawn(server.bind(address).await.unwrap().serve());
        sleep(SECOND).await;

        clients.map(|name| {
            let host = network
                .host(IpAddr::from([10, 0, 0, 2]))
                .with_identity((!name.is_empty()).then(|| Identity::new(name)));
            PaymentClient::new(AnyChannel::new(Channel::builder(address).transport(host).connect_lazy()))
        })
    }
}

#[rpc_trait]
trait Checkout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
    async fn place_once(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

struct Script(Box<dyn Fn(Context) -> BoxFuture<'static, rpcnet::Result<()>> + Send + Sync>);

impl Checkout for Script {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }

    async fn place_once(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }
}

fn checkout<F>(
    server: ServerBuilder,
    payments: Payments,
    script: fn(Context, Payments) -> F,
) -> CheckoutClient<AnyChannel>
where
    F: Future<Output = rpcnet::Result<()>> + Send + 'static,
{
    let script = Script(Box::new(move |ctx| Box::pin(script(ctx, payments.clone()))));
    CheckoutClient::new(AnyChannel::new(server.service(CheckoutServer::new(script)).in_process().unwrap()))
}

fn in_memory() -> ServerBuilder {
    Server::builder()
}

fn with_store(store: &TestStore) -> ServerBuilder {
    Server::builder().store(store.clone())
}

/// A store of a user. Its servers read and write the log of steps.
#[derive(Debug)]
struct WithoutJournals(TestStore);

impl RecordStore for WithoutJournals {
    fn secret(&self) -> [u8; 16] {
        self.0.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.0.claim(claim)
    }

    fn finish<'a>(
        &'a self,
        record: RecordId,
        fence: u64,
        outcome: &'a RequestOutcome,
    ) -> StoreFuture<'a, ()> {
        self.0.finish(record, fence, outcome)
    }

    fn renew(&self, record: RecordId, fence: u64) -> StoreFuture<'_, ()> {
        self.0.renew(record, fence)
    }

    fn renew_interval(&self) -> Option<Duration> {
        self.0.renew_interval()
    }
}

fn with_log(store: &TestStore) -> ServerBuilder {
    Server::builder().store(WithoutJournals(store.clone()))
}

type Wiring = fn(&TestStore) -> ServerBuilder;

/// The servers of two runs: with journals, with logs, in a rollback, and in an upgrade.
const WIRINGS: [[Wiring; 2]; 4] =
    [[with_store, with_store], [with_log, with_log], [with_store, with_log], [with_log, with_store]];

fn tenant(name: &str) -> CallOptions {
    CallOptions::new().on_behalf_of(&Identity::new(name))
}

async fn two_steps(ctx: Context, payments: Payments) -> rpcnet::Result<()> {
    ctx.step("goods", |id| payments.charge(id, 1)).await?;
    Ok(ctx.step("postage", |id| payments.charge(id, 2)).await?)
}

#[track_caller]
fn assert_incomplete(result: Result<(), CallError>, code: Code, text: &str) {
    let Err(CallError::OutcomeUnknown(status)) = result else { panic!("{result:?}") };
    assert_eq!((status.reason(), status.code()), (Reason::StepIncomplete, code), "{status}");
    assert!(status.message().contains(text) && !status.message().contains("Payment/"), "{status}");
}

#[track_caller]
fn assert_needs_retry(result: Result<(), CallError>) {
    assert_incomplete(result, Code::Unavailable, "retry with the same request id");
}

#[tokio::test(start_paused = true)]
async fn a_nested_error_that_is_marked_as_not_executed_is_not_recorded() {
    let bank = Bank::default();
    let cluster = TestCluster::new(1);
    let node =
        cluster.node("bank").serve(|server| server.service(PaymentServer::new(bank.clone()))).start().await;
    let of_cluster = PaymentClient::new(AnyChannel::new(ResilientClient::new(node.registry())));
    let [remote] = bank.remote(in_memory(), [""]).await;

    for payments in [bank.local(in_memory()), remote, of_cluster] {
        let shop = checkout(in_memory(), payments, |ctx, payments| async move {
            Ok(payments.charge(ID, 1).await.map_err(|error| ctx.not_executed_if_rejected(error))?)
        });
        bank.0.lock().failing.push(1);
        assert_eq!(shop.place_once(ID).await.unwrap_err().to_string(), "the ledger is away");
        shop.place_once(ID).await.unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn the_mark_of_one_nested_call_does_not_apply_to_the_error_of_another() {
    let bank = Bank::failing(&[1]);
    let shop = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        let (declined, _) = tokio::join!(payments.tip(DECLINED), payments.tip(1));
        Ok(declined.map_err(|error| ctx.not_executed_if_rejected(error))?)
    });
    assert!(shop.place_once(ID).await.is_err() && shop.place_once(ID).await.is_err());
    assert_eq!(bank.charges(), [DECLINED]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_replays_the_finished_steps_and_continues() {
    let bank = Bank::failing(&[2; 7]);
    let [payments] = bank.remote(in_memory(), [""]).await;
    let shop = checkout(in_memory(), payments, two_steps);

    let (first, waiting) = tokio::join!(shop.place(ID), shop.place(ID));
    assert_needs_retry(first);
    assert_needs_retry(waiting);

    shop.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_retry_continues_the_steps_of_a_step() {
    let (bank, cluster) = (Bank::failing(&[2; 4]), TestCluster::new(1));
    let node =
        cluster.node("bank").serve(|server| server.service(PaymentServer::new(bank.clone()))).start().await;
    let payments = PaymentClient::new(AnyChannel::new(ResilientClient::new(node.registry())));

    let inner = Script(Box::new(move |ctx| Box::pin(two_steps(ctx, payments.clone()))));
    let node = cluster.node("shop").serve(|server| server.service(CheckoutServer::new(inner))).start().await;
    let inner = CheckoutClient::new(ResilientClient::new(node.registry()));
    cluster.converged().await;

    let outer = CheckoutClient::in_process(Script(Box::new(move |ctx| {
        let inner = inner.clone();
        Box::pin(async move {
            let inner = &inner;
            // The call is younger than the run, as with a real clock.
            Ok(ctx.step("order", |id| sleep(SECOND / 10).then(move |()| inner.place(id))).await?)
        })
    })));
    assert_needs_retry(outer.place(ID).await);
    outer.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_called_method_is_a_response() {
    let bank = Bank::default();
    let shop = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        assert!(!ctx.is_rerun());
        Ok(ctx.step("goods", |id| payments.charge(id, DECLINED)).await?)
    });
    for _ in 0..2 {
        assert_eq!(shop.place(ID).await.unwrap_err().to_string(), "declined");
    }
    assert_eq!(bank.charges(), [DECLINED]);
}

#[tokio::test(start_paused = true)]
async fn a_replica_with_another_identity_continues_and_other_clients_are_denied() {
    let (bank, store) = (Bank::failing(&[2; 4]), TestStore::new("shop"));
    let server = with_store(&store).allow_steps(["checkout/*"]);
    let clients = bank.remote(server, ["checkout/1", "checkout/2", "search/1", ""]).await;
    let [first, second, others @ ..] =
        clients.map(|payments| checkout(with_store(&store), payments, two_steps));

    assert_needs_retry(first.place(ID).await);
    for other in others {
        assert_incomplete(other.place(ID).await, Code::FailedPrecondition, "`allow_steps`");
    }
    second.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_server_without_a_list_denies_the_steps_of_a_client_with_an_identity() {
    let bank = Bank::default();
    let [payments] = bank.remote(in_memory(), ["checkout/1"]).await;
    assert_incomplete(
        checkout(in_memory(), payments, two_steps).place(ID).await,
        Code::FailedPrecondition,
        "`allow_steps`",
    );
    assert!(bank.charges().is_empty());
}

#[tokio::test(start_paused = true)]
async fn each_outer_caller_has_its_own_steps_and_its_own_share() {
    let bank = Bank::default();
    let mut limits = CacheLimits::default();
    (limits.entries_max, limits.caller_percent) = (8, 25);
    let [payments] =
        bank.remote(in_memory().cache_limits(limits).allow_steps(["checkout"]), ["checkout"]).await;
    let shop = checkout(in_memory(), payments, two_steps);

    shop.with(tenant("acme")).place(ID).await.unwrap();
    assert_needs_retry(shop.with(tenant("acme")).place(Uuid::from_u128(8)).await);
    shop.with(tenant("globex")).place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn the_responses_of_other_requests_do_not_displace_a_journal() {
    let directory = tempfile::tempdir().unwrap();
    let mut limits = CacheLimits::default();
    limits.bytes_max = 4_000;
    let store = RedbStore::open(directory.path().join("records"), limits).unwrap();

    let bank = Bank::failing(&[2; 4]);
    let [payments] = bank.remote(in_memory(), [""]).await;
    let shop = checkout(Server::builder().store(store), payments, |ctx, payments| async move {
        if ctx.request_id() == Some(ID) {
            two_steps(ctx, payments).await
        } else {
            Err("sold out ".repeat(50).into())
        }
    });
    assert_needs_retry(shop.place(ID).await);

    for number in 100..110 {
        assert!(matches!(shop.place(Uuid::from_u128(number)).await, Err(CallError::App(_))));
    }
    shop.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_step_with_other_arguments_is_replayed() {
    let bank = Bank::default();
    let shop = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        ctx.step("goods", |id| payments.charge(id, if ctx.is_rerun() { 2 } else { 1 })).await?;
        if ctx.is_rerun() { Ok(()) } else { Err(ctx.not_executed("the database is away".into())) }
    });
    assert_needs_retry(shop.place(ID).await);
    shop.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_step_whose_record_has_expired_runs_neither_on_its_replica_nor_for_a_marked_retry() {
    let (bank, of_shop, of_bank) = (Bank::failing(&[2; 4]), TestStore::new("shop"), TestStore::new("bank"));
    let [first, second] =
        [(); 2].map(|()| checkout(with_log(&of_shop), bank.local(with_store(&of_bank)), two_steps));
    let as_retry = CallOptions::new().first_sent_at(tokio::time::Instant::now().into_std());

    assert_needs_retry(first.place(ID).await);
    of_bank.lose_records();
    sleep(SECOND).await;

    for shop in [first, second.with(as_retry)] {
        assert_incomplete(shop.place(ID).await, Code::FailedPrecondition, "its record is gone");
    }
    assert_eq!(bank.charges(), [1]);
}

#[tokio::test(start_paused = true)]
async fn an_unmarked_retry_after_a_crash_does_not_repeat_a_step_whose_record_has_expired() {
    for [first, later] in WIRINGS {
        for (window, charges) in [(10 * SECOND, &[1][..]), (100 * SECOND, &[1, 2])] {
            let (bank, of_shop, of_bank) = (Bank::default(), TestStore::new("shop"), TestStore::new("bank"));
            crash_after_first_step(first, &of_shop, bank.local(with_store(&of_bank))).await;
            sleep(60 * SECOND).await;
            of_bank.set_window(window);

            let result =
                checkout(later(&of_shop), bank.local(with_store(&of_bank)), two_steps).place(ID).await;
            assert_eq!(bank.charges(), charges);
            if charges == [1] {
                assert_incomplete(result, Code::FailedPrecondition, "its record is gone");
            }
        }
    }
}

async fn crash_after_first_step(wiring: Wiring, store: &TestStore, payments: Payments) {
    let cluster = TestCluster::new(1);
    let connection = store.connect(&cluster, "shop");
    let process = cluster.node("shop").start().await;
    let shop = checkout(wiring(&connection), payments, |ctx, payments| async move {
        ctx.step("goods", |id| payments.charge(id, 1)).await?;
        std::future::pending().await
    });
    tokio::spawn(async move { shop.place(ID).await });
    sleep(2 * SECOND).await;
    process.kill();
}

#[tokio::test(start_paused = true)]
async fn unmarked_retries_do_not_repeat_a_step_after_the_store_was_full() {
    for [first, later] in WIRINGS {
        let (bank, store) = (Bank::failing(&[2; 99]), TestStore::new("shop"));
        store.set_window(60 * SECOND);
        for round in 0..10 {
            let wiring = if round < 7 { first } else { later };
            let shop = checkout(wiring(&store), bank.local(with_store(&store)), two_steps);
            shop.place(ID).await.unwrap_err();

            store.set_full(round < 6);
            sleep(20 * SECOND).await;
        }
        assert_eq!(bank.charges(), [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_failed_write_of_a_journal_counts_as_an_error_of_the_store() {
    let store = TestStore::new("shop");
    let payments = Bank::default().local(in_memory());
    let breaking = store.clone();
    let script = Script(Box::new(move |ctx| {
        // The store works again before the outcome is recorded.
        let store = breaking.clone();
        store.stop();
        Box::pin(two_steps(ctx, payments.clone()).inspect(move |_| store.start()))
    }));

    let network = MemoryNetwork::new(1);
    let address = SocketAddr::from(([10, 0, 0, 1], 7000));
    let server = Server::builder().store(store).transport(network.host(address.ip()));
    let server = server.service(CheckoutServer::new(script)).bind(address).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());

    let channel = Channel::builder(address).transport(network.host(address.ip())).connect_lazy();
    CheckoutClient::new(channel).place(ID).await.unwrap_err();
    assert!(handle.keyed_gauge().store_health().unwrap().failed_operations > 0);
}

#[tokio::test(start_paused = true)]
async fn unmarked_retries_on_new_replicas_during_a_long_outage_do_not_repeat_a_step() {
    for [first, later] in WIRINGS {
        let (bank, store) = (Bank::failing(&[2; 99]), TestStore::new("shop"));
        store.set_window(60 * SECOND);
        for round in 0..10 {
            let wiring = if round < 7 { first } else { later };
            let shop = checkout(wiring(&store), bank.local(with_store(&store)), two_steps);
            assert_eq!(shop.place(ID).await.unwrap_err().reason(), Some(Reason::StepIncomplete));
            sleep(20 * SECOND).await;
        }
        assert_eq!(bank.charges(), [1]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_of_a_request_that_has_reached_no_step_runs_all_steps() {
    for [first, later] in WIRINGS {
        let (bank, store) = (Bank::default(), TestStore::new("shop"));
        let payments = bank.local(with_store(&store));
        let broken = checkout(first(&store), payments.clone(), |_, _| async { panic!("a bug") });
        for _ in 0..2 {
            broken.place(ID).await.unwrap_err();
        }

        checkout(later(&store), payments, two_steps).place(ID).await.unwrap();
        assert_eq!(bank.charges(), [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rerun_on_another_replica_that_fails_before_a_step_has_no_result() {
    for [first, later] in WIRINGS {
        let (bank, store) = (Bank::default(), TestStore::new("shop"));
        let payments = || bank.local(with_store(&store));

        crash_after_first_step(first, &store, payments()).await;
        let skips_first = checkout(later(&store), payments(), |_, _| async { Err("out of stock".into()) });
        assert_needs_retry(skips_first.place(ID).await);

        let fails_late = checkout(first(&store), payments(), |ctx, payments| async move {
            two_steps(ctx.clone(), payments).await?;
            Err(ctx.not_executed("the database is away".into()))
        });
        let skips_second = checkout(later(&store), payments(), |ctx, payments| async move {
            ctx.step("goods", |id| payments.charge(id, 1)).await?;
            Err("out of stock".into())
        });
        assert_needs_retry(fails_late.place(ID).await);
        assert_needs_retry(skips_second.place(ID).await);

        checkout(later(&store), payments(), two_steps).place(ID).await.unwrap();
        assert_eq!(bank.charges(), [1, 2]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_step_of_a_server_without_journals_is_not_repeated_although_the_journal_lacks_it() {
    let (bank, of_shop, of_bank) = (Bank::failing(&[2; 4]), TestStore::new("shop"), TestStore::new("bank"));
    let [new, old] = [with_store, with_log].map(|wiring| {
        checkout(wiring(&of_shop), bank.local(with_store(&of_bank)), |ctx, payments| async move {
            two_steps(ctx.clone(), payments).await?;
            Err(ctx.not_executed("the database is away".into()))
        })
    });
    assert_needs_retry(new.place(ID).await);
    assert_needs_retry(old.place(ID).await);

    of_bank.lose_records();
    assert_incomplete(new.place(ID).await, Code::FailedPrecondition, "its record is gone");
    assert_eq!(bank.charges(), [1, 2]);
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

    let shop = checkout(
        in_memory(),
        PaymentClient::new(AnyChannel::new(WithoutOptions)),
        |_, payments| async move {
            payments.charge_without_id(1).await.unwrap_err();
            Ok(())
        },
    );
    shop.place(ID).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_step_does_not_run_again_after_its_record_in_memory_is_lost() {
    let (bank, store, cluster) = (Bank::failing(&[2; 99]), TestStore::new("shop"), TestCluster::new(1));
    let start_bank = |name| {
        cluster
            .node(name)
            .tag("name", name)
            .serve(|server| server.service(PaymentServer::new(bank.clone())))
            .start()
    };
    let banks = [start_bank("bank-1").await, start_bank("bank-2").await];
    let [first, second] = [0, 1].map(|index| {
        let client = ResilientClient::new(banks[index].registry())
            .select(&format!("name=bank-{}", index + 1))
            .unwrap();
        checkout(with_log(&store), PaymentClient::new(AnyChannel::new(client)), two_steps)
    });

    assert_needs_retry(first.place(ID).await);
    banks[0].kill();
    sleep(30 * SECOND).await;
    assert_incomplete(second.place(ID).await, Code::FailedPrecondition, "its record is gone");
    assert_eq!(bank.charges(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_handler_cannot_ignore_a_step_without_a_response() {
    let bank = Bank::failing(&[1; 4]);
    let shop =
        checkout(with_store(&TestStore::new("shop")), bank.local(in_memory()), |ctx, payments| async move {
            assert!(ctx.step("card", |id| payments.charge(id, 1)).await.is_err());
            assert!(ctx.step("other card", |id| payments.charge(id, 2)).await.is_err());

            let commit = ClaimedRecord::from_context(&ctx, &TestStore::new("shop"));
            assert!(commit.unwrap_err().to_string().contains("has returned an error"));
            Ok(())
        });
    assert_needs_retry(shop.place(ID).await);
    assert!(bank.charges().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_dropped_step_has_no_response() {
    let bank = Bank::default();
    let shop = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        if timeout(SECOND / 2, ctx.step("card", |_| payments.tip(1))).await.is_err() {
            let _ = ctx.step("other card", |_| payments.tip(2)).await;
        }
        Ok(())
    });
    assert_needs_retry(shop.place(ID).await);
    sleep(SECOND).await;
    shop.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1]);
}

#[tokio::test(start_paused = true)]
async fn a_nested_call_that_fails_after_a_step_leaves_the_request_incomplete() {
    let bank = Bank::failing(&[2]);
    let shop = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        ctx.step("goods", |id| payments.charge(id, 1)).await?;
        Ok(payments.charge(ID, 2).await?)
    });
    assert_needs_retry(shop.place(ID).await);
    shop.place(ID).await.unwrap();
    assert_eq!(bank.charges(), [1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_step_adds_no_calls_to_an_overload_or_to_an_incomplete_step_of_its_server() {
    let shop = checkout(in_memory(), Bank::default().local(in_memory()), |ctx, payments| async move {
        let reason = if ctx.is_rerun() { Reason::StepIncomplete } else { Reason::Overloaded };
        let mut error: Option<CallError> = Some(Status::new(reason, Executed::No, "").into());
        let call = |_| {
            let error = error.take().expect("one call");
            async { payments.tip(1).await.and(Err(error)) }
        };
        Ok(ctx.step("goods", call).await?)
    });
    assert_needs_retry(shop.place(ID).await);
    assert_needs_retry(shop.place(ID).await);
}

#[tokio::test(start_paused = true)]
async fn a_rerun_that_fails_before_an_earlier_step_has_no_result() {
    let shop = checkout(in_memory(), Bank::failing(&[2; 4]).local(in_memory()), |ctx, payments| async move {
        if ctx.is_rerun() { Err("out of stock".into()) } else { two_steps(ctx, payments).await }
    });
    for _ in 0..3 {
        assert_needs_retry(shop.place(ID).await);
    }
}

#[tokio::test(start_paused = true)]
async fn the_function_of_a_step_cannot_hide_the_failure_of_its_call() {
    let shop = checkout(in_memory(), Bank::failing(&[1; 4]).local(in_memory()), |ctx, payments| async move {
        Ok(ctx.step("goods", |id| payments.charge(id, 1).map(|_| Ok::<_, CallError>(()))).await?)
    });
    assert_needs_retry(shop.place(ID).await);
}

#[tokio::test(start_paused = true)]
async fn a_step_after_the_commit_is_refused() {
    let server = with_store(&TestStore::new("shop"));
    let shop = checkout(server, Bank::default().local(in_memory()), |ctx, payments| async move {
        let response = StoredResponse::from_result::<(), ()>(Ok(&()))?;
        ClaimedRecord::from_context(&ctx, &TestStore::new("shop"))?
            .report(RequestOutcome::Responded(response));
        two_steps(ctx, payments).await
    });
    assert_incomplete(shop.place(ID).await, Code::FailedPrecondition, "follows the commit");
}

#[tokio::test(start_paused = true)]
async fn mistakes_are_refused() {
    let bank = Bank::default();
    let name_twice = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        ctx.step("goods", |id| payments.charge(id, 1)).await?;
        Ok(ctx.step("goods", |id| payments.charge(id, 1)).await?)
    });
    assert_incomplete(name_twice.place(ID).await, Code::FailedPrecondition, "is used twice");
    assert!(name_twice.place_once(ID).await.unwrap_err().to_string().contains("on_unknown"));

    let two_calls = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        Ok(ctx.step("tips", |_| async { payments.tip(2).await.and(payments.tip(2).await) }).await?)
    });
    let not_keyed = checkout(in_memory(), bank.local(in_memory()), |ctx, payments| async move {
        Ok(ctx.step("goods", |_| payments.charge_without_id(3)).await?)
    });
    for shop in [two_calls, not_keyed] {
        assert_incomplete(shop.place(ID).await, Code::FailedPrecondition, "was refused");
    }
    assert_eq!(bank.charges(), [1, 2]);
}
