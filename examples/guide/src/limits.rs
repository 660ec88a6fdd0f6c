//! The example code of the chapter on limits.

use rpcnet::{Channel, Limits, Reason, prelude::*};

#[rpc_trait]
trait Echo {
    async fn echo(&self, text: String) -> rpcnet::Result<String>;
}

struct EchoService;

impl Echo for EchoService {
    async fn echo(&self, text: String) -> rpcnet::Result<String> {
        Ok(text)
    }
}

#[tokio::test]
async fn a_client_respects_the_limits_of_the_server() -> rpcnet::Result<()> {
    // ANCHOR: set
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let server =
        Server::builder().service(EchoServer::new(EchoService)).limits(limits).bind("127.0.0.1:0").await?;
    // ANCHOR_END: set
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let channel = Channel::connect(address).await?;
    let error = EchoClient::new(channel).echo("x".repeat(2000)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));
    assert!(error.to_string().contains("Limits::message_bytes_max"));
    Ok(())
}
