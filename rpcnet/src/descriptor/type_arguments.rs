//! Distinguishes the services of a generic trait that share its name, such as `Repo<User>` and `Repo<Product>`.
//!
//! The names of the types cannot decide this alone, because a deployment can rename or move a type. Its fields then stay, and a new
//! version adds or removes optional ones. If each side has a field that the other lacks, the services differ.

use std::{
    fmt::{self, Display},
    sync::{
        Once, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use super::{ServiceMethods, fact::Fact, fields::FieldFacts};
use crate::{
    base::{Executed, MethodId, Reason, Status},
    wire::MethodVersions,
};

/// The advice for two services with one name.
pub const NAME_ADVICE: &str = "give each service its own name: `#[rpc_trait(name = \"…\")]`, or for the types of a generic trait \
                               `#[rpc_trait(name = T::SERVICE)]` with a constant from a bound of `T`";

/// The type arguments of a service whose name does not depend on them.
pub struct TypeArguments {
    service: &'static str,
    /// The full names of the types.
    types: Vec<&'static str>,
    /// The types and the constants, separated by commas.
    names: String,
    methods: ServiceMethods,
    /// The facts that each call needs.
    is_generic: Fact,
    has_names: Fact,
    fields: OnceLock<FieldFacts>,
    /// Whether a server has announced exactly these types.
    has_own_server: AtomicBool,
    warned_of_similar: Once,
}

/// How the service of a server relates to that of a client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TypeMatch {
    /// It has the same type arguments, or the server announces none.
    Same,
    /// Its types have other names, but can be versions of the client's.
    Similar,
    /// It is another service.
    Other,
}

/// The facts that a server has announced about its services.
#[derive(Debug, Clone)]
pub struct ServerTypes(pub(crate) MethodVersions);

impl ServerTypes {
    /// Returns whether the server has this service, or `None` if its hello does not list its services.
    pub fn serves(&self, service: &str) -> Option<bool> {
        Fact::lists_services().is_in(&self.0).then(|| Fact::served(service).is_in(&self.0))
    }

    /// Returns whether the server has this version of a method.
    pub fn has_version(&self, method: MethodId, fingerprint: u32) -> bool {
        self.0.contains(method, fingerprint)
    }

    /// Compares the types of a client with those of the server.
    pub fn compare(&self, types: &TypeArguments) -> TypeMatch {
        types.compare(&self.0)
    }

    /// Returns whether they are [`TypeMatch::Same`]. Compares no fields.
    pub fn is_same(&self, types: &TypeArguments) -> bool {
        types.is_same(&self.0)
    }
}

/// Marks the error of a call that was not sent, because the server has other type arguments.
#[derive(Debug, thiserror::Error)]
#[error("the service has other type arguments")]
pub(crate) struct OtherTypes;

impl TypeArguments {
    pub(super) fn new(
        service: &'static str,
        types: &[&'static str],
        constants: &[&dyn Display],
        methods: ServiceMethods,
    ) -> Self {
        let names = types.iter().map(ToString::to_string).chain(constants.iter().map(ToString::to_string));
        let names = Vec::from_iter(names).join(", ");

        Self {
            service,
            types: types.to_vec(),
            methods,
            is_generic: Fact::new(service, "generic"),
            has_names: Fact::new(service, format_args!("types {names}")),
            names,
            fields: OnceLock::new(),
            has_own_server: AtomicBool::new(false),
            warned_of_similar: Once::new(),
        }
    }

    /// Returns a number that differs between the services of a trait.
    pub(crate) fn hash(&self) -> u64 {
        self.has_names.to_bits()
    }

    /// Returns the facts for the hello of a server. The last one enables the comparison, so a truncated list has no effect.
    pub(crate) fn facts(&self) -> impl Iterator<Item = Fact> {
        self.fields().announced().chain([self.has_names, self.is_generic])
    }

    /// Compares these types with those that a server has announced.
    pub(crate) fn compare(&self, server: &MethodVersions) -> TypeMatch {
        if self.is_same(server) {
            return TypeMatch::Same;
        }

        // A client can have a type with only the fields that it needs. But then no server has that type.
        let fields = self.fields();
        let is_similar = fields.is_subset_or_superset(server)
            && (!self.has_own_server.load(Ordering::Relaxed) || fields.has_required_fields_in_common(server));
        if is_similar { TypeMatch::Similar } else { TypeMatch::Other }
    }

    /// Returns an error if the call must not go to this server.
    pub(crate) fn check(&self, server: &MethodVersions, needs_same: bool) -> Result<(), Status> {
        let found = self.compare(server);
        if found == TypeMatch::Similar {
            self.warn_of_similar();
        }
        if found == TypeMatch::Same || found == TypeMatch::Similar && !needs_same {
            return Ok(());
        }

        let message = format!(
            "the server's `{}` has other type arguments than `{self}`; call a server with these types",
            self.service
        );
        Err(Status::new(Reason::UnknownMethod, Executed::No, message).caused_by(OtherTypes))
    }

    /// Logs once that a server has similar types.
    pub fn warn_of_similar(&self) {
        self.warned_of_similar.call_once(|| {
            tracing::warn!(
                service = %self,
                "a server has this service for types with other names and similar fields, and gets its calls while no worker has \
                 these types; unless a type was renamed or moved, {NAME_ADVICE}"
            );
        });
    }

    fn is_same(&self, server: &MethodVersions) -> bool {
        if !self.has_names.is_in(server) {
            return !self.is_generic.is_in(server);
        }

        // Each call passes here, and a write would slow down the other threads.
        if !self.has_own_server.load(Ordering::Relaxed) {
            self.has_own_server.store(true, Ordering::Relaxed);
        }
        true
    }

    fn fields(&self) -> &FieldFacts {
        self.fields.get_or_init(|| FieldFacts::new(self.service, &(self.methods)(), &self.types))
    }
}

/// Formats the service as a type: `Repo<shop::User>`.
impl Display for TypeArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}<{}>", self.service, self.names)
    }
}

impl fmt::Debug for TypeArguments {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "TypeArguments({self})")
    }
}

impl PartialEq for TypeArguments {
    fn eq(&self, other: &Self) -> bool {
        self.has_names == other.has_names
    }
}

impl Eq for TypeArguments {}
