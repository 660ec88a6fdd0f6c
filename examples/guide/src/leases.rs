//! The example code of the chapter on leases.

use std::{
    future::pending,
    path::{Path, PathBuf},
    time::Duration,
};

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::App;
use rpcnet_cluster::{
    lease::{Lease, LeaseError, Leases},
    testkit::TestCluster,
};
use tokio::{sync::mpsc, time::sleep};

use crate::apps;

// ANCHOR: task
fn with_hourly_cleanup(app: App, leases: Leases, database: Database) -> App {
    app.task(async move {
        loop {
            let cleanup = leases.run_while_held("cleanup", |lease| database.delete_expired(lease));
            if let Err(error) = cleanup.await {
                tracing::warn!(%error, "the cleanup did not finish");
            }
            sleep(Duration::from_secs(3600)).await;
        }
    })
}
// ANCHOR_END: task

// ANCHOR: thread
async fn compact(lease: Lease, files: Vec<PathBuf>) -> rpcnet::Result<()> {
    // This thread continues if the job is dropped, so it checks the lease itself.
    let work = tokio::task::spawn_blocking(move || {
        files.iter().take_while(|_| lease.is_held()).try_for_each(|file| compact_file(file))
    });
    Ok(work.await??)
}
// ANCHOR_END: thread

fn compact_file(file: &Path) -> std::io::Result<()> {
    std::fs::write(file, "")
}

#[tokio::test]
async fn a_thread_works_only_while_the_lease_is_held() -> rpcnet::Result<()> {
    let folder = tempfile::tempdir()?;
    let file = folder.path().join("log");
    let leases = TestCluster::new(1).node("store").start().await.leases();

    let ended = leases.run_while_held("earlier", async |lease| lease).await?;
    compact(ended, vec![file.clone()]).await?;
    assert!(!file.exists());

    leases.run_while_held("compaction", |lease| compact(lease, vec![file.clone()])).await??;
    assert!(file.exists());
    Ok(())
}

/// Reports the start and the end of each cleanup.
struct Database(mpsc::UnboundedSender<u64>);

impl Database {
    async fn delete_expired(&self, lease: Lease) {
        self.0.send(lease.token()).expect("the test runs");
        sleep(Duration::from_secs(10)).await;
        self.0.send(lease.token()).expect("the test runs");
    }
}

#[tokio::test(start_paused = true)]
async fn the_cleanups_of_two_apps_do_not_overlap() -> rpcnet::Result<()> {
    let (network, (sender, mut tokens)) = (MemoryNetwork::new(1), mpsc::unbounded_channel());
    let leases = TestCluster::new(1).node("store").start().await.leases();

    for host in [1, 2] {
        let app = apps::settings(&network, host).join().await?;
        apps::spawn(with_hourly_cleanup(app, leases.clone(), Database(sender.clone())));
    }
    apps::settle().await;

    assert_eq!(Vec::from_iter(std::iter::from_fn(|| tokens.try_recv().ok())), [1, 1, 2, 2]);
    Ok(())
}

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
