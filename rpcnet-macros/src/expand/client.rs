//! Generates the client `XClient` of a trait `X`.

use proc_macro2::TokenStream;
use quote::quote;
use quote::quote_spanned;
use syn::parse_quote;
use syn::spanned::Spanned;

use super::{Expansion, argument_values, hygienic_ident, nested_tuple};
use crate::{
    ast::{self, Method, Parameter, ParameterRole},
    check, names,
};

impl Expansion<'_> {
    pub(super) fn client_struct(&self) -> TokenStream {
        let (private, invoker, client) = (&self.private, &self.invoker_param, &self.client);
        let generics = self.generics_with_last(parse_quote!(#invoker = #private::Channel));
        let where_clause = &generics.where_clause;
        let (vis, attrs, lints) = (&self.vis, self.forwarded_attrs(), self.lints_of_trait());
        let summary =
            format!(" A client for [`{}`]: each method sends a call to the server.", self.service.item.ident);
        let details = format!(
            " Cheap to clone. `{invoker}` is the type that sends the calls: by default a `Channel` to one server."
        );
        let (blank_line, phantom) = (self.blank_doc_line(), self.phantom_field().map(|(field, _)| field));
        let stub = self.stub_type();
        quote! {
            #[doc = #summary]
            ///
            #[doc = #details]
            #blank_line
            #(#attrs)*
            #lints
            #vis struct #client #generics #where_clause {
                stub: #stub,
                #phantom
            }
        }
    }

    pub(super) fn client_impls(&self) -> TokenStream {
        let (connect, in_process, traits) =
            (self.client_connect(), self.client_in_process(), self.client_traits());
        let (private, invoker, client, vis) = (&self.private, &self.invoker_param, &self.client, &self.vis);
        let mut generics = self.generics_with_last(parse_quote!(#invoker: #private::CallInvoker));
        self.add_wire_bounds(&mut generics);
        let (impl_generics, args, where_clause) = generics.split_for_impl();
        let cfgs = ast::cfg_attrs(&self.service.item.attrs);
        let phantom = self.phantom_field().map(|(_, value)| value);
        let methods = self.service.methods().filter_map(|method| match method.valid {
            true => Some(self.client_method(method)),
            false => self.rejected_client_method(method),
        });
        let own_stub = self.own_stub();
        let new_stub = self.stub_field(quote!(#private::Stub::new(channel)));
        let changed_stub = self.stub_field(quote!(#private::Stub::with(#own_stub, options)));
        let (descriptor, layouts) = (self.service_reference(), self.layouts_function());
        quote! {
            #connect

            #in_process

            #(#cfgs)*
            impl #impl_generics #client #args #where_clause {
                /// Creates a client that sends its calls through `channel`: a `Channel` to one server, a client of a
                /// cluster, or any other `CallInvoker`.
                #[must_use]
                #vis fn new(channel: #invoker) -> Self {
                    Self { stub: #new_stub, #phantom }
                }

                /// Returns a copy of this client with other call options, such as a timeout. Options that are not set in
                /// `options` keep their value.
                #[must_use]
                #vis fn with(&self, options: #private::CallOptions) -> Self {
                    Self { stub: #changed_stub, #phantom }
                }

                #(#methods)*
            }

            impl #impl_generics #private::HasSchema for #client #args #where_clause {
                fn service_layout() -> (&'static #private::ServiceDescriptor, #private::Vec<&'static #private::MethodLayout>) {
                    (#descriptor, #layouts())
                }
            }

            #traits
        }
    }

    fn client_connect(&self) -> TokenStream {
        let (private, client, vis) = (&self.private, &self.client, &self.vis);
        let (impl_generics, _, _) = self.generics.split_for_impl();
        let mut generics = self.generics.clone();
        self.add_wire_bounds(&mut generics);
        let where_clause = generics.where_clause;
        let params = self.generic_arguments();
        quote! {
            impl #impl_generics #client<#(#params,)* #private::Channel> #where_clause {
                /// Connects to the server at `address`.
                ///
                /// # Errors
                ///
                /// Returns an error if `address` is invalid or the connection fails.
                #vis async fn connect(
                    address: impl #private::Into<#private::Address>,
                ) -> #private::Result<Self, #private::ConnectError> {
                    let channel = #private::Channel::connect(address).await?;
                    #private::Result::Ok(Self::new(channel))
                }
            }
        }
    }

    fn client_in_process(&self) -> TokenStream {
        let (private, client, server, service_param) =
            (&self.private, &self.client, &self.server, &self.service_param);
        let vis = &self.vis;
        let (impl_generics, _, _) = self.generics.split_for_impl();
        let mut generics = self.generics.clone();
        self.add_wire_bounds(&mut generics);
        let where_clause = generics.where_clause;
        let (params, bounded_param, service) =
            (self.generic_arguments(), self.bounded_service_param(), hygienic_ident("service"));
        quote! {
            impl #impl_generics #client<#(#params,)* #private::InProcessChannel> #where_clause {
                /// Creates a client that calls `service` in this process, without a network. Useful in unit tests.
                #[must_use]
                #vis fn in_process<#bounded_param>(#service: #service_param) -> Self {
                    Self::new(#private::in_process(#server::<#service_param, #(#params),*>::new(#service)))
                }
            }
        }
    }

    /// Implements `Clone` and `Debug`. Their derives would require both also of the trait's type parameters.
    fn client_traits(&self) -> TokenStream {
        let (private, invoker, client) = (&self.private, &self.invoker_param, &self.client);
        let phantom = self.phantom_field().map(|(_, value)| value);
        let generics = self.generics_with_last(parse_quote!(#invoker: #private::Clone));
        let (clone_generics, args, where_clause) = generics.split_for_impl();
        let debug_generics = self.generics_with_last(parse_quote!(#invoker: #private::Debug));
        let (debug_generics, _, _) = debug_generics.split_for_impl();
        let (name, own_stub) = (client.to_string(), self.own_stub());
        let cloned_stub = self.stub_field(quote!(#private::Clone::clone(#own_stub)));
        quote! {
            impl #clone_generics #private::Clone for #client #args #where_clause {
                fn clone(&self) -> Self {
                    Self { stub: #cloned_stub, #phantom }
                }
            }

            impl #debug_generics #private::Debug for #client #args #where_clause {
                fn fmt(&self, f: &mut #private::Formatter<'_>) -> #private::fmt::Result {
                    #private::debug_client(f, #name, &self.stub)
                }
            }
        }
    }

    fn client_method(&self, method: &Method) -> TokenStream {
        let (private, vis, ident) = (&self.private, &self.vis, names::generated(&method.sig.ident));
        let (attrs, docs) = (ast::forwarded_attrs(&method.attrs), self.default_docs(method));
        let parameters = client_parameters(method).map(|(ident, ty)| quote!(#ident: #ty));
        let (arguments, request_id) = (argument_values(method), self.request_id_argument(method));
        let (typed_method, result) = (self.typed_method_call(method), self.call_result(method));
        let call = hygienic_ident("call");
        let (routing, stub) = self.stub_for(method);
        let start = match method.resume_argument() {
            None => quote!(#private::Stub::call(#stub, #typed_method, #request_id, #arguments)),
            Some(argument) => {
                let position = self.position(method, argument);
                quote!(#private::Stub::call_resumable(#stub, #typed_method, #arguments, #position))
            }
        };
        quote! {
            #(#attrs)*
            #docs
            #vis async fn #ident(&self, #(#parameters),*) -> #result {
                #routing
                let #call = #start;
                #call.await
            }
        }
    }

    /// The reference to the stub of a call, and the statement that creates it for a method with `route`.
    fn stub_for(&self, method: &Method) -> (TokenStream, TokenStream) {
        let key = method.options.route.as_ref().and_then(|name| method.argument(&name.value())?.binding());
        let Some(key) = key else { return (TokenStream::new(), self.own_stub()) };

        let (private, stub) = (&self.private, hygienic_ident("stub"));
        let (descriptor, own_stub) = (self.method_reference(method), self.own_stub());
        (quote!(let #stub = #private::Stub::routed(#own_stub, #descriptor, &#key)?;), quote!(&#stub))
    }

    /// The `Position` of a resumable stream. The compiler reports a wrong type at the type of `argument`.
    fn position(&self, method: &Method, argument: &Parameter) -> TokenStream {
        let (private, ident, item) = (&self.private, hygienic_ident("position"), hygienic_ident("item"));
        let pattern = method
            .arguments()
            .map(|other| if std::ptr::eq(other, argument) { quote!(#ident) } else { quote!(_) });
        let pattern = nested_tuple(pattern.collect());
        let field = method.options.cursor.as_ref().and_then(names::parse_name).map(|field| quote!(.#field));

        let (ty, cursor_type) = (&argument.ty, quote_spanned!(argument.ty.span()=> _));
        quote! {
            #private::Position {
                argument: |#pattern| #ident,
                cursor: |#item| #item #field,
                rule: #private::position_rule::<#ty, #cursor_type>(),
            }
        }
    }

    /// The request id for `Stub::call`: the `request_id` parameter. The stub generates the id of a keyed method without one.
    fn request_id_argument(&self, method: &Method) -> TokenStream {
        let private = &self.private;
        match method.parameter(ParameterRole::RequestId).and_then(Parameter::binding) {
            Some(request_id) => quote!(#private::Option::Some(#request_id)),
            None => quote!(#private::Option::None),
        }
    }

    /// Generates a client method that compiles for a rejected trait method, so that code that calls it causes no further
    /// errors. Returns `None` if the signature cannot be used in the client.
    fn rejected_client_method(&self, method: &Method) -> Option<TokenStream> {
        let (private, vis, ident) = (&self.private, &self.vis, &method.sig.ident);
        let (ok, err) = method.result_types()?;
        let parameters: Vec<_> = client_parameters(method).map(|(ident, ty)| quote!(#ident: #ty)).collect();
        let types = quote!(#(#parameters,)* #ok, #err);
        let has_unusable_type = ["Self", "impl"].iter().any(|word| names::contains_ident(&types, word));
        // The client does not have the lifetimes that the types may use.
        let trait_has_lifetimes = self.service.item.generics.lifetimes().next().is_some();
        let is_reserved = check::RESERVED_METHOD_NAMES.contains(&names::unraw_name(ident).as_str());
        if is_reserved || has_unusable_type || trait_has_lifetimes {
            return None;
        }
        let (cfgs, generics, where_clause) =
            (method.cfg_attrs(), &method.sig.generics, &method.sig.generics.where_clause);
        Some(quote! {
            #(#cfgs)*
            #[allow(unused_variables, reason = "generated code: the method is rejected by another error")]
            #vis async fn #ident #generics(&self, #(#parameters),*) -> #private::Result<#ok, #private::CallError<#err>>
            #where_clause
            {
                #private::invalid_trait()
            }
        })
    }

    /// The documentation of a client method whose trait method has none.
    fn default_docs(&self, method: &Method) -> Option<TokenStream> {
        let is_documented = ast::forwarded_attrs(&method.attrs).any(|attr| attr.path().is_ident("doc"));
        let docs = format!(" Calls [`{0}::{1}`].", self.service.item.ident, method.sig.ident);
        (!is_documented).then(|| quote!(#[doc = #docs]))
    }
}

/// The parameters of the client's method: those of the trait's method without the context.
pub(super) fn client_parameters(method: &Method) -> impl Iterator<Item = (syn::Ident, &syn::Type)> {
    let parameters = method.parameters.iter().filter(|parameter| parameter.role != ParameterRole::Context);
    parameters.filter_map(|parameter| Some((parameter.binding()?, &parameter.ty)))
}
