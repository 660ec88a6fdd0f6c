//! Parses the attributes `#[rpc_trait(…)]` on the trait and `#[rpc(…)]` on its methods.

use std::time::Duration;

use proc_macro2::TokenStream;
use quote::ToTokens;
use syn::{
    Attribute, Expr, ExprLit, Generics, Lit, LitStr, Meta, Path, Token, parse::Parser,
    punctuated::Punctuated, spanned::Spanned,
};

use crate::{
    diagnostics::{Errors, did_you_mean},
    names,
};

/// The arguments of `#[rpc_trait(…)]`.
#[derive(Default)]
pub(crate) struct TraitOptions {
    /// The name of the service on the wire. `None` for the name of the trait.
    pub(crate) name: Option<LitStr>,
    /// The value of `name` if the trait is generic, unless it is a literal.
    pub(crate) instance_name: Option<Expr>,
    /// The path of the crate `rpcnet`. `None` for `::rpcnet`.
    pub(crate) krate: Option<Path>,
    /// Present if the schema includes the JSON Schemas of the types.
    pub(crate) schemars: Option<Path>,
}

/// The arguments of `#[rpc(…)]`. Arguments without a value keep their tokens, as the position of errors about them.
#[derive(Default)]
pub(crate) struct MethodOptions {
    pub(crate) read: Option<Path>,
    pub(crate) idempotent: Option<Path>,
    pub(crate) keyed: Option<Path>,
    pub(crate) durable: Option<Path>,
    pub(crate) undo: Option<Path>,
    pub(crate) blocking: Option<Path>,
    pub(crate) no_cancel: Option<Path>,
    pub(crate) hedge: Option<Path>,
    pub(crate) no_backup: Option<Path>,
    /// The variant of `Priority`.
    pub(crate) priority: Option<syn::Ident>,
    /// The value of `on_unknown`, which is always `"rerun"`.
    pub(crate) on_unknown: Option<LitStr>,
    /// The parameter that gets the position of a stream.
    pub(crate) resume: Option<LitStr>,
    /// The field of the items that is their position.
    pub(crate) cursor: Option<LitStr>,
    /// The parameter whose value selects the worker.
    pub(crate) route: Option<LitStr>,
    /// The timeout of calls whose options set none.
    pub(crate) timeout: Option<Duration>,
    /// The name of the method on the wire. `None` for the name in the trait.
    pub(crate) rename: Option<LitStr>,
    /// Former names of the method on the wire, which the server still accepts.
    pub(crate) aliases: Vec<LitStr>,
}

const TRAIT_ARGUMENTS: AttributeArguments = AttributeArguments {
    attribute: "`#[rpc_trait(…)]`",
    names: &["name", "crate", "schemars"],
    usage: "`name = \"…\"`, `crate = path`, `schemars`",
};
const METHOD_ARGUMENTS: AttributeArguments = AttributeArguments {
    attribute: "`#[rpc(…)]`",
    names: &[
        "read",
        "idempotent",
        "keyed",
        "durable",
        "undo",
        "on_unknown",
        "timeout",
        "rename",
        "alias",
        "blocking",
        "no_cancel",
        "hedge",
        "no_backup",
        "priority",
        "resume",
        "cursor",
        "route",
    ],
    usage: "`read`, `idempotent`, `keyed`, `durable`, `undo`, `on_unknown = \"rerun\"`, `timeout = \"2s\"`, \
           `rename = \"…\"`, `alias = \"…\"`, `blocking`, `no_cancel`, `hedge`, `no_backup`, `priority = \"low\"`, `resume = \"…\"`, \
           `cursor = \"…\"`, `route = \"…\"`",
};

impl TraitOptions {
    pub(crate) fn parse(arguments: TokenStream, generics: &Generics, errors: &mut Errors) -> Self {
        let (mut options, mut name) = (Self::default(), None);
        for meta in TRAIT_ARGUMENTS.parse(arguments, errors) {
            match TRAIT_ARGUMENTS.argument_name(&meta) {
                Some("name") => set_once(&mut name, Some(meta.clone()), &meta, errors),
                Some("crate") => set_once(&mut options.krate, parse_crate_path(&meta, errors), &meta, errors),
                Some("schemars") => set_once(&mut options.schemars, parse_flag(&meta, errors), &meta, errors),
                _ => TRAIT_ARGUMENTS.report_unknown(&meta, errors),
            }
        }

        let is_generic = generics.type_params().next().is_some() || generics.const_params().next().is_some();
        if let Some(meta) = &name {
            match name_value_expr(meta) {
                Some(value) if is_generic && !matches!(value, Expr::Lit(_)) => {
                    options.instance_name = Some(value.clone());
                }
                _ => options.name = parse_wire_name(meta, errors),
            }
        }
        options
    }
}

impl MethodOptions {
    /// Removes the `#[rpc(…)]` attributes from `attrs` and parses them.
    pub(crate) fn extract(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Self {
        let mut options = Self::default();
        for attr in attrs.extract_if(.., |attr| attr.path().is_ident("rpc")) {
            match attr.meta {
                Meta::List(list) if !list.tokens.is_empty() => options.parse_arguments(list.tokens, errors),
                other => errors.report(
                    other,
                    format_args!(
                        "`#[rpc]` needs an argument: write for example `#[rpc(idempotent)]`, or remove it"
                    ),
                ),
            }
        }
        options
    }

    fn parse_arguments(&mut self, tokens: TokenStream, errors: &mut Errors) {
        for meta in METHOD_ARGUMENTS.parse(tokens, errors) {
            match METHOD_ARGUMENTS.argument_name(&meta) {
                Some("read") => set_once(&mut self.read, parse_flag(&meta, errors), &meta, errors),
                Some("idempotent") => {
                    set_once(&mut self.idempotent, parse_flag(&meta, errors), &meta, errors);
                }
                Some("keyed") => set_once(&mut self.keyed, parse_flag(&meta, errors), &meta, errors),
                Some("durable") => set_once(&mut self.durable, parse_flag(&meta, errors), &meta, errors),
                Some("undo") => set_once(&mut self.undo, parse_flag(&meta, errors), &meta, errors),
                Some("on_unknown") => {
                    set_once(&mut self.on_unknown, parse_on_unknown(&meta, errors), &meta, errors);
                }
                Some("blocking") => set_once(&mut self.blocking, parse_flag(&meta, errors), &meta, errors),
                Some("no_cancel") => set_once(&mut self.no_cancel, parse_flag(&meta, errors), &meta, errors),
                Some("hedge") => set_once(&mut self.hedge, parse_flag(&meta, errors), &meta, errors),
                Some("no_backup") => set_once(&mut self.no_backup, parse_flag(&meta, errors), &meta, errors),
                Some("priority") => {
                    set_once(&mut self.priority, parse_priority(&meta, errors), &meta, errors);
                }
                Some("resume") => {
                    set_once(&mut self.resume, parse_identifier(&meta, "parameter", errors), &meta, errors);
                }
                Some("cursor") => {
                    set_once(&mut self.cursor, parse_identifier(&meta, "field", errors), &meta, errors);
                }
                Some("route") => {
                    set_once(&mut self.route, parse_identifier(&meta, "parameter", errors), &meta, errors);
                }
                Some("timeout") => set_once(&mut self.timeout, parse_timeout(&meta, errors), &meta, errors),
                Some("alias") => self.aliases.extend(parse_wire_name(&meta, errors)),
                Some("rename") => set_once(&mut self.rename, parse_wire_name(&meta, errors), &meta, errors),
                _ => METHOD_ARGUMENTS.report_unknown(&meta, errors),
            }
        }
    }
}

/// Removes the `#[rpc(alias = "…")]` attributes of an argument, and returns their names.
pub(crate) fn extract_argument_aliases(attrs: &mut Vec<Attribute>, errors: &mut Errors) -> Vec<LitStr> {
    const ARGUMENTS: AttributeArguments = AttributeArguments {
        attribute: "`#[rpc(…)]` on an argument",
        names: &["alias"],
        usage: "`alias = \"…\"`",
    };

    let mut aliases = Vec::new();
    for attr in attrs.extract_if(.., |attr| attr.path().is_ident("rpc") && attr.meta.require_list().is_ok()) {
        let Meta::List(list) = attr.meta else { continue };
        for meta in ARGUMENTS.parse(list.tokens, errors) {
            match ARGUMENTS.argument_name(&meta) {
                Some("alias") => aliases.extend(parse_wire_name(&meta, errors)),
                _ => ARGUMENTS.report_unknown(&meta, errors),
            }
        }
    }
    aliases
}

/// Rejects `#[rpc(…)]` on the trait itself, and removes it.
pub(crate) fn reject_rpc_on_trait(attrs: &mut Vec<Attribute>, errors: &mut Errors) {
    for attr in attrs.extract_if(.., |attr| attr.path().is_ident("rpc")) {
        errors.report(
            attr.path(),
            "`#[rpc(…)]` is not allowed on a trait: move it to a method, or use `#[rpc_trait(…)]`",
        );
    }
}

/// Rejects `#[cfg_attr(…, rpc(…))]`, whose condition a macro cannot evaluate, and removes it.
pub(crate) fn reject_conditional_rpc(attrs: &mut Vec<Attribute>, errors: &mut Errors) {
    let conditional =
        |attr: &mut Attribute| attr.path().is_ident("cfg_attr") && cfg_attr_contains(attr, "rpc");
    for attr in attrs.extract_if(.., conditional) {
        let message = "`#[rpc(…)]` cannot depend on a condition: declare the method twice, each under its own `#[cfg(…)]`";
        errors.report(attr.path(), message);
    }
}

/// Whether a `#[cfg_attr(condition, …)]` applies the attribute `name`.
pub(crate) fn cfg_attr_contains(attr: &Attribute, name: &str) -> bool {
    let Meta::List(list) = &attr.meta else { return false };
    let metas = Punctuated::<Meta, Token![,]>::parse_terminated.parse2(list.tokens.clone());
    metas.is_ok_and(|metas| metas.iter().skip(1).any(|meta| meta.path().is_ident(name)))
}

/// The arguments that an attribute accepts.
pub(crate) struct AttributeArguments {
    /// The attribute, as error messages show it.
    pub(crate) attribute: &'static str,
    pub(crate) names: &'static [&'static str],
    /// The accepted arguments with example values, for error messages.
    pub(crate) usage: &'static str,
}

impl AttributeArguments {
    pub(crate) fn parse(&self, tokens: TokenStream, errors: &mut Errors) -> Punctuated<Meta, Token![,]> {
        Punctuated::parse_terminated.parse2(tokens).unwrap_or_else(|error: syn::Error| {
            errors.report_at_span(
                error.span(),
                format_args!("invalid syntax: {} accepts {}", self.attribute, self.usage),
            );
            Punctuated::new()
        })
    }

    /// The name of an argument, or `None` if the attribute does not accept it.
    pub(crate) fn argument_name(&self, meta: &Meta) -> Option<&'static str> {
        self.names.iter().copied().find(|name| meta.path().is_ident(name))
    }

    pub(crate) fn report_unknown(&self, meta: &Meta, errors: &mut Errors) {
        let name = path_text(meta);
        let suggestion = did_you_mean(&name, self.names);
        let (attribute, usage) = (self.attribute, self.usage);
        errors.report(
            meta.path(),
            format_args!("unknown argument `{name}`{suggestion}: {attribute} accepts {usage}"),
        );
    }
}

/// The name of an argument as written, also if it is unknown.
fn path_text(meta: &Meta) -> String {
    names::type_text(meta.path().to_token_stream())
}

/// Stores the value of an argument, or reports an error if the argument was already given.
pub(crate) fn set_once<T>(slot: &mut Option<T>, value: Option<T>, meta: &Meta, errors: &mut Errors) {
    if slot.is_some() {
        errors.report(meta.path(), format_args!("`{}` is given twice: remove one", path_text(meta)));
    } else {
        *slot = value;
    }
}

/// Parses an argument without a value, such as `read`.
pub(crate) fn parse_flag(meta: &Meta, errors: &mut Errors) -> Option<Path> {
    if let Meta::Path(path) = meta {
        return Some(path.clone());
    }
    let name = path_text(meta);
    errors.report(meta, format_args!("`{name}` takes no value: write only `{name}`"));
    // Counts as given: otherwise its absence could cause further errors.
    Some(meta.path().clone())
}

/// Parses an argument whose value is a name on the wire, such as `rename = "…"`. Names are parts of the path
/// `Service/method`.
fn parse_wire_name(meta: &Meta, errors: &mut Errors) -> Option<LitStr> {
    let argument = path_text(meta);
    let Some(Expr::Lit(ExprLit { lit: Lit::Str(name), .. })) = name_value_expr(meta) else {
        errors.report(meta, format_args!("`{argument}` takes a string: write `{argument} = \"…\"`"));
        return None;
    };
    let text = name.value();
    if text.is_empty() {
        errors
            .report(name, format_args!("`{argument}` cannot be empty: write a name, or remove `{argument}`"));
    } else if text.contains(|c: char| c == '/' || c.is_whitespace() || c.is_control()) {
        errors.report(
            name,
            format_args!(
                "`{argument}` cannot contain `/`, white space or control characters: write a name such as \
                 `{argument} = \"a.b\"`"
            ),
        );
    }
    Some(name.clone())
}

/// Parses an argument whose value is the name of a parameter or of a field.
fn parse_identifier(meta: &Meta, kind: &str, errors: &mut Errors) -> Option<LitStr> {
    match name_value_expr(meta) {
        Some(Expr::Lit(ExprLit { lit: Lit::Str(name), .. })) if names::parse_name(name).is_some() => {
            Some(name.clone())
        }
        _ => {
            let argument = path_text(meta);
            errors.report(
                meta,
                format_args!("`{argument}` takes the name of a {kind}: write `{argument} = \"{kind}\"`"),
            );
            None
        }
    }
}

/// Returns the name of the variant of `Priority`.
fn parse_priority(meta: &Meta, errors: &mut Errors) -> Option<syn::Ident> {
    let Some(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) = name_value_expr(meta) else {
        errors.report(meta, "`priority` takes a string: write for example `priority = \"low\"`");
        return None;
    };

    let variant =
        ["Low", "Normal", "High"].into_iter().find(|variant| variant.to_lowercase() == text.value());
    if variant.is_none() {
        errors.report(text, "unknown priority: write `\"low\"`, `\"normal\"` or `\"high\"`");
    }
    Some(syn::Ident::new(variant?, text.span()))
}

/// Parses `on_unknown = "rerun"`.
fn parse_on_unknown(meta: &Meta, errors: &mut Errors) -> Option<LitStr> {
    let Some(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) = name_value_expr(meta) else {
        errors.report(meta, "`on_unknown` takes a string: write `on_unknown = \"rerun\"`");
        return None;
    };
    if text.value() != "rerun" {
        errors.report(
            text,
            "the only value of `on_unknown` is `\"rerun\"`: write `on_unknown = \"rerun\"`, or remove `on_unknown`",
        );
        return None;
    }
    Some(text.clone())
}

/// Parses `timeout = "2s"`.
fn parse_timeout(meta: &Meta, errors: &mut Errors) -> Option<Duration> {
    let Some(Expr::Lit(ExprLit { lit: Lit::Str(text), .. })) = name_value_expr(meta) else {
        errors.report(meta, "`timeout` takes a string with a number and a unit: write `timeout = \"2s\"`");
        return None;
    };
    match parse_duration(&text.value()) {
        Some(Duration::ZERO) => {
            errors.report(
                text,
                "the timeout cannot be zero: write a longer one, such as `500ms`, or remove `timeout`",
            );
            None
        }
        Some(duration) => Some(duration),
        None => {
            let duration = text.value();
            errors.report(
                text,
                format_args!(
                    "`{duration}` is not a valid duration: write a whole number and one of `us`, `ms`, `s`, `m`, `h`, \
                     such as `250ms`"
                ),
            );
            None
        }
    }
}

/// Parses a whole number followed by a unit. Returns `None` for other texts, and if the duration does not fit into a `u64` of
/// microseconds.
fn parse_duration(text: &str) -> Option<Duration> {
    let unit_start = text.find(|c: char| !c.is_ascii_digit())?;
    let (number, unit) = text.split_at(unit_start);
    let micros: u64 = match unit {
        "us" => 1,
        "ms" => 1_000,
        "s" => 1_000_000,
        "m" => 60_000_000,
        "h" => 3_600_000_000,
        _ => return None,
    };
    number.parse::<u64>().ok()?.checked_mul(micros).map(Duration::from_micros)
}

/// Parses `crate = path`.
pub(crate) fn parse_crate_path(meta: &Meta, errors: &mut Errors) -> Option<Path> {
    match name_value_expr(meta) {
        Some(Expr::Path(path)) if path.qself.is_none() => Some(path.path.clone()),
        _ => {
            errors.report_at_span(meta.span(), "`crate` takes a path: write `crate = path::to::rpcnet`");
            None
        }
    }
}

/// The value of an argument `name = value`.
pub(crate) fn name_value_expr(meta: &Meta) -> Option<&Expr> {
    let Meta::NameValue(pair) = meta else { return None };
    Some(ungrouped_expr(&pair.value))
}

/// A value without the parentheses around it. These include the invisible ones around a fragment of `macro_rules!`.
fn ungrouped_expr(value: &Expr) -> &Expr {
    match value {
        Expr::Group(group) => ungrouped_expr(&group.expr),
        Expr::Paren(paren) => ungrouped_expr(&paren.expr),
        _ => value,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_durations_and_rejects_invalid_ones() {
        assert_eq!(parse_duration("250ms"), Some(Duration::from_millis(250)));
        assert_eq!(parse_duration("90m"), Some(Duration::from_secs(5400)));
        assert_eq!(parse_duration("7us"), Some(Duration::from_micros(7)));
        for invalid in
            ["", "2", "s", "2 s", "1.5s", "-1s", "2sec", "99999999999999999999s", "18446744073709551615h"]
        {
            assert_eq!(parse_duration(invalid), None, "{invalid}");
        }
    }
}
