//! Converts the traced types of a schema.

use std::{collections::BTreeMap, slice};

use super::{
    Form, Member, PlainMethod, Shape,
    draft::{Draft, Origin, without_number},
};
use crate::schema::{Definition, Field, MethodSchema, Presence, ServiceSchema, Type, Variant};

/// A part of a schema that contains types.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::schema) enum Place {
    Arguments(String),
    RequestItem(String),
    Result(String),
    Error(String),
    Definition(String),
}

/// For each place, the format of each [`Type::Text`] and [`Type::Any`] in it, in order.
pub(in crate::schema) type Formats = BTreeMap<Place, Vec<Option<&'static str>>>;

pub(super) fn convert(schema: &ServiceSchema) -> Draft {
    let mut converter = Converter { schema, draft: Draft::default(), formats: [].iter() };
    converter.draft.service.docs.clone_from(&schema.docs);

    for (name, method) in &schema.methods {
        converter.add_method(name, method);
    }
    for (name, definition) in &schema.types {
        converter.add_definition(name, definition);
    }
    converter.draft
}

struct Converter<'s> {
    schema: &'s ServiceSchema,
    draft: Draft,
    /// The remaining formats of the current place.
    formats: slice::Iter<'s, Option<&'static str>>,
}

impl Converter<'_> {
    fn enter(&mut self, place: &Place) {
        self.formats = self.schema.formats.0.get(place).map_or([].iter(), |formats| formats.iter());
    }

    fn add_method(&mut self, name: &str, method: &MethodSchema) {
        self.enter(&Place::Arguments(name.to_owned()));
        let arguments = self.members(&method.arguments);

        self.enter(&Place::Result(name.to_owned()));
        let result = self.shape(&method.result);

        self.enter(&Place::Error(name.to_owned()));
        let error = (!self.is_app_error(&method.error)).then(|| self.shape(&method.error));

        let method = PlainMethod::new(method, arguments, result, error);
        self.draft.service.methods.insert(name.to_owned(), method);
    }

    fn is_app_error(&self, error: &Type) -> bool {
        let Type::Named(name) = error else { return false };
        let Some(Definition::Struct { fields, .. }) = self.schema.types.get(name) else { return false };

        let fields: Vec<_> = fields.iter().map(|field| (&*field.name, &field.value)).collect();
        self.declared_name(name) == "AppError"
            && fields == [("message", &Type::Text), ("causes", &Type::List(Type::Text.into()))]
    }

    fn declared_name<'n>(&self, name: &'n str) -> &'n str {
        without_number(name, "_", |name| self.schema.types.contains_key(name))
    }

    fn add_definition(&mut self, name: &str, definition: &Definition) {
        self.enter(&Place::Definition(name.to_owned()));
        let form = match definition {
            Definition::Newtype(content) => Form::Alias(self.shape(content)),
            Definition::Struct { fields, .. } => Form::Object { members: self.members(fields), rest: None },
            Definition::Enum { variants, .. } => {
                let variants = variants.iter().map(|variant| self.variant(name, variant)).collect();
                Form::Union { variants, tag: None }
            }
        };

        let origin = Origin::Declared(self.declared_name(name).to_owned());
        self.draft.add(id_of(name), origin, String::new(), form);
    }

    fn variant(&mut self, enum_name: &str, variant: &Variant) -> Shape {
        let Some(content) = &variant.content else { return Shape::Literal(variant.name.clone()) };

        let member = Member {
            name: variant.name.clone(),
            docs: String::new(),
            shape: self.shape(content),
            is_required: true,
            may_be_omitted: false,
        };
        let origin = Origin::Part { owner: id_of(enum_name), name: variant.name.clone() };
        let id = self.draft.new_id("traced");
        self.draft.add(id.clone(), origin, String::new(), Form::Object { members: vec![member], rest: None });

        // The content of a struct variant has the name that the variant needs. It sorts after its enum, so it is added later.
        if let Type::Named(name) = content
            && *name == format!("{enum_name}.{}", variant.name)
            && let Some(Definition::Struct { .. }) = self.schema.types.get(name)
        {
            self.draft.origins.insert(id_of(name), Origin::content_of(&id));
        }
        Shape::Named(id)
    }

    fn members(&mut self, fields: &[Field]) -> Vec<Member> {
        let member = |field: &Field| Member {
            name: field.name.clone(),
            docs: String::new(),
            shape: self.shape(&field.value),
            is_required: field.presence != Presence::Optional,
            may_be_omitted: field.may_be_omitted,
        };
        fields.iter().map(member).collect()
    }

    fn shape(&mut self, value: &Type) -> Shape {
        match value {
            Type::Any | Type::Text => match self.formats.next() {
                Some(Some(format)) => Shape::Text(Some((*format).to_owned())),
                _ if *value == Type::Text => Shape::Text(None),
                _ => Shape::Any,
            },
            Type::Unit => Shape::Null,
            Type::Bool => Shape::Bool,
            Type::Unsigned(bits) => Shape::Unsigned(*bits),
            Type::Signed(bits) => Shape::Signed(*bits),
            Type::Float(bits) => Shape::Float(*bits),
            Type::Char => Shape::Char,
            Type::Binary => Shape::Binary,
            Type::Optional(content) => Shape::Nullable(self.shape(content).into()),
            Type::List(element) => Shape::List(self.shape(element).into()),
            Type::Tuple(elements) => {
                Shape::Tuple(elements.iter().map(|element| self.shape(element)).collect())
            }
            Type::Map(key, value) => Shape::Map(self.shape(key).into(), self.shape(value).into()),
            Type::Named(name) => Shape::Named(id_of(name)),
        }
    }
}

fn id_of(name: &str) -> String {
    format!("traced {name}")
}
