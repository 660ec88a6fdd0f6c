//! Selects the implementation of a service at run time.

use rpcnet::InProcessChannel;
use rpcnet_app::prelude::*;

use super::shop::{InventoryClient, InventoryServer, Warehouse};

// ANCHOR: select
/// Returns a client for the server at `address`, or for an implementation in this process.
fn inventory(address: Option<&str>) -> rpcnet::Result<InventoryClient<AnyChannel>> {
    let channel = match address {
        Some(address) => AnyChannel::new(Channel::builder(address).connect_lazy()),
        None => AnyChannel::new(InProcessChannel::new(InventoryServer::new(Warehouse(100)))?),
    };
    Ok(InventoryClient::new(channel))
}
// ANCHOR_END: select

#[tokio::test]
async fn one_list_holds_a_remote_and_a_local_service() -> rpcnet::Result<()> {
    let server = Server::builder().service(InventoryServer::new(Warehouse(3))).bind("127.0.0.1:0").await?;
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve());

    let mut total = 0;
    for client in [inventory(Some(&address))?, inventory(None)?] {
        total += client.count("lamp".into()).await?;
    }
    assert_eq!(total, 103);
    Ok(())
}
