//! The service of the book's tutorial. The book includes the sections between the `ANCHOR` comments.

// ANCHOR: service
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

pub mod worker;

/// Arithmetic, computed by a worker.
#[rpc_trait]
pub trait Compute {
    /// Returns the square of a number. It changes nothing, so the client may retry it on any worker.
    #[rpc(read)]
    async fn square(&self, n: i64) -> Result<Squared, ComputeError>;

    /// Adds a number to a running total, and returns the total. The server recognizes retries by their request id and
    /// does not add the number again.
    async fn add(&self, request_id: Uuid, n: i64) -> Result<i64, ComputeError>;
}

/// A square, with the worker that computed it.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Squared {
    /// The square.
    pub value: i64,
    /// The name of the worker.
    pub worker: String,
}

/// The errors of a computation.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ComputeError {
    /// The result does not fit into an `i64`.
    #[error("the result does not fit into 64 bits")]
    Overflow,
}
// ANCHOR_END: service
