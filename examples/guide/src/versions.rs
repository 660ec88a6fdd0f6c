//! Compatible and incompatible changes of a trait.

use rpcnet::{MethodId, Reason, Service, prelude::*};

mod v1 {
    use rpcnet::prelude::*;

    #[rpc_trait(name = "billing")]
    pub(crate) trait Billing {
        async fn charge(&self, account: String, cents: u64) -> rpcnet::Result<()>;
        async fn close(&self, account: String) -> rpcnet::Result<()>;
    }
}

mod v2 {
    use rpcnet::prelude::*;

    #[rpc_trait(name = "billing")]
    pub(crate) trait Ledger {
        /// A new method.
        #[rpc(read)]
        async fn balance(&self, account: String) -> rpcnet::Result<u64>;

        /// Renamed in the code, but not on the wire, and moved.
        #[rpc(rename = "close")]
        async fn close_account(&self, account: String) -> rpcnet::Result<()>;

        async fn charge(&self, account: String, cents: u64) -> rpcnet::Result<()>;
    }
}

struct BillingService;

impl v1::Billing for BillingService {
    async fn charge(&self, _account: String, _cents: u64) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn close(&self, _account: String) -> rpcnet::Result<()> {
        Ok(())
    }
}

impl v2::Ledger for BillingService {
    async fn balance(&self, _account: String) -> rpcnet::Result<u64> {
        Ok(0)
    }

    async fn close_account(&self, _account: String) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn charge(&self, _account: String, _cents: u64) -> rpcnet::Result<()> {
        Ok(())
    }
}

fn method_ids(service: &impl Service) -> Vec<(&'static str, MethodId)> {
    service.descriptor().methods.iter().map(|method| (method.path, method.id)).collect()
}

#[test]
fn the_id_of_a_method_depends_only_on_its_name() {
    let old = method_ids(&v1::BillingServer::new(BillingService));
    let new = method_ids(&v2::LedgerServer::new(BillingService));
    assert_eq!(old, ["billing/charge", "billing/close"].map(|path| (path, MethodId::from_name(path))));
    assert!(old.iter().all(|method| new.contains(method)));
}

mod v1_reordered {
    use rpcnet::prelude::*;

    #[rpc_trait(name = "billing")]
    pub(crate) trait Billing {
        async fn charge(&self, cents: u64, account: String) -> rpcnet::Result<()>;
        #[rpc(idempotent, timeout = "5s")]
        async fn close(&self, account: String) -> rpcnet::Result<()>;
    }
}

impl v1_reordered::Billing for BillingService {
    async fn charge(&self, _cents: u64, _account: String) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn close(&self, _account: String) -> rpcnet::Result<()> {
        Ok(())
    }
}

mod v1_streaming {
    use rpcnet::prelude::*;

    #[rpc_trait(name = "billing")]
    pub(crate) trait Billing {
        async fn charge(&self, account: String, cents: u64) -> rpcnet::Result<Streaming<u64>>;

        #[rpc(keyed)]
        async fn close(&self, account: String) -> rpcnet::Result<()>;
    }
}

impl v1_streaming::Billing for BillingService {
    async fn charge(&self, _account: String, _cents: u64) -> rpcnet::Result<Streaming<u64>> {
        Ok(Streaming::empty())
    }

    async fn close(&self, _account: String) -> rpcnet::Result<()> {
        Ok(())
    }
}

/// The rows of the table of changes that the other tests do not cover.
#[tokio::test]
async fn incompatible_versions_are_rejected_before_anything_runs() -> Result<(), Box<dyn std::error::Error>> {
    let rejected = |error: CallError| (error.reason().unwrap(), error.executed());
    let old_server = rpcnet::InProcessChannel::new(v1::BillingServer::new(BillingService))?;
    let new_server = rpcnet::InProcessChannel::new(v2::LedgerServer::new(BillingService))?;
    let streamed = rpcnet::InProcessChannel::new(v1_streaming::BillingServer::new(BillingService))?;

    let new_client = v2::LedgerClient::new(old_server.clone());
    assert_eq!(
        rejected(new_client.balance("ann".into()).await.unwrap_err()),
        (Reason::UnknownMethod, Executed::No)
    );
    new_client.close_account("ann".into()).await?;
    new_client.charge("ann".into(), 1).await?;
    let old_client = v1::BillingClient::new(new_server);
    old_client.charge("ann".into(), 1).await?;
    old_client.close("ann".into()).await?;

    // Idempotency and timeouts are taken from the client's trait.
    let changed = rpcnet::InProcessChannel::new(v1_reordered::BillingServer::new(BillingService))?;
    v1::BillingClient::new(changed).close("ann".into()).await?;
    v1_reordered::BillingClient::new(old_server.clone()).close("ann".into()).await?;

    let old_client = v1::BillingClient::new(streamed);
    let error = old_client.charge("ann".into(), 1).await.unwrap_err();
    assert_eq!(rejected(error), (Reason::IncompatibleMethod, Executed::No));
    let error = old_client.close("ann".into()).await.unwrap_err();
    assert_eq!(rejected(error), (Reason::UndecodableArguments, Executed::No));
    let new_client = v1_streaming::BillingClient::new(old_server);
    let error = new_client.charge("ann".into(), 1).await.map(drop).unwrap_err();
    assert_eq!(rejected(error), (Reason::IncompatibleMethod, Executed::No));
    Ok(())
}
