//! A quorum for writes needs a fixed number.

use std::time::Duration;

use rpcnet::prelude::*;
use rpcnet_app::{
    App, AppBuilder, StartError,
    cluster::ClusterMembership,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use tokio::time::sleep;

use crate::support::*;

const SETTLING_TIME: Duration = Duration::from_secs(30);

#[rpc_trait]
trait Ledger {
    async fn deposit(&self) -> rpcnet::Result<()>;
}

/// Checks the quorum in its handler if it has a node.
struct Account(Option<ClusterMembership>);

impl Ledger for Account {
    async fn deposit(&self) -> rpcnet::Result<()> {
        if let Some(node) = &self.0 {
            node.require_quorum()?;
        }
        Ok(())
    }
}

#[derive(Clone, Copy)]
enum Guard {
    Gate,
    Handler,
}

async fn serve(settings: AppBuilder, guard: Guard) -> Result<App, StartError> {
    let (app, node) = match guard {
        Guard::Gate => (settings.quorum_gate().bind().await?, None),
        Guard::Handler => {
            let app = settings.bind().await?;
            let node = app.node().clone();
            (app, Some(node))
        }
    };
    Ok(app.service(LedgerServer::new(Account(node))))
}

async fn start(cluster: &TestCluster, labels: &[&str], guard: Guard) -> rpcnet::Result<Vec<TestApp>> {
    discard_other_logs();
    let mut workers = Vec::new();
    for label in labels {
        workers.push(cluster.app(label).start(|settings| serve(settings, guard)).await?);
    }

    sleep(SETTLING_TIME).await;
    Ok(workers)
}

async fn deposit(cluster: &TestCluster, worker: &TestApp) -> rpcnet::Result<()> {
    let channel = Channel::builder(worker.rpc_addr()).transport(cluster.network().host(worker.ip()));
    LedgerClient::new(channel.connect_lazy()).deposit().await?;
    Ok(())
}

/// Replaces the minority of a partition, and returns the error of the start or of a write in the majority.
async fn error_of_a_cluster_without_a_size(guard: Guard) -> String {
    let cluster = TestCluster::new(1);
    let workers = match start(&cluster, &["a", "b", "c", "d", "e"], guard).await {
        Ok(workers) => workers,
        Err(error) => return error.to_string(),
    };

    let ips = Vec::from_iter(workers.iter().map(TestApp::ip));
    cluster.network().partition(&ips[..3], &ips[3..]);
    sleep(SETTLING_TIME).await;

    workers[3..].iter().for_each(TestApp::kill);
    let replacements = start(&cluster, &["d", "e"], guard).await.unwrap();

    let in_majority = deposit(&cluster, &workers[0]).await;
    let in_minority = deposit(&cluster, &replacements[1]).await;
    assert!(in_majority.is_err() || in_minority.is_err(), "both sides of the partition accept writes");
    in_majority.unwrap_err().to_string()
}

#[tokio::test(start_paused = true)]
async fn a_gate_without_a_size_does_not_let_both_sides_write() {
    let error = error_of_a_cluster_without_a_size(Guard::Gate).await;
    assert_contains(error, &["lacks settings", "RPCNET_CLUSTER_SIZE=N"]);
}

#[tokio::test(start_paused = true)]
async fn a_check_in_a_handler_without_a_size_does_not_let_both_sides_write() {
    let error = error_of_a_cluster_without_a_size(Guard::Handler).await;
    assert_contains(error, &["RPCNET_CLUSTER_SIZE=N"]);
}
