//! One wiring for all services in one process, and for each in its own.

mod layouts;
mod own_calls;
mod start;
mod stop;

use std::{
    future::ready,
    sync::{Arc, OnceLock},
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet_app::prelude::*;
use tokio::{sync::mpsc, time::sleep};

use crate::support::*;

const SECOND: Duration = Duration::from_secs(1);

/// The results of a system, which outlive its processes.
type Log = Arc<Mutex<Vec<String>>>;

#[rpc_trait]
trait Archive {
    async fn append(&self, request_id: Uuid, entry: String) -> rpcnet::Result<()>;
}

struct ArchiveService(mpsc::UnboundedSender<String>);

impl Archive for ArchiveService {
    async fn append(&self, _: Uuid, entry: String) -> rpcnet::Result<()> {
        Ok(self.0.send(entry)?)
    }
}

/// A component that writes its entries to `log` when it stops.
fn archive(app: App, log: Log) -> App {
    let (writer, mut entries) = mpsc::unbounded_channel();

    app.service(ArchiveServer::new(ArchiveService(writer))).job(|stop| async move {
        stop.await;
        log.lock().extend(std::iter::from_fn(|| entries.try_recv().ok()));
        Ok(())
    })
}

/// Adds a job that loads a value, and a check that waits for it.
fn load<T: Send + Sync + 'static>(
    app: App,
    value: &Arc<OnceLock<T>>,
    loading: impl Future<Output = rpcnet::Result<T>> + Send + 'static,
) -> App {
    let (value, loaded) = (Arc::clone(value), Arc::clone(value));

    app.job(|_| async move {
        let _ = value.set(loading.await?);
        Ok(())
    })
    .ready_when("data", move || ready(loaded.get().map(drop).ok_or("still loading")))
}

fn load_for(app: App, time: Duration) -> App {
    load(app, &Arc::default(), async move {
        sleep(time).await;
        Ok(())
    })
}

/// Adds a component whose wiring neither waits nor fails.
async fn add(app: App, name: &str, wire: impl FnOnce(App) -> App) -> rpcnet::Result<App> {
    app.component(name, |app| ready(Ok(wire(app)))).await
}

fn test_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}

async fn orders(app: App) -> rpcnet::Result<App> {
    let desk = Desk(InventoryClient::new(app.channel()));
    Ok(app.service(OrdersServer::new(desk)))
}

async fn shop(settings: AppBuilder) -> rpcnet::Result<App> {
    let app = settings.bind().await?.component("orders", orders).await?;
    app.component("inventory", async |app: App| Ok(app.service(InventoryServer::new(Stock(3))))).await
}

#[tokio::test(start_paused = true)]
async fn a_process_runs_all_components_or_the_selected_ones() {
    discard_other_logs();

    for (names, count) in
        [(&[][..], Some(3)), (&["inventory", "orders"], Some(3)), (&["orders"], None), (&["inventory"], None)]
    {
        let cluster = TestCluster::new(1);
        let worker =
            cluster.app("shop").start(|settings| shop(settings.components(names.to_vec()))).await.unwrap();

        assert_eq!(OrdersClient::new(worker.client()).available().await.ok(), count, "{names:?}");
    }
}

#[tokio::test]
async fn an_unknown_component_is_an_error_that_lists_the_known_ones() {
    for names in [vec!["order"], vec!["inventory", "order"]] {
        let worker = shop(app(&[]).components(names)).await.unwrap();

        let error = worker.run_until(async {}).await.unwrap_err();
        assert_contains(error, &[r#"no component "order""#, r#"["inventory", "orders"]"#]);
    }
}

#[tokio::test]
async fn the_components_are_the_label_of_a_process_without_another_name() {
    for (vars, label) in [(&[][..], "orders"), (&[("HOSTNAME", "pod-1")], "pod-1")] {
        assert_eq!(shop(app(vars).components(["orders"])).await.unwrap().label(), label);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_component_fails_leaves_the_cluster() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let other = cluster.app("other").start(shop).await.unwrap();

    let broken = cluster.app("broken").start(async |settings: AppBuilder| {
        let app = settings.bind().await?;
        app.node().joined().await;
        app.component("orders", async |_| Err("no database".into())).await
    });
    assert_contains(broken.await.unwrap_err(), &["no database"]);

    let members = other.node().members().await;
    assert!(members.iter().any(|member| member.state == rpcnet_cluster::NodeState::Left), "{members:?}");
}

#[tokio::test(start_paused = true)]
async fn a_component_with_only_a_server_or_only_a_task_runs_alone() {
    async fn wire(settings: AppBuilder, log: Log) -> rpcnet::Result<App> {
        let app = shop(settings).await?.allow("*", ["worker"]);
        let (inventory, by_task) = (InventoryClient::new(app.client()), Arc::clone(&log));

        let front = |stop| async move {
            log.lock().push("front".to_owned());
            stop.await;
            Ok(())
        };
        let report = async move {
            let count = inventory.count().await.unwrap();
            by_task.lock().push(format!("{count} in stock"));
        };
        let app = add(app, "front", |app| app.serve(front)).await?;
        add(app, "report", |app| app.task(report)).await
    }

    let (cluster, log, warnings) = (test_cluster(), Log::default(), Warnings::capture());
    let mut apps = Vec::new();
    for name in ["inventory", "front", "report"] {
        let app = cluster
            .app(name)
            .identity("worker")
            .start(|settings| wire(settings.components([name]), Arc::clone(&log)));
        apps.push(app.await.unwrap());
    }

    sleep(10 * SECOND).await;
    assert_eq!(*log.lock(), ["front", "3 in stock"]);
    assert_eq!(warnings.text(), "");

    for app in apps {
        app.drain().await.unwrap();
    }
}

#[tokio::test]
async fn the_error_of_a_component_converts_to_a_boxed_error_with_its_cause() {
    async fn run() -> Result<(), Box<dyn std::error::Error>> {
        #[derive(Debug, thiserror::Error)]
        #[error("no database")]
        struct NoDatabase(#[source] std::io::Error);

        let app = app(&[]).bind().await?.component("orders", orders).await?;
        let broken = async |_| Err(NoDatabase(std::io::Error::other("refused")).into());
        app.component("payment", broken).await?.run().await?;
        Ok(())
    }

    let error = run().await.unwrap_err();
    assert_eq!(format!("{error}; {error:?}"), "no database; no database: refused");
    assert_eq!(error.source().unwrap().to_string(), "refused");
}

#[tokio::test]
async fn a_spawned_task_holds_references_to_an_app_and_its_parts_across_an_await() {
    async fn hold<T>(reference: &T) -> &T {
        tokio::task::yield_now().await;
        reference
    }

    let task = tokio::spawn(async {
        let settings = app(&[("RPCNET_LABEL", "shop")]);
        hold(&settings).await;

        let app = shop(settings).await.unwrap();
        hold(app.server().unwrap()).await;
        hold(&app).await.label()
    });
    assert_eq!(task.await.unwrap(), "shop");
}
