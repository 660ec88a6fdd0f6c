//! The document `/api/openapi.json`. `tests/languages` of the repository uses it with generators and with schemathesis.

use std::collections::BTreeMap;

use rpcnet::{prelude::*, schema::Schema};
use rpcnet_http::{HttpExt, HttpServer};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::test_server::{ANY_PORT, TestServer, get, request, with_tokens};

#[derive(Serialize, Deserialize)]
struct Parcel {
    id: Uuid,
    weight: f64,
    label: Bytes,
    note: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    stops: Vec<String>,
}

#[derive(Serialize, Deserialize)]
enum Scan {
    Lost,
    Loaded(ScanLoaded),
}

#[derive(Serialize, Deserialize)]
struct ScanLoaded {
    truck: u32,
}

#[derive(Serialize, Deserialize)]
struct Page<T> {
    items: Vec<T>,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Zone {
    North,
    South,
}

#[derive(PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Shelf {
    zone: Zone,
    is_cold: bool,
}

#[rpc_trait]
trait Depot {
    async fn parcels(&self) -> rpcnet::Result<Page<Parcel>>;
    async fn scans(&self) -> rpcnet::Result<Page<Scan>>;
    async fn count(&self, small: i8, large: u64, wide: u128, signed: i128) -> rpcnet::Result<()>;
    async fn stock(
        &self,
        names: BTreeMap<String, bool>,
        numbers: BTreeMap<u8, bool>,
        offsets: BTreeMap<i8, bool>,
        zones: BTreeMap<Zone, bool>,
        shelves: BTreeMap<Shelf, bool>,
        pairs: BTreeMap<(bool, Zone), bool>,
    ) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Stock {
    async fn count(&self, shelves: BTreeMap<(i8, Shelf, Uuid, String), bool>) -> rpcnet::Result<usize>;
}

struct StockService;

impl Stock for StockService {
    async fn count(&self, shelves: BTreeMap<(i8, Shelf, Uuid, String), bool>) -> rpcnet::Result<usize> {
        Ok(shelves.len())
    }
}

mod reordered {
    use super::*;

    #[rpc_trait]
    pub(super) trait Depot {
        async fn scans(&self) -> rpcnet::Result<Page<Scan>>;
        async fn parcels(&self) -> rpcnet::Result<Page<Parcel>>;
    }
}

async fn text_of(schema: Schema) -> String {
    let http = HttpServer::builder().forwarded_services(schema).bind(ANY_PORT).await.unwrap();
    get(&http, "/api/openapi.json").await.assert(200, "content-type: application/json").body.clone()
}

async fn depot() -> Value {
    serde_json::from_str(&text_of(Schema::of::<DepotClient>()).await).unwrap()
}

async fn shop() -> Value {
    get(&TestServer::start().await.http, "/api/openapi.json").await.json()
}

fn operation<'d>(document: &'d Value, method: &str) -> &'d Value {
    &document["paths"][format!("/api/{method}")]["post"]
}

fn arguments<'d>(document: &'d Value, method: &str) -> &'d Value {
    &operation(document, method)["requestBody"]["content"]["application/json"]["schema"]
}

fn resolve<'d>(document: &'d Value, reference: &Value) -> &'d Value {
    document.pointer(&reference["$ref"].as_str().unwrap()[1..]).unwrap()
}

#[tokio::test]
async fn a_struct_has_plain_types_and_no_further_members() {
    let expected = json!({
        "type": "object",
        "properties": {
            "id": { "type": "string", "format": "uuid" },
            "weight": { "type": "number", "format": "double" },
            "label": { "type": "string", "format": "byte", "contentEncoding": "base64" },
            "note": { "anyOf": [{ "type": "string" }, { "type": "null" }] },
            "stops": { "type": "array", "items": { "type": "string" } },
        },
        "required": ["id", "weight", "label"],
        "additionalProperties": false,
    });
    assert_eq!(depot().await["components"]["schemas"]["Depot.Parcel"], expected);
}

#[tokio::test]
async fn variants_have_names_that_stay_distinct_without_punctuation() {
    let schemas = &depot().await["components"]["schemas"];
    let variants = json!([
        { "type": "string", "enum": ["Lost"], "title": "Depot.Scan.Lost" },
        { "$ref": "#/components/schemas/Depot.Scan.Loaded_2" },
    ]);
    assert_eq!(schemas["Depot.Scan"]["anyOf"], variants);
    assert_eq!(schemas["Depot.Scan.Loaded_2"]["required"], json!(["Loaded"]));
    assert_eq!(schemas["Depot.ScanLoaded"]["required"], json!(["truck"]));
}

#[tokio::test]
async fn names_are_valid_and_do_not_depend_on_the_order_of_methods() {
    let document = depot().await;
    let reordered: Value =
        serde_json::from_str(&text_of(Schema::of::<reordered::DepotClient>()).await).unwrap();
    assert_ne!(
        operation(&document, "Depot/parcels")["responses"],
        operation(&document, "Depot/scans")["responses"]
    );

    for method in ["Depot/parcels", "Depot/scans"] {
        assert_eq!(operation(&document, method), operation(&reordered, method));
    }
    for (name, schema) in reordered["components"]["schemas"].as_object().unwrap() {
        assert!(name.chars().all(|c| c.is_ascii_alphanumeric() || "._".contains(c)), "{name}");
        assert_eq!(document["components"]["schemas"][name], *schema);
    }
}

#[tokio::test]
async fn integers_have_their_exact_limits() {
    let text = text_of(Schema::of::<DepotClient>()).await;
    for limit in [u64::MAX.into(), i128::MAX.cast_unsigned(), u128::MAX] {
        assert!(text.contains(&format!(r#""maximum": {limit},"#)), "{limit}");
    }
    assert!(text.contains(&format!(r#""minimum": {},"#, i128::MIN)));

    let small = json!({ "type": "integer", "format": "int8", "minimum": -128, "maximum": 127 });
    assert_eq!(arguments(&depot().await, "Depot/count")["properties"]["small"], small);
}

#[tokio::test]
async fn maps_are_objects_with_a_pattern_for_their_keys() {
    let document = depot().await;
    let maps = &arguments(&document, "Depot/stock")["properties"];
    assert_eq!(maps["names"], json!({ "type": "object", "additionalProperties": { "type": "boolean" } }));
    assert_eq!(resolve(&document, &maps["zones"]["propertyNames"])["enum"], json!(["North", "South"]));

    let to_127 = "[1-9][0-9]{0,1}|1[0-1][0-9]{1}|12[0-6]|127";
    let to_128 = "[1-9][0-9]{0,1}|1[0-1][0-9]{1}|12[0-7]|128";
    for (name, pattern) in [
        ("numbers", "^(?:0|[1-9][0-9]{0,1}|1[0-9]{2}|2[0-4][0-9]{1}|25[0-4]|255)$"),
        ("offsets", &format!("^(?:0|{to_127}|-(?:{to_128}))$")),
        ("shelves", r#"^\{"zone":(?:"North"|"South"),"is_cold":(?:true|false)\}$"#),
        ("pairs", r#"^\[(?:true|false),(?:"North"|"South")\]$"#),
    ] {
        assert_eq!(maps[name]["propertyNames"]["pattern"], pattern);
    }
}

#[tokio::test]
async fn the_port_accepts_a_nested_key_in_the_form_of_its_pattern() {
    let http = &HttpServer::bind(ANY_PORT).await.unwrap();
    let server =
        Server::builder().service(StockServer::new(StockService)).http(http).bind(ANY_PORT).await.unwrap();
    tokio::spawn(server.serve());

    let document = get(http, "/api/openapi.json").await.json();
    let pattern =
        arguments(&document, "Stock/count")["properties"]["shelves"]["propertyNames"]["pattern"].as_str();
    assert!(
        pattern
            .unwrap()
            .contains(r#"|128)),\{"zone":(?:"North"|"South"),"is_cold":(?:true|false)\},"[0-9a-f]{8}"#)
    );

    for (number, status) in [(-128, 200), (-129, 400)] {
        let key = format!(r#"[{number},{{"zone":"North","is_cold":true}},"{}","a\n"]"#, Uuid::max());
        let body = json!({ "shelves": { key: true } }).to_string();
        let headers = ["Content-Type: application/json"];
        request(http, "POST /api/Stock/count", &headers, body.as_bytes()).await.assert(status, "");
    }
}

#[tokio::test]
async fn operations_state_what_may_be_retried_and_their_headers() {
    let document = shop().await;
    for (method, idempotency) in
        [("Shop/price", "read"), ("Shop/pay", "keyed"), ("Shop/export", "at_most_once")]
    {
        assert_eq!(operation(&document, method)["x-rpcnet-idempotency"], idempotency);
    }
    assert_eq!(
        operation(&document, "Shop/price")["description"],
        "Returns the price in cents.\n\nA retry is always safe: the method only reads."
    );
    assert_eq!(operation(&document, "Shop/context")["x-rpcnet-timeout-ms"], 9_000_000);

    let parameters = operation(&document, "Shop/pay")["parameters"].as_array().unwrap();
    let headers = parameters.iter().map(|parameter| resolve(&document, parameter));
    assert_eq!(
        Value::from_iter(
            headers.map(|header| (header["name"].as_str().unwrap(), header["required"].clone()))
        ),
        json!({ "Rpcnet-Timeout-Ms": false, "Rpcnet-Large-Integers": false, "Idempotency-Key": true, "Rpcnet-Retry-Age-Ms": false })
    );
    assert_eq!(arguments(&document, "Shop/pay")["required"], json!(["cents"]));
}

#[tokio::test]
async fn all_failures_share_one_schema_to_which_a_method_adds_its_error() {
    let document = shop().await;
    let common = json!({ "$ref": "#/components/schemas/RpcError" });
    assert_eq!(resolve(&document, &common)["required"], json!(["code", "reason", "executed", "message"]));

    let untyped = resolve(&document, &operation(&document, "Shop/price")["responses"]["default"]);
    assert_eq!(untyped["content"]["application/json"]["schema"], common);
    assert_eq!(untyped["headers"]["Rpcnet-Executed"]["required"], true);

    let typed =
        &operation(&document, "Shop/pay")["responses"]["default"]["content"]["application/json"]["schema"];
    assert_eq!(typed["allOf"][0], common);
    assert_eq!(typed["allOf"][1]["properties"]["error"]["$ref"], "#/components/schemas/Shop.PayError");
}

#[tokio::test]
async fn a_response_stream_has_typed_items_and_a_request_stream_is_left_out() {
    let document = shop().await;
    let events = &operation(&document, "Shop/orders")["responses"]["200"]["content"]["text/event-stream"];
    assert_eq!(events["schema"], json!({}));
    assert_eq!(events["x-rpcnet-item"]["format"], "uint32");
    assert!(operation(&document, "Shop/import").is_null());
}

#[tokio::test]
async fn the_server_is_relative_to_the_document_and_tokens_protect_both() {
    assert!(shop().await["security"].is_null());

    let http = &TestServer::start_with(with_tokens(), Server::builder()).await.http;
    get(http, "/api/openapi.json").await.assert(401, "");

    let headers = ["Authorization: Bearer a", "X-Forwarded-Host: example.com"];
    let document = request(http, "GET /api/openapi.json", &headers, b"").await.json();
    assert_eq!(document["servers"], json!([{ "url": ".." }]));
    assert_eq!(document["security"], json!([{ "token": [] }]));
    assert_eq!(document["components"]["securitySchemes"]["token"]["scheme"], "bearer");
}
