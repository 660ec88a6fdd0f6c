//! A job that runs on one of several workers.

use rpcnet_app::prelude::*;
use rpcnet_cluster::lease::{Lease, LeaseError, Leases};
use tokio::sync::{mpsc, oneshot};

use super::shop::{InventoryServer, Warehouse, start_inventory};

// ANCHOR: job
fn with_reminders(app: App, leases: Leases, outbox: Outbox) -> App {
    app.task(async move {
        loop {
            match leases.run_while_held("reminders", |lease| send_reminders(lease, &outbox)).await {
                Err(LeaseError::Lost { .. }) => {} // waits for the lease again
                Err(error) => return tracing::error!(%error, "cannot send reminders"),
                Ok(()) => return,
            }
        }
    })
}
// ANCHOR_END: job

type Outbox = mpsc::UnboundedSender<u64>;

/// Reports its fencing token, and then runs until it is stopped.
async fn send_reminders(lease: Lease, outbox: &Outbox) {
    outbox.send(lease.token()).expect("the test reads the tokens");
    std::future::pending::<()>().await;
}

#[tokio::test]
async fn the_job_moves_to_another_worker_at_a_shutdown() -> rpcnet::Result<()> {
    let settings = start_inventory().await?;
    let leases = TestCluster::new(1).leases("store");
    let leases = leases.duration(std::time::Duration::from_secs(10));
    let (outbox, mut tokens) = mpsc::unbounded_channel();

    let start_worker = async || {
        let app = settings().bind().await?.service(InventoryServer::new(Warehouse(1)));
        let (stop, stopped) = oneshot::channel::<()>();
        tokio::spawn(
            with_reminders(app, leases.clone(), outbox.clone()).run_until(async { drop(stopped.await) }),
        );
        rpcnet::Result::<_>::Ok(stop)
    };

    let first = start_worker().await?;
    let first_token = tokens.recv().await;
    let second = start_worker().await?;
    assert!(tokens.is_empty());

    drop(first);
    assert!(tokens.recv().await > first_token);
    drop(second);
    Ok(())
}
