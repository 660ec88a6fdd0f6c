//! Keeps the generated code free of warnings. An `#[allow]` that the user has not asked for would be an error under a `#![forbid]`.
//!
//! The compiler reports nothing at the tokens that `names::generated` has marked, so the remaining lints are those at the user's types.
//! They get the exceptions that the user has written.

use std::collections::BTreeSet;

use proc_macro2::TokenStream;
use quote::quote;
use syn::{Attribute, Meta, Token, parse::Parser, parse_quote, punctuated::Punctuated};

use super::Expansion;

impl Expansion<'_> {
    /// The lint attributes for the types of the client and the server.
    pub(super) fn lints_of_trait(&self) -> TokenStream {
        unique_attrs(allowed_by(&self.service.item.attrs))
    }

    /// The lint attributes for their implementations.
    pub(super) fn lints_of_methods(&self) -> TokenStream {
        let of_methods = self.service.methods().flat_map(|method| allowed_by(&method.attrs));
        unique_attrs(allowed_by(&self.service.item.attrs).into_iter().chain(of_methods))
    }

    /// Makes the client and the server count as used. Otherwise the methods of the trait would be dead code in a crate that has only
    /// its client. The private type keeps this from exporting them.
    pub(super) fn mark_as_used(&self) -> TokenStream {
        let (private, client, server) = (&self.private, &self.client, &self.server);
        let (service_param, params) = (&self.service_param, self.generic_arguments());

        let generics = self.generics_with_first(parse_quote!(#service_param));
        let (impl_generics, server_args, where_clause) = generics.split_for_impl();
        quote! {
            struct __RpcnetPrivate;
            impl #impl_generics #private::Used<#client<#(#params),*>, #server #server_args> for __RpcnetPrivate
            #where_clause
            {}
            let _: __RpcnetPrivate = __RpcnetPrivate;
        }
    }
}

/// Returns an `allow` for each lint that the attributes of an item allow or expect. A generated item need not meet the expectation.
fn allowed_by(attrs: &[Attribute]) -> Vec<TokenStream> {
    let allowed = attrs.iter().flat_map(|attr| allow_metas(&attr.meta));

    // The lint of a method that only some builds have can be unknown in the others.
    let cfgs = attrs.iter().filter(|attr| attr.path().is_ident("cfg"));
    let conditions = Vec::from_iter(cfgs.filter_map(|attr| Some(&attr.meta.require_list().ok()?.tokens)));
    let add_conditions =
        |allow| conditions.iter().fold(allow, |allow, condition| quote!(cfg_attr(all(#condition), #allow)));
    allowed.map(add_conditions).collect()
}

fn unique_attrs(metas: impl IntoIterator<Item = TokenStream>) -> TokenStream {
    let mut seen = BTreeSet::new();
    let metas = metas.into_iter().filter(|meta| seen.insert(meta.to_string()));
    quote!(#(#[#metas])*)
}

fn allow_metas(meta: &Meta) -> Vec<TokenStream> {
    match meta {
        // The generated code uses the deprecated trait or method.
        _ if meta.path().is_ident("deprecated") => vec![quote!(allow(deprecated))],
        Meta::List(list) if list.path.is_ident("allow") || list.path.is_ident("expect") => {
            let lints = &list.tokens;
            vec![quote!(allow(#lints))]
        }
        Meta::List(list) if list.path.is_ident("cfg_attr") => {
            let Some((condition, attrs)) = split_cfg_attr(list.tokens.clone()) else { return Vec::new() };
            attrs.iter().flat_map(allow_metas).map(|allow| quote!(cfg_attr(#condition, #allow))).collect()
        }
        _ => Vec::new(),
    }
}

/// The condition is not always a `Meta`: it can be `true`.
fn split_cfg_attr(tokens: TokenStream) -> Option<(TokenStream, Punctuated<Meta, Token![,]>)> {
    let mut tokens = tokens.into_iter();
    let condition = tokens.by_ref().take_while(|token| token.to_string() != ",").collect();
    Some((condition, Punctuated::parse_terminated.parse2(tokens.collect()).ok()?))
}
