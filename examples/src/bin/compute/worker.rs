//! A worker: serves calls until it is stopped, and then shuts down gracefully.

use std::time::Duration;

use rpcnet::Server;
use rpcnet_http::HttpExt;

use crate::{
    config::{CALLERS, Config},
    service::{ComputeServer, ComputeService},
};

/// A quarter of the memory limit in `deploy/kubernetes.yaml`.
const REQUEST_BYTES_MAX: usize = 128 << 20;

pub(crate) async fn run(config: &Config, stop: impl Future<Output = ()>) -> rpcnet::Result<()> {
    // ANCHOR: worker
    let http = config.bind_http().await?;
    let mut server = Server::builder().service(ComputeServer::new(ComputeService));
    if let Some(security) = &config.security {
        server = server.transport(security.tls()).allow("*", CALLERS);
    }
    let server = server.request_bytes_max(REQUEST_BYTES_MAX).http(&http).bind(&config.rpc_address).await?;
    let node = config.node_builder().tag("role", "compute").advertise(server.local_addr());
    let node = node.http(&http).join().await?;
    println!("http={} rpc={} gossip={}", http.local_addr(), server.local_addr(), node.local_addr());

    let handle = server.handle();
    tokio::spawn(server.serve()); // `/readyz` succeeds from now on
    stop.await; // SIGTERM or Ctrl-C
    let report = node.drain(&handle, config.drain_timeout).await;
    http.shutdown(Duration::from_secs(2)).await; // sends the last responses
    // ANCHOR_END: worker
    println!("stopped: calls_aborted={}", report.calls_aborted);
    Ok(())
}
