//! The forms that compile, for lines that new users often write differently.

use anyhow::anyhow;
use rpcnet_app::prelude::*;

#[rpc_trait]
trait Orders {
    #[rpc(read)]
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

#[rpc_trait]
trait Bank {
    async fn pay(&self, request_id: Uuid, cents: u64) -> Result<u64, String>;
}

struct Ledger;

impl Bank for Ledger {
    async fn pay(&self, _request_id: Uuid, cents: u64) -> Result<u64, String> {
        if cents > 100 { Err("declined".to_owned()) } else { Ok(cents) }
    }
}

#[rpc_trait]
trait Checkout {
    #[rpc(durable)]
    async fn place(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<u64, String>;
}

struct Till {
    bank: BankClient<AnyChannel>,
}

impl Checkout for Till {
    async fn place(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<u64, String> {
        let options = CallOptions::new().priority(rpcnet::Priority::High);

        // ANCHOR: options
        let bank = self.bank.with(options); // outside of the closure
        let result = ctx.run_step("pay", |id| bank.pay(id, cents)).await;
        // ANCHOR_END: options

        // ANCHOR: string
        let receipt = result.map_err(|error| error.to_string())?;
        // ANCHOR_END: string
        Ok(receipt)
    }
}

#[tokio::test]
async fn a_step_with_options_returns_its_error_as_a_string() -> rpcnet::Result<()> {
    let bank = AnyChannel::new(rpcnet::InProcessChannel::new(BankServer::new(Ledger))?);
    let checkout = CheckoutClient::in_process(Till { bank: BankClient::new(bank) });

    assert_eq!(checkout.place(Uuid::new_v4(), 5).await.ok(), Some(5));

    // Without `final_error`, the request stays open.
    let error = checkout.place(Uuid::new_v4(), 500).await.unwrap_err();
    assert_eq!(error.reason(), Some(rpcnet::Reason::StepIncomplete));
    assert!(error.to_string().contains("declined"), "{error}");
    Ok(())
}
