//! Generates `XServer`, which implements `rpcnet::Service` for an implementation of the trait `X`.

use proc_macro2::TokenStream;
use quote::{ToTokens, quote};
use syn::parse_quote;

use super::{Expansion, argument_values, hygienic_ident};
use crate::ast::{Method, ParameterRole};

impl Expansion<'_> {
    pub(super) fn server_struct(&self) -> TokenStream {
        let (private, service_param, server) = (&self.private, &self.service_param, &self.server);
        let generics = self.generics_with_first(parse_quote!(#service_param));
        let where_clause = &generics.where_clause;
        let (vis, attrs, lints) = (&self.vis, self.forwarded_attrs(), self.lints_of_trait());
        let summary = format!(
            " A service that runs an implementation of [`{}`]. Add it to a server with `ServerBuilder::service`.",
            self.service.item.ident
        );
        let (blank_line, phantom) = (self.blank_doc_line(), self.phantom_field().map(|(field, _)| field));
        quote! {
            #[doc = #summary]
            #blank_line
            #(#attrs)*
            #lints
            #vis struct #server #generics #where_clause {
                service: #private::Arc<#service_param>,
                #phantom
            }
        }
    }

    pub(super) fn server_impls(&self) -> TokenStream {
        let (private, server, vis) = (&self.private, &self.server, &self.vis);
        let service_param = &self.service_param;
        let generics = self.generics_with_first(self.bounded_service_param());
        let (impl_generics, args, where_clause) = generics.split_for_impl();
        let phantom = self.phantom_field().map(|(_, value)| value);
        let (service_impl, traits) = (self.service_impl(), self.server_traits());
        quote! {
            impl #impl_generics #server #args #where_clause {
                /// Creates a service from an implementation of the trait.
                #[must_use]
                #vis fn new(service: #service_param) -> Self {
                    Self::from_arc(#private::Arc::new(service))
                }

                /// Creates a service from an implementation that is shared with other code.
                #[must_use]
                #vis fn from_arc(service: #private::Arc<#service_param>) -> Self {
                    Self { service, #phantom }
                }
            }

            #service_impl
            #traits
        }
    }

    /// The type parameter `S: Trait`. For a trait with errors, the bound is omitted: the user's `impl` may not compile, and each
    /// use of the server would then cause one more error.
    pub(super) fn bounded_service_param(&self) -> syn::GenericParam {
        let (service_param, private) = (&self.service_param, &self.private);
        let (ident, (_, args, _)) = (&self.service.item.ident, self.generics.split_for_impl());
        if self.valid {
            parse_quote!(#service_param: #ident #args)
        } else {
            parse_quote!(#service_param: #private::Send + #private::Sync + 'static)
        }
    }

    fn service_impl(&self) -> TokenStream {
        let (private, server) = (&self.private, &self.server);
        let mut generics = self.generics_with_first(self.bounded_service_param());
        self.add_wire_bounds(&mut generics);
        let (impl_generics, args, where_clause) = generics.split_for_impl();
        let (service, routes) = (hygienic_ident("service"), hygienic_ident("routes"));
        let descriptor = self.service_reference();
        let method_routes =
            self.valid_methods().filter(|_| self.valid).map(|method| self.method_route(method));
        quote! {
            impl #impl_generics #private::Service for #server #args #where_clause {
                fn descriptor(&self) -> &'static #private::ServiceDescriptor {
                    #descriptor
                }

                fn routes(self) -> #private::Routes {
                    let #service = self.service;
                    let #routes = #private::Routes::new(#descriptor);
                    #(#method_routes)*
                    #routes
                }
            }
        }
    }

    fn method_route(&self, method: &Method) -> TokenStream {
        let (private, service_param) = (&self.private, &self.service_param);
        let (ident, (_, args, _)) = (&self.service.item.ident, self.generics.split_for_impl());
        let (name, typed_method) = (&method.sig.ident, self.typed_method_call(method));
        let typed_method = quote!(#private::HttpStatusProbe(#typed_method).with_http_status());
        let (service, routes, request_id) =
            (hygienic_ident("service"), hygienic_ident("routes"), hygienic_ident("request_id"));
        let takes_request_id = method.parameter(ParameterRole::RequestId).is_some();
        let uses_context = takes_request_id || method.parameter(ParameterRole::Context).is_some();
        let context = hygienic_ident(if uses_context { "context" } else { "_context" });
        // Read first, because the method may take the context by value.
        let read_request_id =
            takes_request_id.then(|| quote!(let #request_id = #private::request_id(&#context);));
        let arguments = argument_values(method);
        let passed = method.parameters.iter().map(|parameter| match parameter.role {
            ParameterRole::Argument | ParameterRole::Stream => parameter.binding().to_token_stream(),
            ParameterRole::RequestId => request_id.to_token_stream(),
            ParameterRole::Context => context.to_token_stream(),
        });
        let passed = quote!((&*#service, #(#passed),*));
        let call = quote!(<#service_param as #ident #args>::#name #passed);
        let (add_route, body) = if method.options.blocking.is_some() {
            let result = self.convert_to_result(method, call);
            (quote!(blocking), quote!({ #read_request_id #result }))
        } else {
            let result = self.convert_to_result(method, quote!(#call.await));
            (quote!(method), quote!(async move { #read_request_id #result }))
        };
        let add = |function, body| {
            let cfgs = method.cfg_attrs();
            quote! {
                #(#cfgs)*
                let #routes = #private::Routes::#function(
                    #routes,
                    #typed_method,
                    &#service,
                    |#service, #context, #arguments| #body,
                );
            }
        };

        let undo = method.undo_ident().map(|undo| {
            add(
                quote!(undo),
                quote!(async move { #read_request_id <#service_param as #ident #args>::#undo #passed.await }),
            )
        });
        let route = add(add_route, body);
        quote!(#route #undo)
    }

    /// Implements `Clone` and `Debug` by hand, because the derives would require that the service implements them too.
    fn server_traits(&self) -> TokenStream {
        let (private, server, service_param) = (&self.private, &self.server, &self.service_param);
        let generics = self.generics_with_first(parse_quote!(#service_param));
        let (impl_generics, args, where_clause) = generics.split_for_impl();
        let phantom = self.phantom_field().map(|(_, value)| value);
        let name = server.to_string();
        quote! {
            impl #impl_generics #private::Clone for #server #args #where_clause {
                fn clone(&self) -> Self {
                    Self { service: #private::Clone::clone(&self.service), #phantom }
                }
            }

            impl #impl_generics #private::Debug for #server #args #where_clause {
                fn fmt(&self, f: &mut #private::Formatter<'_>) -> #private::fmt::Result {
                    #private::debug_server(f, #name)
                }
            }
        }
    }
}
