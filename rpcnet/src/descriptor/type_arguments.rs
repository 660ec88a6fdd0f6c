//! Distinguishes the services of a generic trait that share its name, such as `Repo<User>` and `Repo<Product>`.
//!
//! The names of the types cannot decide this alone, because a deployment can rename or move a type. Its fields then stay, and a new
//! version adds some or removes some. If each side has a field that the other lacks, the services differ.

use std::{
    collections::BTreeSet,
    fmt::{self, Display},
    sync::{Once, OnceLock},
};

use super::ServiceMethods;
use crate::{
    base::{Executed, MethodId, Reason, Status},
    codec::reflect::{Graph, Trace, Traceable},
    wire::MethodVersions,
};

/// The advice for two services with one name.
pub const NAME_ADVICE: &str = "give each service its own name: `#[rpc_trait(name = \"…\")]`, or for the types of a generic trait \
                               `#[rpc_trait(name = T::SERVICE)]`";

/// The maximum number of fields that a server announces for a service. They share the room in its hello with the methods.
const FIELDS_MAX: usize = 128;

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
    fields: OnceLock<BTreeSet<Fact>>,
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
    /// Returns whether the server has this service, or `None` for a release that does not list its services.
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

/// A statement about a service, as a hash. The hello lists it among the versions of methods, where earlier releases ignore it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Fact(MethodId);

impl Fact {
    /// No method has such a path, because its name would contain white space.
    fn new(service: &str, statement: impl Display) -> Self {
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
            warned_of_similar: Once::new(),
        }
    }

    /// Returns a number that differs between the services of a trait.
    pub(crate) fn hash(&self) -> u64 {
        self.has_names.0.to_bits()
    }

    /// Returns the facts for the hello of a server. The last one enables the comparison, so a truncated list has no effect.
    pub(crate) fn facts(&self) -> impl Iterator<Item = Fact> {
        let fields = self.fields();
        fields.iter().copied().chain([self.has_field_count(fields.len()), self.has_names, self.is_generic])
    }

    /// Compares these types with those that a server has announced.
    pub(crate) fn compare(&self, server: &MethodVersions) -> TypeMatch {
        if self.is_same(server) {
            return TypeMatch::Same;
        }

        let fields = self.fields();
        let common = fields.iter().filter(|field| field.is_in(server)).count();
        let is_subset = common == fields.len() || self.has_field_count(common).is_in(server);
        if is_subset { TypeMatch::Similar } else { TypeMatch::Other }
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
        self.has_names.is_in(server) || !self.is_generic.is_in(server)
    }

    fn has_field_count(&self, count: usize) -> Fact {
        Fact::new(self.service, format_args!("fields {count}"))
    }

    /// Returns the fields of the sent types that contain a type argument. Without fields, all types are similar.
    fn fields(&self) -> &BTreeSet<Fact> {
        self.fields.get_or_init(|| {
            let methods = (self.methods)();
            let fields =
                methods.iter().flat_map(|method| method.sent_types()).flat_map(|sent| self.fields_in(sent));
            let fields =
                fields.map(|(name, kind)| Fact::new(self.service, format_args!("field {name} {kind}")));

            let fields = BTreeSet::from_iter(fields);
            if fields.len() <= FIELDS_MAX { fields } else { BTreeSet::new() }
        })
    }

    /// Returns the name and the kind of each field. The argument itself counts as a field without a name, so that a text and a number
    /// differ too.
    fn fields_in(&self, sent: &Traceable) -> Vec<(&'static str, &'static str)> {
        let name = (sent.name)();
        if !self.types.iter().any(|argument| contains_type(name, argument)) {
            return Vec::new();
        }

        let graph = Trace::binary(*sent).graph;
        let mut fields = graph.field_kinds();

        let in_option = name.split_once("::Option<").and_then(|(_, inner)| inner.strip_suffix('>'));
        if self.types.contains(&in_option.unwrap_or(name)) {
            fields.extend(graph.kind_in_json(Graph::ROOT).map(|kind| ("", kind)));
        }
        fields
    }
}

/// Returns whether the name of a type has `part` as a whole path. `shop::UserError` does not contain `shop::User`.
fn contains_type(name: &str, part: &str) -> bool {
    let is_in_path = |character: char| character.is_alphanumeric() || matches!(character, '_' | ':');
    name.match_indices(part).any(|(start, _)| {
        !name[..start].ends_with(is_in_path) && !name[start + part.len()..].starts_with(is_in_path)
    })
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
