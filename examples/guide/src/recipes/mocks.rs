//! Tests a service with a fake and with a mock of the service that it calls.

use mockall::predicate::eq;
use rpcnet::InProcessChannel;
use rpcnet_app::prelude::*;

use super::shop::{Desk, Inventory, InventoryClient, InventoryServer, Orders};

// ANCHOR: fake
fn desk_with(inventory: impl Inventory) -> rpcnet::Result<Desk> {
    let channel = InProcessChannel::new(InventoryServer::new(inventory))?;
    Ok(Desk { inventory: InventoryClient::new(AnyChannel::new(channel)) })
}

struct SoldOut;

impl Inventory for SoldOut {
    async fn count(&self, _product: String) -> rpcnet::Result<u32> {
        Ok(0)
    }
}

#[tokio::test]
async fn rejects_a_product_that_is_sold_out() -> rpcnet::Result<()> {
    assert!(!desk_with(SoldOut)?.can_order("lamp".into(), 1).await?);
    Ok(())
}
// ANCHOR_END: fake

// ANCHOR: mockall
mockall::mock! {
    Stock {}
    impl Inventory for Stock {
        async fn count(&self, product: String) -> rpcnet::Result<u32>;
    }
}

#[tokio::test]
async fn asks_the_inventory_once() -> rpcnet::Result<()> {
    let mut stock = MockStock::new();
    stock.expect_count().with(eq("lamp".to_owned())).once().returning(|_| Ok(5));

    assert!(desk_with(stock)?.can_order("lamp".into(), 5).await?);
    Ok(())
}
// ANCHOR_END: mockall

// ANCHOR: failure
#[derive(Clone)]
pub(super) struct Overloaded;

impl rpcnet::CallInvoker for Overloaded {
    async fn invoke(&self, _: rpcnet::Request) -> Result<rpcnet::Response, rpcnet::Status> {
        Err(rpcnet::Status::new(rpcnet::Reason::Overloaded, Executed::No, "too many calls"))
    }
}
// ANCHOR_END: failure

#[tokio::test]
async fn passes_on_the_failure_of_the_inventory() {
    let desk = Desk { inventory: InventoryClient::new(AnyChannel::new(Overloaded)) };

    let error = desk.can_order("lamp".into(), 1).await.unwrap_err();
    assert!(error.to_string().contains("too many calls"), "{error}");
}
