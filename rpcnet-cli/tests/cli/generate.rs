//! Runs `rpcnet generate` as a process. `tests/languages` runs the clients that it writes.

use std::{collections::BTreeMap, fs, path::Path};

use rpcnet::{prelude::*, schema::Schema};
use rust_decimal::Decimal;
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::test_cluster::{Output, rpcnet};

#[derive(Serialize, Deserialize)]
struct Order {
    id: u64,
    #[serde(rename = "e-mail")]
    email: Option<String>,
}

#[derive(Serialize, Deserialize)]
struct Chunk(Bytes);

#[rpc_trait]
trait Orders {
    /// Places an order. """ */
    async fn place_order(&self, order: Order) -> rpcnet::Result<u64> {
        Ok(order.id)
    }

    async fn upload(&self, chunks: Streaming<Chunk>) -> rpcnet::Result<()> {
        drop(chunks);
        Ok(())
    }
}

impl Orders for () {}

#[rpc_trait]
trait Stock {
    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u32>;
}

/// Returns a folder with the file `schema.json`.
fn project() -> TempDir {
    let folder = tempfile::tempdir().unwrap();
    let schema = Schema::of::<OrdersClient>().and::<StockClient>();

    fs::write(folder.path().join("schema.json"), schema.to_json()).unwrap();
    folder
}

fn generate(project: &Path, arguments: &str) -> Output {
    Output::of(rpcnet(&["generate"]).args(arguments.split(' ')).current_dir(project))
}

/// Returns the files of a folder, without its folders.
fn files(folder: &Path) -> BTreeMap<String, String> {
    let paths =
        fs::read_dir(folder).unwrap().map(|entry| entry.unwrap().path()).filter(|path| path.is_file());
    let name = |path: &Path| path.file_name().unwrap().to_str().unwrap().to_owned();

    paths.map(|path| (name(&path), fs::read_to_string(&path).unwrap())).collect()
}

#[test]
fn writes_a_module_per_service_and_the_whole_runtime() {
    let cases = [
        ("python", "orders.py", ["e_mail: str | None = None", "def place_order(", r#"\"\"" */"""#]),
        ("typescript", "orders.ts", [r#""e-mail"?: string | null;"#, "id: bigint;", r#"""" *\/ */"#]),
    ];

    for (language, module, texts) in cases {
        let project = project();
        let output = generate(project.path(), &format!("{language} --schema schema.json --out shop"));
        output.expect(0, &[module, "stock.", "Orders/upload is left out: it takes a stream"]);

        let code = &files(&project.path().join("shop"))[module];
        assert!(texts.iter().all(|text| code.contains(text)), "{code}");
        assert!(!code.contains("upload") && !code.contains("Chunk"), "{code}");

        let runtime = Path::new(env!("CARGO_MANIFEST_DIR")).join("runtime").join(language).join("rpcnet");
        assert!(files(&project.path().join("shop/rpcnet")).keys().eq(files(&runtime).keys()));
    }
}

#[tokio::test]
async fn a_running_server_yields_the_same_client_as_its_schema_file() {
    let server = Server::builder().service(OrdersServer::new(())).serve_schema();
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve());

    let compare = move || {
        let project = project();
        let output = generate(project.path(), &format!("python --seeds {address} --out a --json"));
        assert_eq!(output.json()["modules"].as_array().unwrap().len(), 1);

        generate(project.path(), "python Orders --schema schema.json --out b").expect(0, &[]);
        assert_eq!(files(&project.path().join("a")), files(&project.path().join("b")));
    };
    tokio::task::spawn_blocking(compare).await.unwrap();
}

#[test]
fn overwrites_only_generated_files() {
    let project = project();
    let shop = project.path().join("shop");
    let run = || generate(project.path(), "python --schema schema.json --out shop");

    run().expect(0, &[]);
    fs::write(shop.join("__init__.py"), "VERSION = 1\n").unwrap();
    run().expect(0, &[]);

    fs::write(shop.join("stock.py"), "LIMIT = 5\n").unwrap();
    fs::remove_file(shop.join("orders.py")).unwrap();
    run().expect(2, &["stock.py exists and is not generated"]);

    assert_eq!(Vec::from_iter(files(&shop).into_values()), ["VERSION = 1\n", "LIMIT = 5\n"]);
}

#[test]
fn explains_invalid_arguments() {
    let project = project();
    fs::write(project.path().join("empty.json"), r#"{"services":{}}"#).unwrap();
    fs::write(project.path().join("openapi.json"), r#"{"openapi":"3.1.0"}"#).unwrap();

    for (arguments, message) in [
        ("python --out shop", "--schema FILE"),
        ("go --schema schema.json --out shop", "python, typescript"),
        ("python Order --schema schema.json --out shop", "the services are: Orders"),
        ("python --schema missing.json --out shop", "cannot read missing.json"),
        ("python --schema openapi.json --out shop", "rpcnet schema fetch"),
        ("python --schema empty.json --out shop", "has no services"),
        ("python --schema schema.json --out schema.json", "cannot write schema.json"),
    ] {
        generate(project.path(), arguments).expect(2, &[message]);
    }
    assert!(!project.path().join("shop").exists());
}

#[derive(Serialize, Deserialize)]
struct Money {
    amount: Decimal,
    tax: Option<Decimal>,
    extra: serde_json::Value,
}

#[derive(Serialize, Deserialize)]
struct Item<T> {
    id: T,
}

#[derive(Serialize, Deserialize)]
struct Page<T> {
    items: Vec<Item<T>>,
}

#[rpc_trait]
trait Catalog {
    async fn price(&self, page: Page<u8>) -> rpcnet::Result<Money>;
}

#[rpc_trait]
trait Currency {
    async fn convert(&self, money: Money, _page: Page<String>) -> rpcnet::Result<Vec<Decimal>> {
        Ok(vec![money.amount])
    }
}

impl Currency for () {}

#[test]
fn equal_types_of_python_have_one_module() {
    let project = project();
    let schema = Schema::of::<CatalogClient>().and::<CurrencyClient>();
    fs::write(project.path().join("schema.json"), schema.to_detailed_json()).unwrap();

    generate(project.path(), "python --schema schema.json --out shop").expect(0, &["equal types: Money"]);
    let all = files(&project.path().join("shop"));
    assert!(all["_shared.py"].contains("class Money:\n    amount: str | typing.Any\n"), "{all:?}");
    for code in [&all["catalog.py"], &all["currency.py"]] {
        assert!(code.contains("= _shared.Money") && !code.contains("class Money"), "{code}");
        assert!(code.contains("class Item:") && code.contains("class Page:"), "{code}");
    }

    generate(project.path(), "python Catalog --schema schema.json --out shop").expect(0, &[]);
    let again = files(&project.path().join("shop"));
    assert!(again["_shared.py"] == all["_shared.py"] && again["catalog.py"].contains("class Money"));

    let renamed = schema.to_json().replace("Currency", "Exchange").replace("Money", "Price");
    fs::write(project.path().join("schema.json"), renamed).unwrap();
    generate(project.path(), "python --schema schema.json --out shop").expect(0, &["currency.py needs"]);
    assert_eq!(files(&project.path().join("shop"))["_shared.py"], all["_shared.py"]);
}

#[tokio::test]
async fn a_decimal_is_a_string_in_python() {
    let server = Server::builder().service(CurrencyServer::new(())).serve_schema();
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let arguments = format!("python --seeds {} --out shop", server.local_addr());
    tokio::spawn(server.serve());

    let run = move || {
        let project = project();
        generate(project.path(), &arguments).expect(0, &[]);
        fs::read_to_string(project.path().join("shop/currency.py")).unwrap()
    };
    let code = tokio::task::spawn_blocking(run).await.unwrap();

    // The codec still accepts a number.
    let texts = [
        "amount: str | typing.Any\n",
        "tax: str | typing.Any | None = None",
        "extra: typing.Any",
        "-> list[str | typing.Any]",
        r#""amount", codec.unknown"#,
    ];
    assert!(texts.iter().all(|text| code.contains(text)), "{code}");
}
