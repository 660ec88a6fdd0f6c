//! The return types of methods, and the errors that the client gets.

use rpcnet::{Executed, prelude::*};
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum ShopError {
    #[error("unknown item: {0}")]
    UnknownItem(String),
}

/// An alias for the `Result` of this module.
type ShopResult<T> = Result<T, ShopError>;

#[rpc_trait]
trait Shop {
    /// A specific error type, which the client can match.
    #[rpc(read)]
    async fn price(&self, item: String) -> Result<u64, ShopError>;

    /// An alias of `Result`.
    #[rpc(read)]
    async fn stock(&self, item: String) -> ShopResult<u32>;

    /// Any error as text: `rpcnet::Result<T>` is `Result<T, AppError>`.
    async fn order(&self, line: String) -> rpcnet::Result<u32>;
}

struct ShopService;

impl Shop for ShopService {
    async fn price(&self, item: String) -> Result<u64, ShopError> {
        if item == "bread" { Ok(450) } else { Err(ShopError::UnknownItem(item)) }
    }

    async fn stock(&self, item: String) -> ShopResult<u32> {
        self.price(item).await.map(|_| 12)
    }

    async fn order(&self, line: String) -> rpcnet::Result<u32> {
        let (count, item) =
            line.split_once(' ').ok_or_else(|| AppError::msg("expected an order such as `2 bread`"))?;
        self.price(item.to_owned()).await?;
        Ok(count.parse()?)
    }
}

#[tokio::test]
async fn the_client_gets_the_error_of_the_method() {
    let shop = ShopClient::in_process(ShopService);

    let error = shop.stock("tea".into()).await.unwrap_err();
    assert!(matches!(error, CallError::App(ShopError::UnknownItem(item)) if item == "tea"));

    let error = shop.order("two bread".into()).await.unwrap_err();
    assert_eq!(error.to_string(), "invalid digit found in string");

    let error = shop.order("2 tea".into()).await.unwrap_err();
    assert_eq!((error.to_string(), error.executed()), ("unknown item: tea".into(), Executed::Yes));
}
