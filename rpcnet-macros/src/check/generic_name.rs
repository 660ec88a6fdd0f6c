//! Checks that the name of a generic trait depends on each of its parameters.
//!
//! Calls, records and access rules identify a service only by its name. With one name, `Repo<Category>` and `Repo<Tag>` would be one service.

use proc_macro2::Ident;
use quote::ToTokens;
use syn::{GenericParam, Visibility};

use crate::{ast::Service, diagnostics::Errors, names};

/// A type or const parameter of the trait.
struct Parameter<'s> {
    ident: &'s Ident,
    /// `None` for a type parameter.
    const_type: Option<String>,
}

impl<'s> Parameter<'s> {
    fn new(param: &'s GenericParam) -> Option<Self> {
        match param {
            GenericParam::Type(param) => Some(Self { ident: &param.ident, const_type: None }),
            GenericParam::Const(param) => {
                Some(Self { ident: &param.ident, const_type: Some(param.ty.to_token_stream().to_string()) })
            }
            GenericParam::Lifetime(_) => None,
        }
    }

    fn declaration(&self) -> String {
        match &self.const_type {
            Some(ty) => format!("const {}: {ty}", self.ident),
            None => self.ident.to_string(),
        }
    }

    /// Returns the text that the user replaces with an argument.
    fn placeholder(&self) -> String {
        let prefix = if self.const_type.is_some() { "YOUR_" } else { "Your" };
        format!("{prefix}{}", self.ident)
    }
}

pub(super) fn check(service: &Service, errors: &mut Errors) {
    let parameters = Vec::from_iter(service.item.generics.params.iter().filter_map(Parameter::new));
    let name = service.options.instance_name.to_token_stream();

    let is_missing = |parameter: &&Parameter<'_>| !names::contains_ident(&name, &parameter.ident.to_string());
    let Some(missing) = parameters.iter().find(is_missing) else { return };

    let present_name = match service.options.instance_name {
        Some(_) => "its present name".to_owned(),
        None => format!("the name {:?}", service.wire_name()),
    };
    errors.report(
        missing.ident,
        format_args!(
            "a generic trait needs a name for each `{}`, or a call could reach the service of another one: {}\n\
             If the service is deployed with a single type, give it {present_name}, which keeps its calls and records.\n\
             If it is deployed with several types under one name, give each a new name.",
            missing.ident,
            correction(service, &parameters),
        ),
    );
}

/// Returns the code that names the services: a trait for the first type parameter, which has the other parameters as its own. Unlike a
/// trait for a tuple, other crates can implement it for their types.
fn correction(service: &Service, parameters: &[Parameter<'_>]) -> String {
    let first_type = parameters.iter().find(|parameter| parameter.const_type.is_none());
    let others = Vec::from_iter(
        parameters.iter().filter(|other| first_type.is_none_or(|first| first.ident != other.ident)),
    );

    let name_trait = names::with_suffix(&service.item.ident, "Name");
    let with_others = |describe: &dyn Fn(&Parameter<'_>) -> String| {
        let list = Vec::from_iter(others.iter().map(|other| describe(other))).join(", ");
        if list.is_empty() { name_trait.to_string() } else { format!("{name_trait}<{list}>") }
    };
    let bound = with_others(&|other| other.ident.to_string());
    let declared = with_others(&|other| other.declaration());
    let implemented = with_others(&|other| other.placeholder());

    let owner = first_type.map_or("()".to_owned(), |first| first.ident.to_string());
    let implementor = first_type.map_or("()".to_owned(), Parameter::placeholder);
    let constant = if others.is_empty() { owner.clone() } else { format!("<{owner} as {bound}>") };
    let visibility = if matches!(service.item.vis, Visibility::Inherited) { "" } else { "pub " };

    format!(
        "write `#[rpc_trait(name = {constant}::SERVICE)]`, and add `where {owner}: {bound}` and these items:\n    \
         {visibility}trait {declared} {{ const SERVICE: &'static str; }}\n    \
         impl {implemented} for {implementor} {{ const SERVICE: &'static str = \"…\"; }}"
    )
}
