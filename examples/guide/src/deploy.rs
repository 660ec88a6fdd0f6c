//! The example code of the chapters on deployment and tracing.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

use rpcnet::layer::TraceLayer;
use rpcnet_app::App;

async fn bind_on_a_host() -> rpcnet::Result<App> {
    // ANCHOR: host
    let app = App::from_env()?
        .with_node(|node| node.state_file("/var/lib/compute/node"))
        .with_server(|server| server.request_bytes_max(128 << 20)) // for 512 MiB of memory
        .bind()
        .await?;
    // ANCHOR_END: host
    Ok(app)
}

async fn bind_with_own_subscriber() -> rpcnet::Result<App> {
    // ANCHOR: trace-layer
    let app = App::from_env()?.with_server(|server| server.layer(TraceLayer::new())).bind().await?;
    // ANCHOR_END: trace-layer
    Ok(app)
}
