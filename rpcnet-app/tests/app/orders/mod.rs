//! Orders with steps, whose checkout is replaced before their retry.

#![expect(deprecated, reason = "tests `step` and `record_step`")]

mod changed_code;
mod costs;
mod futures;
mod mistakes;
mod outages;
mod reports;

use std::{sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::{Code, Reason, prelude::*, transport::BoxFuture};
use rpcnet_app::{AppBuilder, testkit::*};
use rpcnet_cluster::ResilientClient;
use tokio::time::{Instant, sleep};

use crate::support::{Warnings, assert_contains, discard_other_logs};

const ID: Uuid = Uuid::from_u128(7);
const SECOND: Duration = Duration::from_secs(1);
const DECLINED: u64 = 0;
/// A charge from this amount on takes a second.
const SLOW: u64 = 1_000;

#[rpc_trait]
trait Backend {
    /// Rises with each call.
    #[rpc(read)]
    async fn price(&self) -> rpcnet::Result<u64>;
    #[rpc(read)]
    async fn catalog(&self, bytes: usize) -> rpcnet::Result<String>;
    /// Returns the amount, and a receipt of 2 KB.
    async fn charge(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<(u64, String)>;
    /// Returns the number of the hold.
    async fn hold(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<u64>;
    async fn ship(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
    /// Neither keyed nor idempotent.
    async fn notify(&self) -> rpcnet::Result<()>;
    #[rpc(keyed)]
    async fn tip(&self, cents: u64) -> rpcnet::Result<()>;
    #[rpc(read)]
    async fn stock(&self, ctx: Context) -> rpcnet::Result<u64>;
    #[rpc(idempotent)]
    async fn set_shipped(&self) -> rpcnet::Result<()>;
    #[rpc(idempotent)]
    async fn check_address(&self) -> Result<(), String>;
}

#[derive(Default)]
struct Books {
    reads: u64,
    charges: Vec<u64>,
    holds: u64,
    notices: usize,
    parcels: usize,
    can_ship: bool,
}

#[derive(Clone, Default)]
struct Services(Arc<Mutex<Books>>);

impl Services {
    async fn start(&self, app: TestAppBuilder) -> TestApp {
        let service = BackendServer::new(self.clone());
        let wire = |settings: AppBuilder| async move {
            rpcnet::Result::<_>::Ok(settings.bind().await?.service(service))
        };
        app.start(|settings| Box::pin(wire(settings))).await.unwrap()
    }
}

impl Backend for Services {
    async fn price(&self) -> rpcnet::Result<u64> {
        let mut books = self.0.lock();
        books.reads += 1;
        Ok(books.reads)
    }

    async fn catalog(&self, bytes: usize) -> rpcnet::Result<String> {
        self.0.lock().reads += 1;
        Ok("c".repeat(bytes))
    }

    async fn charge(&self, _: Uuid, cents: u64) -> rpcnet::Result<(u64, String)> {
        if cents == DECLINED {
            return Err("declined".into());
        }
        self.0.lock().charges.push(cents);
        sleep(SECOND * u32::from(cents >= SLOW)).await;
        Ok((cents, "r".repeat(2000)))
    }

    async fn hold(&self, _: Uuid, _: u64) -> rpcnet::Result<u64> {
        let mut books = self.0.lock();
        books.holds += 1;
        Ok(books.holds)
    }

    async fn ship(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        sleep(SECOND / 10).await;
        self.set_shipped().await.map_err(|error| ctx.not_executed(error))
    }

    async fn notify(&self) -> rpcnet::Result<()> {
        self.0.lock().notices += 1;
        Ok(())
    }

    async fn tip(&self, cents: u64) -> rpcnet::Result<()> {
        self.charge(ID, cents).await.map(drop)
    }

    async fn stock(&self, ctx: Context) -> rpcnet::Result<u64> {
        self.check_address().await.map(|()| 3).map_err(|error| ctx.not_executed(error.into()))
    }

    async fn set_shipped(&self) -> rpcnet::Result<()> {
        self.check_address().await?;
        self.0.lock().parcels += 1;
        Ok(())
    }

    async fn check_address(&self) -> Result<(), String> {
        if self.0.lock().can_ship { Ok(()) } else { Err("the database is away".into()) }
    }
}

type Tiers = BackendClient<ResilientClient>;

#[rpc_trait]
trait Checkout {
    #[rpc(on_unknown = "rerun")]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<u64>;
}

struct Script(Box<dyn Fn(Context) -> BoxFuture<'static, rpcnet::Result<u64>> + Send + Sync>);

impl Checkout for Script {
    async fn place(&self, ctx: Context, _: Uuid) -> rpcnet::Result<u64> {
        self.0(ctx).await
    }
}

async fn charge(ctx: &Context, tiers: &Tiers, name: &str, cents: u64) -> rpcnet::Result<u64> {
    Ok(ctx.step(name, |id| tiers.charge(id, cents)).await?.0)
}

async fn charge_and_ship(ctx: Context, tiers: Tiers, cents: u64) -> rpcnet::Result<u64> {
    let charged = charge(&ctx, &tiers, "charge", cents).await?;
    ctx.step("ship", |id| tiers.ship(id)).await?;
    Ok(charged)
}

async fn plain_order(ctx: Context, tiers: Tiers) -> rpcnet::Result<u64> {
    charge_and_ship(ctx, tiers, 5).await
}

/// Shipping is broken at first.
struct Shop {
    cluster: TestCluster,
    services: Services,
    backend: TestApp,
    checkouts: Vec<TestApp>,
    client: ResilientClient,
}

impl Shop {
    async fn with_shared_store() -> Self {
        Self::start(|cluster| cluster.app("backend").store(&cluster.store())).await
    }

    async fn start(backend: fn(&TestCluster) -> TestAppBuilder) -> Self {
        discard_other_logs();
        let (cluster, services) = (TestCluster::new(1), Services::default());
        // Short, so that the outages of the tests can exceed it.
        cluster.store().set_window(300 * SECOND);

        let backend = services.start(backend(&cluster)).await;

        let client = cluster.app("web").start(|settings| Box::pin(settings.join())).await.unwrap().client();
        Self { cluster, services, backend, checkouts: Vec::new(), client }
    }

    /// Kills the checkout, and starts one with this handler.
    async fn deploy<F>(&mut self, handler: impl Fn(Context, Tiers) -> F + Send + Sync + 'static)
    where
        F: Future<Output = rpcnet::Result<u64>> + Send + 'static,
    {
        self.deploy_script(Box::new(|tiers| {
            Script(Box::new(move |ctx| Box::pin(handler(ctx, tiers.clone()))))
        }))
        .await;
    }

    async fn deploy_script(&mut self, script: Box<dyn FnOnce(Tiers) -> Script + Send>) {
        self.checkouts.last().into_iter().for_each(TestApp::kill);

        let wire = |settings: AppBuilder| async move {
            let app = settings.bind().await?;
            let script = script(BackendClient::new(app.client()));
            rpcnet::Result::<_>::Ok(app.service(CheckoutServer::new(script)))
        };
        let app =
            self.cluster.app(&format!("checkout-{}", self.checkouts.len())).store(&self.cluster.store());
        self.checkouts.push(app.start(|settings| Box::pin(wire(settings))).await.unwrap());
        self.cluster.converged().await;
    }

    async fn place(&self) -> Result<u64, CallError> {
        CheckoutClient::new(self.client.clone()).place(ID).await
    }

    /// Starts an order, and kills its checkout after this time.
    async fn crash_after(&self, time: Duration) {
        tokio::time::timeout(time, self.place()).await.unwrap_err();
        self.checkouts.last().unwrap().kill();
    }

    async fn assert_incomplete(&self, code: Code) {
        let error = self.place().await.unwrap_err();
        assert_eq!((error.reason(), error.code()), (Some(Reason::StepIncomplete), Some(code)), "{error}");
        assert_eq!(error.to_string().contains("retry with"), code == Code::Unavailable, "{error}");
    }

    async fn retry_for(&self, outage: Duration) {
        let started_at = Instant::now();
        while started_at.elapsed() < outage {
            self.assert_incomplete(Code::Unavailable).await;
            sleep(outage.min(30 * SECOND)).await;
        }
    }

    /// Repairs shipping, and returns the result of one retry.
    async fn assert_finishes(&self, charges: &[u64]) -> u64 {
        self.services.0.lock().can_ship = true;
        let charged = self.place().await.unwrap();

        let books = self.services.0.lock();
        assert_eq!((&*books.charges, books.parcels), (charges, 1));
        charged
    }

    /// Places an order during an outage, and then replaces its checkout.
    async fn interrupt<F>(
        &mut self,
        outage: Duration,
        handler: impl Fn(Context, Tiers) -> F + Clone + Send + Sync + 'static,
    ) where
        F: Future<Output = rpcnet::Result<u64>> + Send + 'static,
    {
        self.deploy(handler.clone()).await;
        self.retry_for(outage).await;
        self.deploy(handler).await;
    }
}
