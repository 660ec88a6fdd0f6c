//! The shared store of a test cluster.

use std::time::Duration;

use rpcnet_app::prelude::*;
use tokio::time::sleep;

#[rpc_trait]
trait Bank {
    /// Returns another receipt in each run.
    async fn pay(&self, request_id: Uuid, cents: u64) -> rpcnet::Result<String>;
}

struct Ledger;

impl Bank for Ledger {
    async fn pay(&self, _request_id: Uuid, cents: u64) -> rpcnet::Result<String> {
        Ok(format!("receipt {} for {cents} cents", Uuid::new_v4()))
    }
}

async fn bank_app(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(BankServer::new(Ledger)))
}

// ANCHOR: outage
#[tokio::test(start_paused = true)]
async fn a_payment_runs_once_despite_an_outage_and_a_crash() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let (store, id) = (cluster.store(), cluster.request_id());
    let old = cluster.app("old").store(&store).start(bank_app).await?;
    let bank = BankClient::new(cluster.app("web").connect().await?.client());
    let receipt = bank.pay(id, 500).await?;

    store.stop();
    assert_eq!(bank.pay(id, 500).await.unwrap_err().reason(), Some(Reason::StoreUnavailable));
    cluster.app("new").store(&store).start(bank_app).await?;
    sleep(Duration::from_secs(5)).await; // the caller learns of the new worker
    old.kill();

    store.start();
    assert_eq!(bank.pay(id, 500).await?, receipt);
    Ok(())
}
// ANCHOR_END: outage
