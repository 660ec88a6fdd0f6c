//! A service that accepts only calls with a token.

use rpcnet::{Code, layer::AuthorizeLayer};
use rpcnet_app::prelude::*;

use super::when_ready;

#[rpc_trait]
trait Orders {
    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u32>;
}

struct OrderService;

impl Orders for OrderService {
    async fn count(&self) -> rpcnet::Result<u32> {
        Ok(3)
    }
}

#[tokio::test]
async fn only_calls_with_a_valid_token_run() -> rpcnet::Result<()> {
    let settings = crate::jobs::settings();

    // ANCHOR: server
    // In production, read them from a file or a secret store.
    let tokens = [("shop", "new-token"), ("shop", "old-token"), ("billing", "other-token")];
    let layer = AuthorizeLayer::bearer(tokens)?;
    let app = settings.with_server(|server| server.layer(layer)).bind().await?;
    // ANCHOR_END: server
    let address = app.server().ok_or("no server")?.local_addr();
    let settings = App::from_vars([("RPCNET_RPC_SEEDS", address.to_string())])?;
    tokio::spawn(app.service(OrdersServer::new(OrderService)).run_until(std::future::pending()));

    let token = "new-token";
    // ANCHOR: client
    let orders = OrdersClient::new(settings.bearer_token(token)?.connect().await?);
    // ANCHOR_END: client
    assert_eq!(when_ready(async || orders.count().await).await, 3);

    let without_token = OrdersClient::connect(address).await?;
    let error = without_token.count().await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Some(Code::Unauthenticated), Executed::No));
    Ok(())
}
