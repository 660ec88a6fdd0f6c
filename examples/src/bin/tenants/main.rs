//! A video platform with tenants. This file has all its plumbing, and `services.rs` has its methods.

mod services;

use std::env;

use rpcnet_app::prelude::*;
use tokio::sync::mpsc;

use services::{BillingClient, BillingServer, Encoder, Ledger, VideosClient, VideosServer};

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    let settings = App::from_env()?;

    match env::args().nth(1).as_deref() {
        Some("worker") => worker(settings).await,
        Some("gateway") => gateway(settings).await,
        Some("billing") => billing(settings).await,
        _ => Err("the argument must be `worker`, `gateway` or `billing`".into()),
    }
}

async fn worker(settings: AppBuilder) -> rpcnet::Result<()> {
    let ledger = Ledger(env::var_os("LEDGER").ok_or("set LEDGER to the path of a file")?.into());
    let (usage, mut entries) = mpsc::channel(1_000);

    let settings = settings.with_server(|server| server.allow_on_behalf(["spiffe://prod/clients/gateway"]));
    let app = settings.bind().await?;
    app.service(VideosServer::new(Encoder { usage }))
        .service(BillingServer::new(ledger.clone()))
        .slots("encoders", 2, ["Videos/encode"])
        .allow("*", ["spiffe://prod/clients/billing"])
        .allow("Videos/*", ["tenants/*"])
        .job(|mut stop| async move {
            loop {
                let mut batch = Vec::new();
                tokio::select! {
                    biased; // `stop` counts only when the queue is empty
                    1.. = entries.recv_many(&mut batch, 100) => ledger.append(batch).await?,
                    () = &mut stop => return Ok(()),
                }
            }
        })
        .run()
        .await?;
    Ok(())
}

async fn gateway(settings: AppBuilder) -> rpcnet::Result<()> {
    let token = |name| env::var(name).map_err(|_| format!("set {name} to the token of the tenant"));
    let (acme, globex) = (token("ACME_TOKEN")?, token("GLOBEX_TOKEN")?);

    let settings = settings.with_http(move |http| {
        let http = http.forwarded_services(Schema::of::<VideosClient>()).forward_identities();
        http.bearer_tokens([("tenants/acme", &*acme), ("tenants/globex", &*globex)])
    });
    settings.join().await?.run().await?;
    Ok(())
}

async fn billing(settings: AppBuilder) -> rpcnet::Result<()> {
    let billing = BillingClient::new(settings.connect().await?);
    println!("{:?}", billing.usage().await?);
    Ok(())
}
