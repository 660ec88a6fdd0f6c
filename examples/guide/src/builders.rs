//! A server, a node and a client without `App`.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_app::http::{HttpExt, HttpServer};
use rpcnet_cluster::{Security, prelude::*};

use crate::tls::{BankClient, BankServer, BankService, write_secrets};

#[tokio::test]
async fn a_client_calls_one_server() -> rpcnet::Result<()> {
    // ANCHOR: single
    let server = Server::builder().service(BankServer::new(BankService)).bind("127.0.0.1:0").await?;
    let address = server.local_addr();
    tokio::spawn(server.serve());

    let bank = BankClient::connect(address).await?;
    let balance = bank.balance("savings".into()).await?;
    // ANCHOR_END: single
    assert_eq!(balance, "balance of savings for anonymous");
    Ok(())
}

// ANCHOR: worker
async fn run_worker(security: Security, seed: String, stop: impl Future) -> rpcnet::Result<()> {
    let http = HttpServer::builder().tls(security.tls()).bind("127.0.0.1:0").await?;
    let mut server = Server::builder()
        .service(BankServer::new(BankService))
        .transport(security.tls()) // `security` of the node does not secure the server
        .serve_schema()
        .http(&http) // must be the last setting
        .bind("127.0.0.1:0")
        .await?;
    let node = ClusterMembership::builder()
        .cluster_name("bank")
        .seeds([seed])
        .security(&security)
        .advertise(server.local_addr()) // without this, the worker gets no calls
        .http(&http)
        .join()
        .await?;

    node.serve_status(&mut server)?; // for the command `rpcnet`
    server.service(WorkerRegistry::feed_service(&node))?; // for callers
    node.announce_services(&server).await;

    let handle = server.handle();
    tokio::spawn(server.serve());

    stop.await;
    node.drain(&handle, Duration::from_secs(20)).await;
    http.shutdown(Duration::from_secs(2)).await;
    Ok(())
}
// ANCHOR_END: worker

#[tokio::test]
async fn a_node_calls_a_worker_with_tls() -> rpcnet::Result<()> {
    let secrets = write_secrets(&["workers/bank", "clients/shop"])?;
    let security = Security::from_file(secrets.path().join("clients/shop/security.toml"))?;

    // ANCHOR: client
    let node = ClusterMembership::builder().cluster_name("bank").security(&security).join().await?;
    let registry = WorkerRegistry::new(&node, LoadBalancing::default());
    let bank = BankClient::new(ResilientClient::new(registry)); // uses the certificates of the node
    // ANCHOR_END: client

    let security = Security::from_file(secrets.path().join("workers/bank/security.toml"))?;
    let worker = run_worker(security, node.local_addr().to_string(), std::future::pending::<()>());
    let call = crate::recipes::when_ready(async || bank.balance("savings".into()).await);

    tokio::select! {
        result = Box::pin(worker) => panic!("the worker has stopped: {result:?}"),
        balance = call => assert_eq!(balance, "balance of savings for spiffe://prod/clients/shop"),
    }
    Ok(())
}
