//! A worker or client: `releases --node FOLDER LABEL [SEED]...`.
//!
//! This module is also compiled with the last release. It can use only the API of both versions, and not `rpcnet_tests`.

mod catalog;
mod client;
mod shop;

use std::{
    io::{self, Write},
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

use rpcnet::{
    Codec, Result, Server,
    layer::AuthorizeLayer,
    store::{RedisSettings, RedisStore},
};
use rpcnet_cluster::{ClusterMembership, ClusterMembershipBuilder, Security, WorkerRegistry};
use tokio::io::{AsyncBufReadExt, BufReader};

pub(crate) use self::shop::read_ledger;
use self::{
    catalog::CatalogServer,
    shop::{Order, ShopServer, ShopService},
};

pub(crate) const NODE_ARG: &str = "--node";
pub(crate) const NODES: [&str; 5] = ["worker-1", "worker-2", "worker-3", "client-1", "client-2"];

/// The line of input that requests the label of the leader. Any other line requests the counts.
pub(crate) const LEADER_REQUEST: &str = "leader";

static CALLS: AtomicU64 = AtomicU64::new(0);
static FAILED: AtomicU64 = AtomicU64::new(0);
static WRONG: AtomicU64 = AtomicU64::new(0);
static JSON: AtomicU64 = AtomicU64::new(0);

#[tokio::main]
pub(crate) async fn main() -> Result<()> {
    let args: Vec<_> = std::env::args().skip(2).collect();
    let [folder, label, seeds @ ..] = &args[..] else {
        return Err(format!("usage: {NODE_ARG} FOLDER LABEL [SEED]...").into());
    };
    let folder = Path::new(folder);
    let (role, _) = label.split_once('-').ok_or("the label must start with the role")?;

    let security = Security::from_file(folder.join(role).join("security.toml"))?;
    let node = ClusterMembership::builder()
        .cluster_name("rpcnet")
        .seeds(seeds)
        .security(&security)
        .state_file(folder.join(label))
        .label(label)
        .tag("role", role)
        .tag("name", label);

    match role {
        "worker" => run_worker(node, &security, folder).await?,
        _ => client::run(node, &security, folder).await?,
    }
    print_counts()
}

async fn run_worker(node: ClusterMembershipBuilder, security: &Security, folder: &Path) -> Result<()> {
    let mut settings = RedisSettings::default();
    // The clients repeat payments of the whole run.
    settings.limits.window = Duration::from_secs(3600);
    let url = format!("redis+unix://{}?may_lose_writes=true&owner=rpcnet", folder.join("redis").display());
    let store = RedisStore::connect(&url, settings).await?;

    // Both ends have the same types, so a request in JSON means that the fingerprint of its method has changed.
    let count_json = AuthorizeLayer::new(|request| {
        JSON.fetch_add((request.codec() == Codec::Json).into(), Relaxed);
        Ok(())
    });
    let mut server = Server::builder()
        .service(ShopServer::new(ShopService::open(folder)?))
        .service(CatalogServer::<_, Order>::new(()))
        .store(store)
        .layer(count_json)
        .transport(security.tls())
        .allow("*", ["spiffe://shop/client"])
        .bind("127.0.0.1:0")
        .await?;

    let node = node.advertise(server.local_addr()).join().await?;
    server.service(WorkerRegistry::feed_service(&node))?;
    let handle = server.handle();
    tokio::spawn(server.serve());

    respond_until_stopped(&node, async || Ok(())).await?;
    node.drain(&handle, Duration::from_secs(20)).await;
    Ok(())
}

/// Responds to each line of input. Runs `check` before it prints the counts.
async fn respond_until_stopped(node: &ClusterMembership, check: impl AsyncFn() -> Result<()>) -> Result<()> {
    writeln!(io::stdout(), "{}", node.local_addr())?;

    let mut input = BufReader::new(tokio::io::stdin()).lines();
    while let Some(line) = input.next_line().await? {
        if line == LEADER_REQUEST {
            let leader = node.leader("role=worker").await;
            writeln!(io::stdout(), "{}", leader.as_ref().map_or("", |leader| &leader.label))?;
        } else {
            check().await?;
            print_counts()?;
        }
    }
    Ok(())
}

/// Prints and resets the counts.
fn print_counts() -> Result<()> {
    let counts = [&CALLS, &FAILED, &WRONG, &JSON].map(|count| count.swap(0, Relaxed).to_string());
    Ok(writeln!(io::stdout(), "{}", counts.join(" "))?)
}
