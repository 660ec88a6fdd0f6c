//! Every form of unary method, called over TCP.

#![deny(warnings, missing_docs, unreachable_pub, missing_debug_implementations)]

use rpcnet::{Service, prelude::*};

/// The result of a calculation does not fit into an `i64`.
#[derive(Debug, PartialEq, serde::Serialize, serde::Deserialize)]
pub struct TooLarge {
    /// The argument of the calculation.
    pub number: i64,
}

/// An alias of `Result`.
pub type ComputeResult<T> = std::result::Result<T, TooLarge>;

/// Calculates numbers.
#[rpc_trait]
pub trait Compute {
    /// With an attribute.
    #[rpc(idempotent)]
    async fn square(&self, number: i64) -> Result<i64, TooLarge>;

    /// With a request id.
    async fn charge(&self, request_id: Uuid, account: String) -> rpcnet::Result<(Uuid, String)>;

    /// With a context between the arguments.
    async fn identify(&self, first: u8, ctx: Context, last: u8) -> rpcnet::Result<(u8, bool, u8)>;

    /// With a context and a request id.
    async fn request_id_matches(
        &self,
        ctx: rpcnet::Context,
        request_id: rpcnet::prelude::Uuid,
    ) -> ComputeResult<bool>;

    /// Returns a future instead of being `async`.
    fn returns_future(&self, number: i64) -> impl Future<Output = ComputeResult<i64>> + Send;

    /// Returns a future without `Send`.
    fn without_send(&self, number: i64) -> impl Future<Output = ComputeResult<i64>>;

    /// With a default body that changes its argument, returns early and uses `?`.
    async fn twice(&self, mut number: i64) -> Result<i64, TooLarge> {
        if number == 0 {
            return Ok(0);
        }
        number += self.square(number).await?;
        Ok(number)
    }

    /// With a default body that returns a future.
    fn identity(&self, number: i64) -> impl Future<Output = ComputeResult<i64>> + Send {
        async move { Ok(number) }
    }

    /// Without arguments and without a value.
    async fn ping(&self) -> ComputeResult<()>;
}

#[derive(Debug)]
struct Calculator;

impl Compute for Calculator {
    async fn square(&self, number: i64) -> Result<i64, TooLarge> {
        number.checked_mul(number).ok_or(TooLarge { number })
    }

    async fn charge(&self, request_id: Uuid, account: String) -> rpcnet::Result<(Uuid, String)> {
        Ok((request_id, account))
    }

    async fn identify(&self, first: u8, ctx: Context, last: u8) -> rpcnet::Result<(u8, bool, u8)> {
        Ok((first, ctx.peer().is_some(), last))
    }

    async fn request_id_matches(&self, ctx: Context, request_id: Uuid) -> ComputeResult<bool> {
        Ok(ctx.request_id() == Some(request_id))
    }

    async fn returns_future(&self, number: i64) -> ComputeResult<i64> {
        Ok(number)
    }

    async fn without_send(&self, number: i64) -> ComputeResult<i64> {
        Ok(number)
    }

    async fn ping(&self) -> ComputeResult<()> {
        Ok(())
    }
}

#[tokio::test]
async fn calls_every_kind_of_method() -> std::result::Result<(), Box<dyn std::error::Error>> {
    let service = ComputeServer::from_arc(std::sync::Arc::new(Calculator));
    assert_eq!(format!("{service:?}"), "ComputeServer { .. }");
    assert_eq!(service.descriptor().docs, "Calculates numbers.");
    let server = Server::builder().service(service.clone()).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let client = ComputeClient::connect(address).await?;

    let id = Uuid::from_u128(7);
    assert_eq!(client.square(3).await?, 9);
    assert!(matches!(client.square(i64::MAX).await, Err(CallError::App(TooLarge { number: i64::MAX }))));
    assert_eq!(client.charge(id, "a".to_owned()).await.map_err(|_| "charge")?, (id, "a".to_owned()));
    assert_eq!(client.identify(1, 2).await.map_err(|_| "identify")?, (1, true, 2));
    assert!(client.request_id_matches(id).await?);
    assert_eq!(client.returns_future(4).await?, 4);
    assert_eq!(client.without_send(5).await?, 5);
    assert_eq!(client.twice(6).await?, 42);
    assert_eq!(client.twice(0).await?, 0);
    assert_eq!(client.identity(8).await?, 8);
    let with_timeout = client.with(CallOptions::new().timeout(std::time::Duration::from_secs(5)));
    with_timeout.clone().ping().await?;
    Ok(())
}

impl std::fmt::Display for TooLarge {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} is too large", self.number)
    }
}

impl std::error::Error for TooLarge {}
