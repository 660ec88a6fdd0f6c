//! A trait, its implementation, and the generated server and client.

use std::collections::BTreeMap;

// ANCHOR: trait
use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum AccountError {
    #[error("unknown account: {0}")]
    UnknownAccount(String),
}

#[rpc_trait]
trait Accounts {
    /// Returns the balance of an account in cents.
    #[rpc(read)]
    async fn balance(&self, account: String) -> Result<u64, AccountError>;
}
// ANCHOR_END: trait

// ANCHOR: implement
struct AccountsService {
    balances: BTreeMap<String, u64>,
}

impl Accounts for AccountsService {
    async fn balance(&self, account: String) -> Result<u64, AccountError> {
        self.balances.get(&account).copied().ok_or(AccountError::UnknownAccount(account))
    }
}
// ANCHOR_END: implement

fn sample_accounts() -> AccountsService {
    AccountsService { balances: BTreeMap::from([("savings".to_owned(), 3000)]) }
}

/// Starts a worker, and returns its RPC address.
async fn start_worker() -> rpcnet::Result<String> {
    let app = crate::jobs::settings().bind().await?;
    let address = app.server().expect("a worker has a server").local_addr().to_string();

    tokio::spawn(app.service(AccountsServer::new(sample_accounts())).run_until(std::future::pending()));
    Ok(address)
}

#[expect(dead_code, reason = "it reads the environment")]
async fn serve(balances: BTreeMap<String, u64>) -> rpcnet::Result<()> {
    // ANCHOR: serve
    let app = App::from_env()?.bind().await?;
    app.service(AccountsServer::new(AccountsService { balances })).run().await?;
    // ANCHOR_END: serve
    Ok(())
}

#[tokio::test]
async fn a_caller_gets_results_and_typed_errors() -> rpcnet::Result<()> {
    let settings = App::from_vars([("RPCNET_RPC_SEEDS", start_worker().await?)])?;

    // ANCHOR: call
    let accounts = AccountsClient::new(settings.connect().await?); // `settings` is `App::from_env()?`
    assert_eq!(accounts.balance("savings".into()).await?, 3000);

    let error = accounts.balance("holiday".into()).await.unwrap_err();
    assert!(matches!(error, CallError::App(AccountError::UnknownAccount(name)) if name == "holiday"));
    // ANCHOR_END: call
    Ok(())
}
