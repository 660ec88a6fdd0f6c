//! The example code of the chapter on readiness.

use std::{
    io,
    sync::{Arc, OnceLock},
    time::Duration,
};

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;
use rpcnet_cluster::ClusterMembership;

use crate::apps;

#[derive(Clone)]
struct Database;

impl Database {
    async fn ping(&self) -> io::Result<()> {
        Err(io::ErrorKind::ConnectionRefused.into())
    }
}

// ANCHOR: check
fn with_database_check(app: App, database: Database) -> App {
    app.ready_when("database", move || {
        let database = database.clone();
        async move { database.ping().await }
    })
}
// ANCHOR_END: check

struct Model;

async fn load_model() -> io::Result<Model> {
    tokio::time::sleep(Duration::from_secs(30)).await;
    Ok(Model)
}

// ANCHOR: load
/// The service has a clone of `model`, and gets no call before it is set.
fn with_model(app: App, model: Arc<OnceLock<Model>>) -> App {
    let loaded = Arc::clone(&model);
    app.job(|stop| async move {
        tokio::select! {
            result = load_model() => {
                let _ = loaded.set(result?);
            }
            () = stop => {}
        }
        Ok(())
    })
    .ready_when("model", move || {
        let result = if model.get().is_some() { Ok(()) } else { Err("still loading") };
        async move { result }
    })
}
// ANCHOR_END: load

// ANCHOR: report
/// `node` is `app.node()`.
async fn rebuild_index(node: &ClusterMembership, rebuild: impl Future<Output = ()>) {
    node.set_not_ready("rebuilding the index");
    rebuild.await;
    node.set_ready();
}
// ANCHOR_END: report

#[tokio::test(start_paused = true)]
async fn a_failed_check_makes_the_node_not_ready() -> rpcnet::Result<()> {
    let app = apps::settings(&MemoryNetwork::new(1), 1).join().await?;
    let node = app.node().clone();

    with_database_check(app, Database).run_until(tokio::time::sleep(Duration::from_secs(1))).await?;
    assert_eq!(node.not_ready_reason().as_deref(), Some("database: connection refused"));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_node_is_not_ready_while_it_rebuilds() -> rpcnet::Result<()> {
    let app = apps::settings(&MemoryNetwork::new(1), 1).join().await?;

    rebuild_index(app.node(), async { assert!(app.node().not_ready_reason().is_some()) }).await;
    assert_eq!(app.node().not_ready_reason(), None);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn an_app_starts_after_its_model_is_loaded() -> rpcnet::Result<()> {
    let (model, (start, started)) = (Arc::default(), tokio::sync::oneshot::channel());
    let app = with_model(apps::settings(&MemoryNetwork::new(1), 1).join().await?, Arc::clone(&model));

    apps::spawn(app.task(async move { _ = start.send(model.get().is_some()) }));
    assert!(started.await?);
    Ok(())
}
