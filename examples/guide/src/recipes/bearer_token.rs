//! A service that accepts only calls with a token.

use rpcnet::{
    Code,
    layer::{AuthorizeLayer, BearerLayer},
    prelude::*,
};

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
    // ANCHOR: server
    // In production, read them from a file or a secret store.
    let tokens = [("shop", "new-token"), ("shop", "old-token"), ("billing", "other-token")];
    let server = Server::builder()
        .service(OrdersServer::new(OrderService))
        .layer(AuthorizeLayer::bearer(tokens)?)
        .bind("127.0.0.1:0")
        .await?;
    // ANCHOR_END: server
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let token = "new-token";
    // ANCHOR: client
    let channel = Channel::connect(address).await?;
    let orders = OrdersClient::new(channel.clone().layer(BearerLayer::new(token)?));
    // ANCHOR_END: client
    assert_eq!(orders.count().await?, 3);

    let without_token = OrdersClient::new(channel);
    let error = without_token.count().await.unwrap_err();
    assert_eq!((error.code(), error.executed()), (Some(Code::Unauthenticated), Executed::No));
    Ok(())
}
