//! Compiles and calls the expanded code of `#[rpc_trait]` in the snapshot of `rpcnet-macros`.

#![allow(
    dead_code,
    non_upper_case_globals,
    clippy::let_and_return,
    reason = "as text, the code lacks the spans that mark it as generated"
)]
#![expect(missing_docs, reason = "a method in the snapshot has no documentation, to test its expansion")]

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, thiserror::Error, Serialize, Deserialize)]
#[error("{0}")]
pub struct ComputeError(String);

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Receipt(u64);

include!("../../../rpcnet-macros/tests/snapshots/compute.expanded.rs");

#[derive(Default)]
struct ComputeService(Mutex<BTreeMap<String, u64>>);

impl Compute for ComputeService {
    async fn square(&self, n: i64) -> Result<i64, ComputeError> {
        n.checked_mul(n).ok_or_else(|| ComputeError(format!("{n} is too large")))
    }

    async fn charge(&self, _: Uuid, account: String, cents: u64) -> Result<Receipt, ComputeError> {
        let mut accounts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let charged = accounts.entry(account).or_default();
        *charged += cents;
        Ok(Receipt(*charged))
    }

    async fn launch(&self, _: Context, _: String) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[tokio::test]
async fn the_expanded_code_contains_a_working_client_and_server() {
    let compute = ComputeClient::in_process(ComputeService::default());
    assert_eq!(compute.square(-3).await.expect("the square is small enough"), 9);
    let id = Uuid::from_u128(1);
    for _ in 0..2 {
        let charged = compute.charge(id, "alice".into(), 500).await.expect("the charge succeeds");
        assert_eq!(charged, Receipt(500), "a retry returns the first response");
    }
    compute.launch("job-1".into()).await.expect("the launch succeeds");
}
