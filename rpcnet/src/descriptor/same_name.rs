//! Notices two traits with one name, by methods that differ entirely.

use std::{collections::BTreeMap, sync::Once};

use serde::{Deserialize, Serialize};

use super::{MethodLayout, fact::Fact};
use crate::wire::MethodVersions;

/// The advice for two services with one name.
pub const NAME_ADVICE: &str = "give each service its own name with `#[rpc_trait(name = \"…\")]`, and each type of a generic trait its own \
                               value of the constant in `name`";

/// The minimum number of methods for a comparison. Each change of a single method would make its service differ entirely.
const COMPARED_METHODS_MIN: usize = 2;

/// A service as one server has it. Part of its report.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceVersion {
    /// The fingerprint of each method.
    pub methods: BTreeMap<String, u32>,
}

impl ServiceVersion {
    pub(crate) fn new(methods: &[&MethodLayout]) -> Self {
        let versions = methods.iter().map(|method| (method.descriptor.name.to_owned(), method.fingerprint));
        Self { methods: versions.collect() }
    }

    /// Returns whether the two services have no version of a method in common.
    pub fn differs_entirely(&self, other: &Self) -> bool {
        self.methods.len().max(other.methods.len()) >= COMPARED_METHODS_MIN
            && self.methods.iter().all(|(name, fingerprint)| other.methods.get(name) != Some(fingerprint))
    }
}

/// The data with which a client compares its service with that of a server.
#[derive(Debug)]
pub(super) struct ServiceCheck {
    is_served: Fact,
    methods: Vec<&'static MethodLayout>,
    warned: Once,
}

impl MethodLayout {
    /// Warns once if the server has a service with the name of this one, but none of its methods in the client's version.
    #[cold]
    pub(crate) fn warn_of_other_service(&self, server: &MethodVersions) {
        let Some((service, _)) = self.descriptor.path.split_once('/') else { return };
        let Some(check) = self.service_check(service) else { return };

        let is_common = |method: &&Self| server.contains(method.descriptor.id, method.fingerprint);
        if check.methods.len() < COMPARED_METHODS_MIN
            || !check.is_served.is_in(server)
            || check.methods.iter().any(is_common)
        {
            return;
        }

        // All methods share the warning of the first one.
        let Some(first) = check.methods[0].service_check(service) else { return };
        first.warned.call_once(|| {
            tracing::warn!(
                service,
                "a server has a service with this name, but each method differs from that of the client; unless it is another \
                 version of the same service, {NAME_ADVICE}"
            );
        });
    }

    /// Returns `None` for a method that the macro has not generated.
    fn service_check(&self, service: &str) -> Option<&ServiceCheck> {
        let methods = self.descriptor.service_methods?;
        let create =
            || ServiceCheck { is_served: Fact::served(service), methods: methods(), warned: Once::new() };
        Some(self.service.get_or_init(create))
    }
}
