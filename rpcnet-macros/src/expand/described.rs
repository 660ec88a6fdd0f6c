//! Generates the code for the option `schemars`.

use proc_macro2::TokenStream;
use quote::{quote, quote_spanned};
use syn::spanned::Spanned;

use super::Expansion;
use crate::ast::Method;

impl Expansion<'_> {
    /// Generates the error for a build of `rpcnet` without its feature `schemars`.
    pub(super) fn schemars_check(&self) -> TokenStream {
        let Some(option) = &self.service.options.schemars else { return TokenStream::new() };
        let private = &self.private;

        let message = "the option `schemars` needs the feature of the same name: run `cargo add rpcnet --features schemars`";
        let error = quote_spanned!(option.span()=> ::core::compile_error!(#message););
        quote!(#private::without_schemars! { #error })
    }

    /// The call that adds the JSON Schemas to a `rpcnet::private::Method`.
    pub(super) fn described_types(&self, method: &Method) -> Option<TokenStream> {
        self.service.options.schemars.as_ref()?;
        let private = &self.private;

        // The items of the client's stream follow the arguments. HTTP clients cannot send them.
        let mut types = self.sent_types(method);
        if method.request_stream().is_some() {
            types.remove(method.arguments().count());
        }
        Some(quote!(.with_described_types(const { &[#(#private::DescribedType::of::<#types>()),*] })))
    }
}
