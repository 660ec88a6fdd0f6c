//! An operator's program, which cancels an open order.

use std::future::pending;

use rpcnet::requests::{RequestsClient, StepState};
use rpcnet_app::prelude::*;

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

struct Till;

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid) -> rpcnet::Result<()> {
        ctx.run_infallible_step("charge", async |_| 17).await?;
        Ok(ctx.run_step("ship", |_| pending::<rpcnet::Result<()>>()).await?)
    }
}

async fn wire(settings: AppBuilder) -> rpcnet::Result<App> {
    // ANCHOR: rights
    let app = (settings.bind().await?)
        .service(CheckoutServer::new(Till))
        .allow("*", ["spiffe://prod/clients/*"])
        .allow("rpcnet/feed", ["spiffe://prod/clients/*"]) // the list of workers, for callers
        .allow("rpcnet/*", ["spiffe://prod/clients/ops"]) // reads arguments and errors
        .allow("rpcnet/change_request", ["spiffe://prod/clients/ops"]); // retries and cancels
    // ANCHOR_END: rights
    Ok(app)
}

#[tokio::test(start_paused = true)]
async fn a_cancel_returns_the_step_in_doubt() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let _checkout = cluster.app("checkout").identity("spiffe://prod/workers/checkout").start(wire).await?;
    let app = cluster.app("ops").identity("spiffe://prod/clients/ops").connect().await?;

    let request_id = Uuid::new_v4();
    CheckoutClient::new(app.client()).place(request_id).await.unwrap_err();

    // ANCHOR: client
    let orders = RequestsClient::new(app.client(), "Checkout");
    let order = orders.cancel(request_id).await?;

    let may_have_shipped =
        order.steps.iter().any(|step| step.name == "ship" || step.state == StepState::Unknown);
    // ANCHOR_END: client

    assert!(may_have_shipped);
    Ok(())
}
