//! Checks the traces that OpenTelemetry receives.

mod otlp;
mod propagation;

use opentelemetry_proto::tonic::{
    common::v1::any_value::Value,
    trace::v1::{Span, status::StatusCode},
};

fn attribute(span: &Span, key: &str) -> Option<Value> {
    span.attributes.iter().find(|attribute| attribute.key == key)?.value.clone()?.value
}

fn text(value: &str) -> Option<Value> {
    Some(Value::StringValue(value.to_owned()))
}

/// Returns a line for each descendant of `parent`, indented by its depth. Siblings are sorted by their text.
fn tree(spans: &[Span], parent: &[u8]) -> Vec<String> {
    let subtree = |span: &Span| -> Vec<String> {
        let children = tree(spans, &span.span_id).into_iter().map(|line| format!("  {line}"));
        std::iter::once(describe(span)).chain(children).collect()
    };
    let mut subtrees: Vec<_> =
        spans.iter().filter(|span| span.parent_span_id == parent).map(subtree).collect();
    subtrees.sort();
    subtrees.concat()
}

fn describe(span: &Span) -> String {
    let Some(Value::StringValue(code)) = attribute(span, "rpc.status_code") else { return span.name.clone() };
    assert_eq!(attribute(span, "rpc.system.name"), text("rpcnet"));

    let methods: Vec<_> = span.attributes.iter().filter(|attribute| attribute.key == "rpc.method").collect();
    assert_eq!(methods.len(), 1, "{span:?}");
    let name = match attribute(span, "rpc.method_original") {
        Some(Value::StringValue(original)) => {
            assert_eq!(attribute(span, "rpc.method"), text("_OTHER"));
            format!("{} ({original})", span.name)
        }
        _ => {
            assert_eq!(attribute(span, "rpc.method"), text(&span.name));
            span.name.clone()
        }
    };

    let is_error = span.status.as_ref().is_some_and(|status| status.code() == StatusCode::Error);
    assert_eq!(attribute(span, "error.type"), text(&code).filter(|_| is_error));
    let kind = format!("{:?}", span.kind()).to_lowercase();
    format!("{name} {kind} {code}{}", if is_error { " (error)" } else { "" })
}
