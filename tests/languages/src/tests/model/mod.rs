//! The model of types from which the OpenAPI document and the clients are generated.

mod check;
mod described;
mod formats;
mod released;
mod traced;

use rpcnet::schema::{
    HasSchema, Schema,
    plain::{Form, Member, PlainService, Shape},
};

fn model_of<C: HasSchema>() -> PlainService {
    only_model(&Schema::of::<C>())
}

fn only_model(schema: &Schema) -> PlainService {
    schema.services.values().next().unwrap().plain()
}

/// Checks the definitions of some types. Each line is `Name = definition`.
#[track_caller]
fn assert_types(model: &PlainService, expected: &[&str]) {
    let all: Vec<_> =
        model.types.iter().map(|(name, named)| format!("{name} = {}", form(&named.form))).collect();
    for line in expected {
        assert!(all.iter().any(|found| found == line), "`{line}` is not in:\n{}", all.join("\n"));
    }
}

fn signature(model: &PlainService, method: &str) -> String {
    let method = &model.methods[method];
    let error = method.error.as_ref().map(|error| format!(" ! {}", shape(error))).unwrap_or_default();
    format!("({}) -> {}{error}", join(&method.arguments, member, ", "), shape(&method.result))
}

fn form(form: &Form) -> String {
    match form {
        Form::Alias(content) => shape(content),
        Form::Object { members, rest } => {
            let rest = rest.as_ref().map(|rest| format!(", ..{}", shape(rest))).unwrap_or_default();
            format!("{{{}{rest}}}", join(members, member, ", "))
        }
        Form::Strings(strings) => format!("one of {}", strings.join(", ")),
        Form::Union { variants, tag } => {
            let tag = tag.as_ref().map(|tag| format!(" by {tag}")).unwrap_or_default();
            join(variants, shape, " | ") + &tag
        }
    }
}

/// `?` marks a member that a caller can leave out, and `~` one that a server can leave out.
fn member(member: &Member) -> String {
    let optional = if member.is_required { "" } else { "?" };
    let omitted = if member.may_be_omitted { "~" } else { "" };
    format!("{}{optional}{omitted}: {}", member.name, shape(&member.shape))
}

fn shape(value: &Shape) -> String {
    match value {
        Shape::Any | Shape::Null | Shape::Bool | Shape::Char | Shape::Binary => {
            format!("{value:?}").to_lowercase()
        }
        Shape::Unsigned(bits) => format!("u{bits}"),
        Shape::Signed(bits) => format!("i{bits}"),
        Shape::Float(bits) => format!("f{bits}"),
        Shape::Text(format) => format.as_deref().unwrap_or("text").to_owned(),
        Shape::Literal(text) => format!("'{text}'"),
        Shape::Nullable(content) => format!("{}?", shape(content)),
        Shape::List(element) => format!("[{}]", shape(element)),
        Shape::Tuple(elements) => format!("({})", join(elements, shape, ", ")),
        Shape::Map(key, value) => format!("<{}, {}>", shape(key), shape(value)),
        Shape::Named(name) => name.clone(),
    }
}

fn join<T>(items: &[T], describe: fn(&T) -> String, separator: &str) -> String {
    items.iter().map(describe).collect::<Vec<_>>().join(separator)
}
