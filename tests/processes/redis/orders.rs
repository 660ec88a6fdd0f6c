//! Orders with steps whose tiers share one Redis.

#![expect(deprecated, reason = "tests `step` and `record_step`")]

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use futures_util::future::join_all;
use rpcnet::{
    Code, InProcessChannel, Reason,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore},
    transport::BoxFuture,
};
use rpcnet_tests::redis::{DURABLE, RedisNode, wait_until};

use crate::payments::{Log, eventually};

const ID: Uuid = Uuid::from_u128(1);

#[rpc_trait]
trait Backend {
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<()>;
    async fn ship(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Books {
    charges: Arc<AtomicUsize>,
    can_ship: Arc<AtomicBool>,
    /// Notified at each call of `ship`.
    shipping: Arc<tokio::sync::Notify>,
}

impl Backend for Books {
    async fn charge(&self, _: Uuid) -> rpcnet::Result<()> {
        self.charges.fetch_add(1, Relaxed);
        Ok(())
    }

    async fn ship(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.shipping.notify_one();
        if self.can_ship.load(Relaxed) { Ok(()) } else { Err(ctx.not_executed("closed".into())) }
    }
}

type Tiers = BackendClient<InProcessChannel>;

#[rpc_trait]
trait Checkout {
    #[rpc(on_unknown = "rerun", timeout = "60s")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

struct Till(Box<dyn Fn(Context) -> BoxFuture<'static, rpcnet::Result<()>> + Send + Sync>);

impl Checkout for Till {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        self.0(ctx).await
    }
}

async fn charge_and_ship(ctx: Context, tiers: Tiers) -> rpcnet::Result<()> {
    ctx.step("charge", |id| tiers.charge(id)).await?;
    Ok(ctx.step("ship", |id| tiers.ship(id)).await?)
}

/// An order that stores some values, and stops before its charge.
async fn not_ready(ctx: Context, values: usize) -> rpcnet::Result<()> {
    for value in 0..values {
        ctx.record_step(&format!("value {value}"), |_| std::future::ready(Ok(value))).await?;
    }
    Err(ctx.not_executed("not ready".into()))
}

async fn connect(redis: &RedisNode, settings: &str) -> Result<RedisStore, String> {
    let url = format!("{}?lease=60s&timeout=30s{settings}", redis.url());
    RedisStore::connect(&url, RedisSettings::default()).await.map_err(|error| error.to_string())
}

/// One worker of each tier.
struct Shop {
    books: Books,
    store: RedisStore,
    checkout: CheckoutClient<InProcessChannel>,
}

impl Shop {
    async fn start(redis: &RedisNode, settings: &str) -> Self {
        let store = connect(redis, settings).await.unwrap();

        // A retry counts as older by the delay of a reply, and must not seem to be from before the store was created.
        for meta in redis.command("KEYS *:meta").split_whitespace() {
            redis.command(&format!("HSET {meta} forgotten 0"));
        }
        Self::with_handler(Books::default(), store, charge_and_ship)
    }

    fn with_handler<F>(
        books: Books,
        store: RedisStore,
        handler: impl Fn(Context, Tiers) -> F + Send + Sync + 'static,
    ) -> Self
    where
        F: Future<Output = rpcnet::Result<()>> + Send + 'static,
    {
        let server = || Server::builder().store(store.clone());
        let tiers = Tiers::new(server().service(BackendServer::new(books.clone())).in_process().unwrap());

        let till = Till(Box::new(move |ctx| Box::pin(handler(ctx, tiers.clone()))));
        let checkout = CheckoutClient::new(server().service(CheckoutServer::new(till)).in_process().unwrap());
        Self { books, store, checkout }
    }

    /// Returns new workers, which know no earlier calls.
    fn deploy<F>(&self, handler: impl Fn(Context, Tiers) -> F + Send + Sync + 'static) -> Self
    where
        F: Future<Output = rpcnet::Result<()>> + Send + 'static,
    {
        Self::with_handler(self.books.clone(), self.store.clone(), handler)
    }

    async fn place(&self, orders: u128) -> Vec<Result<(), CallError>> {
        join_all((1..=orders).map(|number| self.checkout.place(Uuid::from_u128(number)))).await
    }

    /// Leaves an order charged, and repairs shipping.
    async fn interrupt_order(&self) {
        assert_eq!(self.checkout.place(ID).await.unwrap_err().code(), Some(Code::Unavailable));
        self.books.can_ship.store(true, Relaxed);
    }

    async fn retry(&self) -> Result<(), CallError> {
        eventually("Redis is available", async || self.store.check_health().await).await;
        let result = self.checkout.place(ID).await;

        assert_eq!(self.books.charges.load(Relaxed), 1, "{result:?}");
        result
    }

    async fn assert_refuses_retry(&self) {
        let error = self.retry().await.unwrap_err();
        assert_eq!(error.code(), Some(Code::FailedPrecondition), "{error}");
    }
}

fn start_replica(primary: &RedisNode, settings: &str) -> RedisNode {
    let address = primary.address();
    let replica = RedisNode::start(&format!("replicaof {} {}\n{settings}", address.ip(), address.port()));

    wait_until("the replica is in sync", || primary.has_info(&["state=online"]));
    replica
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn orders_that_fill_the_store_finish_and_the_others_are_not_charged() {
    let redis = RedisNode::start("");
    let shop = Shop::start(&redis, "&entries_max=50&caller_percent=50").await;
    let results = shop.place(80).await;
    let begun = results
        .iter()
        .filter(|result| result.as_ref().unwrap_err().reason() != Some(Reason::Overloaded))
        .count();

    shop.books.can_ship.store(true, Relaxed);
    let mut finished = 0;
    for number in 1..=80 {
        finished += usize::from(shop.checkout.place(Uuid::from_u128(number)).await.is_ok());
    }
    assert!((1..80).contains(&begun));
    assert_eq!([finished, shop.books.charges.load(Relaxed)], [begun; 2]);

    shop.store.check_health().await.unwrap();
    assert_eq!(shop.store.stats().unwrap().entries, 3 * begun, "a finished order has one record per tier");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn open_orders_finish_above_maxmemory_and_new_ones_are_not_charged() {
    let redis = RedisNode::start("");
    let shop = Shop::start(&redis, "").await;
    assert!(shop.place(30).await.iter().all(Result::is_err));

    redis.run("CONFIG SET maxmemory 1");
    shop.books.can_ship.store(true, Relaxed);

    let mut results = shop.place(31).await;
    assert_eq!(results.pop().unwrap().unwrap_err().reason(), Some(Reason::StoreUnavailable));
    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert_eq!(shop.books.charges.load(Relaxed), 30);
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn the_records_of_steps_above_maxmemory_have_a_limit() {
    let redis = RedisNode::start("");
    let shop = Shop::start(&redis, "").await;
    shop.interrupt_order().await;

    redis.run("CONFIG SET maxmemory 1");
    let reach_limit = "redis.call('HDEL',KEYS[1],'none');redis.call('HSET',KEYS[1],'entries_limit',0)";
    redis.command(&format!("EVAL {reach_limit} 1 {{rpcnet}}:meta"));
    assert_eq!(shop.checkout.place(ID).await.unwrap_err().code(), Some(Code::Unavailable));

    redis.run("CONFIG SET maxmemory 0");
    shop.retry().await.unwrap();
    assert_eq!(redis.command("HEXISTS {rpcnet}:meta entries_limit"), "0");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restored_journal_does_not_prove_that_a_step_has_not_run() {
    for settings in ["", "&lossless=true"] {
        let redis = RedisNode::start(DURABLE);
        let shop = Shop::start(&redis, settings).await;
        shop.interrupt_order().await;

        shop.store.mark_restored().await.unwrap();
        shop.assert_refuses_retry().await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_backup_a_first_replica_and_a_freed_backlog_are_no_loss() {
    let (log, redis) = (Log::capture(), RedisNode::start("repl-diskless-sync-delay 0"));
    let shop = Shop::start(&redis, "").await;
    shop.interrupt_order().await;

    let backup = tempfile::NamedTempFile::new().unwrap();
    let free_backlog = || {
        redis.run("CONFIG SET repl-backlog-ttl 1");
        wait_until("the backlog is freed", || redis.has_info(&["repl_backlog_active:0"]));
    };
    let events: [&dyn Fn(); 4] = [
        &|| drop(redis.command(&format!("--rdb {}", backup.path().display()))),
        &free_backlog,
        &|| drop(start_replica(&redis, "")),
        &free_backlog,
    ];
    for event in events {
        event();
        shop.store.check_health().await.unwrap();
    }

    shop.retry().await.unwrap();
    assert!(!log.contains("may be lost"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restart_is_no_loss_only_if_the_url_declares_it() {
    let mut redis = RedisNode::start(DURABLE);
    let (declared, other) =
        (Shop::start(&redis, "&lossless=true").await, Shop::start(&redis, "&namespace=other").await);
    tokio::join!(declared.interrupt_order(), other.interrupt_order());

    redis.start_again();
    declared.retry().await.unwrap();

    let error = other.retry().await.unwrap_err().to_string();
    assert!(error.contains("`lossless=true`"), "{error}");

    // The journal keeps the gap, because the declaration does not cover the past.
    let store = connect(&redis, "&namespace=other&lossless=true").await.unwrap();
    Shop::with_handler(other.books, store, charge_and_ship).assert_refuses_retry().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_promotion_is_no_loss_if_the_url_declares_it() {
    let mut primary = RedisNode::start(&format!("{DURABLE}\nrepl-diskless-sync-delay 0"));
    let replica = start_replica(&primary, DURABLE);
    let shop = Shop::start(&primary, "&lossless=true&replicas=1").await;
    shop.interrupt_order().await;

    primary.kill();
    replica.run("REPLICAOF NO ONE");
    let store = connect(&replica, "&lossless=true").await.unwrap();
    Shop::with_handler(shop.books, store, charge_and_ship).retry().await.unwrap();
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_restart_without_the_declared_settings_is_a_loss() {
    let mut redis = RedisNode::start("");
    redis.run("CONFIG SET appendonly yes appendfsync always");
    let shop = Shop::start(&redis, "&lossless=true").await;

    redis.run("SAVE");
    shop.interrupt_order().await;
    redis.start_again();
    shop.assert_refuses_retry().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_flush_is_a_loss_although_the_url_declares_none() {
    let redis = RedisNode::start(DURABLE);
    let shop = Shop::start(&redis, "&lossless=true").await;
    shop.interrupt_order().await;

    redis.run("FLUSHALL");
    shop.assert_refuses_retry().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn settings_that_can_lose_writes_contradict_the_declaration() {
    let redis = RedisNode::start(&format!("{DURABLE}\nrepl-diskless-sync-delay 0"));
    let error = async || connect(&redis, "&lossless=true").await.unwrap_err();

    for (name, lossy, lossless) in [
        ("appendfsync", "everysec", "always"),
        ("no-appendfsync-on-rewrite", "yes", "no"),
        ("appendonly", "no", "yes"),
    ] {
        redis.run(&format!("CONFIG SET {name} {lossy}"));
        assert!(error().await.contains("a crash can lose writes"), "{name}");
        redis.run(&format!("CONFIG SET {name} {lossless}"));
    }

    let _replica = start_replica(&redis, "");
    assert!(error().await.contains("set `replicas`"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_charge_that_a_crash_loses_during_a_rerun_does_not_run_again() {
    // Each value leaves an entry whose index a rerun reuses. Otherwise the lost entries leave a hole.
    for values in [1, 10] {
        let redis = Arc::new(parking_lot::Mutex::new(RedisNode::start("")));
        let url = format!("{}?lease=60s&timeout=30s", redis.lock().url());
        let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();

        let shop = Shop::with_handler(Books::default(), store.clone(), move |ctx, _| not_ready(ctx, values));
        shop.interrupt_order().await;

        let node = Arc::clone(&redis);
        let crashing = shop.deploy(move |ctx, tiers| {
            let (redis, store) = (Arc::clone(&node), store.clone());
            async move {
                redis.lock().run("SAVE");
                ctx.step("charge", |id| tiers.charge(id)).await?;
                ctx.record_step("receipt", async |_| Ok(())).await?;

                redis.lock().start_again();
                while store.check_health().await.is_err() {}

                // The run continues until the loss is clearly in the past.
                redis.lock().command("HSET {rpcnet}:meta doubt_until 0");
                tokio::time::sleep(std::time::Duration::from_millis(200)).await;

                ctx.record_step("mail", async |_| Ok(())).await?;
                Err(ctx.not_executed("not ready".into()))
            }
        });
        crashing.interrupt_order().await;

        shop.deploy(charge_and_ship).assert_refuses_retry().await;
    }
}

/// Adds 3 s to the times in all journals, as if their workers had a clock that is ahead.
const ADVANCE_JOURNALS: &str = "for _, key in ipairs(redis.call('KEYS', '*:r:*')) do
    local fields = redis.call('HGETALL', key)
    for index = 1, #fields, 2 do
        if string.find(fields[index], '^j') then
            local advance = function(seconds) return '_at\":' .. (seconds + 3) end
            redis.call('HSET', key, fields[index], (string.gsub(fields[index + 1], '_at\":(%d%d%d%d%d%d%d%d%d%d)', advance)))
        end
    end
end";

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_worker_whose_clock_is_behind_does_not_repeat_a_lost_charge() {
    let mut redis = RedisNode::start("");
    let shop = Shop::start(&redis, "").await.deploy(|ctx, _| not_ready(ctx, 1));
    shop.interrupt_order().await;
    save_with_advanced_journals(&redis);

    shop.deploy(charge_and_ship).checkout.place(ID).await.unwrap();
    redis.start_again();
    for _ in 0..2 {
        shop.deploy(charge_and_ship).assert_refuses_retry().await;
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_worker_whose_clock_is_behind_does_not_repeat_a_lost_call_that_the_journal_has() {
    let mut redis = RedisNode::start("");
    let shop = Shop::start(&redis, "").await;

    // The first run is aborted while it ships, so the journal keeps that call. The second one adds the time of a rejection.
    let shipping = Arc::clone(&shop.books.shipping);
    let aborted = shop.deploy(move |ctx, tiers| {
        let shipping = Arc::clone(&shipping);
        async move {
            ctx.step("charge", |id| tiers.charge(id)).await?;
            tokio::select! {
                shipped = ctx.step("ship", |id| tiers.ship(id)) => Ok(shipped?),
                () = shipping.notified() => Err("aborted".into()),
            }
        }
    });
    for shop in [&aborted, &shop.deploy(charge_and_ship)] {
        assert_eq!(shop.checkout.place(ID).await.unwrap_err().code(), Some(Code::Unavailable));
    }
    save_with_advanced_journals(&redis);

    shop.books.can_ship.store(true, Relaxed);
    shop.retry().await.unwrap();
    redis.start_again();

    eventually("Redis is available", async || shop.store.check_health().await).await;
    redis.command("HSET {rpcnet}:meta doubt_until 0");
    shop.deploy(charge_and_ship).assert_refuses_retry().await;
}

fn save_with_advanced_journals(redis: &RedisNode) {
    let script = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&script, ADVANCE_JOURNALS).unwrap();
    assert_eq!(redis.command(&format!("--eval {}", script.path().display())), "");
    redis.run("SAVE");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_worker_with_another_window_in_the_same_namespace_warns() {
    let (log, redis) = (Log::capture(), RedisNode::start(""));
    for settings in ["&window=1h", "&window=60min", "&window=1min&namespace=other"] {
        connect(&redis, settings).await.unwrap();
    }
    assert!(!log.contains("another `window`"));

    connect(&redis, "&window=1min").await.unwrap();
    assert!(log.contains("another `window`"));
}
