//! Generates the bounds with which the client and the server of a generic trait can send its values.
//!
//! The bounds apply to the types that are sent, such as `B::Hash` or `Vec<K>`, and not to the parameters of the trait.

use proc_macro2::{Ident, TokenStream, TokenTree};
use quote::{ToTokens, format_ident, quote};
use syn::{Generics, WherePredicate, parse_quote};

use super::Expansion;
use crate::{ast::Method, names::unraw_name};

impl<'s> Expansion<'s> {
    /// Adds the bounds that all methods need.
    pub(super) fn add_wire_bounds(&self, generics: &mut Generics) {
        let mut predicates: Vec<WherePredicate> = Vec::new();
        for param in self.generics.type_params().map(|param| &param.ident) {
            predicates.push(parse_quote!(#param: 'static));
        }

        let private = &self.private;
        let schemars = self.service.options.schemars.as_ref().map(|_| quote!(+ #private::HasJsonSchema));
        let arguments = self.generic_arguments();
        for (index, (method, ty)) in self.generic_types().enumerate() {
            let alias = alias_ident(index);
            predicates.push(match method.cfg_attrs().next() {
                None => parse_quote!(#ty: #private::WireValue #schemars),
                Some(_) => parse_quote!(#alias<#(#arguments),*>: #private::WireValue #schemars),
            });
        }

        let mut seen = Vec::new();
        for predicate in predicates {
            let text = predicate.to_token_stream().to_string();
            if !seen.contains(&text) {
                seen.push(text);
                generics.make_where_clause().predicates.push(predicate);
            }
        }
    }

    /// Declares the aliases that the bounds in `items` use for the types of methods with a `#[cfg]`.
    ///
    /// A bound cannot have a `#[cfg]`, but an alias can. If its method exists, the alias hides one of the same name in an outer
    /// block. The outer alias names `()`.
    pub(super) fn with_conditional_types(&self, items: TokenStream) -> TokenStream {
        let private = &self.private;
        let generics = &self.generics;
        let where_clause = &generics.where_clause;
        let params: Vec<_> = generics.type_params().map(|param| &param.ident).collect();
        let declare = |index, ty: TokenStream| {
            let alias = alias_ident(index);
            quote! {
                type #alias #generics #where_clause = <#ty as #private::WithParams<(#(#params,)*)>>::Type;
            }
        };

        let mut outer = TokenStream::new();
        let mut inner = TokenStream::new();
        for (index, (method, ty)) in self.generic_types().enumerate() {
            let cfgs: Vec<_> = method.cfg_attrs().collect();
            if cfgs.is_empty() {
                continue;
            }

            outer.extend(declare(index, quote!(())));

            let alias = declare(index, ty);
            inner.extend(quote!(#(#cfgs)* #alias));
        }

        if outer.is_empty() { items } else { quote!(#outer const _: () = { #inner #items };) }
    }

    /// The sent types that depend on the parameters of the trait, each with its method.
    fn generic_types(&self) -> impl Iterator<Item = (&'s Method, TokenStream)> {
        let params = self.generic_arguments();
        let methods = self.valid_methods();
        let types =
            methods.flat_map(|method| self.sent_types(method).into_iter().map(move |ty| (method, ty)));
        types.filter(move |(_, ty)| !params.is_empty() && may_contain(ty.clone(), &params))
    }

    /// The types of a method's arguments, stream items and result.
    pub(super) fn sent_types(&self, method: &Method) -> Vec<TokenStream> {
        let private = &self.private;
        let result = &method.return_type;
        let (ok, err) = match method.result_types() {
            Some((ok, err)) => (ok.to_token_stream(), err.to_token_stream()),
            None => (
                quote!(<#result as #private::ResultTypes>::Ok),
                quote!(<#result as #private::ResultTypes>::Err),
            ),
        };

        let mut types: Vec<_> = method.arguments().map(|argument| argument.ty.to_token_stream()).collect();
        types.extend(method.request_stream().map(|(_, item)| item.to_token_stream()));
        types.push(method.response_stream().map_or(ok, ToTokens::to_token_stream));
        types.push(err);
        types
    }
}

/// Whether a type contains one of `params`, or a macro, which can expand to one of them.
fn may_contain(ty: TokenStream, params: &[&Ident]) -> bool {
    ty.into_iter().any(|token| match token {
        TokenTree::Ident(ident) => params.iter().any(|param| unraw_name(param) == unraw_name(&ident)),
        TokenTree::Group(group) => may_contain(group.stream(), params),
        TokenTree::Punct(punct) => punct.as_char() == '!',
        TokenTree::Literal(_) => false,
    })
}

fn alias_ident(index: usize) -> Ident {
    format_ident!("__RpcnetType{index}")
}
