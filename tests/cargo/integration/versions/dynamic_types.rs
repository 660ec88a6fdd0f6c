//! The compatibility check of the fields that follow a type of unknown structure.

use std::collections::HashMap;

use rpcnet::{
    prelude::*,
    schema::{Effect, Report, Schema, Severity, check},
};
use serde::{Serialize, de::DeserializeOwned};
use serde_json::json;

use super::SharedNames;

trait Message: Serialize + DeserializeOwned + Send + 'static {}

impl<T: Serialize + DeserializeOwned + Send + 'static> Message for T {}

#[rpc_trait(name = T::ORDERS)]
trait Orders<T> {
    async fn place(&self, order: T) -> Result<(), ()>;
}

#[rpc_trait(name = T::HISTORY)]
trait History<T> {
    async fn last(&self) -> Result<T, ()>;
}

messages! {
    struct Order<P> { payment: P, count: u8 }
    struct WithRequired<P> { payment: P, count: u8, tax: u8 }
    struct WithDefault<P> { payment: P, count: u8, #[serde(default)] tax: u8 }
    struct WithOption<P> { payment: P, count: u8, tax: Option<u8> }

    struct Card { id: Uuid, digits: [u8; 4], limit: Limit, owner: Owner, tags: Vec<u8>, rates: HashMap<String, f64> }
    struct Owner { id: u64, is_active: bool }
    enum Limit { Daily { cents: u64 }, Monthly(u64) }
    #[serde(tag = "kind")] enum Tagged { Card { id: u64, card: Card }, Cash }
}

/// Accepts none of the sample values.
#[derive(Serialize, serde::Deserialize)]
#[serde(try_from = "String")]
struct Iban(String);

impl TryFrom<String> for Iban {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        if text.starts_with("DE") { Ok(Self(text)) } else { Err("not an IBAN") }
    }
}

fn check_arguments<O: Message, N: Message>() -> Report {
    check(&Schema::of::<OrdersClient<O>>(), &Schema::of::<OrdersClient<N>>())
}

fn check_results<O: Message, N: Message>() -> Report {
    check(&Schema::of::<HistoryClient<O>>(), &Schema::of::<HistoryClient<N>>())
}

#[track_caller]
fn assert_change(report: &Report, old_clients: Effect, severity: Severity) {
    let changes: Vec<_> = report.changes.iter().map(|change| (change.old_clients, change.severity)).collect();
    assert_eq!(changes, [(old_clients, severity)], "{report}");
}

#[track_caller]
fn assert_later_fields_are_checked<P: Message>() {
    assert_change(&check_arguments::<Order<P>, WithRequired<P>>(), Effect::AllFail, Severity::Breaking);
    assert_change(&check_results::<WithRequired<P>, Order<P>>(), Effect::AllFail, Severity::Breaking);
    assert_change(&check_arguments::<Order<P>, WithDefault<P>>(), Effect::Works, Severity::Info);
    assert_change(
        &check_arguments::<(P, Order<P>), (P, WithRequired<P>)>(),
        Effect::AllFail,
        Severity::Breaking,
    );
}

#[test]
fn fields_after_a_tagged_enum_are_checked() {
    messages! {
        #[serde(tag = "kind")] enum Unit { Cash }
        #[serde(tag = "kind", deny_unknown_fields)] enum Rule { Not { rule: Box<Rule> }, Above { cents: u64 } }
        #[serde(tag = "kind", content = "data")] enum Adjacent { Card { card: Card }, Cash }
        #[serde(tag = "kind", content = "data")] enum AdjacentNewtype { Card(Tagged), Cash(u8) }
    }
    assert_later_fields_are_checked::<Unit>();
    assert_later_fields_are_checked::<Tagged>();
    assert_later_fields_are_checked::<Rule>();
    assert_later_fields_are_checked::<Adjacent>();
    assert_later_fields_are_checked::<AdjacentNewtype>();
}

#[test]
fn fields_after_an_untagged_enum_are_checked() {
    messages! {
        #[serde(untagged)] enum Structs { Card { card: Card }, Bank { account: u64, name: String } }
        #[serde(untagged)] enum Lists { Pair(u8, String), Many(Vec<Card>) }
        #[serde(untagged)] enum Mixed { Tagged(Tagged), Id(Uuid) }
    }
    assert_later_fields_are_checked::<Structs>();
    assert_later_fields_are_checked::<Lists>();
    assert_later_fields_are_checked::<Mixed>();
}

#[test]
fn fields_after_other_types_of_unknown_structure_are_checked() {
    messages! {
        struct Flattened { name: String, #[serde(flatten)] card: Card, #[serde(flatten)] rest: HashMap<String, u8> }
        struct FlattenedEnum { #[serde(flatten)] payment: Tagged }
        struct Nested(Box<(u8, Order<Tagged>)>);
    }
    assert_later_fields_are_checked::<Flattened>();
    assert_later_fields_are_checked::<FlattenedEnum>();
    assert_later_fields_are_checked::<Nested>();
    assert_later_fields_are_checked::<serde_json::Value>();
    assert_later_fields_are_checked::<serde_json::Map<String, serde_json::Value>>();
    assert_later_fields_are_checked::<Box<serde_json::value::RawValue>>();
    assert_later_fields_are_checked::<rust_decimal::Decimal>();
}

#[test]
fn a_field_that_may_be_required_is_breaking() {
    assert_change(&check_arguments::<Order<Iban>, WithRequired<Iban>>(), Effect::Unknown, Severity::Breaking);
    assert_change(&check_results::<WithRequired<Iban>, Order<Iban>>(), Effect::Unknown, Severity::Breaking);
    assert_change(&check_arguments::<Order<Iban>, WithOption<Iban>>(), Effect::Works, Severity::Info);
}

#[test]
fn a_schema_of_92f950c_has_no_changes_to_a_more_complete_one() {
    messages! {
        enum State { #[serde(alias = "New")] Open, Paid }
        struct Refund {
            #[serde(alias = "method", alias = "source")] payment: Tagged,
            state: State,
            #[serde(default, skip_serializing_if = "Vec::is_empty")] notes: Vec<u8>,
            split: (Tagged, u8),
        }
    }
    let released = Schema::from_json(
        &json!({ "services": { "Orders": {
        "methods": { "place": {
            "kind": "unary",
            "idempotency": "at_most_once",
            "arguments": [{ "name": "order", "type": { "named": "Refund" } }],
            "result": "unit",
            "error": "unit",
        } },
        "types": {
            "Refund": { "struct": { "fields": [
                { "name": "method", "type": "any", "presence": "optional" },
                { "name": "payment", "type": "any" },
                { "name": "source", "type": "any", "presence": "unknown" },
                { "name": "state", "type": { "named": "State" }, "presence": "unknown" },
                { "name": "notes", "type": { "list": { "unsigned": 8 } }, "presence": "unknown" },
                { "name": "split", "type": { "tuple": ["any", "any"] }, "presence": "unknown" },
            ] } },
            "State": { "enum": { "variants": [{ "name": "New" }, { "name": "Open" }, { "name": "Paid" }] } },
        },
    } } })
        .to_string(),
    )
    .unwrap();

    let current = Schema::of::<OrdersClient<Refund>>();
    assert_ne!(released, current);
    assert_eq!(check(&released, &current).changes, []);
    assert_eq!(check(&current, &released).changes, []);
}

#[test]
fn parts_that_92f950c_has_not_traced_are_no_changes() {
    messages! { #[serde(tag = "kind", content = "data")] enum Adjacent { Card { id: u8 }, Cash } }

    #[rpc_trait]
    trait Import {
        #[rustfmt::skip]
        #[allow(clippy::too_many_arguments, reason = "more than 16 arguments are traced as tuples")]
        async fn import(
            &self, a: Adjacent, b: u8, c: u8, d: u8, e: u8, f: u8, g: u8, h: u8, i: u8, j: u8, k: u8, l: u8, m: u8, n: u8, o: u8, p: u8, q: u8,
        ) -> Result<(), ()>;
    }

    let current = Schema::of::<ImportClient>();
    let mut released = json!(current);
    let service = &mut released["services"]["Import"];
    service["methods"]["import"]["arguments"][1]["type"] = json!("any");
    service["types"]["Adjacent"]["struct"]["fields"][1]["may_be_omitted"] = json!(false);

    let report = check(&Schema::from_json(&released.to_string()).unwrap(), &current);
    assert_eq!(report.changes, []);
    assert!(report.unchecked.contains(&"Import/import arguments.b".to_owned()), "{report}");
}
