//! The example code of the threat model.

use std::future::pending;

use rpcnet_app::prelude::*;

use crate::tenants::TestCluster;

// ANCHOR: identity
#[rpc_trait]
trait Invoices {
    #[rpc(read)]
    async fn total(&self, ctx: Context, account: String) -> rpcnet::Result<u64>;
}

struct Ledger;

impl Invoices for Ledger {
    async fn total(&self, ctx: Context, account: String) -> rpcnet::Result<u64> {
        // Verified by TLS, unlike the arguments and `ctx.metadata()`.
        let caller = ctx.identity().ok_or("the call has no identity")?;
        if caller.as_str() != format!("spiffe://prod/clients/{account}") {
            return Err("the account belongs to another client".into());
        }
        Ok(4200)
    }
}
// ANCHOR_END: identity

// ANCHOR: worker
async fn start_worker(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings
        .with_http(|http| {
            http.allow_calls(["spiffe://prod/clients/*"])? // calls with JSON
                .allow_monitoring(["spiffe://prod/clients/ops"]) // the metrics and the live page
        })
        .bind()
        .await?;

    Ok(app
        .service(InvoicesServer::new(Ledger))
        .allow("Invoices/total", ["spiffe://prod/clients/*"])
        .allow("rpcnet/feed", ["spiffe://prod/clients/*"]) // the list of workers, for callers
        .allow("rpcnet/*", ["spiffe://prod/clients/ops"])) // the command `rpcnet`
}
// ANCHOR_END: worker

#[tokio::test]
async fn only_the_owner_of_an_account_reads_it() -> rpcnet::Result<()> {
    let cluster = TestCluster::start().await?;
    let worker = start_worker(cluster.settings("workers/invoices")?).await?;
    let address = worker.server().ok_or("no server")?.local_addr();
    tokio::spawn(worker.run_until(pending()));

    let client_of = |name: &str| -> rpcnet::Result<_> {
        let tls = cluster.settings(name)?.security().ok_or("no certificate")?.tls();
        Ok(InvoicesClient::new(Channel::builder(&address).transport(tls).connect_lazy()))
    };

    // ANCHOR: test
    let acme = client_of("clients/acme")?; // with the certificate of spiffe://prod/clients/acme
    assert_eq!(acme.total("acme".to_owned()).await?, 4200);
    assert!(acme.total("globex".to_owned()).await.is_err());

    let denied = client_of("guests/acme")?.total("acme".to_owned()).await;
    assert_eq!(denied.err().and_then(|error| error.reason()), Some(Reason::PermissionDenied));
    // ANCHOR_END: test
    Ok(())
}
