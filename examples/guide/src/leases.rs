//! The test on the page about leases.

use std::future::pending;

use rpcnet_cluster::{lease::LeaseError, testkit::TestCluster};

// ANCHOR: test
#[tokio::test(start_paused = true)]
async fn another_node_takes_over_the_job() {
    let cluster = TestCluster::new(1);
    let first = cluster.node("first").start().await;
    let second = cluster.node("second").start().await;

    let job = async |_| {
        first.disconnect_from_lease_store();
        pending::<()>().await;
    };
    let stopped = first.leases().run_while_held("nightly-report", job).await;
    assert!(matches!(stopped, Err(LeaseError::Lost { token: 1, .. })));

    let token = second.leases().run_while_held("nightly-report", async |lease| lease.token()).await;
    assert_eq!(token.unwrap(), 2);
}
// ANCHOR_END: test
