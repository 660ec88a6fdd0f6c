//! Generates the access to the descriptors. Those of a generic trait exist once for each set of its type arguments.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;

use super::Expansion;
use crate::{ast::Method, names};

impl Expansion<'_> {
    pub(super) fn is_generic(&self) -> bool {
        !self.generics.params.is_empty()
    }

    /// Generates the function that returns the layouts of all methods, and for a generic trait the one that returns its instance.
    pub(super) fn service_functions(&self) -> TokenStream {
        let private = &self.private;
        let mut generics = self.generics.clone();
        self.add_wire_bounds(&mut generics);
        let (impl_generics, _, where_clause) = generics.split_for_impl();

        let layouts = self.valid_methods().map(|method| {
            let (cfgs, typed_method) = (method.cfg_attrs(), self.typed_method_call(method));
            quote!(#(#cfgs)* #typed_method.layout())
        });
        let instance = self.is_generic().then(|| {
            let find = self.find_instance();
            quote! {
                fn __rpcnet_instance #impl_generics() -> &'static #private::Instance #where_clause {
                    static __RPCNET_INSTANCES: #private::Instances = #private::Instances::new(&__RPCNET_SERVICE);
                    __RPCNET_INSTANCES.#find
                }
            }
        });

        quote! {
            fn __rpcnet_layouts #impl_generics() -> #private::Vec<&'static #private::MethodLayout> #where_clause {
                #private::Into::into([#(#layouts),*])
            }
            #instance
        }
    }

    /// The call of `Instances::get`.
    fn find_instance(&self) -> TokenStream {
        let (private, client, params) = (&self.private, &self.client, self.generic_arguments());
        let name = match &self.service.options.instance_name {
            Some(name) => quote_spanned!(name.span()=> const { #private::checked_service_name(#name) }),
            // The macro has reported the missing name.
            None => quote!(__RPCNET_SERVICE.name),
        };

        let layouts = self.layouts_function();
        quote!(get::<#client<#(#params),*>>(#name, #layouts))
    }

    /// The function that returns the layouts of all methods.
    pub(super) fn layouts_function(&self) -> TokenStream {
        let params = self.generic_arguments();
        if self.is_generic() { quote!(__rpcnet_layouts::<#(#params),*>) } else { quote!(__rpcnet_layouts) }
    }

    /// The expression for the `&'static ServiceDescriptor`.
    pub(super) fn service_reference(&self) -> TokenStream {
        let params = self.generic_arguments();
        if self.is_generic() {
            quote!(__rpcnet_instance::<#(#params),*>().service())
        } else {
            quote!(&__RPCNET_SERVICE)
        }
    }

    /// The expression for the `&'static MethodDescriptor` of a method.
    pub(super) fn method_reference(&self, method: &Method) -> TokenStream {
        let (params, declared) = (self.generic_arguments(), names::descriptor_ident(&method.sig.ident));
        if self.is_generic() {
            quote!(__rpcnet_instance::<#(#params),*>().method(&#declared))
        } else {
            quote!(&#declared)
        }
    }
}
