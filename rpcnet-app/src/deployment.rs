//! The settings without which a deployed app does not start.

use std::sync::Arc;

use rpcnet::{
    BindError, MissingSettings, ServerBuilder,
    store::RecordStore,
    workspace::{MissingSetting, NotLoopback, missing_cluster_name, missing_ownership},
};
use rpcnet_cluster::{ClusterMembershipBuilder, JoinError};
use rpcnet_http::HttpError;

use crate::error::StartError;

/// The settings that an app must have before it joins a cluster or calls one.
pub(crate) struct StartCheck {
    cluster_name: Option<String>,
    store: Option<Arc<dyn RecordStore>>,
    /// The lines that the app needs in development too.
    always: Vec<MissingSetting>,
    /// The lines that keyed methods would need. Only `App::run` has the methods, so these never cause a refusal here. They complete its
    /// list, so that the next start succeeds.
    for_keyed_methods: Vec<MissingSetting>,
}

impl StartCheck {
    pub(crate) fn new(node: &ClusterMembershipBuilder) -> Self {
        let cluster_name = node.stated_cluster_name().map(str::to_owned);
        Self { cluster_name, store: None, always: Vec::new(), for_keyed_methods: Vec::new() }
    }

    pub(crate) fn add(&mut self, missing: Vec<MissingSetting>) {
        self.always.extend(missing);
    }

    pub(crate) fn add_server(&mut self, server: &ServerBuilder) {
        self.store = server.configured_store();
        self.add(server.missing_for_layers());
        self.for_keyed_methods = server.missing_store();
    }

    /// Returns all missing lines as an error.
    pub(crate) async fn check(&self, is_deployed: bool) -> Result<(), StartError> {
        let ownership = match &self.store {
            Some(store) => missing_ownership(&**store, self.cluster_name.as_deref(), is_deployed).await,
            None => Ok(None),
        };
        self.check_with(ownership.map_err(StartError::Store)?, is_deployed)
    }

    /// Like [`check`](Self::check), for an app without a store.
    pub(crate) fn check_name(&self, is_deployed: bool) -> Result<(), StartError> {
        self.check_with(None, is_deployed)
    }

    /// Replaces the error of a port that needs encryption by the list of all missing lines.
    pub(crate) fn explain(&self, error: impl Into<StartError>) -> StartError {
        let error = error.into();
        let Some(security) = missing_security(&error) else { return error };
        self.check_with(Some(security), true).err().unwrap_or(error)
    }

    fn check_with(&self, further: Option<MissingSetting>, is_deployed: bool) -> Result<(), StartError> {
        let mut missing = Vec::from_iter(further);

        if is_deployed && self.cluster_name.is_none() {
            missing.push(missing_cluster_name("RPCNET_CLUSTER=NAME"));
        }
        missing.extend_from_slice(&self.always);
        if is_deployed && !missing.is_empty() {
            missing.extend_from_slice(&self.for_keyed_methods);
        }
        Ok(MissingSettings::check(missing)?)
    }
}

/// Returns the line that avoids `error`, if a port would have been open to other hosts without encryption.
fn missing_security(error: &StartError) -> Option<MissingSetting> {
    let address = match error {
        StartError::Server(BindError::Listen { address, cause })
        | StartError::Http(HttpError::Listen { address, cause })
            if NotLoopback::is_cause_of(cause) =>
        {
            address.to_string()
        }
        StartError::Node(JoinError::PlaintextNotAllowed { addr }) => addr.to_string(),
        _ => return None,
    };

    let reason = format!(
        "Other hosts can reach {address}, so it needs encryption. The command `rpcnet secrets` creates this file. If the network is \
         trusted, set `RPCNET_ALLOW_PLAINTEXT=true` instead."
    );
    Some(MissingSetting::new("RPCNET_SECURITY=FILE", reason))
}
