//! JSON, flags and variables that the command could misread.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering::Relaxed},
    },
};

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::runtime::Runtime;

use crate::test_cluster::{Output, rpcnet};

#[derive(Serialize, Deserialize)]
struct Product {
    #[serde(alias = "cost")]
    price: Option<u32>,
    image: Option<Bytes>,
    parts: Option<BTreeMap<String, Vec<Part>>>,
    offer: Option<Offer>,
    change: Option<Change>,
    #[serde(skip_deserializing)]
    views: u32,
}

#[derive(Serialize, Deserialize)]
enum Part {
    Spare { price: Option<u32> },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind")]
enum Offer {
    Sale { price: Option<u32> },
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "kind", content = "value")]
enum Change {
    Price(Part),
    Image(Bytes),
}

#[derive(Serialize, Deserialize)]
struct Missing(u32);

impl rpcnet::HttpStatus for Missing {
    fn http_status(&self) -> u16 {
        404
    }
}

#[rpc_trait]
trait Catalog {
    async fn put(&self, request_id: Uuid, product: Product) -> rpcnet::Result<Product>;

    async fn remove(&self, id: u32) -> Result<(), Missing> {
        Err(Missing(id))
    }

    async fn import(&self, products: Streaming<Product>) -> rpcnet::Result<Streaming<Product>> {
        Ok(products)
    }
}

struct Runs(Arc<AtomicU32>);

impl Catalog for Runs {
    async fn put(&self, _: Uuid, product: Product) -> rpcnet::Result<Product> {
        self.0.fetch_add(1, Relaxed);
        Ok(product)
    }
}

struct TestServer {
    address: String,
    runs: Arc<AtomicU32>,
    _runtime: Runtime,
}

impl TestServer {
    fn start() -> Self {
        let (runtime, runs) = (Runtime::new().unwrap(), Arc::default());
        let server = Server::builder().service(CatalogServer::new(Runs(Arc::clone(&runs)))).serve_schema();
        let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
        let address = server.local_addr().to_string();

        runtime.spawn(server.serve());
        Self { address, runs, _runtime: runtime }
    }

    fn run(&self, arguments: &[&str], input: &str) -> Output {
        let variables = [("RPCNET_RPC_SEEDS", &*self.address), ("RPCNET_SEEDS", "unused")];
        Output::with_input(rpcnet(arguments).envs(variables), input)
    }

    fn put(&self, product: &str, flags: &[&str]) -> Output {
        self.run(&[&["call", "Catalog/put", &format!(r#"{{"product":{product}}}"#)], flags].concat(), "")
    }
}

#[test]
fn a_misspelled_field_is_an_error() {
    let server = TestServer::start();

    for product in [
        r#"{"prize":5}"#,
        r#"{"prize":5,"image":"text"}"#,
        r#"{"prize":5,"image":{"$bytes":"YWJj"}}"#,
        r#"{"parts":{"a":[{"Spare":{"prize":5}}]}}"#,
        r#"{"parts":{"$some":{"$map":[["a",[{"Spare":{"prize":5}}]]]}}}"#,
    ] {
        server.put(product, &[]).expect(2, &["unknown field", "prize"]);
    }
    server.put(r#"{"offer":{"kind":"Sale","prize":5}}"#, &["--api"]).expect(2, &["prize"]);
    server.put(r#"{"offer":{"kind":"Sale","prize":5}}"#, &[]).expect(2, &["unknown field `prize`"]);
    server.put(r#"{"parts":{"a":[{"Spare":{"price":5,"note":1}}]}}"#, &[]).expect(2, &["a[0].Spare.note`"]);
    server.put(r#"{"size":1e999}"#, &[]).expect(2, &["note: ", "unknown field `size`"]);
    assert_eq!(server.runs.load(Relaxed), 0);

    let import = server.run(&["call", "Catalog/import"], "{}\n{\"prize\":5}\n");
    assert!(
        import.status != 0 && import.stderr.contains("line 2 of standard input: `item.prize`"),
        "{import:?}"
    );
}

#[test]
fn doubtful_input_runs_with_a_note() {
    let server = TestServer::start();

    server.put(r#"{"prize":null}"#, &[]).expect(0, &["`product.prize`", "ignored"]);
    server.put(r#"{"offer":{"kind":"Sale"}}"#, &[]).expect(0, &["`product.offer`", "--api"]);
    server.put(r#"{"change":{"kind":"Image","value":"YWJj"}}"#, &[]).expect(0, &["`product.change", "--api"]);
    server
        .put(r#"{"change":{"kind":"Price","value":{"Spare":{}}}}"#, &[])
        .expect(0, &["`product.change.value` cannot be"]);
    server.put(r#"{"views":7,"image":{"$bytes":"YWJj"}}"#, &[]).expect(0, &["`product.views`"]);
    server.run(&["call", "Catalog/import"], r#"{"views":7}"#).expect(0, &["`item.views`"]);
    server.put("{}", &["--timeout", "1M"]).expect(0, &["months"]);
    server.put("{}", &["--metadata", "role=a", "--metadata", "Role=b"]).expect(0, &["repeats a name"]);
}

#[test]
fn a_string_for_bytes_is_base64_only_with_the_flag() {
    let server = TestServer::start();

    let text = server.put(r#"{"image":"YWJj"}"#, &[]);
    assert_eq!(
        text.expect(0, &["`product.image`", "--api"]).json()["image"],
        json!({ "$bytes": "WVdKag==" })
    );

    // The form of a number must not change the meaning of the bytes.
    let body = r#"{"image":"YWJj","price":1.0}"#;
    server.put(body, &[]).expect(2, &["--api"]);
    assert_eq!(server.put(body, &["--api"]).json()["image"], json!({ "$bytes": "YWJj" }));

    server.run(&["describe", "Catalog/put"], "").expect(0, &[r#""image": {"$bytes""#]);
}

#[test]
fn a_body_of_the_http_port_runs_once() {
    let server = TestServer::start();
    let id = ["--request-id", "0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f"];

    for product in [
        r#"{"price":1200.0}"#,
        r#"{"price":1200.0}"#,
        r#"{"price":"1200"}"#,
        r#"{"cost":1200}"#,
        r#"{"price":1200,"views":7}"#,
    ] {
        let output = server.put(product, &id);
        assert_eq!(
            (&output.json()["price"], output.stderr.is_empty()),
            (&json!(1200), product.contains("cost"))
        );
    }
    server.put(r#"{"price":1300.0}"#, &id).expect(2, &["different arguments"]);
    assert_eq!(server.runs.load(Relaxed), 1);

    assert_eq!(server.put(r#"{"offer":{"kind":"Sale","price":"5"}}"#, &[]).json()["offer"]["price"], 5);
    server.put(r#"{"price":1200.5}"#, &[]).expect(2, &["product.price"]);
    assert_eq!(server.run(&["call", "Catalog/remove", "[7.0]", "--json"], "").json(), json!({ "error": 7 }));
    server
        .run(&["bench", "Catalog/put", r#"[{"price":"1"}]"#, "--rate", "20", "--duration", "100ms"], "")
        .expect(0, &[]);
}
