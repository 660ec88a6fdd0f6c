//! The RpcNet version of the service in the pages "From tarpc" and "From tonic".

use std::time::Duration;

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::overview::{quiet_settings, run_and_connect};

/// The error of a reservation that exceeds the stock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("only {left} left")]
struct InsufficientStock {
    left: u32,
}

// ANCHOR: service
/// The stock of a product.
#[rpc_trait]
trait Stock {
    /// Returns the available pieces.
    #[rpc(read)]
    async fn available(&self) -> rpcnet::Result<u32>;

    /// Reserves pieces and returns the rest. A retry with the same id does not reserve again.
    async fn reserve(&self, request_id: Uuid, pieces: u32) -> Result<u32, InsufficientStock>;

    /// Returns the available pieces now and after each change.
    #[rpc(read)]
    async fn watch(&self) -> rpcnet::Result<Streaming<u32>>;
}
// ANCHOR_END: service

struct StockService {
    pieces: watch::Sender<u32>,
}

impl Stock for StockService {
    async fn available(&self) -> rpcnet::Result<u32> {
        Ok(*self.pieces.borrow())
    }

    async fn reserve(&self, _request_id: Uuid, pieces: u32) -> Result<u32, InsufficientStock> {
        let mut result = Err(InsufficientStock { left: 0 });
        self.pieces.send_if_modified(|left| {
            result = left.checked_sub(pieces).ok_or(InsufficientStock { left: *left });
            result.as_ref().is_ok_and(|rest| std::mem::replace(left, *rest) != *rest)
        });
        result
    }

    // ANCHOR: watch
    async fn watch(&self) -> rpcnet::Result<Streaming<u32>> {
        let mut pieces = self.pieces.subscribe();
        let (sender, stream) = Streaming::channel(16);
        tokio::spawn(async move {
            loop {
                let left = *pieces.borrow_and_update();
                if sender.send(left).await.is_err() {
                    return; // the client has stopped reading
                }
                if pieces.changed().await.is_err() {
                    return sender.finish(); // without `finish`, the client gets an error
                }
            }
        });
        Ok(stream)
    }
    // ANCHOR_END: watch
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn serve(service: StockService) -> rpcnet::Result<()> {
    // ANCHOR: worker
    let app = App::from_env()?.bind().await?;
    app.service(StockServer::new(service)).run().await?;
    // ANCHOR_END: worker
    Ok(())
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn connect() -> rpcnet::Result<StockClient<ResilientClient>> {
    // ANCHOR: caller
    let stock = StockClient::new(App::from_env()?.connect().await?);
    // ANCHOR_END: caller
    Ok(stock)
}

// ANCHOR: client
async fn order(
    stock: &StockClient<ResilientClient>,
    pieces: u32,
) -> Result<String, CallError<InsufficientStock>> {
    let stock = stock.with(CallOptions::new().timeout(Duration::from_secs(2)));
    let id = Uuid::new_v4();
    let mut result = stock.reserve(id, pieces).await;
    if let Err(CallError::OutcomeUnknown(_)) = result {
        // The pieces may be reserved already. With the same id, the server does not reserve them again.
        result = stock.reserve(id, pieces).await;
    }
    match result {
        Ok(left) => Ok(format!("reserved, {left} left")),
        Err(CallError::App(InsufficientStock { left })) => Ok(format!("only {left} left")),
        Err(error) => Err(error),
    }
}
// ANCHOR_END: client

#[tokio::test]
async fn the_migrated_service_reserves_and_reports_stock() -> rpcnet::Result<()> {
    let service = StockServer::new(StockService { pieces: watch::Sender::new(7) });
    let stock = StockClient::new(run_and_connect(quiet_settings().bind().await?.service(service)).await?);

    let mut changes = stock.watch().await?;
    assert_eq!(changes.next().await.transpose()?, Some(7));
    assert_eq!(order(&stock, 5).await?, "reserved, 2 left");
    assert_eq!(order(&stock, 5).await?, "only 2 left");
    assert_eq!(changes.next().await.transpose()?, Some(2));
    assert_eq!(stock.available().await?, 2);
    Ok(())
}
