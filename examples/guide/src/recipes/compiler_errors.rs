//! The forms that compile, for lines that new users often write differently.

use anyhow::anyhow;
use rpcnet::{Reason, Status, prelude::*};
use rpcnet_app::App;

#[rpc_trait]
trait Orders {
    async fn count(&self) -> rpcnet::Result<u32>;
}

struct Desk(OrdersClient<AnyChannel>);

impl Orders for Desk {
    async fn count(&self) -> rpcnet::Result<u32> {
        Ok(self.0.count().await?)
    }
}

#[tokio::test]
async fn an_app_without_variables_passes_its_channel_to_a_service() -> anyhow::Result<()> {
    // ANCHOR: app
    let app = App::from_vars([("", ""); 0])?.bind().await?; // no variables: `[]` alone has no type
    let desk = Desk(OrdersClient::new(app.channel())); // on its own line, because `service` moves `app`
    let app = app.service(OrdersServer::new(desk));
    // ANCHOR_END: app

    assert!(app.server().is_some());
    Ok(())
}

#[test]
fn anyhow_gets_the_message_and_the_causes() {
    // ANCHOR: anyhow
    fn double(count: rpcnet::Result<u32>) -> anyhow::Result<u32> {
        Ok(2 * count.map_err(|error| anyhow!("{error:?}"))?)
    }
    // ANCHOR_END: anyhow

    let error = anyhow!("the disk is full").context("cannot count");
    assert_eq!(double(Err(error.into())).unwrap_err().to_string(), "cannot count: the disk is full");
}

#[tokio::test]
async fn a_stream_fails_with_any_error() {
    let (sender, mut items) = Streaming::<u32>::channel(1);
    let error = std::io::Error::other("the disk is full");

    // ANCHOR: fail
    sender.fail(Status::new(Reason::StreamAborted, Executed::Yes, error.to_string()));
    // ANCHOR_END: fail

    assert_eq!(items.next().await.unwrap().unwrap_err().message(), "the disk is full");
}
