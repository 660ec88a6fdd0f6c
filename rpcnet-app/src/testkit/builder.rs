//! The settings of an app in a test cluster.

use std::{fmt, sync::Arc};

use rpcnet::{AppError, Identity, workspace::task};
use rpcnet_cluster::{
    ResilientClient,
    testkit::{AppHost, TestStore},
};

use super::{TestApp, logs};
use crate::{App, AppBuilder, StartError};

/// The variables that only a real network can serve.
const NETWORK_VARIABLES: [&str; 5] = [
    "RPCNET_GOSSIP_ADDRESS",
    "RPCNET_RPC_ADDRESS",
    "RPCNET_HTTP_ADDRESS",
    "RPCNET_REACHABLE_AT",
    "RPCNET_SECURITY",
];

/// Settings of a [`TestApp`], created by [`TestClusterExt::app`](super::TestClusterExt::app).
///
/// The methods that start the app panic if another one with its label is running.
#[derive(Debug)]
#[non_exhaustive]
#[must_use = "nothing starts before `start`, `spawn` or `connect`"]
pub struct TestAppBuilder {
    host: AppHost,
    vars: Vec<(String, String)>,
    identity: Option<Identity>,
    store: Option<TestStore>,
}

impl TestAppBuilder {
    pub(super) fn new(host: AppHost) -> Self {
        Self { host, vars: Vec::new(), identity: None, store: None }
    }

    /// Sets one of the [variables](App::from_env). The app does not read those of the test's process.
    ///
    /// By default, the seeds are the members that run at the start of the app. The app's own addresses and `RPCNET_SECURITY` cannot
    /// be set.
    pub fn var(mut self, name: &str, value: impl fmt::Display) -> Self {
        self.vars.push((name.to_owned(), value.to_string()));
        self
    }

    /// Sets the identity that the app's certificate would have, such as `spiffe://prod/workers/orders`. Default: none.
    ///
    /// A worker needs one for [access rules](App::allow). As with mutual TLS, it then rejects clients without an identity.
    pub fn identity(mut self, identity: &str) -> Self {
        self.identity = Some(Identity::new(identity));
        self
    }

    /// Keeps the records of the app's keyed calls in a shared store, such as [`TestCluster::store`](super::TestCluster::store). It takes the
    /// place of `RPCNET_STORE`.
    pub fn store(mut self, store: &TestStore) -> Self {
        self.store = Some(store.connect(&self.host.cluster, &self.host.label));
        self
    }

    /// Runs the app that `wire` returns, and waits until it is [ready](TestApp::ready).
    ///
    /// # Errors
    ///
    /// See [`spawn`](Self::spawn) and [`TestApp::ready`].
    pub async fn start<F, E>(self, wire: impl FnOnce(AppBuilder) -> F) -> rpcnet::Result<TestApp>
    where
        F: Future<Output = Result<App, E>> + Send + 'static,
        E: fmt::Display,
    {
        let app = self.spawn(wire)?;
        app.ready().await?;
        Ok(app)
    }

    /// Like [`start`](Self::start), but returns at once, while the app is starting.
    ///
    /// # Errors
    ///
    /// Returns an error if a variable is invalid.
    pub fn spawn<F, E>(self, wire: impl FnOnce(AppBuilder) -> F) -> rpcnet::Result<TestApp>
    where
        F: Future<Output = Result<App, E>> + Send + 'static,
        E: fmt::Display,
    {
        let settings = self.settings(false)?;
        self.host.handle_start(Some(Arc::clone(&settings.node)));
        let app = TestApp::new(self.host, Arc::clone(&settings.node), Arc::clone(&settings.client));

        let wiring = wire(settings);
        app.spawn(Box::pin(async { wiring.await.map_err(|error| error.to_string()) }));
        Ok(app)
    }

    /// Starts a caller with [`AppBuilder::connect`]. [`TestApp::client`] returns its client.
    ///
    /// # Errors
    ///
    /// Returns an error if a variable is invalid, or if no worker provides the list of workers.
    pub async fn connect(self) -> rpcnet::Result<TestApp> {
        let has_addresses =
            ["RPCNET_SEEDS", "RPCNET_RPC_SEEDS", "RPCNET_WORKERS"].iter().any(|name| self.has_var(name));
        if !has_addresses && self.host.seeds(true).is_empty() {
            return Err(AppError::msg("no worker with gossip runs in the test cluster; start one first"));
        }

        self.connect_with(AppBuilder::connect).await
    }

    /// Like [`connect`](Self::connect), with the function in which your program creates its client.
    ///
    /// # Errors
    ///
    /// Returns an error if a variable is invalid, or if `wire` fails.
    pub async fn connect_with<F, E>(self, wire: impl FnOnce(AppBuilder) -> F) -> rpcnet::Result<TestApp>
    where
        F: Future<Output = Result<ResilientClient, E>>,
        E: fmt::Display,
    {
        let wiring = Box::pin(wire(self.settings(true)?));
        let wiring = task::with_label(self.host.label.as_str().into(), wiring);
        let client = wiring.await.map_err(|error| AppError::msg(error.to_string()))?;

        self.host.handle_start(None);
        Ok(TestApp::new(self.host, Arc::default(), Arc::new(client.into())))
    }

    fn settings(&self, is_caller: bool) -> Result<AppBuilder, StartError> {
        if let Some(name) = NETWORK_VARIABLES.into_iter().find(|name| self.has_var(name)) {
            let problem = "a test cluster sets the addresses itself, and has `identity` in place of certificates; remove it";
            return Err(StartError::Variable { name, problem: problem.to_owned() });
        }
        logs::install(self.host.cluster_created_at());

        let seeds = if self.has_var("RPCNET_WORKERS") { Vec::new() } else { self.host.seeds(is_caller) };
        let defaults = [
            ("RPCNET_LABEL", self.host.label.clone()),
            ("RPCNET_GOSSIP_ADDRESS", self.host.gossip_addr().to_string()),
            ("RPCNET_RPC_ADDRESS", self.host.rpc_addr().to_string()),
            ("RPCNET_SEEDS", Vec::from_iter(seeds.iter().map(ToString::to_string)).join(",")),
        ];
        let vars = self.vars.iter().map(|(name, value)| (name.as_str(), value.clone()));
        let vars = vars.filter(|(name, _)| self.store.is_none() || *name != "RPCNET_STORE");

        let mut settings = App::from_vars(defaults.into_iter().chain(vars))?;
        settings.is_simulated = true;
        if let Some(store) = self.store.clone() {
            settings = settings.with_server(|server| server.store(store));
        }
        Ok(self.use_memory_network(settings))
    }

    fn use_memory_network(&self, mut settings: AppBuilder) -> AppBuilder {
        let host = self.host.clone();
        let for_gossip = host.cluster.network().host(host.ip);
        let for_calls = for_gossip.clone().with_identity(self.identity.clone());
        let for_server = for_calls.clone();

        // The variable would also add a readiness check.
        if !self.has_var("RPCNET_NODE_ID") {
            settings = settings.with_node(move |node| node.node_id(host.node_id));
        }
        settings
            .with_server(|server| server.transport(for_server))
            .with_node(move |node| host.set_start_time(node).memory_host(for_gossip).transport(for_calls))
    }

    fn has_var(&self, name: &str) -> bool {
        self.vars.iter().rfind(|(other, _)| other == name).is_some_and(|(_, value)| !value.is_empty())
    }
}
