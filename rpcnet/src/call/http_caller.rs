//! The HTTP client for which a node sends a keyed call.

use crate::{
    base::{InvalidMetadata, Metadata},
    transport::Identity,
};

/// The HTTP ports of all releases drop headers with the prefix `proxy-`, so an HTTP client cannot set this metadata.
const METADATA_NAME: &str = "proxy-rpcnet-caller";

/// The HTTP client for which a node sends a keyed call. The server verifies it, and finds the same record on each route.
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
    /// Adds the caller to the metadata of a call.
    ///
    /// # Errors
    ///
    /// Returns an error if the metadata has no room for it.
    pub fn add_to(&self, metadata: Metadata) -> Result<Metadata, InvalidMetadata> {
        match &self.identity {
            Some(identity) => metadata.with(METADATA_NAME, &format!("{} {identity}", self.route.name())),
            None => metadata.with(METADATA_NAME, self.route.name()),
        }
    }

    /// Returns the caller in the metadata of a call, and the other metadata.
    pub(crate) fn split_from(metadata: &Metadata) -> Option<(Self, Metadata)> {
        let value = metadata.get(METADATA_NAME)?;
        let (route, identity) = match value.split_once(' ') {
            Some((route, identity)) => (route, Some(Identity::new(identity))),
            None => (value, None),
        };
        let route = KeyRoute::ALL.into_iter().find(|known| known.name() == route)?;

        let mut others = metadata.clone();
        others.remove(METADATA_NAME);
        Some((Self { identity, route }, others))
    }
}
