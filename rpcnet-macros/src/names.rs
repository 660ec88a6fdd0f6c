//! Names of generated items, ids of methods on the wire, and types as text.

use proc_macro2::{Delimiter, Group, Ident, Spacing, Span, TokenStream, TokenTree};
use quote::format_ident;
use syn::ext::IdentExt;

/// The text of an identifier without `r#`.
pub(crate) fn unraw_name(ident: &Ident) -> String {
    ident.unraw().to_string()
}

/// The identifier with this name, which can be a keyword. `None` if no parameter or field can have the name.
pub(crate) fn parse_name(name: &syn::LitStr) -> Option<Ident> {
    let text = name.value();
    let mut ident: Ident = syn::parse_str(&text).or_else(|_| syn::parse_str(&format!("r#{text}"))).ok()?;

    ident.set_span(name.span());
    (unraw_name(&ident) == text).then_some(ident)
}

/// The name of a generated item: `OrdersClient` for the trait `Orders`.
pub(crate) fn with_suffix(service: &Ident, suffix: &str) -> Ident {
    generated(&format_ident!("{}{suffix}", service.unraw(), span = service.span()))
}

/// Marks a name as created by the macro, so that the compiler reports no lints at it. Errors and editors still point to its position.
pub(crate) fn generated(ident: &Ident) -> Ident {
    let mut generated = ident.clone();
    generated.set_span(generated_span(ident.span()));
    generated
}

/// Like [`generated`], for a copy of the user's code.
pub(crate) fn generated_copy(tokens: TokenStream) -> TokenStream {
    map_spans(tokens, &generated_span)
}

/// Replaces the span of each token, except that of `$crate`, which selects the crate.
pub(crate) fn map_spans(tokens: TokenStream, map: &dyn Fn(Span) -> Span) -> TokenStream {
    let replace = |mut token: TokenTree| {
        let span = token.span();
        match &token {
            TokenTree::Ident(ident) if ident == "$crate" => return token,
            TokenTree::Group(group) => {
                token = Group::new(group.delimiter(), map_spans(group.stream(), map)).into();
            }
            _ => {}
        }
        token.set_span(map(span));
        token
    };
    tokens.into_iter().map(replace).collect()
}

fn generated_span(position: Span) -> Span {
    Span::call_site().located_at(position)
}

/// The name of the static descriptor of a method. Keeps the case of the method's name, because two methods can differ only in
/// case.
pub(crate) fn descriptor_ident(method: &Ident) -> Ident {
    generated(&format_ident!("__RPCNET_METHOD_{}", method.unraw()))
}

/// The name of the function that returns a method with its types.
pub(crate) fn typed_method_ident(method: &Ident) -> Ident {
    generated(&format_ident!("__rpcnet_method_{}", method.unraw()))
}

/// Returns a name for a generated type parameter that does not occur in the trait: `C`, or else `C2`, `C3` and so on.
///
/// Names of types are not hygienic: a generated parameter `C` would hide a type `C` of the user.
pub(crate) fn unused_ident(preferred: &str, trait_tokens: &TokenStream) -> Ident {
    let numbered = (2..).map(|number| format!("{preferred}{number}"));
    let mut candidates = std::iter::once(preferred.to_owned()).chain(numbered);
    let unused = candidates.find(|name| !contains_ident(trait_tokens, name));
    format_ident!("{}", unused.expect("a trait cannot contain every numbered name"))
}

/// Whether an identifier occurs in `tokens`, also inside of groups.
pub(crate) fn contains_ident(tokens: &TokenStream, name: &str) -> bool {
    tokens.clone().into_iter().any(|token| match token {
        TokenTree::Ident(ident) => ident == name,
        TokenTree::Group(group) => contains_ident(&group.stream(), name),
        _ => false,
    })
}

/// The id of a method on the wire: the 64-bit FNV-1a hash of its path `Service/method`. Must be equal to
/// `rpcnet::MethodId::from_name`.
pub(crate) fn method_id(path: &str) -> u64 {
    path.bytes().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0000_0100_0000_01b3)
    })
}

/// Formats a type like rustfmt: `Result<Vec<u8>, Error>`.
///
/// `TokenStream::to_string` places spaces differently in each version of the compiler. The text of a type is part of the
/// method's descriptor and of error messages, and must not depend on that.
pub(crate) fn type_text(tokens: TokenStream) -> String {
    let mut text = String::new();
    write_type(tokens, &mut text);
    text
}

fn write_type(tokens: TokenStream, text: &mut String) {
    let mut joint = false;
    for token in tokens {
        match token {
            TokenTree::Group(group) => write_group(group.delimiter(), group.stream(), text),
            TokenTree::Punct(punct) => {
                write_punct(punct.as_char(), joint, text);
                joint = punct.spacing() == Spacing::Joint;
                continue;
            }
            TokenTree::Ident(_) | TokenTree::Literal(_) => {
                if text.ends_with(|last: char| last.is_alphanumeric() || last == '_') {
                    text.push(' ');
                }
                text.push_str(&token.to_string());
            }
        }
        joint = false;
    }
}

fn write_group(delimiter: Delimiter, inside: TokenStream, text: &mut String) {
    let (open, close) = match delimiter {
        Delimiter::Parenthesis => ("(", ")"),
        Delimiter::Bracket => ("[", "]"),
        Delimiter::Brace => ("{ ", " }"),
        Delimiter::None => ("", ""),
    };
    text.push_str(open);
    write_type(inside, text);
    text.push_str(close);
}

/// Writes spaces after `,` and `;` and around `+`, `=` and `->`.
fn write_punct(punct: char, joint: bool, text: &mut String) {
    match punct {
        ',' | ';' => {
            text.push(punct);
            text.push(' ');
        }
        '+' | '=' => {
            text.push(' ');
            text.push(punct);
            text.push(' ');
        }
        '-' => text.push_str(" -"),
        '>' if joint && text.ends_with(" -") => text.push_str("> "),
        _ => text.push(punct),
    }
}

#[cfg(test)]
mod tests {
    use quote::quote;

    use super::*;

    #[test]
    fn formats_types_like_rustfmt() {
        assert_eq!(type_text(quote!(Result<Vec<u8>, my::Error>)), "Result<Vec<u8>, my::Error>");
        assert_eq!(type_text(quote!([u8; 4])), "[u8; 4]");
        assert_eq!(type_text(quote!((i64, Option<&'static str>))), "(i64, Option<&'static str>)");
        assert_eq!(type_text(quote!(Box<dyn Fn(u8) -> u8 + Send>)), "Box<dyn Fn(u8) -> u8 + Send>");
        assert_eq!(type_text(quote!(<T as Trait<Out = u8>>::Out)), "<T as Trait<Out = u8>>::Out");
        assert_eq!(type_text(quote!(())), "()");
    }

    #[test]
    fn method_ids_match_the_published_fnv_1a_test_vectors() {
        assert_eq!(method_id(""), 0xcbf2_9ce4_8422_2325);
        assert_eq!(method_id("a"), 0xaf63_dc4c_8601_ec8c);
        assert_eq!(method_id("foobar"), 0x8594_4171_f739_67e8);
    }

    #[test]
    fn unused_ident_avoids_names_that_the_trait_contains() {
        assert_eq!(unused_ident("C", &quote!(fn a(b: B))), "C");
        assert_eq!(unused_ident("C", &quote!(fn a(b: (C, C2)))), "C3");
    }
}
