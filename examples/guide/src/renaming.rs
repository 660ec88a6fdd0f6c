//! A new name for a method and its argument.

use rpcnet::InProcessChannel;
use rpcnet_app::prelude::*;

mod old {
    #[rpcnet::rpc_trait]
    pub(super) trait Orders {
        async fn close(&self, id: u64, notify: bool) -> rpcnet::Result<bool>;
    }
}

// ANCHOR: alias
#[rpc_trait]
trait Orders {
    /// Was `close(id, notify)`.
    #[rpc(alias = "close")]
    async fn cancel(&self, id: u64, #[rpc(alias = "notify")] send_mail: bool) -> rpcnet::Result<bool>;
}
// ANCHOR_END: alias

struct Shop;

impl Orders for Shop {
    async fn cancel(&self, _id: u64, send_mail: bool) -> rpcnet::Result<bool> {
        Ok(send_mail)
    }
}

#[tokio::test]
async fn a_new_server_accepts_the_old_names() -> rpcnet::Result<()> {
    let old_client = old::OrdersClient::new(InProcessChannel::new(OrdersServer::new(Shop))?);
    assert!(old_client.close(7, true).await?);
    Ok(())
}
