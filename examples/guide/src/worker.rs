//! The settings of an app in code.

use rpcnet_app::{cluster::LoadBalancing, prelude::*};

#[expect(dead_code, reason = "it reads the environment")]
async fn start() -> rpcnet::Result<App> {
    // ANCHOR: hooks
    let app = App::from_env()?
        .tag("role", "shop")
        .balancing(LoadBalancing::LeastConnections) // for the calls that this worker makes
        .with_server(|server| server.connections_max(1000))
        .with_node(|node| node.capacity(64))
        .with_http(|http| http.allow_origins(["https://shop.example"])) // returns a `Result`
        .bind()
        .await?;
    // ANCHOR_END: hooks
    Ok(app)
}
