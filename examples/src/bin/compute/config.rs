//! The settings from the environment. Without any variables, the program runs unencrypted on the loopback interface.

use std::{env, time::Duration};

use rpcnet::AppError;
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder, Security};
use rpcnet_http::HttpServer;

/// The identities that may call methods, if there are certificates.
pub(crate) const CALLERS: [&str; 1] = ["spiffe://prod/clients/*"];

pub(crate) struct Config {
    pub(crate) rpc_address: String,
    pub(crate) drain_timeout: Duration,
    pub(crate) security: Option<Security>,
    gossip_address: String,
    http_address: String,
    seeds: String,
    label: String,
    monitoring_token: Option<String>,
}

impl Config {
    pub(crate) fn from_env() -> rpcnet::Result<Self> {
        let var = |name, default: &str| env::var(name).unwrap_or_else(|_| default.to_owned());
        let drain_seconds = var("DRAIN_SECONDS", "20");
        let invalid =
            |_| AppError::msg(format!("DRAIN_SECONDS is `{drain_seconds}`; set it to a whole number"));
        Ok(Self {
            rpc_address: var("RPC_ADDRESS", "127.0.0.1:0"),
            drain_timeout: Duration::from_secs(drain_seconds.parse().map_err(invalid)?),
            security: env::var_os("SECURITY_FILE").map(Security::from_file).transpose()?,
            gossip_address: var("GOSSIP_ADDRESS", "127.0.0.1:0"),
            http_address: var("HTTP_ADDRESS", "127.0.0.1:9090"),
            seeds: var("SEEDS", ""),
            label: var("NODE_LABEL", "compute"),
            monitoring_token: env::var("MONITORING_TOKEN").ok(),
        })
    }

    pub(crate) async fn bind_http(&self) -> rpcnet::Result<HttpServer> {
        // ANCHOR: http
        let mut http = HttpServer::builder();
        if let Some(security) = &self.security {
            http = http.tls(security.tls()).allow_calls(CALLERS)?; // "spiffe://prod/clients/*"
        }
        if let Some(token) = &self.monitoring_token {
            http = http.bearer_tokens([("monitoring", token.trim())])?;
        }
        // ANCHOR_END: http
        Ok(http.bind(&self.http_address).await?)
    }

    pub(crate) fn node_builder(&self) -> ClusterMembershipBuilder {
        let node = ClusterMembership::builder()
            .bind_addr(&self.gossip_address)
            .seeds(self.seeds.split_terminator(','))
            .label(&self.label);
        match &self.security {
            Some(security) => node.security(security),
            None => node,
        }
    }
}
