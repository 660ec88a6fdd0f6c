//! The identities in the certificates of `rpcnet secrets`, and the rules that all components share.
//!
//! Without certificates, the program listens only on the loopback interface, and accepts all local
//! callers.

use rpcnet_app::prelude::*;

pub(crate) const WORKERS: &str = "spiffe://prod/workers/*";
pub(crate) const CLIENTS: &str = "spiffe://prod/clients/*";
const OPERATOR: &str = "spiffe://prod/clients/ops";

/// Opens the ports. Each service adds the rule for its own methods.
pub(crate) async fn bind(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.with_server(|server| server.allow_steps([WORKERS])).bind().await?;

    Ok(app
        .allow("rpcnet/feed", [CLIENTS, WORKERS]) // lists the workers
        .allow("rpcnet/schema", [CLIENTS, WORKERS]) // describes the services
        .allow("rpcnet/*", [OPERATOR, WORKERS]) // reads errors and open orders
        .allow("rpcnet/change_request", [OPERATOR])) // retries and cancels them
}
