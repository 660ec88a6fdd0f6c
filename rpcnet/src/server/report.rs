//! The parts of a server's report that can contain the data of its callers. For `rpcnet-cluster`.

use std::collections::BTreeMap;

use super::{
    drain::ServerHandle,
    full_limits::{FullLimit, find_full_limits},
};
use crate::{call::Context, telemetry::errors::ErrorSample};

#[doc(hidden)]
impl ServerHandle {
    /// Returns whether the caller of the report `method` may read the texts of errors, and the names of other callers.
    pub fn may_read_error_texts(&self, method: &str, call: &Context) -> bool {
        self.dispatcher().is_some_and(|server| server.router.access_rules.may_read_error_texts(method, call))
    }

    /// Returns the last errors of each method that has any.
    pub fn recent_errors(&self) -> BTreeMap<String, Vec<ErrorSample>> {
        let Some(server) = self.dispatcher() else { return BTreeMap::new() };

        let errors = server.router.routes().map(|route| (route.name.to_string(), route.errors.recent()));
        errors.filter(|(_, errors)| !errors.is_empty()).collect()
    }

    /// Returns the full limits. The search for their holders reads each connection.
    pub fn full_limits(&self, with_holders: bool) -> Vec<FullLimit> {
        let Some(server) = self.dispatcher() else { return Vec::new() };

        find_full_limits(&server.admission, &server.router, &server.connections, with_holders)
    }
}
