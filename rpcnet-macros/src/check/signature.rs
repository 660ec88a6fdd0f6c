//! Checks the signature of a method.

use proc_macro2::Span;
use quote::ToTokens;
use syn::{GenericParam, Pat, ReceiverKind, Safety, Type};

use super::types;
use crate::{
    ast::{Method, MethodSyntax, Parameter, ParameterRole, last_segment_is, ungrouped},
    diagnostics::Errors,
    names,
};

/// Checks a signature and marks the method as invalid if it has an error.
pub(super) fn check(method: &mut Method, errors: &mut Errors) {
    let mut method_errors = MethodErrors { valid: true, errors };
    check_qualifiers(method, &mut method_errors);
    check_generics(method, &mut method_errors);
    check_receiver(method, &mut method_errors);
    check_parameters(method, &mut method_errors);
    check_return_type(method, &mut method_errors);
    method.valid = method_errors.valid;
}

/// Collects the errors of one method. Each of them makes the method invalid.
pub(super) struct MethodErrors<'e> {
    valid: bool,
    errors: &'e mut Errors,
}

impl MethodErrors<'_> {
    pub(super) fn reject(&mut self, tokens: impl ToTokens, message: impl std::fmt::Display) {
        self.valid = false;
        self.errors.report(tokens, message);
    }

    pub(super) fn reject_at_span(&mut self, span: Span, message: impl std::fmt::Display) {
        self.valid = false;
        self.errors.report_at_span(span, message);
    }
}

fn check_qualifiers(method: &Method, method_errors: &mut MethodErrors<'_>) {
    let sig = &method.sig;
    if let Some(constness) = &sig.constness {
        method_errors
            .reject(constness, "an RPC method cannot be `const`: it runs in another process; remove `const`");
    }
    if let Safety::Unsafe(unsafety) = &sig.safety {
        let message = "an RPC method cannot be `unsafe`: a server cannot rely on guarantees of remote callers; remove \
                       `unsafe`";
        method_errors.reject(unsafety, message);
    }
    if let Some(abi) = &sig.abi {
        method_errors.reject(abi, "an RPC method cannot have an ABI: calls are messages; remove `extern`");
    }
    if let Some(variadic) = &sig.variadic {
        method_errors
            .reject(variadic, "an RPC method cannot be variadic: use an argument of the type `Vec<T>`");
    }
    if method.syntax == MethodSyntax::Synchronous && method.options.blocking.is_none() {
        let message = "an RPC method must be asynchronous: write `async fn`, or add `#[rpc(blocking)]` if the method \
                       blocks its thread";
        method_errors.reject(sig.fn_token, message);
    }
}

fn check_generics(method: &Method, method_errors: &mut MethodErrors<'_>) {
    for param in &method.sig.generics.params {
        match param {
            GenericParam::Lifetime(param) => {
                let lifetime = &param.lifetime;
                method_errors.reject(
                    param,
                    format_args!(
                        "an RPC method cannot have lifetime parameters: data that is sent over the network must be owned; \
                         remove `{lifetime}`"
                    ),
                );
            }
            GenericParam::Type(param) => method_errors.reject(
                &param.ident,
                "an RPC method cannot have type parameters: the server must know the type; use a concrete type, or a type \
                 parameter of the trait",
            ),
            GenericParam::Const(param) => method_errors.reject(
                &param.ident,
                "an RPC method cannot have const parameters: the server must know the value; use an argument, or a const \
                 parameter of the trait",
            ),
        }
    }
    if let Some(clause) =
        method.sig.generics.where_clause.as_ref().filter(|_| method.sig.generics.params.is_empty())
    {
        method_errors.reject(
            clause.where_token,
            "an RPC method cannot have a `where` clause: put the bounds on the trait",
        );
    }
}

fn check_receiver(method: &Method, method_errors: &mut MethodErrors<'_>) {
    let Some(receiver) = method.sig.receiver() else {
        let message = "an RPC method needs a receiver: add `&self`";
        return method_errors.reject(&method.sig.ident, message);
    };
    match &receiver.kind {
        ReceiverKind::Reference(_, None, None) => {}
        ReceiverKind::Reference(_, _, Some(mutability)) => method_errors.reject(
            mutability,
            "an RPC method cannot take `&mut self`: a service runs many calls at the same time; take `&self`, and put \
             mutable state into a `Mutex`",
        ),
        ReceiverKind::Reference(_, Some(lifetime), None) => {
            method_errors.reject(lifetime, "the receiver of an RPC method cannot have a lifetime: write `&self`");
        }
        _ => method_errors.reject(receiver.self_token, "an RPC method must take `&self`: all calls share one service"),
    }
}

fn check_parameters(method: &Method, method_errors: &mut MethodErrors<'_>) {
    let mut seen: Vec<String> = Vec::new();
    let streams = method.parameters.iter().filter(|parameter| parameter.role == ParameterRole::Stream);
    for second in streams.skip(1) {
        method_errors.reject(
            &second.ty,
            "an RPC method can take only one stream: combine them into one stream of an enum",
        );
    }

    let mut taken: Vec<_> =
        method.parameters.iter().filter_map(Parameter::ident).map(names::unraw_name).collect();
    for alias in method.parameters.iter().flat_map(|parameter| &parameter.aliases) {
        if taken.contains(&alias.value()) {
            method_errors
                .reject(alias, "this name is already used by a parameter of the method: remove the `alias`");
        }
        taken.push(alias.value());
    }

    for parameter in &method.parameters {
        if let Some(attr) = parameter.attrs.first() {
            method_errors
                .reject(attr, "a parameter of an RPC method cannot have attributes: remove this attribute");
        }
        check_pattern(parameter, method.default.is_some(), method_errors);
        check_role(parameter, method_errors);
        if let Some(name) = parameter.ident().map(names::unraw_name) {
            if seen.contains(&name) {
                let message = format_args!("the parameter `{name}` is declared twice: rename or remove one");
                method_errors.reject(&parameter.pat, message);
            }
            seen.push(name);
        }
    }
}

fn check_pattern(parameter: &Parameter, has_body: bool, method_errors: &mut MethodErrors<'_>) {
    match &parameter.pat {
        Pat::Ident(pat) if pat.by_ref.is_none() && pat.subpat.is_none() => {
            if let Some(mutability) = pat.mutability.filter(|_| !has_body) {
                method_errors.reject(
                    mutability,
                    "`mut` is not allowed in a method without a body: write it in the `impl`",
                );
            }
        }
        pattern => {
            method_errors.reject(
                pattern,
                "a parameter of an RPC method must be a name, not a pattern: destructure it in the method body",
            );
        }
    }
}

fn check_role(parameter: &Parameter, method_errors: &mut MethodErrors<'_>) {
    let name = parameter.ident().map(names::unraw_name).unwrap_or_default();
    match parameter.role {
        ParameterRole::Context => {}
        ParameterRole::Stream => types::check_stream_argument(&parameter.ty, method_errors),
        ParameterRole::RequestId if last_segment_is(&parameter.ty, "Uuid") => {}
        ParameterRole::RequestId => method_errors.reject(
            &parameter.ty,
            "`request_id` identifies the retries of a call and must be a `Uuid`: change the type, or rename the parameter",
        ),
        // With a type from `macro_rules!` or in parentheses, released programs can have this as an ordinary argument.
        ParameterRole::Argument
            if name == "_request_id"
                && matches!(parameter.ty, Type::Path(_))
                && last_segment_is(&parameter.ty, "Uuid") =>
        {
            let message = "the request id of a keyed method must be named `request_id`: remove the underscore";
            method_errors.reject(&parameter.pat, message);
        }
        ParameterRole::Argument => types::check_argument(&parameter.ty, method_errors),
    }
}

fn check_return_type(method: &Method, method_errors: &mut MethodErrors<'_>) {
    match method.return_type.as_ref().map(ungrouped) {
        // `check_qualifiers` has reported that the method is not asynchronous.
        Some(Type::ImplTrait(_))
            if method.syntax == MethodSyntax::Synchronous && method.options.blocking.is_none() => {}
        Some(ty) => types::check_return_type(ty, method.response_stream(), method_errors),
        None => method_errors.reject_at_span(
            method.sig.ident.span(),
            "an RPC method must return a `Result`: every call can fail; write `-> Result<(), E>` if there is no value",
        ),
    }
}
