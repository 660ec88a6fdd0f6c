//! Generates `XClient::local`, the name of `XClient::in_process` in release 0.1.

use proc_macro2::TokenStream;
use quote::quote;

use super::{Expansion, hygienic_ident};
use crate::ast;

impl Expansion<'_> {
    /// Imports the trait of `local` without a name, for programs that do not import the prelude.
    pub(super) fn local_import(&self) -> TokenStream {
        let (private, vis) = (&self.private, &self.service.item.vis);
        let cfgs = ast::cfg_attrs(&self.service.item.attrs);
        quote! {
            #(#cfgs)*
            #[doc(hidden)]
            #vis use #private::LocalClient as _;
        }
    }

    pub(super) fn local_impl(&self) -> TokenStream {
        let (private, client, service_param) = (&self.private, &self.client, &self.service_param);
        let params = self.generic_arguments();
        let service = hygienic_ident("service");

        let mut generics = self.generics_with_first(self.bounded_service_param());
        self.add_wire_bounds(&mut generics);
        let (impl_generics, _, where_clause) = generics.split_for_impl();

        quote! {
            #[doc(hidden)]
            impl #impl_generics #private::LocalClient<#service_param> for #client<#(#params,)* #private::InProcessChannel>
            #where_clause
            {
                fn local(#service: #service_param) -> Self {
                    Self::in_process(#service)
                }
            }
        }
    }
}
