//! The example code of the chapters on callers and on running without gossip.

use std::{path::PathBuf, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use rpcnet_app::{
    cluster::{ListedWorker, LoadBalancing},
    prelude::*,
};

// ANCHOR: worker
#[rpc_trait]
trait Greeter {
    #[rpc(read)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn hello(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

async fn bind_greeter(settings: AppBuilder) -> rpcnet::Result<App> {
    Ok(settings.bind().await?.service(GreeterServer::new(GreeterService)))
}
// ANCHOR_END: worker

/// Starts a worker, and returns its RPC address.
async fn start_worker() -> rpcnet::Result<String> {
    // Otherwise the app would print its logs.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let app = bind_greeter(App::from_vars([("RPCNET_TAGS", "zone=eu-1")])?).await?;
    let address = app.server().expect("a worker has a server").local_addr().to_string();

    tokio::spawn(app.run_until(std::future::pending()));
    Ok(address)
}

#[tokio::test]
async fn a_caller_needs_one_address() -> rpcnet::Result<()> {
    let settings = App::from_vars([("RPCNET_RPC_SEEDS", start_worker().await?)])?;
    let greeter = GreeterClient::new(settings.connect().await?);

    assert_eq!(greeter.hello("world".to_owned()).await?, "Hello, world!");
    Ok(())
}

// ANCHOR: options
async fn greet(settings: AppBuilder) -> rpcnet::Result<String> {
    let client = settings.balancing(LoadBalancing::LeastConnections).connect().await?;
    let nearby = client.select("zone=eu-1")?.with(CallOptions::new().timeout(Duration::from_secs(30)));

    Ok(GreeterClient::new(nearby).hello("world".to_owned()).await?)
}
// ANCHOR_END: options

// ANCHOR: stale
fn check_list(client: &ResilientClient) -> Result<(), String> {
    match client.registry().staleness() {
        Some(age) if age > Duration::from_secs(60) => Err(format!("no worker has sent its list for {age:?}")),
        _ => Ok(()),
    }
}
// ANCHOR_END: stale

#[tokio::test]
async fn a_caller_has_the_settings_of_a_member() -> rpcnet::Result<()> {
    let vars = [("RPCNET_RPC_SEEDS", start_worker().await?)];

    assert_eq!(greet(App::from_vars(vars.clone())?).await?, "Hello, world!");
    Ok(check_list(&App::from_vars(vars)?.connect().await?)?)
}

#[expect(dead_code, reason = "the tests of `rpcnet-app` check these rules with certificates")]
async fn restrict_the_list(settings: AppBuilder) -> rpcnet::Result<()> {
    // ANCHOR: restrict
    let app = (settings.bind().await?)
        .service(GreeterServer::new(GreeterService))
        .allow("Greeter/*", ["spiffe://prod/clients/*"])
        .allow("rpcnet/*", ["spiffe://prod/clients/ops"])
        .allow("rpcnet/feed", ["spiffe://prod/clients/*"]);
    // ANCHOR_END: restrict
    app.run_until(async {}).await?;
    Ok(())
}

// ANCHOR: join
async fn greet_as_member(settings: AppBuilder) -> rpcnet::Result<String> {
    let app = settings.join().await?;
    let greeting = GreeterClient::new(app.client()).hello("world".to_owned()).await;

    app.node().leave().await; // otherwise the end of the program counts as a crash
    Ok(greeting?)
}
// ANCHOR_END: join

// ANCHOR: leader
async fn is_leader(app: &App) -> rpcnet::Result<bool> {
    let leader = app.node().try_leader("role=shop").await?; // fails without gossip
    Ok(leader.is_some_and(|leader| leader.id == app.node().local_node_id()))
}
// ANCHOR_END: leader

#[tokio::test]
async fn a_member_calls_a_worker_and_an_app_without_gossip_has_no_leader() -> rpcnet::Result<()> {
    crate::jobs::discard_logs();
    let worker = App::from_vars([("RPCNET_LABEL", "greeter")])?.bind().await?;
    let seed = worker.node().local_addr().to_string();
    assert!(!is_leader(&worker).await?);

    tokio::spawn(worker.service(GreeterServer::new(GreeterService)).run_until(std::future::pending()));
    assert_eq!(greet_as_member(App::from_vars([("RPCNET_SEEDS", seed)])?).await?, "Hello, world!");

    let without_gossip = App::from_vars([("RPCNET_WORKERS", "127.0.0.1:1")])?.join().await?;
    assert!(is_leader(&without_gossip).await.is_err());
    Ok(())
}

// ANCHOR: source
/// Reads a file with one address per line, each second.
fn workers_in(path: PathBuf) -> impl Stream<Item = Vec<ListedWorker>> {
    let ticks = stream::unfold(tokio::time::interval(Duration::from_secs(1)), |mut ticks| async {
        Some((ticks.tick().await, ticks))
    });

    // After an error, the stream yields nothing, and the last list stays valid.
    ticks.filter_map(move |_| {
        let list = read_list(path.clone());
        async { list.await.inspect_err(|error| tracing::warn!(%error, "cannot read the workers")).ok() }
    })
}

async fn read_list(path: PathBuf) -> rpcnet::Result<Vec<ListedWorker>> {
    let text = tokio::fs::read_to_string(path).await?;
    text.lines().map(|line| Ok(ListedWorker::new(line.parse()?).tag("source", "file"))).collect()
}

async fn connect(settings: AppBuilder, path: PathBuf) -> rpcnet::Result<GreeterClient<ResilientClient>> {
    Ok(GreeterClient::new(settings.workers(workers_in(path)).connect().await?)) // or `bind` for a worker
}
// ANCHOR_END: source

#[tokio::test]
async fn the_workers_come_from_a_file() -> rpcnet::Result<()> {
    let file = tempfile::NamedTempFile::new()?;
    std::fs::write(&file, start_worker().await?)?;

    let greeter = connect(App::from_vars([("RPCNET_LABEL", "caller")])?, file.path().to_owned()).await?;
    assert_eq!(greeter.hello("world".to_owned()).await?, "Hello, world!");
    Ok(())
}
