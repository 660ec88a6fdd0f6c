//! Deployments and rollbacks of a durable handler, while an order waits for shipping.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::time::sleep;

/// The code that the worker runs.
#[derive(Debug, Clone, Copy, Default)]
enum Version {
    #[default]
    First,
    Appended,
    Inserted,
    InsertedWithPatch,
    InsertionReverted,
    Renamed,
    RenamedWithPatch,
    Removed,
    RemovedWithPatch,
    AddedField,
    RenamedField,
    RenamedFieldWithAlias,
}

#[derive(Default)]
struct Shop {
    version: Version,
    can_ship: bool,
    charges: u32,
}

#[derive(Serialize, Deserialize)]
struct Charge {
    cents: u64,
}

#[derive(Serialize, Deserialize)]
struct ChargeWithFee {
    cents: u64,
    fee: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct ChargeWithAmount {
    amount: Option<u64>,
}

#[derive(Serialize, Deserialize)]
struct ChargeWithAlias {
    #[serde(alias = "cents")]
    amount: Option<u64>,
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct Till(Arc<Mutex<Shop>>);

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid) -> rpcnet::Result<()> {
        let version = self.0.lock().unwrap().version;

        self.check_order(&ctx, version).await?;
        self.pay(&ctx, version).await?;
        ctx.run_step("ship", |_| self.ship()).await?;

        if matches!(version, Version::Appended) {
            ctx.run_step("mail", |id| self.notify(id)).await?;
        }
        Ok(())
    }
}

impl Till {
    #[expect(clippy::collapsible_match, reason = "the book shows the `if`")]
    async fn check_order(&self, ctx: &Context, version: Version) -> rpcnet::Result<()> {
        match version {
            Version::Inserted => ctx.run_step("check", |id| self.check(id)).await?,
            Version::InsertedWithPatch => {
                // ANCHOR: insert
                if ctx.patched("fraud check") {
                    ctx.run_step("check", |id| self.check(id)).await?;
                }
                // ANCHOR_END: insert
            }
            Version::InsertionReverted => {
                // ANCHOR: revert
                let has_check = !ctx.patched("no fraud check") && ctx.patched("fraud check");
                // ANCHOR_END: revert
                if has_check {
                    ctx.run_step("check", |id| self.check(id)).await?;
                }
            }
            _ => {}
        }

        let has_hold = match version {
            Version::Removed => false,
            Version::RemovedWithPatch => !ctx.patched("no hold"),
            _ => true,
        };
        if has_hold {
            ctx.run_step("hold", |id| self.notify(id)).await?;
        }
        Ok(())
    }

    async fn pay(&self, ctx: &Context, version: Version) -> rpcnet::Result<()> {
        let name = match version {
            Version::Renamed => "charge card",
            Version::RenamedWithPatch if ctx.patched("card") => "charge card",
            _ => "charge",
        };

        let (cents, amount) = (500, Some(500));
        match version {
            Version::AddedField => self.charge(ctx, name, ChargeWithFee { cents, fee: Some(5) }).await,
            Version::RenamedField => self.charge(ctx, name, ChargeWithAmount { amount }).await,
            Version::RenamedFieldWithAlias => self.charge(ctx, name, ChargeWithAlias { amount }).await,
            _ => self.charge(ctx, name, Charge { cents }).await,
        }
    }

    async fn charge<T>(&self, ctx: &Context, name: &str, value: T) -> rpcnet::Result<()>
    where
        T: Serialize + for<'a> Deserialize<'a> + 'static,
    {
        let charge = |_| async {
            self.0.lock().unwrap().charges += 1;
            value
        };
        ctx.run_infallible_step(name, charge).await?;
        Ok(())
    }

    async fn check(&self, id: Uuid) -> rpcnet::Result<()> {
        self.notify(id).await
    }

    /// Takes the place of a call that succeeds.
    async fn notify(&self, _id: Uuid) -> rpcnet::Result<()> {
        sleep(Duration::from_millis(1)).await;
        Ok(())
    }

    async fn ship(&self) -> rpcnet::Result<()> {
        sleep(Duration::from_millis(1)).await;
        if self.0.lock().unwrap().can_ship { Ok(()) } else { Err("shipping is down".into()) }
    }
}

/// Charges an order on `first`, and deploys the other versions in turn. Only the last one must finish the order.
async fn deploy(first: Version, later: &[Version]) -> rpcnet::Result<()> {
    let (cluster, till) = (TestCluster::new(1), Till::default());
    let store = cluster.store();
    till.0.lock().unwrap().version = first;

    let server = CheckoutServer::new(till.clone());
    let wire = async |settings: AppBuilder| rpcnet::Result::<_>::Ok(settings.bind().await?.service(server));
    cluster.app("checkout").store(&store).start(wire).await?;

    let checkout = CheckoutClient::new(cluster.app("web").connect().await?.client());
    checkout.place(cluster.request_id()).await.unwrap_err();
    till.0.lock().unwrap().can_ship = true;

    for version in later {
        assert_eq!(store.open_requests(), 1, "{first:?}, {later:?}: finished before {version:?}");
        till.0.lock().unwrap().version = *version;
        sleep(Duration::from_secs(90)).await;
    }

    assert_eq!(store.open_requests(), 0, "{first:?}, {later:?}");
    assert_eq!(till.0.lock().unwrap().charges, 1, "{first:?}, {later:?}");
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_open_order_continues_after_a_compatible_change() -> rpcnet::Result<()> {
    deploy(Version::First, &[Version::Appended]).await?;
    deploy(Version::First, &[Version::AddedField]).await
}

#[tokio::test(start_paused = true)]
async fn an_open_order_waits_until_the_change_has_a_patch_or_an_alias() -> rpcnet::Result<()> {
    deploy(Version::First, &[Version::Inserted, Version::InsertedWithPatch]).await?;
    deploy(Version::First, &[Version::Renamed, Version::RenamedWithPatch]).await?;
    deploy(Version::First, &[Version::Removed, Version::RemovedWithPatch]).await?;
    deploy(Version::First, &[Version::RenamedField, Version::RenamedFieldWithAlias]).await
}

#[tokio::test(start_paused = true)]
async fn an_order_of_the_new_code_waits_for_that_code_after_a_rollback() -> rpcnet::Result<()> {
    for new in [
        Version::InsertedWithPatch,
        Version::RenamedWithPatch,
        Version::RemovedWithPatch,
        Version::AddedField,
        Version::RenamedFieldWithAlias,
    ] {
        deploy(new, &[Version::First, new]).await?;
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_second_patch_finishes_the_orders_of_both_versions() -> rpcnet::Result<()> {
    deploy(Version::First, &[Version::InsertionReverted]).await?;
    deploy(Version::InsertedWithPatch, &[Version::InsertionReverted]).await
}
