//! Puts a marker into each place that can have a secret, and searches the output for it.

use std::fmt;

use rpcnet::{
    Codec, Executed, Metadata, Reason, Status,
    layer::{AuthorizeLayer, TraceLayer},
};
use rpcnet_app::AppBuilder;
use serde::{Deserialize, Serialize};

use super::*;

const MARKER: &str = "s3cr3t";

/// Its derived `Debug` has the token.
#[derive(Debug, Serialize, Deserialize, thiserror::Error)]
#[error("the token has expired")]
struct Expired(String);

#[derive(Serialize, Deserialize)]
struct Locked(String);

impl fmt::Debug for Locked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Locked(..)")
    }
}

#[derive(Serialize, Deserialize)]
enum Unprintable {
    Revoked { token: String },
}

#[rpc_trait]
trait Vault {
    async fn refresh(&self, token: String) -> Result<(), Expired> {
        Err(Expired(token))
    }

    async fn unlock(&self, token: String) -> Result<(), Locked> {
        Err(Locked(token))
    }

    async fn verify(&self, token: String) -> Result<(), Unprintable> {
        Err(Unprintable::Revoked { token })
    }

    #[rpc(read)]
    async fn read(&self, ctx: Context, token: String) -> Result<(), Expired> {
        Err(ctx.not_executed(Expired(token)))
    }

    async fn seal(&self, _token: String, seconds: u32) -> rpcnet::Result<()> {
        assert_ne!(seconds, 0);
        sleep(seconds * SECOND).await;
        Ok(())
    }

    async fn list(&self, token: String) -> rpcnet::Result<Streaming<String>> {
        let (sender, items) = Streaming::channel(1);
        sender.send(token).await?;
        Ok(items)
    }

    async fn forward(&self, token: String) -> rpcnet::Result<()>;

    #[rpc(durable)]
    async fn rotate(&self, ctx: Context, request_id: Uuid, token: String) -> rpcnet::Result<()>;
}

impl Vault for ResilientClient {
    async fn forward(&self, token: String) -> rpcnet::Result<()> {
        self.call("Vault/seal", Codec::Json.encode(&("", token))?).await?;
        Ok(())
    }

    async fn rotate(&self, ctx: Context, _: Uuid, token: String) -> rpcnet::Result<()> {
        let vault = VaultClient::new(self.clone());
        Ok(ctx.run_step("read", |_| vault.read(token.clone())).await?)
    }
}

async fn start(settings: AppBuilder) -> (RunningApp, ResilientClient) {
    let check_token = AuthorizeLayer::new(|call| match call.context().metadata().get("authorization") {
        Some(token) => {
            Err(Status::new(Reason::Unauthenticated, Executed::No, format!("unknown token {token}")))
        }
        None => Ok(()),
    });

    let app = settings
        .with_server(|server| server.layer(TraceLayer::new()).layer(check_token))
        .bind()
        .await
        .unwrap();
    let client = patient(&app.client());
    (RunningApp::start(app.service(VaultServer::new(client.clone()))).await, client)
}

/// Returns the metrics, the page and the report of a worker.
async fn output_of(worker: &RunningApp) -> String {
    let asking = CallOptions::new().metadata(Metadata::new().with("proxy-rpcnet-error-texts", "1").unwrap());
    let channel = Channel::builder(&worker.rpc).options(asking).connect_lazy();
    let report = channel.call("rpcnet/status", Codec::Json.encode(&()).unwrap()).await.unwrap();

    [http(&worker.http, "GET /metrics").await, page_with(worker, "workers").await, format!("{report:?}")]
        .join("\n")
}

#[track_caller]
fn assert_no_marker(output: &str) {
    assert_eq!(Vec::from_iter(output.lines().filter(|line| line.contains(MARKER))), [""; 0]);
}

#[tokio::test]
async fn no_failure_puts_a_secret_into_a_log_span_metric_page_or_report() {
    let log = Warnings::with_level(tracing::Level::TRACE);
    let (worker, client) = start(app(&[])).await;
    let (vault, token) = (VaultClient::new(client.clone()), || MARKER.to_owned());

    assert!(matches!(vault.refresh(token()).await, Err(CallError::App(Expired(token))) if token == MARKER));
    assert!(vault.unlock(token()).await.is_err() && vault.verify(token()).await.is_err());
    client.call("Vault/refresh", Codec::Json.encode(&[MARKER]).unwrap()).await.unwrap_err();
    assert_contains(vault.forward(token()).await.unwrap_err(), &[MARKER]);
    vault.seal(token(), 0).await.unwrap_err();
    vault.with(CallOptions::new().timeout(SECOND)).seal(token(), 60).await.unwrap_err();
    vault.seal(MARKER.repeat(4 << 20), 1).await.unwrap_err();

    let id = Uuid::new_v4();
    vault.rotate(id, token()).await.unwrap_err();
    vault.rotate(id, MARKER.repeat(2)).await.unwrap_err();

    let mut items = vault.list(token()).await.unwrap();
    while items.next().await.is_some() {}

    let with_token = CallOptions::new().metadata(Metadata::new().with("authorization", MARKER).unwrap());
    vault.with(with_token).seal(token(), 1).await.unwrap_err();

    for (method, header) in [
        ("refresh", String::new()),
        ("seal", String::new()),
        ("list", format!("Authorization: {MARKER}\r\n")),
    ] {
        let seconds = if method == "seal" { format!(r#","seconds":"{MARKER}""#) } else { String::new() };
        let request = format!("POST /api/Vault/{method}\n{{\"token\":\"{MARKER}\"{seconds}}}");
        assert!(!http_with(&worker.http, &request, &header).await.starts_with("200"));
    }

    let output = output_of(&worker).await;
    assert_no_marker(&(log.text() + &output));
    for text in [log.lines_with("WARN").concat(), output] {
        assert_contains(
            text,
            &[
                "the token has expired",
                "Locked(..)",
                "Revoked",
                "cannot decode the arguments",
                "no valid token",
            ],
        );
    }
}

#[cfg(unix)]
#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_outage_of_the_store_does_not_reveal_its_password() {
    let log = Warnings::with_level(tracing::Level::TRACE);
    let mut postgres = rpcnet_postgres::test_server::TestPostgres::spawn();
    let url = format!("{}&password={MARKER}", postgres.url());
    let (worker, client) = start(app(&[("RPCNET_STORE", &url)])).await;

    postgres.crash();
    let error = VaultClient::new(client).rotate(Uuid::new_v4(), MARKER.to_owned()).await.unwrap_err();

    assert_no_marker(&format!("{}{}{error}", output_of(&worker).await, log.text()));
    assert_contains(log.text(), &["PostgreSQL"]);
}

#[tokio::test]
async fn a_mistake_in_the_url_of_a_store_is_named_without_the_password() {
    let server = tokio::net::TcpListener::bind(ANY_PORT).await.unwrap();
    let host = server.local_addr().unwrap();
    tokio::spawn(async move { while server.accept().await.is_ok() {} });

    for (url, expected) in [
        (format!("postgres://shop:{MARKER}@{host}/orders?sslmode=required"), "`sslmode`"),
        (format!("postgres://shop:{MARKER}/1@{host}/orders"), "`/` as %2F"),
        (
            format!("postgres://shop:{MARKER}@{host}/orders?application_name=shop?sslmode=require"),
            "misplaced parameter",
        ),
        (format!("postgres://shop:{MARKER}@{host}/orders&sslmode=require"), "misplaced parameter"),
        (format!("postgres://shop:a@{host}?{MARKER}=1@{host}/orders"), "parameter 1 of the URL is unknown"),
        (format!("redis://:{MARKER}@{host}?pasword={MARKER}"), "parameter 1 of the URL is unknown"),
    ] {
        let log = Warnings::with_level(tracing::Level::TRACE);
        let error = app(&[("RPCNET_STORE", &url)]).bind().await.unwrap_err();

        let output = format!("{error}\n{}", log.text());
        assert_no_marker(&output);
        assert_contains(output, &[expected]);
    }
}

/// `tracing` passes its events to the crate `log` only until any subscriber has been set.
#[tokio::test]
#[ignore = "another test starts it as a process"]
async fn store_as_child_process() {
    let url = "postgres://shop@db/orders?namespace=Invalid";
    let connect =
        async || rpcnet_postgres::PostgresStore::connect(url, Default::default()).await.unwrap_err();
    assert_contains(connect().await, &["`namespace`"]);
    assert!(!tracing::dispatcher::has_been_set());

    let log = Warnings::capture();
    connect().await;
    assert_no_marker(&log.text());
}

#[test]
fn opening_a_store_sets_no_subscriber_and_logs_no_line_of_the_password_file() {
    let passwords = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&passwords, format!("*:*:*:{MARKER}")).unwrap();

    let mut program = std::process::Command::new(std::env::current_exe().unwrap());
    program.args(["store_as_child_process", "--ignored"]).env("PGPASSFILE", passwords.path());
    assert_contains(String::from_utf8_lossy(&program.output().unwrap().stdout), &["1 passed"]);
}
