//! The service, with one method of each kind that HTTP clients can call.

use std::time::Duration;

use rpcnet_app::prelude::*;

#[rpc_trait]
pub(crate) trait Compute {
    /// Returns the square of `n`.
    #[rpc(read)]
    async fn square(&self, n: u32) -> rpcnet::Result<u64>;

    /// Returns the squares of the numbers from 1 to `n`.
    #[rpc(read)]
    async fn squares(&self, n: u32) -> rpcnet::Result<Streaming<u64>>;

    /// Returns a new job id. A retry with the same request id returns the same job id.
    async fn create_job(&self, request_id: Uuid) -> rpcnet::Result<Uuid>;

    /// Simulates work that takes `millis` milliseconds and must not run twice.
    async fn run_job(&self, millis: u16) -> rpcnet::Result<()>;
}

pub(crate) struct ComputeService;

impl Compute for ComputeService {
    async fn square(&self, n: u32) -> rpcnet::Result<u64> {
        Ok(u64::from(n).pow(2))
    }

    async fn squares(&self, n: u32) -> rpcnet::Result<Streaming<u64>> {
        Ok(Streaming::iter((1..=u64::from(n)).map(|n| n * n)))
    }

    async fn create_job(&self, _request_id: Uuid) -> rpcnet::Result<Uuid> {
        Ok(Uuid::new_v4())
    }

    async fn run_job(&self, millis: u16) -> rpcnet::Result<()> {
        tokio::time::sleep(Duration::from_millis(millis.into())).await;
        Ok(())
    }
}
