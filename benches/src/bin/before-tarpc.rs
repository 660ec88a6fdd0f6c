//! The tarpc version of the service in the page "From tarpc": `cargo run -p rpcnet-bench --features peers --bin before-tarpc`.

use std::{
    error::Error,
    net::SocketAddr,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures::StreamExt;
use serde::{Deserialize, Serialize};
use tarpc::{
    client::{self, RpcError},
    context,
    serde_transport::tcp,
    server::{BaseChannel, Channel},
    tokio_serde::formats::Bincode,
};

/// The error of a reservation that exceeds the stock.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct InsufficientStock {
    left: u32,
}

// ANCHOR: service
/// The stock of a product.
#[tarpc::service]
pub(crate) trait Stock {
    async fn available() -> u32;
    async fn reserve(pieces: u32) -> Result<u32, InsufficientStock>;
}
// ANCHOR_END: service

#[derive(Clone, Default)]
struct StockService {
    pieces: Arc<Mutex<u32>>,
}

impl Stock for StockService {
    async fn available(self, _: context::Context) -> u32 {
        *self.pieces.lock().expect("no code panics while it holds the lock")
    }

    async fn reserve(self, _: context::Context, pieces: u32) -> Result<u32, InsufficientStock> {
        let mut left = self.pieces.lock().expect("no code panics while it holds the lock");
        *left = left.checked_sub(pieces).ok_or(InsufficientStock { left: *left })?;
        Ok(*left)
    }
}

async fn serve(service: StockService) -> Result<SocketAddr, Box<dyn Error>> {
    let mut incoming = tcp::listen("127.0.0.1:0", Bincode::default).await?;
    let address = incoming.local_addr();
    tokio::spawn(async move {
        while let Some(Ok(transport)) = incoming.next().await {
            let requests = BaseChannel::with_defaults(transport).execute(service.clone().serve());
            tokio::spawn(requests.for_each(|request| async {
                tokio::spawn(request);
            }));
        }
    });
    Ok(address)
}

// ANCHOR: client
async fn order(stock: &StockClient, pieces: u32) -> Result<String, RpcError> {
    let mut context = context::current();
    context.deadline = Instant::now() + Duration::from_secs(2);
    match stock.reserve(context, pieces).await {
        Ok(Ok(left)) => Ok(format!("reserved, {left} left")),
        Ok(Err(InsufficientStock { left })) => Ok(format!("only {left} left")),
        // The pieces may be reserved or not. A retry may reserve them twice.
        Err(error) => Err(error),
    }
}
// ANCHOR_END: client

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let service = StockService::default();
    *service.pieces.lock().expect("no code panics while it holds the lock") = 7;
    let address = serve(service).await?;
    let transport = tcp::connect(address, Bincode::default).await?;
    let stock = StockClient::new(client::Config::default(), transport).spawn();
    println!("{} left", stock.available(context::current()).await?);
    println!("{}", order(&stock, 5).await?);
    println!("{}", order(&stock, 5).await?);
    Ok(())
}
