//! The example code of the chapter on the life of a call.

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

use crate::overview::{quiet_settings, run_and_connect};

#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the order is not paid")]
struct NotPaid;

#[rpc_trait]
trait Shipping {
    async fn ship(&self, order: u64) -> Result<u64, NotPaid>;
}

struct ShippingService;

impl Shipping for ShippingService {
    async fn ship(&self, order: u64) -> Result<u64, NotPaid> {
        match order {
            1 => Ok(77),
            2 => Err(NotPaid),
            _ => panic!("the label printer has failed"),
        }
    }
}

// ANCHOR: endings
async fn ship(shipping: &ShippingClient<ResilientClient>, order: u64) -> String {
    match shipping.ship(order).await {
        Ok(parcel) => format!("parcel {parcel} is on its way"),
        // The method ran, and returned its own error.
        Err(CallError::App(NotPaid)) => "please pay first".to_owned(),
        // The method has not run, for example because all workers are overloaded.
        Err(error) if error.executed() == Executed::No => "please try again".to_owned(),
        // It has run or may have run: a second call could send a second parcel.
        Err(error) => {
            tracing::error!(%error, order, "check whether the parcel was sent");
            "we are checking your order".to_owned()
        }
    }
}
// ANCHOR_END: endings

// ANCHOR: blocking
#[rpc_trait]
trait Reports {
    #[rpc(read, blocking)] // runs on a thread for blocking work
    fn median(&self, values: Vec<u64>) -> rpcnet::Result<Option<u64>>;
}

struct ReportsService;

impl Reports for ReportsService {
    fn median(&self, mut values: Vec<u64>) -> rpcnet::Result<Option<u64>> {
        values.sort_unstable();
        Ok(values.get(values.len() / 2).copied())
    }
}
// ANCHOR_END: blocking

#[tokio::test]
async fn each_ending_of_a_call_gets_its_own_advice() -> rpcnet::Result<()> {
    let app = quiet_settings().bind().await?.service(ShippingServer::new(ShippingService));
    let client = run_and_connect(app).await?;
    let shipping = ShippingClient::new(client.clone());

    assert_eq!(ship(&shipping, 1).await, "parcel 77 is on its way");
    assert_eq!(ship(&shipping, 2).await, "please pay first");
    assert_eq!(ship(&shipping, 3).await, "we are checking your order");

    let without_workers = client.select("zone=none")?.ready_timeout(std::time::Duration::ZERO);
    assert_eq!(ship(&ShippingClient::new(without_workers), 1).await, "please try again");
    Ok(())
}

#[tokio::test]
async fn a_blocking_method_returns_its_result() -> rpcnet::Result<()> {
    assert_eq!(ReportsClient::in_process(ReportsService).median(vec![9, 1, 4]).await?, Some(4));
    Ok(())
}
