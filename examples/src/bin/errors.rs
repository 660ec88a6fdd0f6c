//! The errors of a call: an error of the method, a panic, a lost connection and an unreachable server.

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};

#[rpc_trait]
trait Shop {
    /// Returns a specific error type, which the client can match.
    async fn order(&self, article: String, pieces: u32) -> Result<u32, OrderError>;

    /// Converts any error with `?`. The client gets its message.
    #[rpc(read)]
    async fn parse(&self, pieces: String) -> rpcnet::Result<u32>;

    /// Panics.
    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u32>;

    /// Never returns.
    async fn wait(&self) -> rpcnet::Result<()>;
}

/// Sent to the client as a value, not as text.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
enum OrderError {
    #[error("only {left} left")]
    SoldOut { left: u32 },
    #[error("unknown article: {0}")]
    Unknown(String),
}

struct ShopService {
    /// Notifies `main` that `wait` is running.
    wait_started: tokio::sync::mpsc::UnboundedSender<()>,
}

impl Shop for ShopService {
    async fn order(&self, article: String, pieces: u32) -> Result<u32, OrderError> {
        match (article.as_str(), pieces) {
            ("bolt", 0..=3) => Ok(pieces),
            ("bolt", _) => Err(OrderError::SoldOut { left: 3 }),
            _ => Err(OrderError::Unknown(article)),
        }
    }

    async fn parse(&self, pieces: String) -> rpcnet::Result<u32> {
        Ok(pieces.parse()?)
    }

    async fn count(&self) -> rpcnet::Result<u32> {
        let shelf: [u32; 0] = [];
        Ok(shelf[shelf.len()])
    }

    async fn wait(&self) -> rpcnet::Result<()> {
        self.wait_started.send(())?;
        std::future::pending().await
    }
}

/// Describes whether the method ran, and whether a retry is safe.
fn describe_outcome<T, E: std::fmt::Display>(result: Result<T, CallError<E>>) -> String {
    match result {
        Ok(_) => "succeeded".to_owned(),
        Err(CallError::App(error)) => format!("the method returned an error: {error}"),
        Err(CallError::Status(status)) => match status.executed() {
            Executed::No => format!("the method did not run ({}): a retry is safe", status.code()),
            _ => format!("the method ran, but returned no response ({})", status.code()),
        },
        Err(CallError::OutcomeUnknown(status)) => {
            format!("the method may have run ({}): retry only if it is idempotent", status.code())
        }
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    // The server runs in this process: without this, the panic of `count` would appear in the output.
    std::panic::set_hook(Box::new(|_| {}));
    let (wait_started, mut started_waits) = tokio::sync::mpsc::unbounded_channel();
    let server =
        Server::builder().service(ShopServer::new(ShopService { wait_started })).bind("127.0.0.1:0").await?;
    let addr = server.local_addr();
    let server_task = tokio::spawn(server.serve());
    let shop = ShopClient::connect(addr).await?;

    match shop.order("bolt".into(), 5).await {
        Err(CallError::App(OrderError::SoldOut { left })) => {
            println!("5 bolts: only {left} left, ordered {}", shop.order("bolt".into(), left).await?);
        }
        other => println!("5 bolts: {}", describe_outcome(other)),
    }
    println!("1 nut: {}", describe_outcome(shop.order("nut".into(), 1).await));
    println!("invalid number: {}", describe_outcome(shop.parse("five".into()).await));
    println!("panic: {}", describe_outcome(shop.count().await));

    // The server stops while it runs a call.
    let call = tokio::spawn({
        let shop = shop.clone();
        async move { shop.wait().await }
    });
    started_waits.recv().await;
    server_task.abort();
    let _ = server_task.await; // the port is closed afterwards
    println!("server stops during the call: {}", describe_outcome(call.await?));
    println!("server is unreachable: {}", describe_outcome(shop.count().await));
    Ok(())
}
