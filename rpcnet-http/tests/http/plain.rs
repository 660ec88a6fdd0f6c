//! The values and errors of plain JSON, under `/api`.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use rpcnet::{HttpStatus, prelude::*, schema::Schema};
use rpcnet_http::HttpServer;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json, value::RawValue};

use crate::test_server::{HttpResponse, TestServer, request};

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "type")]
struct Line {
    #[serde(alias = "mass")]
    weight: f32,
    gift_wrap: Option<bool>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Event {
    Uploaded {
        name: String,
        chunks: BTreeSet<Bytes>,
        preview: Option<Bytes>,
    },
    Counted {
        id: u64,
        count: u32,
        ratio: f64,
        by_hour: BTreeMap<u8, u32>,
    },
    Scored {
        id: u64,
        label: String,
        extra: Value,
        totals: BTreeMap<String, u64>,
        slots: BTreeMap<Slot, f32>,
    },
    Login {
        #[serde(alias = "login")]
        user: String,
        #[serde(default, skip_serializing)]
        password: String,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        remember_me: Option<bool>,
        #[serde(default)]
        labels: HashMap<String, String>,
        #[serde(default, skip_serializing_if = "Option::is_none")]
        cursor: Option<PageCursor>,
    },
}

#[derive(Debug, Serialize, Deserialize)]
struct Page {
    size: u32,
    #[serde(flatten)]
    cursor: PageCursor,
}

#[derive(Debug, Serialize, Deserialize)]
struct PageCursor {
    after: Option<Bytes>,
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
enum Slot {
    Any,
    Hour(u8),
}

type Maps =
    (BTreeMap<u32, u32>, BTreeMap<(i8, String), bool>, BTreeMap<Slot, Option<u8>>, BTreeMap<Bytes, u8>);

#[derive(Debug, Serialize, Deserialize)]
enum OrderError {
    NotFound { id: u64 },
    Busy,
    Other(u16),
}

impl HttpStatus for OrderError {
    fn http_status(&self) -> u16 {
        match self {
            Self::NotFound { .. } => 404,
            Self::Busy => 503,
            Self::Other(status) => status.checked_sub(1).unwrap() + 1,
        }
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Invalid {
    message: String,
    document: Box<RawValue>,
}

/// The way to clear a field that the book shows.
#[derive(Debug, Serialize, Deserialize)]
enum Change {
    Clear,
    Set(String),
}

#[rpc_trait]
trait Values {
    async fn update(&self, #[rpc(alias = "note")] value: Option<Change>) -> rpcnet::Result<Option<Change>> {
        Ok(value)
    }
    async fn delete(&self, id: u32, dry_run: Option<bool>) -> rpcnet::Result<Option<bool>>;
    async fn bytes(&self, value: Bytes) -> rpcnet::Result<(Vec<u8>, Bytes)>;
    async fn integers(&self, value: (u32, u64, i128)) -> rpcnet::Result<(u32, u64, i128)>;
    async fn floats(&self, value: (f32, f64)) -> rpcnet::Result<(f32, f64)>;
    async fn maps(&self, value: Maps) -> rpcnet::Result<Maps>;
    async fn any(&self, value: Value) -> rpcnet::Result<Value>;
    async fn raw(&self, value: Box<RawValue>) -> rpcnet::Result<Vec<Box<RawValue>>>;
    async fn validate(&self, value: Invalid) -> Result<(), Invalid>;
    async fn lines(&self, value: Vec<Line>) -> rpcnet::Result<Vec<Line>>;
    async fn event(&self, value: Event) -> rpcnet::Result<Event>;
    async fn password(&self, value: Event) -> rpcnet::Result<String>;
    async fn page(&self, value: Page) -> rpcnet::Result<Page>;
    async fn chunks(&self) -> rpcnet::Result<Streaming<(Bytes, u64)>>;
    async fn report(&self, len: usize) -> rpcnet::Result<String>;
    async fn cancel(&self, ctx: Context, request_id: Uuid, value: OrderError) -> Result<(), OrderError>;
}

struct ValuesService;

impl Values for ValuesService {
    async fn delete(&self, _: u32, dry_run: Option<bool>) -> rpcnet::Result<Option<bool>> {
        Ok(dry_run)
    }

    async fn bytes(&self, value: Bytes) -> rpcnet::Result<(Vec<u8>, Bytes)> {
        Ok((value.to_vec(), value))
    }

    async fn integers(&self, value: (u32, u64, i128)) -> rpcnet::Result<(u32, u64, i128)> {
        Ok(value)
    }

    async fn floats(&self, value: (f32, f64)) -> rpcnet::Result<(f32, f64)> {
        Ok(value)
    }

    async fn maps(&self, value: Maps) -> rpcnet::Result<Maps> {
        Ok(value)
    }

    async fn any(&self, value: Value) -> rpcnet::Result<Value> {
        Ok(value)
    }

    async fn raw(&self, value: Box<RawValue>) -> rpcnet::Result<Vec<Box<RawValue>>> {
        Ok(vec![value])
    }

    async fn validate(&self, value: Invalid) -> Result<(), Invalid> {
        Err(value)
    }

    async fn lines(&self, value: Vec<Line>) -> rpcnet::Result<Vec<Line>> {
        Ok(value)
    }

    async fn event(&self, value: Event) -> rpcnet::Result<Event> {
        Ok(value)
    }

    async fn password(&self, value: Event) -> rpcnet::Result<String> {
        let Event::Login { password, .. } = value else { return Err("not a login".into()) };
        Ok(password)
    }

    async fn page(&self, value: Page) -> rpcnet::Result<Page> {
        Ok(value)
    }

    async fn chunks(&self) -> rpcnet::Result<Streaming<(Bytes, u64)>> {
        Ok(Streaming::iter([(Bytes::from_static(&[0, 1, 2]), u64::MAX)]))
    }

    async fn report(&self, len: usize) -> rpcnet::Result<String> {
        Ok("a".repeat(len))
    }

    async fn cancel(&self, ctx: Context, _: Uuid, value: OrderError) -> Result<(), OrderError> {
        tokio::task::yield_now().await;
        Err(if matches!(value, OrderError::Busy) { ctx.not_executed(value) } else { value })
    }
}

/// A worker, and a node that forwards to it without a schema.
struct TestPorts {
    worker: TestServer,
    gateway: HttpServer,
}

impl TestPorts {
    async fn start() -> Self {
        let server = Server::builder();
        let worker =
            TestServer::start_with(HttpServer::builder(), server.service(ValuesServer::new(ValuesService)))
                .await;
        let gateway = HttpServer::builder().forwarded_services(Schema::of::<ValuesClient>());
        Self { gateway: worker.start_gateway(gateway).await, worker }
    }

    /// Sends a request to both ports, and checks that the statuses and the results are equal.
    async fn post(&self, path: &str, headers: &[&str], body: &str) -> HttpResponse {
        let line = format!("POST {path}");
        let headers = [headers, &["Content-Type: application/json"]].concat();

        let local = request(&self.worker.http, &line, &headers, body.as_bytes()).await;
        let forwarded = request(&self.gateway, &line, &headers, body.as_bytes()).await;
        assert_eq!(local.status, forwarded.status, "{local:#?}\n{forwarded:#?}");

        let executed = |response: &HttpResponse| {
            response.head.lines().find(|line| line.starts_with("rpcnet-executed")).map(str::to_owned)
        };
        assert_eq!(executed(&local), executed(&forwarded));
        assert!(local.status != 200 || local.body == forwarded.body, "{local:#?}\n{forwarded:#?}");
        local
    }

    async fn call(&self, method: &str, value: &str) -> HttpResponse {
        self.post(&format!("/api/Values/{method}"), &[], &format!(r#"{{"value":{value}}}"#)).await
    }

    async fn assert_unchanged(&self, method: &str, value: &str) {
        assert_eq!(self.call(method, value).await.body, value);
    }
}

#[tokio::test]
async fn rejects_an_unknown_argument_with_the_nearest_name_in_any_order() {
    let ports = TestPorts::start().await;
    for body in
        [r#"{"id":1,"dryRun":true}"#, r#"{"dryRun":true,"id":1}"#, r#"{"dry_run":null,"id":1,"dryRun":true}"#]
    {
        let response = ports.post("/api/Values/delete", &[], body).await;
        response
            .assert(400, "unknown argument `dryRun` (the nearest name is `dry_run`)")
            .assert(400, "rpcnet-executed: no");
        assert_eq!(response.json()["reason"], "UndecodableArguments");
    }

    assert_eq!(ports.post("/api/Values/delete", &[], r#"{"dry_run":true,"id":1}"#).await.body, "true");
    assert_eq!(ports.post("/api/Values/delete", &[], r#"{"id":1}"#).await.body, "null");
}

#[tokio::test]
async fn rejects_an_unknown_field_in_each_kind_of_type() {
    let ports = TestPorts::start().await;
    let table = [
        (
            "lines",
            r#"[{"weight":1},{"giftWrap":true,"weight":1}]"#,
            "`gift_wrap`) in `Line` at `value[1].giftWrap`",
        ),
        ("lines", r#"[{"type":"Line","weight":1,"giftWrap":true}]"#, "`gift_wrap`"),
        ("lines", r#"[{"wieght":1}]"#, "`wieght` (the nearest name is `weight`)"),
        (
            "event",
            r#"{"kind":"Login","login":"ann","password":"a","rememberMe":true,"labels":{"a":"","b":"","c":""}}"#,
            "`remember_me`",
        ),
        (
            "event",
            r#"{"kind":"Login","user":"","remember_me":null,"cursor":{"remember_me":true}}"#,
            "`value.cursor.remember_me`",
        ),
        ("page", r#"{"size":1,"aftr":"AAEC"}"#, "`aftr` (the nearest name is `after`)"),
    ];
    for (method, value, error) in table {
        ports.call(method, value).await.assert(400, "unknown field").assert(400, error);
    }
}

#[tokio::test]
async fn accepts_aliases_tags_and_fields_that_are_never_written() {
    let ports = TestPorts::start().await;
    ports.assert_unchanged("lines", r#"[{"type":"Line","weight":0.5,"gift_wrap":null}]"#).await;
    ports.call("lines", r#"[{"mass":2}]"#).await.assert(200, r#""weight":2.0"#);

    let login = r#"{"kind":"Login","login":"ann","password":"secret","remember_me":null}"#;
    assert_eq!(ports.call("password", login).await.body, r#""secret""#);
}

#[tokio::test]
async fn an_enum_tells_a_cleared_field_from_one_that_is_left_out() {
    let ports = TestPorts::start().await;
    for value in ["null", r#""Clear""#, r#"{"Set":"gift"}"#] {
        ports.assert_unchanged("update", value).await;
    }
    assert_eq!(ports.post("/api/Values/update", &[], "{}").await.body, "null");
    assert_eq!(ports.post("/api/Values/update", &[], r#"{"note":"Clear"}"#).await.body, r#""Clear""#);
}

#[tokio::test]
async fn a_syntax_error_has_its_position_and_its_own_advice() {
    let response = TestPorts::start().await.post("/api/Values/delete", &[], r#"{"id":1,}"#).await;
    response.assert(400, "invalid JSON: trailing comma at line 1 column 9; correct the syntax");
}

#[tokio::test]
async fn bytes_are_base64_in_both_directions() {
    let ports = TestPorts::start().await;
    assert_eq!(ports.call("bytes", r#""AAEC""#).await.body, r#"[[0,1,2],"AAEC"]"#);
    assert_eq!(ports.call("bytes", r#""_w""#).await.body, r#"[[255],"/w=="]"#);
    assert_eq!(ports.call("bytes", r#""\/w==""#).await.body, r#"[[255],"/w=="]"#);
    ports.call("bytes", r#""not base64""#).await.assert(400, "must be in base64");

    ports
        .assert_unchanged(
            "event",
            r#"{"kind":"Uploaded","name":"AAEC","chunks":["AAEC","/w=="],"preview":"AAEC"}"#,
        )
        .await;
    ports.assert_unchanged("page", r#"{"size":1,"after":"AAEC"}"#).await;
    ports
        .call("event", r#"{"kind":"Uploaded","name":"","chunks":["AAEC","AAEC"]}"#)
        .await
        .assert(200, r#"["AAEC"]"#);
    ports.call("page", r#"{"size":1,"after":"a b"}"#).await.assert(400, "must be in base64");
}

#[tokio::test]
async fn large_integers_stay_whole() {
    let ports = TestPorts::start().await;
    let numbers = format!("[1,9007199254740993,{}]", i128::MIN);
    let strings = format!(r#"[1,"9007199254740993","{}"]"#, i128::MIN);
    ports.assert_unchanged("integers", &numbers).await;
    assert_eq!(ports.call("integers", &strings).await.body, numbers);

    let header = ["Rpcnet-Large-Integers: string"];
    assert_eq!(ports.post("/api/Values/integers", &header, &format!("[{numbers}]")).await.body, strings);

    let safe = "[1,9007199254740991,-9007199254740991]";
    assert_eq!(ports.post("/api/Values/integers", &header, &format!("[{safe}]")).await.body, safe);
    ports
        .post("/api/Values/integers", &["Rpcnet-Large-Integers: yes"], "{}")
        .await
        .assert(400, "use `string`");

    let stream = ports.post("/api/Values/chunks", &[header[0], "Accept: text/event-stream"], "").await;
    stream.assert(200, "data: [\"AAEC\",\"18446744073709551615\"]\n\nevent: end");
}

#[tokio::test]
async fn numbers_are_accepted_as_other_languages_write_them() {
    let ports = TestPorts::start().await;
    assert_eq!(ports.call("integers", "[5.0,1.5e3,-1e+21]").await.body, "[5,1500,-1000000000000000000000]");
    assert_eq!(
        ports.call("integers", r#"["5",-0.0,9007199254740993.0]"#).await.body,
        "[5,0,9007199254740993]"
    );
    for invalid in ["5.5", "-1", "4294967296", "1e-1", "1e99999999999", r#""5 ""#, r#""""#] {
        ports.call("integers", &format!("[{invalid},0,0]")).await.assert(400, "at `value[0]`");
    }

    assert_eq!(
        ports.call("floats", "[0.3333333333333333,9007199254740993]").await.body,
        "[0.33333334,9007199254740992.0]"
    );
    ports.assert_unchanged("floats", r#"["NaN","-Infinity"]"#).await;
    ports.call("floats", "[1e39,0]").await.assert(400, "too large");
}

#[tokio::test]
async fn a_tagged_enum_accepts_the_same_numbers_and_keys() {
    let ports = TestPorts::start().await;
    let sent =
        r#"{"kind":"Counted","id":"9007199254740993","count":5.0,"ratio":"Infinity","by_hour":{"7":1}}"#;
    let expected =
        r#"{"kind":"Counted","id":9007199254740993,"count":5,"ratio":"Infinity","by_hour":{"7":1}}"#;
    assert_eq!(ports.call("event", sent).await.body, expected);

    ports
        .assert_unchanged("event", r#"{"kind":"Login","user":"9007199254740993","labels":{"7":"NaN"}}"#)
        .await;
}

#[tokio::test]
async fn a_conversion_in_a_tagged_enum_leaves_the_other_values_unchanged() {
    let ports = TestPorts::start().await;
    let scored = |large: Value| {
        let totals = Value::from_iter((0..100).map(|index| (index.to_string(), large.clone())));
        let extra = json!({"id": "9007199254740993", "ratio": "NaN", "count": 5.0, "7": 1});
        let slots = json!({r#"{"Hour":7}"#: "NaN", "Any": 0.5});
        json!({"kind": "Scored", "id": large, "label": "9007199254740993", "extra": extra, "totals": totals, "slots": slots})
    };

    let response = ports.call("event", &scored(json!("9007199254740993")).to_string()).await;
    assert_eq!(response.json(), scored(json!(9_007_199_254_740_993_u64)));
}

#[tokio::test]
async fn a_map_with_the_key_of_a_raw_value_stays_a_map() {
    let login = r#"{"kind":"Login","user":"","labels":{"$serde_json::private::RawValue":"1"}}"#;
    TestPorts::start().await.assert_unchanged("event", login).await;
}

#[tokio::test]
async fn maps_are_objects() {
    let ports = TestPorts::start().await;
    let maps = json!([{"7": 1}, {r#"[-1,"a\"b"]"#: true}, {"Any": null, r#"{"Hour":7}"#: 1}, {"AAEC": 2}]);
    assert_eq!(ports.call("maps", &maps.to_string()).await.json(), maps);

    ports.assert_unchanged("maps", "[{},{},{},{}]").await;
    ports.call("maps", r#"[{"seven":1},{},{},{}]"#).await.assert(400, "at `value[0].seven`");
}

#[tokio::test]
async fn values_and_raw_values_pass_unchanged() {
    let ports = TestPorts::start().await;
    for value in
        [r#"{"$some":1}"#, r#"[{"$bytes":"AAEC"},{"$map":[[1,2]],"a":{"$float":"NaN"}}]"#, "[null,1.0,-0.0]"]
    {
        ports.assert_unchanged("any", value).await;
    }

    let raw = r#"{"b": 1.10, "$some": [100000000000000000000000000000000000000001]}"#;
    assert_eq!(ports.call("raw", raw).await.body, format!("[{raw}]"));
}

#[tokio::test]
async fn an_unknown_field_beside_a_deep_raw_value_is_rejected() {
    let ports = TestPorts::start().await;

    for [start, end] in [["[", "]"], [r#"{"a":"#, "}"]] {
        let deep = format!("{}1{}", start.repeat(20_000), end.repeat(20_000));
        assert_eq!(ports.call("raw", &deep).await.body, format!("[{deep}]"));

        let value = format!(r#"{{"message":"","document":{deep},"mesage":1}}"#);
        ports.call("validate", &value).await.assert(400, "mesage");
    }
}

/// Returns 10 000 nested arrays in 100 strings. serde_json parses each of them with a new limit for the depth.
fn json_in_raw_keys() -> String {
    let (start, end) = ("[".repeat(100), "]".repeat(100));

    (0..100).fold("1".to_owned(), |json, _| {
        let escaped = json.replace('\\', r"\u005c").replace('"', r"\u0022");
        format!(r#"{{"\u0024serde_json::private::RawValue":"{start}{escaped}{end}"}}"#)
    })
}

#[tokio::test]
async fn a_value_with_nested_keys_of_raw_values_is_rejected() {
    let ports = TestPorts::start().await;
    let deep = json_in_raw_keys();
    let scored =
        format!(r#"{{"kind":"Scored","id":1,"label":"","extra":{deep},"totals":{{}},"slots":{{}}}}"#);

    for (method, value) in [("any", &deep), ("event", &scored)] {
        ports.call(method, value).await.assert(400, "RawValue");
        ports
            .post(&format!("/api/Values/{method}"), &[], &format!("[{value}]"))
            .await
            .assert(400, "RawValue");
    }
}

#[tokio::test]
async fn a_raw_value_with_nested_keys_of_raw_values_passes_as_a_result_and_as_an_error() {
    let ports = TestPorts::start().await;
    let deep = json_in_raw_keys();
    assert_eq!(ports.call("raw", &deep).await.body, format!("[{deep}]"));

    let response = ports.call("validate", &format!(r#"{{"message":"too deep","document":{deep}}}"#)).await;
    response.assert(422, r#""message":"too deep""#);
    assert!(response.body.contains(&deep));
}

#[tokio::test]
async fn the_error_type_chooses_the_status() {
    let ports = TestPorts::start().await;
    let cancel = async |error: &str| {
        let key = format!("Idempotency-Key: {}", Uuid::new_v4());
        ports.post("/api/Values/cancel", &[&key], &format!("[{error}]")).await
    };

    let not_found = cancel(r#"{"NotFound":{"id":7}}"#).await.assert(404, "rpcnet-executed: yes").json();
    assert_eq!(
        (&not_found["reason"], &not_found["error"]),
        (&json!("MethodError"), &json!({"NotFound": {"id": 7}}))
    );

    cancel(r#""Busy""#)
        .await
        .assert(503, "rpcnet-executed: no")
        .assert(503, r#""executed":"no","message":"Busy","error":"Busy""#);
    cancel(r#"{"Other":200}"#).await.assert(422, r#""error":{"Other":200}"#);
    cancel(r#"{"Other":0}"#).await.assert(422, r#""error":{"Other":0}"#);

    let too_high = format!(r#""error":{{"TooHigh":{{"limit":{}}}}}"#, u128::MAX);
    ports.post("/api/Shop/pay", &["Idempotency-Key: a"], "[101]").await.assert(422, &too_high);
    assert_eq!(
        ports.post("/api/Shop/price", &[], "[4000000000]").await.assert(500, "rpcnet-executed: yes").json(),
        json!({"code": "unknown", "reason": "MethodError", "executed": "yes", "message": "too many items"})
    );
}

#[tokio::test]
async fn each_failure_has_its_reason_and_a_status_that_fits() {
    let ports = TestPorts::start().await;
    ports.post("/api/Shop/pay", &["Idempotency-Key: a"], "[1]").await.assert(200, "");
    ports.post("/api/Shop/pay", &["Idempotency-Key: a"], r#"{"cents":"1"}"#).await.assert(200, "");
    ports
        .post("/api/Shop/pay", &["Idempotency-Key: a"], "[2]")
        .await
        .assert(422, r#""reason":"RequestIdReused""#);

    ports
        .post("/api/Values/report", &[], "[20000000]")
        .await
        .assert(500, r#""reason":"MessageTooLarge","executed":"yes""#);
    ports
        .post("/api/Values/missing", &[], "")
        .await
        .assert(404, r#""reason":"UnknownMethod","executed":"no""#);

    let form = request(&ports.gateway, "POST /api/Shop/price", &["Content-Type: text/plain"], b"[3]").await;
    form.assert(415, "accept-post: application/json").assert(415, r#""executed":"no""#);
}
