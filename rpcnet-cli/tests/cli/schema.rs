//! Runs `rpcnet schema` as a process.

use std::process::Command;

use rpcnet::{ServerBuilder, layer::AuthorizeLayer, prelude::*, schema::Schema};

#[rpc_trait]
trait Search {
    async fn count(&self, text: String) -> rpcnet::Result<usize> {
        Ok(text.len())
    }
}

impl Search for () {}

#[rpc_trait(name = "Search")]
trait LimitedSearch {
    async fn count(&self, text: String, limit: u32) -> rpcnet::Result<usize>;
}

#[rpc_trait(name = "Search")]
trait OptionalLimit {
    async fn count(&self, text: String, limit: Option<u32>) -> rpcnet::Result<usize>;
}

/// Returns the exit status and the output.
async fn run(arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_rpcnet"));
    command.arg("schema").args(arguments);
    let output = tokio::task::spawn_blocking(move || command.output()).await.unwrap().unwrap();
    (output.status.code().unwrap(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

fn write_file(name: &str, text: &str) -> String {
    let path = format!("{}/{name}", env!("CARGO_TARGET_TMPDIR"));
    std::fs::write(&path, text).unwrap();
    path
}

async fn start(server: ServerBuilder) -> String {
    let server = server.service(SearchServer::new(())).bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().to_string();
    tokio::spawn(server.serve());
    address
}

#[tokio::test]
async fn check_exits_with_1_only_for_a_breaking_change() {
    let old = write_file("old.json", &Schema::of::<SearchClient>().to_json());
    let new = write_file("new.json", &Schema::of::<LimitedSearchClient>().to_json());
    let report = "breaking: Search/count arguments: required argument `limit` added
    old client, new server: calls fail
    new client, old server: calls fail
summary: changes=1 breaking=1 warnings=0
";
    assert_eq!(run(&["check", &old, &new]).await, (1, report.to_owned()));
    assert_eq!(run(&["check", &new, &old]).await.0, 1);

    let new = write_file("optional.json", &Schema::of::<OptionalLimitClient>().to_json());
    let (status, output) = run(&["check", &new, &old]).await;
    assert!(status == 0 && output.starts_with("warning: "), "{output}");
    assert_eq!(run(&["check", "--strict", &new, &old]).await, (1, output));
    assert_eq!(run(&["check", "--strict", &old, &old]).await.0, 0);
    for invalid in ["missing.json", &write_file("invalid.json", "{}")] {
        let (status, output) = run(&["check", &old, invalid]).await;
        assert!(status == 2 && output.contains(invalid), "{output}");
    }
}

#[tokio::test]
async fn fetch_prints_the_schema_for_an_authorized_caller() {
    const TOKEN: &str = "0123456789abcdef0123456789abcdef";
    let address =
        start(Server::builder().serve_schema().layer(AuthorizeLayer::bearer([("ci", TOKEN)]).unwrap())).await;
    assert_eq!(run(&["fetch", &address]).await.0, 2);
    let fetched = run(&["fetch", &address, "--token-file", &write_file("token", TOKEN)]).await;
    assert_eq!(fetched, (0, Schema::of::<SearchClient>().to_json()));
}

#[tokio::test]
async fn fetch_names_the_setting_if_the_server_does_not_serve_its_schema() {
    let (status, output) = run(&["fetch", &start(Server::builder()).await]).await;
    assert!(status == 2 && output.contains("serve_schema"), "{output}");
}
