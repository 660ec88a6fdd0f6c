//! Notices two traits with one name, by methods that differ entirely.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    MethodLayout,
    type_arguments::{Fact, NAME_ADVICE},
};
use crate::wire::MethodVersions;

/// The minimum number of methods for a comparison. Each change of a single method would make its service differ entirely.
const COMPARED_METHODS_MIN: usize = 2;

/// A service as one server has it. Part of its report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceVersion {
    /// The service with its type arguments, if its name does not depend on them.
    pub generic_name: Option<String>,
    /// The fingerprint of each method.
    pub methods: BTreeMap<String, u32>,
}

impl ServiceVersion {
    pub(crate) fn new(methods: &[&MethodLayout]) -> Self {
        let types = methods.first().and_then(|method| method.descriptor.type_arguments);
        let versions = methods.iter().map(|method| (method.descriptor.name.to_owned(), method.fingerprint));
        Self { generic_name: types.map(ToString::to_string), methods: versions.collect() }
    }

    /// Returns whether the two services have no version of a method in common.
    pub fn differs_entirely(&self, other: &Self) -> bool {
        self.methods.len().max(other.methods.len()) >= COMPARED_METHODS_MIN
            && self.methods.iter().all(|(name, fingerprint)| other.methods.get(name) != Some(fingerprint))
    }
}

impl MethodLayout {
    /// Warns once if the server has a service with the name of this one, but none of its methods in the client's version.
    #[cold]
    pub(crate) fn warn_of_other_service(&self, server: &MethodVersions) {
        let descriptor = self.descriptor;
        let (Some(methods), Some((service, _))) =
            (descriptor.service_methods, descriptor.path.split_once('/'))
        else {
            return;
        };
        if !Fact::served(service).is_in(server) {
            return;
        }

        let methods = methods();
        let is_common = |method: &&Self| server.contains(method.descriptor.id, method.fingerprint);
        if methods.len() < COMPARED_METHODS_MIN || methods.iter().any(is_common) {
            return;
        }

        methods[0].warned_of_other_service.call_once(|| {
            tracing::warn!(
                service,
                "a server has a service with this name, but each method differs from that of the client; unless it is another \
                 version of the same service, {NAME_ADVICE}"
            );
        });
    }
}
