//! Code that several examples share. The programs are in `src/bin`.

#![cfg(feature = "app")]

pub mod signal;

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tracing_subscriber::EnvFilter;

/// Logs only errors, unless `RUST_LOG` is set. Otherwise `App` would print its logs between the lines of an example.
pub fn log_only_errors() {
    tracing_subscriber::fmt()
        .with_env_filter(EnvFilter::from_default_env())
        .with_writer(std::io::stderr)
        .init();
}

/// A service that shows which worker handles a call, for `remote-registry` and `static-workers`.
#[rpc_trait]
pub trait NodeInfo {
    /// Returns the name of the worker.
    #[rpc(read)]
    async fn name(&self) -> rpcnet::Result<String>;
}

/// The implementation of [`NodeInfo`], with the name of the worker.
#[derive(Debug)]
pub struct NodeInfoService(pub String);

impl NodeInfo for NodeInfoService {
    async fn name(&self) -> rpcnet::Result<String> {
        Ok(self.0.clone())
    }
}

/// Sends `calls` calls, and returns the names of the workers that responded. Returns an error if a call fails.
pub async fn responding_workers(
    client: &NodeInfoClient<ResilientClient>,
    calls: u32,
) -> Result<String, CallError> {
    let mut names = Vec::new();
    for _ in 0..calls {
        names.push(client.name().await?);
    }
    names.sort_unstable();
    names.dedup();
    Ok(names.join(", "))
}
