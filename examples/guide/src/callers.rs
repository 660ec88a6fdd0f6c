//! The example code of the chapters on callers and on running without gossip.

use std::{path::PathBuf, time::Duration};

use futures_util::{Stream, StreamExt, stream};
use rpcnet::prelude::*;
use rpcnet_app::{
    App, AppBuilder,
    cluster::{ListedWorker, ResilientClient},
};

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

struct GreeterService;

impl Greeter for GreeterService {
    async fn hello(&self, name: String) -> rpcnet::Result<String> {
        Ok(format!("Hello, {name}!"))
    }
}

/// Starts a worker, and returns its RPC address.
async fn start_worker() -> rpcnet::Result<String> {
    // Otherwise the app would print its logs.
    let _ = tracing::subscriber::set_global_default(tracing::subscriber::NoSubscriber::new());

    let app = App::from_vars([("RPCNET_LABEL", "greeter")])?.bind().await?;
    let address = app.server().expect("a worker has a server").local_addr().to_string();

    tokio::spawn(app.service(GreeterServer::new(GreeterService)).run_until(std::future::pending()));
    Ok(address)
}

#[tokio::test]
async fn a_caller_needs_one_address() -> rpcnet::Result<()> {
    let settings = App::from_vars([("RPCNET_SEEDS", start_worker().await?)])?;
    let greeter = GreeterClient::new(settings.connect().await?);

    assert_eq!(greeter.hello("world".to_owned()).await?, "Hello, world!");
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
