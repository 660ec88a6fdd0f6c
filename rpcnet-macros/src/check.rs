//! Checks the rules for RPC traits and reports each violation with a correction.
//!
//! A method that cannot be called over a network is marked as invalid and left out of the generated code. Everything else is
//! generated as if it were correct, so that one mistake causes one error.

mod attributes;
mod generic_name;
mod signature;
mod types;

use proc_macro2::Ident;
use quote::ToTokens;
use syn::{GenericParam, TraitItem};

use crate::{
    ast::{Method, Service, TraitMember},
    diagnostics::Errors,
    names,
};

/// Method names that are reserved for the generated client itself.
pub(crate) const RESERVED_METHOD_NAMES: [&str; 5] = ["new", "with", "connect", "clone", "in_process"];

/// Checks a trait with all its members, and marks invalid methods.
pub(crate) fn check(service: &mut Service, errors: &mut Errors) {
    check_trait(service, errors);
    generic_name::check(service, errors);
    let client = names::with_suffix(&service.item.ident, "Client");
    for member in &mut service.members {
        match member {
            TraitMember::Method(method) => {
                signature::check(method, errors);
                attributes::check(method, errors);
                check_reserved_name(method, &client, errors);
            }
            TraitMember::Other(item) => reject_member(item, errors),
        }
    }
    remove_duplicate_methods(service, errors);
    check_undo_names(service, errors);
    check_wire_names(service, errors);
}

fn check_trait(service: &Service, errors: &mut Errors) {
    let item = &service.item;
    if let Some(unsafety) = &item.unsafety {
        errors.report(
            unsafety,
            "an RPC trait cannot be `unsafe`: a client cannot rely on guarantees of another process; remove `unsafe`",
        );
    }
    if let Some(auto) = &item.modifiers.auto_token {
        errors.report(auto, "an RPC trait cannot be `auto`: remove `auto`");
    }
    for param in &item.generics.params {
        if let GenericParam::Lifetime(param) = param {
            let lifetime = &param.lifetime;
            errors.report(
                param,
                format_args!(
                    "an RPC trait cannot have lifetime parameters: data that is sent over the network must be owned; \
                     remove `{lifetime}`"
                ),
            );
        }
    }
}

fn reject_member(item: &TraitItem, errors: &mut Errors) {
    match item {
        TraitItem::Type(item) => errors.report(
            item.type_token,
            "an RPC trait cannot have associated types: the client does not know the implementation; use a type \
             parameter of the trait",
        ),
        TraitItem::Const(item) => errors.report(
            item.const_token,
            "an RPC trait cannot have constants: the client does not know the implementation; use a method, or a \
             constant outside of the trait",
        ),
        TraitItem::Macro(item) => {
            errors.report(&item.mac.path, "macros are not supported in an RPC trait: write out the methods");
        }
        other => errors.report(
            other,
            "unsupported item in an RPC trait: write methods such as `async fn name(&self, …) -> Result<T, E>`",
        ),
    }
}

fn check_reserved_name(method: &mut Method, client: &Ident, errors: &mut Errors) {
    let name = names::unraw_name(&method.sig.ident);
    if RESERVED_METHOD_NAMES.contains(&name.as_str()) {
        method.valid = false;
        errors.report(
            &method.sig.ident,
            format_args!(
                "the method name `{name}` is reserved in `{client}`: choose another name; `#[rpc(rename = \"{name}\")]` \
                 keeps `{name}` as the name on the wire"
            ),
        );
    }
}

/// Rejects a second method with the same name unless both have a `#[cfg]`. Removes it, because the compiler would report
/// the duplicate again for each generated item.
fn remove_duplicate_methods(service: &mut Service, errors: &mut Errors) {
    let mut seen: Vec<(Ident, bool)> = Vec::new();
    service.members.retain(|member| {
        let TraitMember::Method(method) = member else { return true };
        let (ident, conditional) = (&method.sig.ident, method.cfg_attrs().next().is_some());
        let is_duplicate = seen
            .iter()
            .any(|(other, other_conditional)| other == ident && !(conditional && *other_conditional));
        if is_duplicate {
            errors.report(
                ident,
                format_args!(
                    "the method `{ident}` is declared twice: rename one, or put each under its own `#[cfg(…)]`"
                ),
            );
        }
        seen.push((ident.clone(), conditional));
        !is_duplicate
    });
}

/// Rejects `undo` if its handler would have the name of another method, and removes it for the same reason.
fn check_undo_names(service: &mut Service, errors: &mut Errors) {
    let names = Vec::from_iter(service.methods().map(|method| method.sig.ident.clone()));

    for member in &mut service.members {
        if let TraitMember::Method(method) = member
            && let Some(ident) = method.undo_ident().filter(|ident| names.contains(ident))
        {
            let message = format_args!(
                "`undo` declares the handler `{ident}`, which no client can call: remove that method from the trait, or rename it"
            );
            errors.report(method.options.undo.take(), message);
        }
    }
}

/// A name of a method on the wire: its name, its `rename` or one of its aliases.
struct WireName<'s> {
    method: &'s Method,
    name: String,
    id: u64,
    /// The string in `rename` or `alias`. `None` for the method's own name.
    literal: Option<&'s syn::LitStr>,
}

/// Rejects names on the wire that two methods share, and different names with the same id, which is a hash of the name.
fn check_wire_names(service: &Service, errors: &mut Errors) {
    let mut seen: Vec<WireName<'_>> = Vec::new();
    for wire_name in wire_names(service) {
        let other = seen
            .iter()
            .find(|other| other.id == wire_name.id && !both_conditional(wire_name.method, other.method));
        if let Some(other) = other {
            report_wire_name_conflict(&wire_name, other, errors);
        }
        seen.push(wire_name);
    }
}

/// The names of all methods, followed by all aliases, so that a conflict with an alias is reported at the alias.
fn wire_names(service: &Service) -> impl Iterator<Item = WireName<'_>> {
    let service_name = service.wire_name();
    let wire_name = move |(method, name, literal): (_, String, _)| {
        let id = names::method_id(&format!("{service_name}/{name}"));
        WireName { method, name, id, literal }
    };
    let names = service.methods().map(|method| (method, method.wire_name(), method.options.rename.as_ref()));
    let aliases = service.methods().flat_map(|method| {
        method.options.aliases.iter().map(move |alias| (method, alias.value(), Some(alias)))
    });
    names.chain(aliases).map(wire_name)
}

fn report_wire_name_conflict(wire_name: &WireName<'_>, other: &WireName<'_>, errors: &mut Errors) {
    let WireName { method, name, id, literal } = wire_name;
    let location = literal.map_or(method.sig.ident.to_token_stream(), |literal| literal.to_token_stream());
    let (other_name, other_method) = (&other.name, names::unraw_name(&other.method.sig.ident));
    if name != other_name {
        let message = format_args!(
            "the names `{name}` and `{other_name}` have the same id on the wire ({id:016x}): choose another name, or set \
             one with `#[rpc(rename = \"…\")]`"
        );
        errors.report(location, message);
    } else if std::ptr::eq(*method, other.method) {
        errors.report(location, format_args!("`{name}` is already a name of this method: remove this alias"));
    } else {
        let message = format_args!(
            "the name `{name}` is already used on the wire by the method `{other_method}`: choose another name"
        );
        errors.report(location, message);
    }
}

/// Whether both methods have a `#[cfg]`. They may then exclude each other, which only the compiler can evaluate.
fn both_conditional(one: &Method, other: &Method) -> bool {
    one.cfg_attrs().next().is_some() && other.cfg_attrs().next().is_some()
}
