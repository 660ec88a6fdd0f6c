//! Layers of the client and the server: tokens, authorization, a concurrency limit, a timeout and tracing.

use std::time::Duration;

use rpcnet::{
    Idempotency,
    layer::{AuthorizeLayer, BearerLayer, TraceLayer},
};
use rpcnet_app::prelude::*;
use rpcnet_examples::log_only_errors;
use tower::ServiceBuilder;

#[rpc_trait]
trait Accounts {
    #[rpc(read)]
    async fn balance(&self, account: String) -> rpcnet::Result<i64>;

    async fn deposit(&self, account: String, cents: i64) -> rpcnet::Result<i64>;

    /// Never returns.
    #[rpc(read)]
    async fn audit(&self) -> rpcnet::Result<()>;
}

static AUDIT_STARTED: tokio::sync::Notify = tokio::sync::Notify::const_new();

#[derive(Default)]
struct AccountsService {
    cents: parking_lot::Mutex<std::collections::BTreeMap<String, i64>>,
}

impl Accounts for AccountsService {
    async fn balance(&self, account: String) -> rpcnet::Result<i64> {
        Ok(self.cents.lock().get(&account).copied().unwrap_or_default())
    }

    async fn deposit(&self, account: String, cents: i64) -> rpcnet::Result<i64> {
        let mut all = self.cents.lock();
        let balance = all.entry(account).or_default();
        *balance += cents;
        Ok(*balance)
    }

    async fn audit(&self) -> rpcnet::Result<()> {
        AUDIT_STARTED.notify_one();
        std::future::pending().await
    }
}

/// Allows writes only to the administrator.
fn authorize_writes() -> AuthorizeLayer {
    AuthorizeLayer::new(|call| {
        let is_read = call.descriptor().is_some_and(|method| method.idempotency == Idempotency::Read);
        let is_admin = call.context().identity().is_some_and(|caller| caller.as_str() == "admin");
        match is_read || is_admin {
            true => Ok(()),
            false => {
                Err(Status::new(Reason::PermissionDenied, Executed::No, "only administrators can write"))
            }
        }
    })
}

/// Describes the error, and whether the method ran.
fn describe_outcome<T>(result: Result<T, CallError>) -> String {
    match result {
        Ok(_) => "succeeded".to_owned(),
        Err(error) => {
            let code = error.code().map(|code| code.to_string()).unwrap_or_default();
            format!("{code}, executed: {:?}", error.executed())
        }
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    // `RUST_LOG=rpcnet::span=debug,rpcnet::layer=debug` prints the spans to standard error.
    log_only_errors();

    let tokens = AuthorizeLayer::bearer([("admin", "admin-1"), ("guest", "guest-1")])?;
    let limits = ServiceBuilder::new().load_shed().concurrency_limit(1).timeout(Duration::from_millis(200));
    let app = App::from_vars([("RPCNET_LABEL", "accounts")])?
        .with_server(|server| {
            server.layer(TraceLayer::new()).layer(tokens).layer(authorize_writes()).layer(limits)
        })
        .bind()
        .await?;

    let address = app.server().expect("`bind` starts a server").local_addr();
    tokio::spawn(
        app.service(AccountsServer::new(AccountsService::default())).run_until(std::future::pending()),
    );
    let channel = Channel::connect(address).await?;

    let anonymous = AccountsClient::new(channel.clone());
    println!("read without a token: {}", describe_outcome(anonymous.balance("savings".into()).await));

    let guest = AccountsClient::new(channel.clone().layer(BearerLayer::new("guest-1")?));
    println!("read as guest: {}", describe_outcome(guest.balance("savings".into()).await));
    println!("write as guest: {}", describe_outcome(guest.deposit("savings".into(), 500).await));

    let layers = ServiceBuilder::new().layer(BearerLayer::new("admin-1")?).concurrency_limit(8);
    let admin = AccountsClient::new(channel.layer(layers));
    println!("write as administrator: {} cents", admin.deposit("savings".into(), 500).await?);

    // The audit takes the only permit of the server.
    let deposit = async {
        AUDIT_STARTED.notified().await;
        admin.deposit("savings".into(), 500).await
    };
    let (audit, deposit) = tokio::join!(admin.audit(), deposit);
    println!("write during the audit: {}", describe_outcome(deposit));
    println!("audit: {}", describe_outcome(audit));
    println!("write after the audit: {} cents", admin.deposit("savings".into(), 500).await?);
    Ok(())
}
