//! A server for testing clients in other languages: `protocol_peer [path of a Unix socket]`.
//!
//! The server chooses a TCP port and prints its address as the first line. It also serves on the Unix socket if a path is given.
//! The process ends when its standard input is closed, so it cannot outlive its parent.

use clap::Parser;
use rpcnet::{Executed, Reason, Status, prelude::*};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

/// A method for each feature of the protocol.
#[rpc_trait]
trait Peer {
    /// Returns its argument.
    #[rpc(idempotent)]
    async fn echo(&self, text: String) -> Result<String, PeerError>;

    /// Has no arguments and no result.
    async fn no_op(&self) -> Result<(), PeerError>;

    /// Fails with an error of its own type.
    async fn reject(&self, reason: String) -> Result<(), PeerError>;

    /// Returns a number. Fails with an error that has a cause if the text is not a number.
    async fn parse(&self, text: String) -> rpcnet::Result<i64>;

    /// Returns the metadata value with this name and the trace context of the call.
    async fn read_context(
        &self,
        ctx: Context,
        name: String,
    ) -> Result<(Option<String>, Option<String>), PeerError>;

    /// Adds an amount to the account, once per request id, and returns the balance.
    async fn charge(&self, request_id: Uuid, cents: u64) -> Result<u64, PeerError>;

    /// Never returns.
    #[rpc(read)]
    async fn hang(&self) -> Result<(), PeerError>;

    /// Returns when this number of calls to `hang` have started.
    async fn wait_for_hanging(&self, calls: u32) -> Result<(), PeerError>;

    /// Returns when this number of calls to `hang` have been cancelled.
    async fn wait_for_cancelled(&self, calls: u32) -> Result<(), PeerError>;

    /// Panics.
    async fn panic(&self) -> Result<(), PeerError>;

    /// Returns a stream of the numbers from 0 to `end`, exclusive.
    async fn count(&self, end: u64) -> Result<Streaming<u64>, PeerError>;

    /// Returns a stream that is aborted after this number of items.
    async fn count_and_abort(&self, items: u64) -> Result<Streaming<u64>, PeerError>;

    /// Returns the sum of `start` and all streamed numbers.
    async fn sum(&self, start: i64, numbers: Streaming<i64>) -> rpcnet::Result<i64>;

    /// Reads one number, stops reading, and returns the number after a call to `hang` has started.
    async fn first(&self, numbers: Streaming<i64>) -> rpcnet::Result<Option<i64>>;

    /// Returns each line in upper case as soon as it arrives.
    async fn uppercase(&self, lines: Streaming<String>) -> Result<Streaming<String>, PeerError>;

    /// Starts the graceful shutdown of the server.
    async fn shut_down(&self) -> Result<(), PeerError>;
}

/// The error of [`Peer::reject`].
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
enum PeerError {
    #[error("rejected: {reason}")]
    Rejected { reason: String },
}

#[derive(Clone, Default)]
struct PeerHandler {
    hanging_calls: watch::Sender<u32>,
    cancelled_calls: watch::Sender<u32>,
    balance: watch::Sender<u64>,
    shutdown: watch::Sender<bool>,
}

/// Counts a call as cancelled when it is dropped.
struct CancellationGuard(watch::Sender<u32>);

impl Drop for CancellationGuard {
    fn drop(&mut self) {
        self.0.send_modify(|calls| *calls += 1);
    }
}

async fn wait_for_count(count: &watch::Sender<u32>, calls: u32) {
    // `wait_for` only fails if the sender is dropped, which is borrowed here.
    let _ = count.subscribe().wait_for(|count| *count >= calls).await;
}

impl Peer for PeerHandler {
    async fn echo(&self, text: String) -> Result<String, PeerError> {
        Ok(text)
    }

    async fn no_op(&self) -> Result<(), PeerError> {
        Ok(())
    }

    async fn reject(&self, reason: String) -> Result<(), PeerError> {
        Err(PeerError::Rejected { reason })
    }

    async fn parse(&self, text: String) -> rpcnet::Result<i64> {
        Ok(text.parse()?)
    }

    async fn read_context(
        &self,
        ctx: Context,
        name: String,
    ) -> Result<(Option<String>, Option<String>), PeerError> {
        let value = ctx.metadata().get(&name).map(str::to_owned);
        Ok((value, ctx.trace().map(|trace| trace.to_string())))
    }

    async fn charge(&self, _request_id: Uuid, cents: u64) -> Result<u64, PeerError> {
        self.balance.send_modify(|balance| *balance += cents);
        Ok(*self.balance.borrow())
    }

    async fn hang(&self) -> Result<(), PeerError> {
        let _guard = CancellationGuard(self.cancelled_calls.clone());
        self.hanging_calls.send_modify(|calls| *calls += 1);
        std::future::pending().await
    }

    async fn wait_for_hanging(&self, calls: u32) -> Result<(), PeerError> {
        wait_for_count(&self.hanging_calls, calls).await;
        Ok(())
    }

    async fn wait_for_cancelled(&self, calls: u32) -> Result<(), PeerError> {
        wait_for_count(&self.cancelled_calls, calls).await;
        Ok(())
    }

    async fn panic(&self) -> Result<(), PeerError> {
        panic!("requested by the client")
    }

    async fn count(&self, end: u64) -> Result<Streaming<u64>, PeerError> {
        Ok(Streaming::iter(0..end))
    }

    async fn count_and_abort(&self, items: u64) -> Result<Streaming<u64>, PeerError> {
        let abort = || Status::new(Reason::StreamAborted, Executed::Yes, "requested by the client");
        Ok(Streaming::iter(0..).try_map(move |number| if number < items { Ok(number) } else { Err(abort()) }))
    }

    async fn sum(&self, start: i64, mut numbers: Streaming<i64>) -> rpcnet::Result<i64> {
        let mut sum = start;
        while let Some(number) = numbers.next().await {
            sum += number?;
        }
        Ok(sum)
    }

    async fn first(&self, mut numbers: Streaming<i64>) -> rpcnet::Result<Option<i64>> {
        let first = numbers.next().await.transpose()?;
        drop(numbers);
        wait_for_count(&self.hanging_calls, 1).await;
        Ok(first)
    }

    async fn uppercase(&self, lines: Streaming<String>) -> Result<Streaming<String>, PeerError> {
        Ok(lines.try_map(|line| Ok(line.to_uppercase())))
    }

    async fn shut_down(&self) -> Result<(), PeerError> {
        self.shutdown.send_replace(true);
        Ok(())
    }
}

/// Starts a server that runs until [`Peer::shut_down`] is called, and returns its address.
async fn serve(handler: &PeerHandler, address: &str) -> rpcnet::Result<String> {
    let server =
        Server::builder().cache_limits(rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300)));
    let server = server.service(PeerServer::new(handler.clone())).bind(address).await?;
    let address = server.local_addr().to_string();
    let mut shutdown = handler.shutdown.subscribe();
    tokio::spawn(server.serve_with_shutdown(async move {
        let _ = shutdown.wait_for(|is_requested| *is_requested).await;
    }));
    Ok(address)
}

/// A server for testing clients in other languages.
#[derive(Parser)]
struct Args {
    /// The path of a Unix socket on which to serve too
    socket: Option<String>,
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let handler = PeerHandler::default();
    if let Some(path) = Args::parse().socket {
        serve(&handler, &format!("unix:{path}")).await?;
    }
    println!("{}", serve(&handler, "127.0.0.1:0").await?);
    tokio::io::copy(&mut tokio::io::stdin(), &mut tokio::io::sink()).await?;
    Ok(())
}
