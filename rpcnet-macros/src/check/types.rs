//! Checks the types of arguments and results by their tokens. What the tokens do not show, the compiler checks: a macro does
//! not know the definition of a type.

use proc_macro2::{Span, TokenStream, TokenTree};
use quote::{ToTokens, quote};
use syn::{Type, TypeReference};

use super::signature::MethodErrors;
use crate::{ast, names};

/// Checks the type of an argument.
pub(super) fn check_argument(ty: &Type, method_errors: &mut MethodErrors<'_>) {
    match ast::ungrouped(ty) {
        Type::Reference(reference) => {
            let owned = owned_type_text(reference);
            method_errors.reject(
                ty,
                format_args!("arguments are sent over the network and cannot be borrowed: use `{owned}`"),
            );
        }
        Type::ImplTrait(_) => {
            method_errors.reject(
                ty,
                "an argument cannot be `impl Trait`: the server must know the type; use a concrete type",
            );
        }
        _ => check_value_type(ty, "arguments", method_errors),
    }
}

/// Checks the type of an argument that is a stream.
pub(super) fn check_stream_argument(ty: &Type, method_errors: &mut MethodErrors<'_>) {
    if let Some(item) = ast::stream_item(ty) {
        check_value_type(item, "stream items", method_errors);
    }
}

/// Checks the return type. `items` is the type of the items if the method returns a stream.
pub(super) fn check_return_type(ty: &Type, items: Option<&Type>, method_errors: &mut MethodErrors<'_>) {
    match ast::ungrouped(ty) {
        _ if ast::stream_item(ty).is_some() => {
            method_errors.reject(
                ty,
                "a method that returns a stream must return a `Result`: the call can fail before the stream starts; write \
                 `Result<Streaming<T>, E>`",
            );
        }
        Type::ImplTrait(_) => {
            method_errors.reject(
                ty,
                "the return type cannot be `impl Trait`: the client must know the type; return `Result<T, E>`",
            );
        }
        _ => match items {
            Some(item) => {
                check_value_type(item, "stream items", method_errors);
                ast::remaining_type_arguments(ty)
                    .for_each(|ty| check_value_type(ty, "results", method_errors));
            }
            None => check_value_type(ty, "results", method_errors),
        },
    }
}

/// Rejects types that contain something that cannot be sent. `values` names the values of the type in the error.
fn check_value_type(ty: &Type, values: &str, method_errors: &mut MethodErrors<'_>) {
    match find_problem(ty.to_token_stream()) {
        None => {}
        Some((span, TypeProblem::Borrowed)) => {
            method_errors.reject_at_span(
                span,
                format_args!(
                    "{values} are sent over the network and cannot contain borrowed data: use an owned type such as `String` \
                     or `Vec<T>`"
                ),
            );
        }
        Some((span, TypeProblem::ImplTrait)) => {
            method_errors.reject_at_span(
                span,
                format_args!(
                    "{values} cannot contain `impl Trait`: client and server must know the type; use a concrete type"
                ),
            );
        }
        Some((span, TypeProblem::SelfType)) => {
            method_errors.reject_at_span(
                span,
                format_args!(
                    "{values} cannot contain `Self`: the client does not know the type of the service; use a concrete \
                     type"
                ),
            );
        }
        Some((span, TypeProblem::NestedStream)) => {
            method_errors.reject_at_span(
                span,
                "a stream cannot be part of another type: use `Streaming<T>` as a separate argument, or return \
                 `Result<Streaming<T>, E>`",
            );
        }
    }
}

enum TypeProblem {
    Borrowed,
    ImplTrait,
    SelfType,
    NestedStream,
}

/// Finds the first problem in a type. Searches the tokens, because types can be nested in many ways.
fn find_problem(tokens: TokenStream) -> Option<(Span, TypeProblem)> {
    let mut tokens = tokens.into_iter().peekable();
    while let Some(token) = tokens.next() {
        let problem = match &token {
            TokenTree::Group(group) => find_problem(group.stream()),
            TokenTree::Ident(ident) if ident == "Self" => Some((ident.span(), TypeProblem::SelfType)),
            TokenTree::Ident(ident) if ident == "impl" => Some((ident.span(), TypeProblem::ImplTrait)),
            TokenTree::Ident(ident) if ident == "Streaming" && is_punct(tokens.peek(), '<') => {
                Some((ident.span(), TypeProblem::NestedStream))
            }
            TokenTree::Punct(punct) if punct.as_char() == '&' => Some((punct.span(), TypeProblem::Borrowed)),
            TokenTree::Punct(punct) if punct.as_char() == '\'' => match tokens.peek() {
                Some(TokenTree::Ident(ident)) if ident != "static" => {
                    Some((ident.span(), TypeProblem::Borrowed))
                }
                _ => None,
            },
            _ => None,
        };
        if problem.is_some() {
            return problem;
        }
    }
    None
}

fn is_punct(token: Option<&TokenTree>, punct: char) -> bool {
    matches!(token, Some(TokenTree::Punct(found)) if found.as_char() == punct)
}

/// The owned type to use instead of a reference, as text.
fn owned_type_text(reference: &TypeReference) -> String {
    let owned = match ast::ungrouped(&reference.elem) {
        Type::Slice(slice) => {
            let elem = &slice.elem;
            quote!(Vec<#elem>)
        }
        Type::Path(path) if path.path.is_ident("str") => quote!(String),
        Type::Path(path) if path.path.is_ident("Path") => quote!(PathBuf),
        other => other.to_token_stream(),
    };
    names::type_text(owned)
}
