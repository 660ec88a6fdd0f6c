//! Generates one function per method that returns its `rpcnet::private::Method`: the descriptor with the argument and
//! result types. The generated client and server both use it, so that a type without `Serialize` is reported once.

use proc_macro2::TokenStream;
use quote::{ToTokens, format_ident, quote};

use super::{Expansion, nested_tuple, nested_tuple_elements, with_span_of};
use crate::{ast::Method, names};

impl Expansion<'_> {
    /// Generates the functions. They are not constants, because a constant cannot have type parameters.
    pub(super) fn typed_methods(&self) -> TokenStream {
        let private = &self.private;
        let mut generics = self.generics.clone();
        self.add_wire_bounds(&mut generics);
        let (impl_generics, _, where_clause) = generics.split_for_impl();
        let methods = self.valid_methods().map(|method| {
            let (cfgs, ident) = (method.cfg_attrs(), &method.sig.ident);
            let (descriptor, function) = (self.method_reference(method), names::typed_method_ident(ident));
            let (types, arguments) = self.argument_types(method);
            let (ok, err) = self.response_types(method);
            let method_type = self.with_alias_span(method, quote!(#private::Method<#types, #ok, #err>));
            let response = self.with_alias_span(method, self.response_marshallers(method));
            let described = self.described_types(method);
            quote! {
                #(#cfgs)*
                fn #function #impl_generics() -> #method_type #where_clause {
                    #private::Method::new(#descriptor, #arguments, #response) #described .probe_error().with_error_printer()
                }
            }
        });
        quote!(#(#methods)*)
    }

    /// The expression that calls the generated function of a method.
    pub(super) fn typed_method_call(&self, method: &Method) -> TokenStream {
        let (function, params) = (names::typed_method_ident(&method.sig.ident), self.generic_arguments());
        self.with_alias_span(method, quote!(#function::<#(#params),*>()))
    }

    /// The return type of the client's method: `Result<T, CallError<E>>`.
    pub(super) fn call_result(&self, method: &Method) -> TokenStream {
        let (private, (ok, err)) = (&self.private, self.response_types(method));
        self.with_alias_span(method, quote!(#private::Result<#ok, #private::CallError<#err>>))
    }

    /// The type of all arguments together, and the expression that creates their marshaller.
    fn argument_types(&self, method: &Method) -> (TokenStream, TokenStream) {
        let private = &self.private;
        let types: Vec<_> = method.arguments().map(|argument| argument.ty.to_token_stream()).collect();
        let elements = nested_tuple_elements(types.clone());
        let types = nested_tuple(types);
        match method.request_stream() {
            None => {
                let arguments = format_ident!("arguments_{}", elements.len());
                (types, quote!(#private::#arguments::<#(#elements),*>()))
            }
            Some((_, item)) => {
                let upload = format_ident!("upload_{}", elements.len());
                let marshaller = quote!(#private::#upload::<#(#elements,)* #item>());
                (quote!((#types, #private::Streaming<#item>)), marshaller)
            }
        }
    }

    /// The expression that creates the marshallers of a method's result.
    fn response_marshallers(&self, method: &Method) -> TokenStream {
        let (private, ty) = (&self.private, &method.return_type);
        match (method.response_stream(), method.result_types()) {
            (None, _) => {
                let (ok, err) = self.response_types(method);
                quote!(#private::response_marshallers::<#ok, #err>())
            }
            (Some(item), Some((_, err))) => quote!(#private::streaming_response_marshallers::<#item, #err>()),
            (Some(_), None) => quote! {
                #private::streaming_response_marshallers::<<#ty as #private::StreamingMethodResult>::Item, <#ty as #private::StreamingMethodResult>::Err>()
            },
        }
    }

    /// Converts the value that a method returned to a plain `Result`, if its type is written as an alias.
    pub(super) fn convert_to_result(&self, method: &Method, returned: TokenStream) -> TokenStream {
        if method.result_types().is_some() {
            return returned;
        }
        let (private, ty, result_trait) = (&self.private, &method.return_type, result_trait(method));
        let into_result = self.with_alias_span(method, quote!(<#ty as #private::#result_trait>::into_result));
        quote!(#into_result(#returned))
    }

    /// The `T` and `E` of a method's result: as written, or as associated types if the result is written as an alias.
    pub(super) fn response_types(&self, method: &Method) -> (TokenStream, TokenStream) {
        if let Some((ok, err)) = method.result_types() {
            return (ok.to_token_stream(), err.to_token_stream());
        }
        let (private, ty, result_trait) = (&self.private, &method.return_type, result_trait(method));
        let ok = match method.response_stream() {
            None => quote!(<#ty as #private::#result_trait>::Ok),
            Some(_) => quote!(#private::Streaming<<#ty as #private::#result_trait>::Item>),
        };
        (ok, quote!(<#ty as #private::#result_trait>::Err))
    }

    /// Moves `code` to the position of the method's return type if that is not written as `Result<T, E>`. The compiler then
    /// reports there if it is not an alias of `Result`.
    pub(super) fn with_alias_span(&self, method: &Method, code: TokenStream) -> TokenStream {
        match method.result_types() {
            Some(_) => code,
            None => with_span_of(&method.return_type.to_token_stream(), code),
        }
    }
}

/// The trait of `rpcnet::private` whose associated types are the `T` and `E` of an aliased `Result`.
fn result_trait(method: &Method) -> TokenStream {
    if method.response_stream().is_some() { quote!(StreamingMethodResult) } else { quote!(MethodResult) }
}
