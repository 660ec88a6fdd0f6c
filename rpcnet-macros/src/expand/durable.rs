//! Generates the parts for durable methods: `start` and `status` in the client, and the undo in the trait.
//!
//! The client gets them through `Deref`. A method of a trait in the prelude would be ambiguous with one of the user's own traits.

use proc_macro2::{Ident, TokenStream};
use quote::quote;
use syn::parse_quote;

use super::{Expansion, argument_values, client::client_parameters, hygienic_ident, trait_tokens};
use crate::{
    ast::{self, Method, Parameter, ParameterRole},
    names,
};

impl<'s> Expansion<'s> {
    fn durable_methods(&self) -> impl Iterator<Item = &'s Method> {
        self.valid_methods().filter(|method| method.is_durable())
    }

    fn has_durable_method(&self) -> bool {
        self.durable_methods().next().is_some()
    }

    /// The type of the client's field `stub`.
    pub(super) fn stub_type(&self) -> TokenStream {
        let (private, invoker) = (&self.private, &self.invoker_param);
        match self.has_durable_method() {
            true => quote!(#private::DurableCalls<Self, #invoker>),
            false => quote!(#private::Stub<#invoker>),
        }
    }

    /// The value of that field for a `Stub`.
    pub(super) fn stub_field(&self, stub: TokenStream) -> TokenStream {
        let private = &self.private;
        if self.has_durable_method() { quote!(#private::durable_calls(#stub)) } else { stub }
    }

    /// The `&Stub` of `self`.
    pub(super) fn own_stub(&self) -> TokenStream {
        let private = &self.private;
        if self.has_durable_method() {
            quote!(#private::durable_stub(&self.stub))
        } else {
            quote!(&self.stub)
        }
    }

    /// The declaration of the second handler of a method with `undo`.
    pub(super) fn undo_method(&self, method: &Method) -> Option<TokenStream> {
        let (private, ident, inputs) = (&self.private, method.undo_ident()?, &method.sig.inputs);
        let attrs =
            method.attrs.iter().filter(|attr| attr.path().is_ident("allow")).chain(method.cfg_attrs());
        let docs = format!(
            " Undoes a cancelled request of `{}`. It has the same arguments, and reads its steps with `Context::step_value`.",
            method.sig.ident
        );

        // A default body of the method can have patterns, such as `mut count`.
        let mut inputs = inputs.clone();
        for input in &mut inputs {
            if let syn::FnArg::Typed(input) = input
                && let syn::Pat::Ident(pattern) = &mut *input.pat
            {
                pattern.mutability = None;
            }
        }

        let ty = &method.return_type;
        let error = match method.result_types() {
            Some((_, error)) => quote!(#error),
            None => self.with_alias_span(method, quote!(<#ty as #private::ResultTypes>::Err)),
        };
        Some(quote! {
            #[doc = #docs]
            #(#attrs)*
            fn #ident(#inputs) -> impl #private::Future<Output = #private::Result<(), #error>> + #private::Send;
        })
    }

    pub(super) fn durable_impls(&self) -> TokenStream {
        if !self.has_durable_method() {
            return TokenStream::new();
        }

        let (private, vis, client, invoker) = (&self.private, &self.vis, &self.client, &self.invoker_param);
        let [start, status, view] =
            [&format!("{client}Start"), &format!("{client}Status"), "V"].map(|name| self.unused(name));

        let any_invoker = self.generics_with_last(parse_quote!(#invoker));
        let (any_generics, args, any_where_clause) = any_invoker.split_for_impl();
        let calls = quote!(#private::DurableCalls<#client #args, #invoker>);

        let mut generics = self.generics_with_last(parse_quote!(#invoker: #private::CallInvoker));
        self.add_wire_bounds(&mut generics);
        let (impl_generics, _, where_clause) = generics.split_for_impl();

        let start_methods = self.durable_methods().map(|method| self.start_method(method));
        let status_methods = self.durable_methods().map(|method| self.status_method(method));
        let (value, wait) = (hygienic_ident("calls"), hygienic_ident("wait"));
        quote! {
            /// The durable methods, in the form that returns once the request is stored.
            #[derive(#private::Debug, #private::Clone, #private::Copy)]
            #vis struct #start<#view>(#view);

            /// The durable methods, in the form that returns the state of a request.
            #[derive(#private::Debug, #private::Clone, #private::Copy)]
            #vis struct #status<#view>(#view, #private::Duration);

            impl #impl_generics #start<&#calls> #where_clause {
                #(#start_methods)*
            }

            impl #impl_generics #status<&#calls> #where_clause {
                #(#status_methods)*
            }

            impl #any_generics #private::DurableMethods for #client #args #any_where_clause {
                type Start<#view> = #start<#view>;
                type Status<#view> = #status<#view>;

                fn start<#view>(#value: #view) -> #start<#view> {
                    #start(#value)
                }

                fn status<#view>(#value: #view, #wait: #private::Duration) -> #status<#view> {
                    #status(#value, #wait)
                }
            }

            impl #any_generics #private::Deref for #client #args #any_where_clause {
                type Target = #calls;

                fn deref(&self) -> &#calls {
                    &self.stub
                }
            }
        }
    }

    fn unused(&self, name: &str) -> Ident {
        names::generated(&names::unused_ident(name, &trait_tokens(self.service)))
    }

    fn start_method(&self, method: &Method) -> TokenStream {
        let (private, vis, ident) = (&self.private, &self.vis, names::generated(&method.sig.ident));
        let (attrs, docs) =
            (other_attrs(method), format!(" Stores a request of `{ident}`, which the workers then finish."));
        let parameters = client_parameters(method).map(|(ident, ty)| quote!(#ident: #ty));
        let request_id = method.parameter(ParameterRole::RequestId).and_then(Parameter::binding);
        let (typed_method, arguments, call) =
            (self.typed_method_call(method), argument_values(method), hygienic_ident("call"));

        quote! {
            #[doc = #docs]
            #(#attrs)*
            #vis async fn #ident(self, #(#parameters),*) -> #private::Result<(), #private::CallError> {
                let #call = #private::Stub::start(#private::durable_stub(self.0), #typed_method, #request_id, #arguments);
                #call.await
            }
        }
    }

    fn status_method(&self, method: &Method) -> TokenStream {
        let (private, vis, ident) = (&self.private, &self.vis, names::generated(&method.sig.ident));
        let (attrs, docs) = (other_attrs(method), format!(" Returns the state of a request of `{ident}`."));
        let (typed_method, (ok, err)) = (self.typed_method_call(method), self.response_types(method));
        let result = self.with_alias_span(
            method,
            quote!(#private::Result<#private::RequestStatus<#ok, #err>, #private::CallError>),
        );
        let (request_id, call) = (hygienic_ident("request_id"), hygienic_ident("call"));

        quote! {
            #[doc = #docs]
            #(#attrs)*
            #vis async fn #ident(self, #request_id: #private::Uuid) -> #result {
                let #call = #private::Stub::status(#private::durable_stub(self.0), #typed_method, #request_id, self.1);
                #call.await
            }
        }
    }
}

/// The attributes of a method that its `start` and its `status` get too.
fn other_attrs(method: &Method) -> impl Iterator<Item = &syn::Attribute> {
    ast::forwarded_attrs(&method.attrs).filter(|attr| !attr.path().is_ident("doc"))
}
