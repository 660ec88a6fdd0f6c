//! Orders with steps whose tiers share one Redis.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
};

use futures_util::future::join_all;
use rpcnet::{
    Code, InProcessChannel, Reason,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore},
};
use rpcnet_tests::process::ChildProcess;
use tempfile::TempDir;

#[rpc_trait]
trait Backend {
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<()>;
    async fn ship(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Books {
    charges: Arc<AtomicUsize>,
    can_ship: Arc<AtomicBool>,
}

impl Backend for Books {
    async fn charge(&self, _: Uuid) -> rpcnet::Result<()> {
        self.charges.fetch_add(1, Relaxed);
        Ok(())
    }

    async fn ship(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        if self.can_ship.load(Relaxed) { Ok(()) } else { Err(ctx.not_executed("closed".into())) }
    }
}

#[rpc_trait]
trait Checkout {
    #[rpc(on_unknown = "rerun", timeout = "60s")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

struct Till(BackendClient<InProcessChannel>);

impl Checkout for Till {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        ctx.step("charge", |id| self.0.charge(id)).await?;
        Ok(ctx.step("ship", |id| self.0.ship(id)).await?)
    }
}

struct Shop {
    books: Books,
    store: RedisStore,
    checkout: CheckoutClient<InProcessChannel>,
    _redis: (ChildProcess, TempDir),
}

impl Shop {
    async fn start(settings: &str) -> Self {
        let folder = TempDir::new().unwrap();
        let redis = ChildProcess::spawn_redis(folder.path()).await.unwrap();
        let url = format!("redis+unix://{}/redis?lease=60s&timeout=30s{settings}", folder.path().display());
        let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();

        let (books, server) = (Books::default(), || Server::builder().store(store.clone()));
        let till = Till(BackendClient::new(
            server().service(BackendServer::new(books.clone())).in_process().unwrap(),
        ));
        let checkout = CheckoutClient::new(server().service(CheckoutServer::new(till)).in_process().unwrap());
        Self { books, store, checkout, _redis: (redis, folder) }
    }

    async fn place(&self, orders: u128) -> Vec<Result<(), CallError>> {
        join_all((1..=orders).map(|number| self.checkout.place(Uuid::from_u128(number)))).await
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn orders_that_fill_the_store_finish_and_the_others_are_not_charged() {
    let shop = Shop::start("&entries_max=50&caller_percent=50").await;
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
async fn a_restored_journal_does_not_prove_that_a_step_has_not_run() {
    let shop = Shop::start("").await;
    shop.place(1).await.remove(0).unwrap_err();

    shop.store.mark_restored().await.unwrap();
    shop.books.can_ship.store(true, Relaxed);
    assert_eq!(shop.place(1).await.remove(0).unwrap_err().code(), Some(Code::FailedPrecondition));
}
