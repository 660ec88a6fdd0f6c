//! Parses the trait. The rules for RPC traits are checked later, in `check`.

use proc_macro2::{Ident, TokenStream};
use quote::ToTokens;
use syn::{
    Attribute, Block, FnArg, GenericArgument, Item, ItemTrait, Pat, PathArguments, PathSegment, ReturnType,
    Signature, TraitItem, TraitItemFn, Type, TypeParamBound, Visibility,
    parse::{ParseStream, Parser},
};

use crate::{
    attr::{self, MethodOptions, TraitOptions},
    diagnostics::Errors,
    names,
};

/// A trait under `#[rpc_trait]`.
pub(crate) struct Service {
    /// The trait without its members.
    pub(crate) item: ItemTrait,
    pub(crate) members: Vec<TraitMember>,
    pub(crate) options: TraitOptions,
}

/// A member of the trait.
pub(crate) enum TraitMember {
    Method(Box<Method>),
    /// An associated type, a constant or a macro. `check` rejects them.
    Other(Box<TraitItem>),
}

/// A method of the trait.
pub(crate) struct Method {
    /// The attributes without `#[rpc(…)]`.
    pub(crate) attrs: Vec<Attribute>,
    pub(crate) options: MethodOptions,
    pub(crate) sig: Signature,
    /// The parameters after `&self`.
    pub(crate) parameters: Vec<Parameter>,
    pub(crate) syntax: MethodSyntax,
    /// The return type as the caller sees it: the output of the future. `None` for a method without `->`.
    pub(crate) return_type: Option<Type>,
    /// The default body.
    pub(crate) default: Option<Block>,
    /// Whether the method can be called over a network. Set by `check`.
    pub(crate) valid: bool,
}

/// A parameter of a method.
pub(crate) struct Parameter {
    pub(crate) attrs: Vec<Attribute>,
    /// Former names of an argument, which the server still accepts.
    pub(crate) aliases: Vec<syn::LitStr>,
    pub(crate) pat: Pat,
    pub(crate) ty: Type,
    pub(crate) role: ParameterRole,
}

/// The use of a parameter.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum ParameterRole {
    /// A value that is sent with the request.
    Argument,
    /// `parts: Streaming<T>`: items that are sent after the request.
    Stream,
    /// `request_id: Uuid`: sent in the call's header.
    RequestId,
    /// `ctx: Context`: created by the server. The client's method does not have it.
    Context,
}

/// How a method is declared.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum MethodSyntax {
    /// `async fn … -> T`.
    Async,
    /// `fn … -> impl Future<Output = T>`.
    ReturnsFuture,
    /// `fn … -> T`. Only allowed with `#[rpc(blocking)]`.
    Synchronous,
}

impl Service {
    /// Parses a trait. If the item is not a trait, reports that and returns the item unchanged as the error.
    pub(crate) fn parse(
        arguments: TokenStream,
        input: TokenStream,
        errors: &mut Errors,
    ) -> Result<Self, TokenStream> {
        let mut item = match syn::parse2::<Item>(input.clone()) {
            Ok(Item::Trait(item)) => item,
            Ok(other) => {
                reject_item(&other, errors);
                return Err(input);
            }
            Err(error) => {
                errors.push(error);
                return Err(input);
            }
        };
        let options = TraitOptions::parse(arguments, &item.generics, errors);
        attr::reject_rpc_on_trait(&mut item.attrs, errors);
        let members = std::mem::take(&mut item.items);
        let members = members.into_iter().map(|member| TraitMember::parse(member, errors)).collect();
        Ok(Self { item, members, options })
    }

    /// All methods, also invalid ones.
    pub(crate) fn methods(&self) -> impl Iterator<Item = &Method> {
        self.members.iter().filter_map(|member| match member {
            TraitMember::Method(method) => Some(&**method),
            TraitMember::Other(_) => None,
        })
    }

    /// The name of the service on the wire, unless each instance of the trait has its own.
    pub(crate) fn wire_name(&self) -> String {
        self.options.name.as_ref().map_or_else(|| names::unraw_name(&self.item.ident), syn::LitStr::value)
    }
}

fn reject_item(item: &Item, errors: &mut Errors) {
    const MESSAGE: &str = "`#[rpc_trait]` is only allowed on a trait: declare the methods in a trait, and implement it for \
                           your type";
    match item {
        Item::Struct(item) => errors.report(item.struct_token, MESSAGE),
        Item::Enum(item) => errors.report(item.enum_token, MESSAGE),
        Item::Union(item) => errors.report(item.union_token, MESSAGE),
        Item::Impl(item) => errors.report(item.impl_token, MESSAGE),
        Item::Fn(item) => errors.report(item.sig.fn_token, MESSAGE),
        Item::Mod(item) => errors.report(item.mod_token, MESSAGE),
        other => errors.report(other, MESSAGE),
    }
}

impl TraitMember {
    fn parse(item: TraitItem, errors: &mut Errors) -> Self {
        match item {
            TraitItem::Fn(item) => Self::Method(Box::new(Method::parse(item, errors))),
            TraitItem::Verbatim(tokens) => match without_visibility.parse2(tokens.clone()) {
                Ok((visibility, item)) => {
                    errors
                        .report(visibility, "a trait method cannot have a visibility of its own: remove it");
                    Self::parse(item, errors)
                }
                Err(_) => Self::Other(Box::new(TraitItem::Verbatim(tokens))),
            },
            other => Self::Other(Box::new(other)),
        }
    }
}

/// Parses a trait member that starts with a visibility such as `pub`, which syn does not parse.
fn without_visibility(input: ParseStream<'_>) -> syn::Result<(Visibility, TraitItem)> {
    let attrs = input.call(Attribute::parse_outer)?;
    let visibility = input.parse()?;
    let mut item = input.parse()?;
    match (&visibility, &mut item) {
        (Visibility::Inherited, _) => Err(input.error("expected a visibility")),
        (_, TraitItem::Fn(method)) => {
            method.attrs = attrs;
            Ok((visibility, item))
        }
        _ => Ok((visibility, item)),
    }
}

impl Method {
    fn parse(item: TraitItemFn, errors: &mut Errors) -> Self {
        let TraitItemFn { mut attrs, mut sig, default, .. } = item;
        attr::reject_conditional_rpc(&mut attrs, errors);
        let options = MethodOptions::extract(&mut attrs, errors);
        let parameters = sig.inputs.iter_mut().filter_map(|input| Parameter::parse(input, errors)).collect();
        let (syntax, return_type) = parse_return_type(&sig);
        Self { attrs, options, sig, parameters, syntax, return_type, default, valid: true }
    }

    /// The name of the method on the wire.
    pub(crate) fn wire_name(&self) -> String {
        self.options.rename.as_ref().map_or_else(|| names::unraw_name(&self.sig.ident), syn::LitStr::value)
    }

    /// The first parameter with this role.
    pub(crate) fn parameter(&self, role: ParameterRole) -> Option<&Parameter> {
        self.parameters.iter().find(|parameter| parameter.role == role)
    }

    /// The parameters that are sent with the request.
    pub(crate) fn arguments(&self) -> impl Iterator<Item = &Parameter> {
        self.parameters.iter().filter(|parameter| parameter.role == ParameterRole::Argument)
    }

    /// The argument that `#[rpc(resume)]` names.
    pub(crate) fn resume_argument(&self) -> Option<&Parameter> {
        self.argument(&self.options.resume.as_ref()?.value())
    }

    pub(crate) fn argument(&self, name: &str) -> Option<&Parameter> {
        self.arguments()
            .find(|argument| argument.ident().is_some_and(|ident| names::unraw_name(ident) == name))
    }

    /// The parameter that is a stream, and the type of its items.
    pub(crate) fn request_stream(&self) -> Option<(&Parameter, &Type)> {
        let parameter = self.parameter(ParameterRole::Stream)?;
        Some((parameter, stream_item(&parameter.ty)?))
    }

    /// The item type `T` if the return type is written as `Result<Streaming<T>, …>` or `Alias<Streaming<T>>`.
    pub(crate) fn response_stream(&self) -> Option<&Type> {
        stream_item(first_type_argument(self.return_type.as_ref()?)?)
    }

    /// Whether the method takes or returns a stream.
    pub(crate) fn is_streaming(&self) -> bool {
        self.request_stream().is_some() || self.response_stream().is_some()
    }

    /// Whether calls carry a request id, by which the server recognizes retries.
    pub(crate) fn is_keyed(&self) -> bool {
        self.options.keyed.is_some() || self.parameter(ParameterRole::RequestId).is_some()
    }

    /// Whether the client has a `start` and a `status` for the method.
    pub(crate) fn is_durable(&self) -> bool {
        self.options.durable.is_some() && self.parameter(ParameterRole::RequestId).is_some()
    }

    /// The name of the second handler of a method with `undo`.
    pub(crate) fn undo_ident(&self) -> Option<Ident> {
        let ident = &self.sig.ident;
        self.options
            .undo
            .as_ref()
            .map(|_| Ident::new(&format!("undo_{}", names::unraw_name(ident)), ident.span()))
    }

    /// The `T` and `E` if the return type is written as `Result<T, E>`.
    pub(crate) fn result_types(&self) -> Option<(&Type, &Type)> {
        let last = last_segment(self.return_type.as_ref()?)?;
        let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
        let mut arguments = arguments.args.iter();
        match (last.ident == "Result", arguments.next(), arguments.next(), arguments.next()) {
            (true, Some(GenericArgument::Type(ok)), Some(GenericArgument::Type(error)), None) => {
                Some((ok, error))
            }
            _ => None,
        }
    }

    /// The attributes that include or exclude the method: `#[cfg(…)]`.
    pub(crate) fn cfg_attrs(&self) -> impl Iterator<Item = &Attribute> {
        cfg_attrs(&self.attrs)
    }
}

/// A type without the parentheses around it. These include the invisible ones around a `$t:ty` of `macro_rules!`.
pub(crate) fn ungrouped(ty: &Type) -> &Type {
    match ty {
        Type::Group(group) => ungrouped(&group.elem),
        Type::Paren(paren) => ungrouped(&paren.elem),
        _ => ty,
    }
}

/// The `Name<…>` of a type that is written as `path::to::Name<…>`.
fn last_segment(ty: &Type) -> Option<&PathSegment> {
    let Type::Path(path) = ungrouped(ty) else { return None };
    path.path.segments.last()
}

/// The `T` of a type that is written as `Streaming<T>`.
pub(crate) fn stream_item(ty: &Type) -> Option<&Type> {
    last_segment(ty).filter(|last| last.ident == "Streaming")?;
    first_type_argument(ty)
}

/// The `T` of `Name<T, …>`.
fn first_type_argument(ty: &Type) -> Option<&Type> {
    let PathArguments::AngleBracketed(arguments) = &last_segment(ty)?.arguments else { return None };
    match arguments.args.first()? {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    }
}

/// The types after `T` in `Name<T, …>`.
pub(crate) fn remaining_type_arguments(ty: &Type) -> impl Iterator<Item = &Type> {
    let arguments = last_segment(ty).map(|last| &last.arguments);
    let arguments = arguments.into_iter().filter_map(|arguments| match arguments {
        PathArguments::AngleBracketed(arguments) => Some(&arguments.args),
        _ => None,
    });
    arguments.flatten().skip(1).filter_map(|argument| match argument {
        GenericArgument::Type(ty) => Some(ty),
        _ => None,
    })
}

/// The attributes that include or exclude an item: `#[cfg(…)]`, also inside of `#[cfg_attr(…)]`.
pub(crate) fn cfg_attrs(attrs: &[Attribute]) -> impl Iterator<Item = &Attribute> {
    attrs.iter().filter(|attr| is_or_contains_any(attr, &["cfg"]))
}

/// The attributes that generated items get too: `cfg`, `doc` and `deprecated`, also inside of `#[cfg_attr(…)]`.
pub(crate) fn forwarded_attrs(attrs: &[Attribute]) -> impl Iterator<Item = &Attribute> {
    attrs.iter().filter(|attr| is_or_contains_any(attr, &["cfg", "doc", "deprecated"]))
}

fn is_or_contains_any(attr: &Attribute, names: &[&str]) -> bool {
    let conditional = attr.path().is_ident("cfg_attr");
    names.iter().any(|name| attr.path().is_ident(name) || conditional && attr::cfg_attr_contains(attr, name))
}

/// How a method is declared, and its return type or the output of the future that it returns.
fn parse_return_type(sig: &Signature) -> (MethodSyntax, Option<Type>) {
    let output = match &sig.output {
        ReturnType::Default => None,
        ReturnType::Type(_, ty) => Some(&**ty),
    };
    if sig.asyncness.is_some() {
        return (MethodSyntax::Async, output.cloned());
    }
    match output.and_then(future_output) {
        Some(ty) => (MethodSyntax::ReturnsFuture, Some(ty.clone())),
        None => (MethodSyntax::Synchronous, output.cloned()),
    }
}

/// The `T` of `impl Future<Output = T>`.
fn future_output(ty: &Type) -> Option<&Type> {
    let Type::ImplTrait(future) = ungrouped(ty) else { return None };
    future.bounds.iter().find_map(|bound| {
        let TypeParamBound::Trait(bound) = bound else { return None };
        let last = bound.path.segments.last().filter(|last| last.ident == "Future")?;
        let PathArguments::AngleBracketed(arguments) = &last.arguments else { return None };
        arguments.args.iter().find_map(|argument| match argument {
            GenericArgument::AssocType(assoc) if assoc.ident == "Output" => Some(&assoc.ty),
            _ => None,
        })
    })
}

impl Parameter {
    /// Returns `None` for the receiver.
    fn parse(input: &mut FnArg, errors: &mut Errors) -> Option<Self> {
        let FnArg::Typed(typed) = input else { return None };
        let (pat, ty) = ((*typed.pat).clone(), (*typed.ty).clone());
        let role = match &pat {
            Pat::Ident(pat) => parameter_role(&pat.ident, &ty),
            _ => ParameterRole::Argument,
        };
        let is_argument = role == ParameterRole::Argument;
        let aliases =
            if is_argument { attr::extract_argument_aliases(&mut typed.attrs, errors) } else { Vec::new() };
        Some(Self { attrs: typed.attrs.clone(), aliases, pat, ty, role })
    }

    /// The name of the parameter. `None` for a pattern.
    pub(crate) fn ident(&self) -> Option<&Ident> {
        match &self.pat {
            Pat::Ident(pat) => Some(&pat.ident),
            _ => None,
        }
    }

    /// The variable for the parameter in generated code.
    pub(crate) fn binding(&self) -> Option<Ident> {
        self.ident().map(names::generated)
    }
}

/// Determines the role of a parameter. The name `request_id` is enough, so that a wrong type is an error. A context must also
/// have the type `Context`, because users may have another argument named `ctx`.
fn parameter_role(ident: &Ident, ty: &Type) -> ParameterRole {
    match names::unraw_name(ident).as_str() {
        "request_id" => ParameterRole::RequestId,
        "ctx" | "_ctx" if last_segment_is(ty, "Context") => ParameterRole::Context,
        _ if stream_item(ty).is_some() => ParameterRole::Stream,
        _ => ParameterRole::Argument,
    }
}

/// Whether a type is a path that ends with `name` and has no type arguments.
pub(crate) fn last_segment_is(ty: &Type, name: &str) -> bool {
    last_segment(ty).is_some_and(|last| last.ident == name && last.arguments.is_none())
}

impl ToTokens for Parameter {
    fn to_tokens(&self, tokens: &mut TokenStream) {
        let (pat, ty) = (&self.pat, &self.ty);
        quote::quote!(#pat: #ty).to_tokens(tokens);
    }
}
