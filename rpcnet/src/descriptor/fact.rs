//! The statements that a server makes about its services when a client connects.

use std::fmt::Display;

use crate::{base::MethodId, wire::MethodVersions};

/// A statement about a service, as a hash. The hello lists it among the versions of methods.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fact(MethodId);

impl Fact {
    /// No method has such a path, because its name would contain white space.
    pub(super) fn new(service: &str, statement: impl Display) -> Self {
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

    pub(super) fn to_bits(self) -> u64 {
        self.0.to_bits()
    }

    pub(crate) fn into_version(self) -> (MethodId, u32) {
        (self.0, 0)
    }
}
