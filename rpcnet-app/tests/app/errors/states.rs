//! Faults that last: their start, their reminders and their end.

use rpcnet_app::{
    AppBuilder, StartError,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use tokio::task::JoinSet;
use tracing::Level;

use super::*;

const MINUTE: Duration = Duration::from_secs(60);

#[rpc_trait]
trait Files {
    async fn upload(&self, _name: String, mut chunks: Streaming<u8>) -> rpcnet::Result<()> {
        while chunks.next().await.is_some() {}
        Ok(())
    }

    async fn list(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    #[rpc(keyed)]
    async fn copy(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    async fn delete(&self) -> rpcnet::Result<()> {
        Ok(())
    }
}

impl Files for () {}

async fn serve(settings: AppBuilder) -> Result<rpcnet_app::App, StartError> {
    Ok(settings.bind().await?.service(FilesServer::new(())))
}

/// Starts uploads that end when the result is dropped. Each connection has room for its streams.
fn leak_uploads(
    cluster: &TestCluster,
    caller: &str,
    worker: &TestApp,
    count: usize,
    name: &str,
) -> JoinSet<()> {
    let connect = || {
        Channel::builder(worker.rpc_addr())
            .transport(
                cluster
                    .network()
                    .host(TestNetwork::ip(77))
                    .with_identity(Some(rpcnet::Identity::new(caller))),
            )
            .connect_lazy()
    };
    let channels = std::iter::repeat_with(connect).flat_map(|channel| std::iter::repeat_n(channel, 250));

    let upload = |channel| {
        let (files, name) = (FilesClient::new(channel), name.to_owned());
        async move {
            let (_sender, chunks) = Streaming::channel(1);
            drop(files.upload(name, chunks).await);
        }
    };
    channels.take(count).map(upload).collect()
}

#[tokio::test(start_paused = true)]
async fn an_idle_caller_without_workers_logs_one_warning_rare_reminders_and_the_recovery() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let worker = cluster.app("files").start(serve).await.unwrap();
    let _caller = cluster.app("web").connect().await.unwrap();

    worker.kill();
    sleep(SECOND).await;
    let log = Warnings::with_level(Level::INFO);
    sleep(60 * MINUTE).await;

    assert_eq!(log.text().lines().count(), 4, "{:.2000}", log.text());
    assert_eq!(log.lines_with("no node provides the list of workers").len(), 4);
    assert_contains(log.text(), &["WARN", &worker.rpc_addr().to_string()]);

    let _worker = cluster.app("files").start(serve).await.unwrap();
    sleep(MINUTE).await;
    assert_eq!(log.lines_with("provides the list of workers again").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn the_calls_of_a_lazy_caller_name_the_address_that_refuses_or_is_silent() {
    discard_other_logs();
    let cluster = TestCluster::new(1);
    let worker = cluster.app("files").start(serve).await.unwrap();

    for (port, cause) in [(1, "no server is listening"), (worker.rpc_addr().port(), "list of workers")] {
        let address = format!("{}:{port}", worker.ip());
        let caller = cluster.app(&format!("web-{port}")).var("RPCNET_RPC_SEEDS", &address);
        let caller = caller.connect_with(async |settings| settings.connect_lazy()).await.unwrap();

        assert_contains(FilesClient::new(caller.client()).list().await.unwrap_err(), &[&address, cause]);
        worker.cut_off();
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_quorum_has_the_same_advice_in_the_log_and_in_why() {
    let (log, cluster) = (Warnings::with_level(Level::INFO), TestCluster::new(1));
    let mut workers = Vec::new();
    for label in ["files-1", "files-2", "files-3"] {
        let app = cluster.app(label).var("RPCNET_CLUSTER_SIZE", 3);
        workers.push(app.start(|settings| serve(settings.quorum_gate())).await.unwrap());
    }
    sleep(MINUTE).await;
    workers[0].cut_off();
    sleep(MINUTE).await;

    let expected = ["has no quorum: 1 of 3 nodes", "start more nodes"];
    assert_eq!(log.lines_with("has no quorum").len(), 1, "{}", log.text());
    assert_contains(log.lines_with("WARN").concat(), &expected);

    let files = FilesClient::new(workers[0].client());
    assert_contains(
        why_during(&workers[0].client(), "Files/delete", async || files.delete().await).await,
        &expected,
    );

    cluster.heal();
    sleep(MINUTE).await;
    assert_eq!(log.lines_with("the problem has ended").len(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_rolling_restart_logs_no_failure() {
    let (log, cluster) = (Warnings::capture(), TestCluster::new(1));
    let start = async |number| cluster.app(&format!("files-{number}")).start(serve).await.unwrap();
    let mut workers = vec![start(1).await, start(2).await];
    let caller = cluster.app("web").connect().await.unwrap();

    let files = FilesClient::new(caller.client());
    let load = tokio::spawn(async move {
        while files.copy().await.is_ok() {
            sleep(SECOND / 20).await;
        }
    });
    for number in 3..=4 {
        workers.push(start(number).await);
        sleep(10 * SECOND).await;
        workers.remove(0).drain().await.unwrap();
    }

    assert!(!load.is_finished());
    assert_eq!(
        ["rpcnet::errors", "rpcnet::problems", "ejected", "seed", "list of workers"]
            .map(|part| log.lines_with(part))
            .concat(),
        [""; 0]
    );
}

#[tokio::test(start_paused = true)]
async fn the_log_and_why_name_each_full_limit_and_the_caller_that_leaks_uploads() {
    for (setting, uploads, name_bytes) in
        [("concurrent_calls_max", 18_000, 0), ("slots(\"disk\")", 4, 0), ("request_bytes_max", 20, 64 << 10)]
    {
        let (log, cluster) = (Warnings::with_level(Level::INFO), TestCluster::new(1));
        let wire = move |settings: AppBuilder| async move {
            let bytes_max = if name_bytes > 0 { 2 << 20 } else { Server::REQUEST_BYTES_MAX_DEFAULT };
            let app = serve(settings.with_server(move |server| server.request_bytes_max(bytes_max))).await?;
            let app = if uploads == 4 { app.slots("disk", 4, ["Files/*"]) } else { app };
            Ok::<_, StartError>(app.allow("Files/*", ["*"]).allow("rpcnet/status", ["ops"]))
        };
        let worker = cluster.app("files").identity("files").start(wire).await.unwrap();
        let ops = cluster.app("ops").identity("ops").connect().await.unwrap();

        let leaked = leak_uploads(&cluster, "importer", &worker, uploads, &"x".repeat(name_bytes));
        sleep(SECOND).await;

        // This caller has more calls than the holder of the slots, but they only wait.
        let waiting = leak_uploads(&cluster, "web", &worker, 6, "");
        drop(FilesClient::new(ops.client()).list().await);
        sleep(10 * SECOND).await;

        let expected = [
            &format!("has filled `{setting}`"),
            "the largest holder is importer at 10.0.0.77",
            "Files/upload",
        ];
        assert_eq!(log.lines_with(expected[0]).len(), 1, "{}", log.text());
        assert_contains(&log.lines_with(expected[0])[0], &expected);
        assert_contains(ops.client().why("Files").await, &expected);

        drop((leaked, waiting));
        sleep(MINUTE).await;
        assert_eq!(log.lines_with("the problem has ended").len(), log.lines_with("has filled").len());
    }
}

#[tokio::test(start_paused = true)]
async fn another_panic_of_a_readiness_check_is_logged_at_once() {
    let (log, started_at) = (Warnings::capture(), tokio::time::Instant::now());
    let check = move || async move {
        match started_at.elapsed().as_secs() {
            ..60 => Ok::<(), String>(()),
            60..300 => panic!("the pool is closed"),
            300.. => panic!("the schema is missing"),
        }
    };
    let app = TestNetwork::new().app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let _worker = RunningApp::start(app.ready_when("ledger", check)).await;

    sleep(330 * SECOND).await;
    assert_contains(
        log.lines_with("check has panicked").concat(),
        &["the pool is closed", "the schema is missing"],
    );
}
