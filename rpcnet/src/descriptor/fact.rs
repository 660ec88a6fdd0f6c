//! The statements that a server makes about its services when a client connects.

use crate::{base::MethodId, wire::MethodVersions};

/// A statement about a service, as a hash. The hello lists it among the versions of methods.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Fact(MethodId);

impl Fact {
    /// No method has such a path, because its name would contain white space.
    fn new(service: &str, statement: &str) -> Self {
        Self(MethodId::from_name(&format!("{service}/ {statement}")))
    }

    /// The server has a service with this name.
    pub(crate) fn served(service: &str) -> Self {
        Self::new(service, "served")
    }

    /// The hello has a [`served`](Self::served) fact for each service of the server.
    pub(crate) fn lists_services() -> Self {
        Self::new("rpcnet", "lists services")
    }

    pub(crate) fn is_in(self, server: &MethodVersions) -> bool {
        server.contains(self.0, 0)
    }

    pub(crate) fn into_version(self) -> (MethodId, u32) {
        (self.0, 0)
    }
}

/// The services and methods that a server has announced in its hello.
#[derive(Debug, Clone)]
pub struct AnnouncedServices(pub(crate) MethodVersions);

impl AnnouncedServices {
    /// Returns whether the server has this service, or `None` if its hello does not list its services.
    pub fn serves(&self, service: &str) -> Option<bool> {
        Fact::lists_services().is_in(&self.0).then(|| Fact::served(service).is_in(&self.0))
    }

    /// Returns whether the server has this version of a method.
    pub fn has_version(&self, method: MethodId, fingerprint: u32) -> bool {
        self.0.contains(method, fingerprint)
    }
}
