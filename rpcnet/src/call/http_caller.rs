//! The HTTP client for which a node sends a keyed or routed call.
//!
//! It travels as metadata, and counts only with a mark in the head of the call. A handler can copy the input of any client into the
//! metadata of a call that has the identity of its server. No handler can pass the mark on.

use std::sync::Arc;

use super::CallOptions;
use crate::{base::InvalidMetadata, transport::Identity, wire::CallHead};

/// The HTTP client for which a node sends a call. The server verifies it, and finds the same record on each route.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HttpCaller {
    /// The identity that the HTTP port has authenticated.
    pub identity: Option<Identity>,
    /// The kind of node that has received the HTTP request.
    pub route: KeyRoute,
}

/// The kind of node that passes an HTTP request with an idempotency key on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum KeyRoute {
    /// A node that serves the method. The call has the permissions of the HTTP client.
    Worker,
    /// A node that forwards the method. The call has the permissions of the node.
    Gateway,
    /// A gateway that has replaced the metadata `authorization` by its own.
    GatewayWithToken,
}

impl KeyRoute {
    const ALL: [Self; 3] = [Self::Worker, Self::Gateway, Self::GatewayWithToken];

    fn name(self) -> &'static str {
        match self {
            Self::Worker => "worker",
            Self::Gateway => "gateway",
            Self::GatewayWithToken => "gateway-with-token",
        }
    }
}

impl HttpCaller {
    /// The HTTP port drops headers with the prefix `proxy-`, so an HTTP client cannot set this metadata.
    pub const METADATA_NAME: &str = "proxy-rpcnet-caller";

    /// Adds the caller to the metadata of a call, and marks the head of the call.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata has no room for it.
    pub fn add_to(&self, options: CallOptions) -> Result<CallOptions, InvalidMetadata> {
        let value = match &self.identity {
            Some(identity) => format!("{} {identity}", self.route.name()),
            None => self.route.name().to_owned(),
        };

        let metadata = options.get_metadata().cloned().unwrap_or_default();
        let metadata = metadata.with(Self::METADATA_NAME, &value)?;
        Ok(options.metadata(metadata).mark_http_caller())
    }

    /// Removes the caller from the metadata of a call. Returns it only if the head has the mark.
    #[inline]
    pub(crate) fn take_from(head: &mut CallHead) -> Option<Self> {
        let metadata = head.metadata.as_mut()?;
        let value = metadata.get(Self::METADATA_NAME)?;
        let caller = Self::parse(value).filter(|_| head.names_http_caller);

        Arc::make_mut(metadata).remove(Self::METADATA_NAME);
        caller
    }

    fn parse(value: &str) -> Option<Self> {
        let (route, identity) = match value.split_once(' ') {
            Some((route, identity)) => (route, Some(Identity::new(identity))),
            None => (value, None),
        };

        let route = KeyRoute::ALL.into_iter().find(|known| known.name() == route)?;
        Some(Self { identity, route })
    }
}
