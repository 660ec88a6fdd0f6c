//! Creates the schema of a service from the traces of its types.

use std::collections::BTreeMap;

use super::{
    Definition, Field, MethodSchema, Presence, ServiceLayout, ServiceSchema, Type, Variant,
    inferred::{self, Findings, Inferred},
    plain::Place,
};
use crate::{
    codec::{
        Layout,
        erased::{Hint, Scalar},
        reflect::{Graph, Member, Node, SlotId, Trace},
        tuple_depth,
    },
    descriptor::MethodLayout,
};

pub(super) fn build(layout: &ServiceLayout) -> ServiceSchema {
    let schema = Builder::run(layout, None);

    #[cfg(feature = "schemars")]
    let schema = ServiceSchema { plain: super::plain::describe(&schema, &layout.1), ..schema };
    schema
}

/// Infers the types that the trace does not show.
pub(super) fn infer(layout: &ServiceLayout) -> Inferred {
    Inferred::difference(&Builder::run(layout, None), Builder::run(layout, Some(Findings::default())))
}

#[derive(Default)]
struct Builder {
    schema: ServiceSchema,
    /// The names of the types that are defined in the schema.
    names: BTreeMap<Hint, String>,
    /// The formats in the current trace.
    slot_formats: BTreeMap<SlotId, &'static str>,
    /// The formats in the current place so far.
    formats: Vec<Option<&'static str>>,
    /// Present if hidden types are inferred.
    findings: Option<Findings>,
}

impl Builder {
    fn run((service, methods): &ServiceLayout, findings: Option<Findings>) -> ServiceSchema {
        let mut builder = Self { findings, ..Self::default() };
        builder.schema.docs = service.docs.to_owned();

        for method in methods {
            let schema = builder.describe_method(method);
            builder.schema.methods.insert(method.descriptor.name.to_owned(), schema);
        }
        builder.schema
    }

    /// Runs `describe`, and records the formats that it finds.
    fn in_place<T>(&mut self, place: Place, describe: impl FnOnce(&mut Self) -> T) -> T {
        let outer = std::mem::take(&mut self.formats);
        let description = describe(self);

        let formats = std::mem::replace(&mut self.formats, outer);
        self.schema.formats.0.insert(place, formats);
        description
    }

    fn describe_message(&mut self, place: Place, layout: &Layout) -> Type {
        self.in_place(place, |builder| builder.describe_parts(layout).remove(0))
    }

    fn describe_method(&mut self, layout: &MethodLayout) -> MethodSchema {
        let method = layout.descriptor;
        let service_len = method.path.len() - method.name.len();
        let name = || method.name.to_owned();
        MethodSchema {
            docs: method.docs.to_owned(),
            aliases: method
                .aliases
                .iter()
                .map(|path| path.get(service_len..).unwrap_or(path).to_owned())
                .collect(),
            kind: method.kind,
            idempotency: method.idempotency,
            timeout_ms: method
                .timeout
                .map(|timeout| timeout.as_nanos().div_ceil(1_000_000).try_into().unwrap_or(u64::MAX)),
            resume: method.resume.map(str::to_owned),
            cursor: method.cursor.map(str::to_owned),
            durable: method.durable,
            route: method.route.map(str::to_owned),
            arguments: self.in_place(Place::Arguments(name()), |builder| builder.describe_arguments(layout)),
            request_item: method
                .kind
                .has_request_stream()
                .then(|| self.describe_message(Place::RequestItem(name()), &layout.request_item)),
            result: self.describe_message(Place::Result(name()), &layout.ok),
            error: self.describe_message(Place::Error(name()), &layout.err),
        }
    }

    fn describe_arguments(&mut self, layout: &MethodLayout) -> Vec<Field> {
        let (names, mut types) = (layout.descriptor.argument_names(), self.describe_parts(&layout.arguments));
        for _ in 1..tuple_depth(names.len()) {
            let elements = |tuple| if let Type::Tuple(elements) = tuple { elements } else { vec![tuple] };
            types = types.into_iter().flat_map(elements).collect();
        }
        let argument = |(name, value): (&str, Type)| {
            let presence = match self.schema.resolve(&value) {
                Type::Optional(_) | Type::Unit => Presence::Optional,
                _ => Presence::Required,
            };
            let aliases = layout.descriptor.argument_aliases.iter().filter(|(_, present)| *present == name);
            let aliases = aliases.map(|(alias, _)| (*alias).to_owned()).collect();
            Field { name: name.to_owned(), aliases, value, presence, may_be_omitted: false, role: None }
        };
        names.into_iter().zip(types).map(argument).collect()
    }

    fn describe_parts(&mut self, layout: &Layout) -> Vec<Type> {
        let traces = layout.message_type.parts.iter().map(|part| Trace::human_readable(*part));
        let describe = |trace: Trace| {
            self.slot_formats = trace.formats();
            self.describe(&trace, Graph::ROOT, "")
        };
        traces.map(describe).collect()
    }

    /// Returns the type in a slot. `variant` is the name for the content of a struct variant.
    fn describe(&mut self, trace: &Trace, slot: SlotId, variant: &str) -> Type {
        let node = trace.graph.node(slot);
        if let Some(findings) = &mut self.findings
            && inferred::is_hidden(&trace.graph, slot)
        {
            return inferred::infer(trace, slot, findings, &mut self.schema.types);
        }

        if node.is_none_or(|node| matches!(node.hint, Hint::Scalar(Scalar::String) | Hint::NoContent)) {
            self.formats.push(self.slot_formats.get(&slot).copied());
        }

        let Some(node) = node else { return Type::Any };
        let Some(key) = node.hint.type_key() else { return self.describe_content(trace, node) };
        if let Some(name) = self.names.get(&node.hint) {
            return Type::Named(name.clone());
        }
        let base = if key.name.is_empty() { variant } else { key.name };
        let mut names =
            std::iter::once(base.to_owned()).chain((2..).map(|number| format!("{base}_{number}")));
        let name = names
            .find(|name| !self.schema.types.contains_key(name))
            .expect("there are more numbers than types");
        // Reserves the name first, because the type can contain itself.
        self.names.insert(node.hint, name.clone());
        self.schema.types.insert(name.clone(), Definition::Newtype(Type::Any));
        let definition =
            self.in_place(Place::Definition(name.clone()), |builder| builder.define(trace, node, &name));
        self.schema.types.insert(name.clone(), definition);
        Type::Named(name)
    }

    fn define(&mut self, trace: &Trace, node: &Node, name: &str) -> Definition {
        let (members, accepts_unknown) = (trace.graph.members(node).into_iter(), node.accepts_unknown);
        match node.hint {
            Hint::Struct(..) => {
                let fields = members.map(|field| self.describe_field(trace, field)).collect();
                Definition::Struct { fields, rejects_unknown: !accepts_unknown }
            }
            Hint::Enum(..) => {
                let variants = members.map(|variant| self.describe_variant(trace, variant, name)).collect();
                Definition::Enum { variants, accepts_unknown }
            }
            _ => Definition::Newtype(self.describe_content(trace, node)),
        }
    }

    fn describe_field(&mut self, trace: &Trace, Member { name, aliases, slot }: Member) -> Field {
        let value = self.describe(trace, slot, "");
        let presence = match (trace.graph.slots[slot].is_required, &value) {
            (Some(true), _) => Presence::Required,
            (Some(false), _) | (None, Type::Optional(_)) => Presence::Optional,
            (None, _) => Presence::Unknown,
        };
        let aliases = aliases.into_iter().map(str::to_owned).collect();
        Field {
            name: name.to_owned(),
            aliases,
            value,
            presence,
            may_be_omitted: trace.graph.slots[slot].is_omitted,
            role: None,
        }
    }

    fn describe_variant(
        &mut self,
        trace: &Trace,
        Member { name, aliases, slot }: Member,
        enum_name: &str,
    ) -> Variant {
        let has_content = trace.graph.node(slot).is_none_or(|node| node.hint != Hint::NoContent);
        let content = has_content.then(|| self.describe(trace, slot, &format!("{enum_name}.{name}")));
        Variant { aliases: aliases.into_iter().map(str::to_owned).collect(), ..Variant::new(name, content) }
    }

    fn describe_content(&mut self, trace: &Trace, node: &Node) -> Type {
        let mut child = |index| self.describe(trace, node.children.start + index, "");
        match node.hint {
            Hint::Scalar(scalar) => Type::of_scalar(scalar),
            Hint::Newtype(_) => child(0),
            Hint::Option => Type::Optional(child(0).into()),
            Hint::List => Type::List(child(0).into()),
            Hint::Map => Type::Map(child(0).into(), child(1).into()),
            Hint::Tuple(_, len) => Type::Tuple((0..len).map(child).collect()),
            _ => Type::Any,
        }
    }
}
