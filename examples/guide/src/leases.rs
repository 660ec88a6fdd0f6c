//! The example code of the chapter on leases.

use std::{
    path::{Path, PathBuf},
    time::Duration,
};

use rpcnet_app::prelude::*;
use rpcnet_cluster::lease::{Lease, Leases};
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
    let leases = TestCluster::new(1).leases("compactor");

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
    let cluster = TestCluster::new(1);
    let (sender, mut tokens) = mpsc::unbounded_channel();

    for label in ["a", "b"] {
        let database = Database(sender.clone());
        cluster.app(label).start(|settings| cleanup_app(settings, cluster.leases(label), database)).await?;
    }
    apps::settle().await;

    assert_eq!(Vec::from_iter(std::iter::from_fn(|| tokens.try_recv().ok())), [1, 1, 2, 2]);
    Ok(())
}

// ANCHOR: test
async fn cleanup_app(settings: AppBuilder, leases: Leases, database: Database) -> rpcnet::Result<App> {
    Ok(with_hourly_cleanup(settings.join().await?, leases, database))
}

#[tokio::test(start_paused = true)]
async fn another_app_takes_over_the_job() -> rpcnet::Result<()> {
    let cluster = TestCluster::new(1);
    let (sender, mut tokens) = mpsc::unbounded_channel();
    let start = |label| {
        let database = Database(sender.clone()); // a mock that sends the token of each cleanup
        cluster.app(label).start(|settings| cleanup_app(settings, cluster.leases(label), database))
    };

    let first = start("first").await?;
    assert_eq!(tokens.recv().await, Some(1));
    start("second").await?;

    first.kill();
    assert_eq!(tokens.recv().await, Some(2));
    Ok(())
}
// ANCHOR_END: test
