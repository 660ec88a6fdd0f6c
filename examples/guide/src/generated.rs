//! A trait, its implementation, and the generated server and client.

use std::collections::BTreeMap;

// ANCHOR: trait
use rpcnet::prelude::*;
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

#[tokio::test]
async fn a_client_calls_a_server() -> Result<(), Box<dyn std::error::Error>> {
    // ANCHOR: call
    let server =
        Server::builder().service(AccountsServer::new(sample_accounts())).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let accounts = AccountsClient::connect(address).await?;
    assert_eq!(accounts.balance("savings".into()).await?, 3000);

    let error = accounts.balance("holiday".into()).await.unwrap_err();
    assert!(matches!(error, CallError::App(AccountError::UnknownAccount(name)) if name == "holiday"));
    // ANCHOR_END: call
    Ok(())
}
