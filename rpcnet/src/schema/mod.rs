//! Descriptions of services as data, and a check whether two versions are compatible.
//!
//! A [`Schema`] contains the methods of services with their documentation, and the form that their types have in
//! [JSON](crate::Codec::Json). The types need no derive beyond serde's.
//!
//! ```
//! use rpcnet::schema::{Effect, Schema, check};
//!
//! mod old {
//!     #[rpcnet::rpc_trait]
//!     pub trait Search {
//!         async fn find(&self, text: String) -> rpcnet::Result<Vec<u64>>;
//!     }
//! }
//! mod new {
//!     #[rpcnet::rpc_trait]
//!     pub trait Search {
//!         async fn find(&self, text: String, limit: u32) -> rpcnet::Result<Vec<u64>>;
//!     }
//! }
//!
//! let report = check(&Schema::of::<old::SearchClient>(), &Schema::of::<new::SearchClient>());
//! assert!(report.is_breaking());
//! assert_eq!(report.changes[0].description, "required argument `limit` added");
//! assert_eq!(report.changes[0].old_clients, Effect::AllFail);
//! ```
//!
//! The command `rpcnet schema check OLD NEW` of the crate `rpcnet-cli` runs the same check on two files.

// `check` compares two schemas. `inferred` finds the types that serde hides, and `plain` is the model for OpenAPI and generated clients.

mod builder;
mod check;
mod hidden;
mod inferred;
#[doc(hidden)]
pub mod plain;
mod report;
pub(crate) mod route_keys;
#[cfg(test)]
mod tests;
mod types;
mod untraced;

use std::{collections::BTreeMap, panic::AssertUnwindSafe, sync::Arc};

use serde::{Deserialize, Serialize};

use self::inferred::Inferred;
pub use self::{
    check::check,
    report::{Change, Effect, Report, Severity},
    types::{Definition, Field, Presence, Type, Variant},
};
use crate::{
    codec::CodecError,
    descriptor::{CallKind, Idempotency, MethodLayout, ServiceDescriptor},
};

/// A service with the layouts of its methods.
pub(crate) type ServiceLayout = (&'static ServiceDescriptor, Vec<&'static MethodLayout>);

/// A generated client, whose service a [`Schema`] can describe. `#[rpc_trait]` implements it.
pub trait HasSchema {
    #[doc(hidden)]
    fn service_layout() -> (&'static ServiceDescriptor, Vec<&'static MethodLayout>);
}

/// The methods and types of one or more services.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Schema {
    /// The services by name.
    pub services: BTreeMap<String, ServiceSchema>,
}

impl Schema {
    /// The name of the untyped method that returns a server's schema as JSON. See
    /// [`ServerBuilder::serve_schema`](crate::ServerBuilder::serve_schema).
    pub const METHOD: &'static str = "rpcnet/schema";

    /// The request for which [`METHOD`](Self::METHOD) returns a detailed schema.
    #[doc(hidden)]
    pub const DETAILED_REQUEST: &'static str = "detailed";

    /// The newest version of the file format that this release reads. Version 1 is written without the field `version`, because
    /// programs compare the text with their committed files. Each later version must write the field.
    const FORMAT_VERSION: u64 = 1;

    /// Describes the service of the generated client `C`.
    pub fn of<C: HasSchema>() -> Self {
        Self::from_layouts(&[C::service_layout()])
    }

    /// Adds the service of the generated client `C`.
    #[must_use]
    pub fn and<C: HasSchema>(mut self) -> Self {
        self.services.extend(Self::of::<C>().services);
        self
    }

    pub(crate) fn from_layouts(services: &[ServiceLayout]) -> Self {
        let describe = |layout: &ServiceLayout| {
            let details = Unwritten(Some(Details::Program(AssertUnwindSafe(layout.clone()).into())));
            (layout.0.name.to_owned(), ServiceSchema { details, ..builder::build(layout) })
        };
        Self { services: services.iter().map(describe).collect() }
    }

    /// Returns the schema as indented JSON. Programs compare the text with their committed files, so it lacks the content of `tag`,
    /// `untagged` and `flatten`. For a [`check`], prefer [`to_detailed_json`](Self::to_detailed_json).
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("all keys of a schema are strings") + "\n"
    }

    /// Like [`to_json`](Self::to_json), but adds the content of `tag`, `untagged` and `flatten`, which it finds by decoding sample
    /// values. A [`check`] of two such files also reports a value that is lost in these types.
    ///
    /// A later release can find more, and then writes another text.
    pub fn to_detailed_json(&self) -> String {
        #[derive(Serialize)]
        struct File<'s> {
            services: &'s BTreeMap<String, ServiceSchema>,
            inferred: BTreeMap<&'s String, Inferred>,
        }

        let inferred = self.services.iter().filter_map(|(name, service)| Some((name, service.inferred()?)));
        let file = File { services: &self.services, inferred: inferred.collect() };
        serde_json::to_string_pretty(&file).expect("all keys of a schema are strings") + "\n"
    }

    /// Reads the output of [`to_json`](Self::to_json) or [`to_detailed_json`](Self::to_detailed_json).
    ///
    /// # Errors
    ///
    /// Returns an error with the line and column if `text` is not a schema, and an error with both versions if its field
    /// `version` names a newer format. A file without this field has version 1.
    pub fn from_json(text: &str) -> Result<Self, CodecError> {
        #[derive(Deserialize)]
        struct Header {
            version: u64,
        }

        #[derive(Deserialize)]
        struct File {
            services: BTreeMap<String, ServiceSchema>,
            #[serde(default)]
            inferred: BTreeMap<String, Inferred>,
        }

        let text = crate::base::text::decode(text.as_bytes()).map_err(CodecError::new)?;

        // The version is read first, because the rest of a newer file can have any structure.
        if let Ok(Header { version }) = serde_json::from_str(text)
            && version > Self::FORMAT_VERSION
        {
            return Err(CodecError::new(format_args!(
                "the schema has format version {version}, but this release of RpcNet reads version {}: upgrade RpcNet",
                Self::FORMAT_VERSION
            )));
        }

        let File { mut services, mut inferred } = serde_json::from_str(text).map_err(CodecError::new)?;
        for (name, service) in &mut services {
            service.details.0 = inferred.remove(name).map(Details::File);
        }
        Ok(Self { services })
    }
}

/// The methods and types of a service.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ServiceSchema {
    /// The trait's doc comment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub docs: String,
    /// The methods by name.
    pub methods: BTreeMap<String, MethodSchema>,
    /// The definitions for [`Type::Named`]. Further types with the same name get a number: `Page`, `Page_2`.
    pub types: BTreeMap<String, Definition>,
    /// Not written, because programs compare the text with their committed files.
    #[serde(skip)]
    formats: Unwritten<plain::Formats>,
    /// Written only to a detailed file, for the same reason.
    #[serde(skip)]
    details: Unwritten<Option<Details>>,
    /// The types according to `#[rpc_trait(schemars)]`.
    #[serde(default, skip_serializing_if = "is_default")]
    plain: Option<plain::StoredModel>,
}

/// The signature of a method.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct MethodSchema {
    /// The method's doc comment.
    #[serde(default, skip_serializing_if = "is_default")]
    pub docs: String,
    /// Former names, under which the server still accepts calls.
    #[serde(default, skip_serializing_if = "is_default")]
    pub aliases: Vec<String>,
    /// The directions in which the method streams.
    pub kind: CallKind,
    /// Whether a call can be retried.
    pub idempotency: Idempotency,
    /// Whether the method has `#[rpc(durable)]`, and so a `start` and a `status`.
    #[serde(default, skip_serializing_if = "is_default")]
    pub durable: bool,
    /// The method's `#[rpc(timeout)]` in milliseconds, rounded up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout_ms: Option<u64>,
    /// The method's `#[rpc(resume)]`: the argument that gets the received items when a client resumes the stream.
    #[serde(default, skip_serializing_if = "is_default")]
    pub resume: Option<String>,
    /// The method's `#[rpc(cursor)]`: the name in Rust of the field that the client passes in place of each item.
    #[serde(default, skip_serializing_if = "is_default")]
    pub cursor: Option<String>,
    /// The method's `#[rpc(route)]`: the argument whose value selects the worker.
    #[serde(default, skip_serializing_if = "is_default")]
    pub route: Option<String>,
    /// The arguments in order, without the request id and the stream.
    pub arguments: Vec<Field>,
    /// The type of the items of the client's stream.
    #[serde(default, skip_serializing_if = "is_default")]
    pub request_item: Option<Type>,
    /// The type of `Ok`, or of the items if the method returns a stream.
    pub result: Type,
    /// The type of `Err`.
    pub error: Type,
}

impl MethodSchema {
    /// Returns the argument that `route` names, with its position.
    pub(crate) fn route_argument(&self) -> Option<(usize, &Field)> {
        let name = self.route.as_ref()?;
        self.arguments.iter().enumerate().find(|(_, argument)| argument.name == *name)
    }
}

/// The source of the [`Inferred`] types of a service.
#[derive(Debug, Clone)]
enum Details {
    File(Inferred),
    /// They are inferred on demand, because that decodes many samples, and a program can build its schema at each start.
    /// The wrapper keeps the auto traits of [`Schema`].
    Program(Arc<AssertUnwindSafe<ServiceLayout>>),
}

impl ServiceSchema {
    fn inferred(&self) -> Option<Inferred> {
        Some(match self.details.0.as_ref()? {
            Details::File(inferred) => inferred.clone(),
            Details::Program(layout) => builder::infer(layout),
        })
    }
}

/// A part of a schema that its file can lack. It has no effect on equality, so that a schema equals the one that is read from its file.
#[derive(Debug, Clone, Default)]
struct Unwritten<T>(T);

impl<T> PartialEq for Unwritten<T> {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl<T> Eq for Unwritten<T> {}

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
