//! Describes the types of a service with `#[rpc_trait(schemars)]`.
//!
//! The JSON Schemas of schemars show what a trace cannot see: comments, and the content of `tag`, `untagged` and `flatten`. But
//! they lack the types of keys and the order of fields, and can differ from what serde does. So the trace corrects them.

mod convert;
mod expand;
mod keys;
mod refine;

use std::borrow::Cow;

use schemars::{JsonSchema, SchemaGenerator, generate::SchemaSettings, json_schema};

use self::{convert::Converter, refine::Source};
use super::{
    PlainService, StoredModel,
    draft::{self, Draft, Origin},
    traced,
};
use crate::{
    base::AppError,
    descriptor::{DescribedType, MethodLayout},
    schema::ServiceSchema,
};

impl JsonSchema for AppError {
    fn schema_name() -> Cow<'static, str> {
        "AppError".into()
    }

    fn schema_id() -> Cow<'static, str> {
        "rpcnet::AppError".into()
    }

    fn json_schema(_: &mut SchemaGenerator) -> schemars::Schema {
        json_schema!({
            "type": "object",
            "properties": {
                "message": { "type": "string" },
                "causes": { "type": "array", "items": { "type": "string" } },
            },
            "required": ["message", "causes"],
        })
    }
}

/// Returns the model of a service, or `None` if its trait lacks the option.
pub(in crate::schema) fn describe(schema: &ServiceSchema, methods: &[&MethodLayout]) -> Option<StoredModel> {
    // All methods of a trait have the option, or none.
    methods.first()?.described_types.get()?;

    let mut traced = traced::convert(schema);
    draft::repair(&mut traced.service);

    // The types in the order of `PlainService::shapes_mut`.
    let mut roots: Vec<DescribedType> = Vec::new();
    for (name, method) in &traced.service.methods {
        let layout = methods.iter().find(|layout| layout.descriptor.name == name)?;
        let types = layout.described_types.get()?;
        roots.extend(&types[..types.len() - usize::from(method.error.is_none())]);
    }

    let settings =
        SchemaSettings::draft2020_12().with(|settings| settings.untagged_enum_variant_titles = true);
    let written = convert(&traced, &roots, settings.clone().for_serialize());
    let mut draft = convert(&traced, &roots, settings.for_deserialize());

    keys::find(&mut draft, roots.iter().map(|root| root.traceable));
    refine::refine(&mut draft, written, Source::Written);
    refine::refine(&mut draft, traced, Source::Traced);
    Some(draft.finish().into())
}

/// Returns the methods of `traced` with the types that schemars describes.
fn convert(traced: &Draft, roots: &[DescribedType], settings: SchemaSettings) -> Draft {
    let mut generator = settings.into_generator();
    let schemas: Vec<_> = roots.iter().map(|root| (root.json_schema)(&mut generator).to_value()).collect();

    let is_declared = |name: &str| {
        traced.origins.values().any(|origin| matches!(origin, Origin::Declared(own) if own == name))
    };
    let mut converter = Converter::new(generator.definitions());
    converter.add_definitions(is_declared);

    let mut service = PlainService { methods: traced.service.methods.clone(), ..PlainService::default() };
    for (shape, schema) in service.shapes_mut().zip(&schemas) {
        *shape = converter.root(schema);
    }

    let mut draft = converter.finish();
    draft.service.methods = service.methods;
    draft::repair(&mut draft.service);
    draft
}
