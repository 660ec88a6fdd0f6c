//! The content of schemas.

use rpcnet::{
    prelude::*,
    schema::{Schema, check},
};
use serde_json::json;

messages! {
    struct Id(Uuid);
    #[serde(tag = "kind")] enum Payment { Card }
    enum State { #[serde(alias = "New")] Open, Split { parts: Vec<State> }, #[serde(other)] Unknown }
    struct Page<T> { #[serde(default = "Vec::new", skip_serializing_if = "Vec::is_empty")] items: Vec<T> }
    struct Order { #[serde(alias = "code")] id: Id, payment: Payment, #[serde(alias = "amount")] count: u8, note: Option<String> }
}

/// Manages orders.
#[rpc_trait]
trait Orders {
    /// Imports orders.
    #[rpc(alias = "load")]
    async fn import(&self, orders: Streaming<Order>, limit: Option<u32>) -> Result<Page<State>, Page<Bytes>>;
}

#[test]
fn a_schema_contains_methods_types_and_documentation() {
    let schema = Schema::of::<OrdersClient>();
    let page = |item| {
        json!({ "struct": { "fields": [
        { "name": "items", "type": { "list": item }, "presence": "optional", "may_be_omitted": true },
    ] } })
    };
    let expected = json!({
        "docs": "Manages orders.",
        "methods": { "import": {
            "docs": "Imports orders.",
            "aliases": ["load"],
            "kind": "client_streaming",
            "idempotency": "at_most_once",
            "arguments": [{ "name": "limit", "type": { "option": { "unsigned": 32 } }, "presence": "optional" }],
            "request_item": { "named": "Order" },
            "result": { "named": "Page" },
            "error": { "named": "Page_2" },
        } },
        "types": {
            "Id": { "newtype": "string" },
            "Order": { "struct": { "fields": [
                { "name": "id", "aliases": ["code"], "type": { "named": "Id" } },
                { "name": "payment", "type": "any" },
                { "name": "count", "aliases": ["amount"], "type": { "unsigned": 8 } },
                { "name": "note", "type": { "option": "string" }, "presence": "optional" },
            ] } },
            "Page": page(json!({ "named": "State" })),
            "Page_2": page(json!("bytes")),
            "State": { "enum": { "accepts_unknown": true, "variants": [
                { "name": "Open", "aliases": ["New"] },
                { "name": "Split", "content": { "named": "State.Split" } },
                { "name": "Unknown" },
            ] } },
            "State.Split": { "struct": { "fields": [{ "name": "parts", "type": { "list": { "named": "State" } } }] } },
        },
    });
    assert_eq!(json!(schema.services["Orders"]).to_string(), expected.to_string());
    assert_eq!(Schema::from_json(&schema.to_json()).unwrap(), schema);
}

#[test]
fn the_check_lists_the_types_that_it_cannot_compare() {
    let report = check(&Schema::of::<OrdersClient>(), &Schema::of::<OrdersClient>());
    assert_eq!(
        (report.changes, report.unchecked),
        (vec![], vec!["Orders/import request item.payment".to_owned()])
    );
}

#[test]
fn removing_the_first_alias_of_a_keyed_method_is_reported() {
    #[rpc_trait(name = "Bank")]
    trait Old {
        #[rpc(alias = "pay")]
        async fn transfer(&self, request_id: Uuid) -> Result<(), ()>;
    }
    #[rpc_trait(name = "Bank")]
    trait New {
        async fn transfer(&self, request_id: Uuid) -> Result<(), ()>;
    }
    let report = check(&Schema::of::<OldClient>(), &Schema::of::<NewClient>()).to_string();
    assert!(report.starts_with("warning") && report.contains("keep `pay` as the first `alias`"), "{report}");
}
