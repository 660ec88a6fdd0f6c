//! The example code of the chapter on tracing.

#![expect(dead_code, reason = "it reads the environment, which a test cannot set")]

use rpcnet::layer::TraceLayer;
use rpcnet_app::prelude::*;

async fn bind_with_own_subscriber() -> rpcnet::Result<App> {
    // ANCHOR: trace-layer
    let app = App::from_env()?.with_server(|server| server.layer(TraceLayer::new())).bind().await?;
    // ANCHOR_END: trace-layer
    Ok(app)
}
