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

mod builder;
mod check;
mod hidden;
#[doc(hidden)]
pub mod plain;
mod report;
#[cfg(test)]
mod tests;
mod types;
mod untraced;

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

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
        Self {
            services: services
                .iter()
                .map(|service| (service.0.name.to_owned(), builder::build(service)))
                .collect(),
        }
    }

    /// Returns the schema as indented JSON. The same services always have the same text.
    pub fn to_json(&self) -> String {
        serde_json::to_string_pretty(self).expect("all keys of a schema are strings") + "\n"
    }

    /// Reads the output of [`to_json`](Self::to_json).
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
        serde_json::from_str(text).map_err(CodecError::new)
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
    formats: plain::Formats,
    /// The types according to `#[rpc_trait(schemars)]`. Release `92f950c` ignores them.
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
    /// The method's `#[rpc(timeout)]` in milliseconds, rounded up.
    #[serde(default, skip_serializing_if = "is_default")]
    pub timeout_ms: Option<u64>,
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

fn is_default<T: Default + PartialEq>(value: &T) -> bool {
    *value == T::default()
}
