//! The part of a schema file that `#[rpc_trait(schemars)]` adds.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{
    Member, NamedType, PlainMethod, PlainService, Shape,
    draft::{Draft, Origin},
};
use crate::schema::{ServiceSchema, is_default};

/// A model without the parts that the rest of the schema has.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::schema) struct StoredModel {
    methods: BTreeMap<String, Signature>,
    types: BTreeMap<String, NamedType>,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Signature {
    arguments: Vec<Member>,
    result: Shape,
    #[serde(default, skip_serializing_if = "is_default")]
    error: Option<Shape>,
}

impl From<PlainService> for StoredModel {
    fn from(service: PlainService) -> Self {
        let signature = |PlainMethod { arguments, result, error, .. }| Signature { arguments, result, error };
        let methods = service.methods.into_iter().map(|(name, method)| (name, signature(method))).collect();
        Self { methods, types: service.types }
    }
}

impl StoredModel {
    /// Returns the model for the methods of `schema`, or `None` if a method was added to it later.
    pub(super) fn to_draft(&self, schema: &ServiceSchema) -> Option<Draft> {
        let mut draft = Draft::default();
        draft.service.docs.clone_from(&schema.docs);

        for (name, method) in &schema.methods {
            let Signature { arguments, result, error } = self.methods.get(name)?.clone();
            draft.service.methods.insert(name.clone(), PlainMethod::new(method, arguments, result, error));
        }
        for (name, NamedType { docs, form }) in self.types.clone() {
            draft.add(name.clone(), Origin::Declared(name), docs, form);
        }
        Some(draft)
    }
}
