//! The example code of the chapter on readiness.

use std::{io, time::Duration};

use rpcnet_cluster::ClusterMembership;
use tokio::time::{sleep, timeout};

struct Database;

impl Database {
    async fn ping(&self) -> io::Result<()> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

// ANCHOR: check
async fn report_readiness(node: &ClusterMembership, database: &Database) {
    loop {
        match timeout(Duration::from_secs(2), database.ping()).await {
            Ok(Ok(())) => node.set_ready(),
            Ok(Err(error)) => node.set_not_ready(format!("database: {error}")),
            Err(_) => node.set_not_ready("database: no response within 2 s"),
        }
        sleep(Duration::from_secs(1)).await;
    }
}
// ANCHOR_END: check

#[tokio::test]
async fn a_failed_check_makes_the_node_not_ready() -> Result<(), Box<dyn std::error::Error>> {
    let node = ClusterMembership::builder().join().await?;

    let _ = timeout(Duration::ZERO, report_readiness(&node, &Database)).await;
    assert_eq!(node.not_ready_reason().as_deref(), Some("database: connection refused"));
    Ok(())
}
