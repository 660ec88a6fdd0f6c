//! The example code of the chapter on limits.

use rpcnet::{Limits, Reason, prelude::*};

use crate::overview::{quiet_settings, run_and_connect};

#[rpc_trait]
trait Echo {
    #[rpc(read)]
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
    let settings = quiet_settings();
    // ANCHOR: set
    let mut limits = Limits::default();
    limits.message_bytes_max = 64 * 1024;
    let app = settings.with_server(move |server| server.limits(limits)).bind().await?;
    // ANCHOR_END: set
    let echo = EchoClient::new(run_and_connect(app.service(EchoServer::new(EchoService))).await?);

    let error = echo.echo("x".repeat(100_000)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));
    assert!(error.to_string().contains("Limits::message_bytes_max"));
    Ok(())
}
