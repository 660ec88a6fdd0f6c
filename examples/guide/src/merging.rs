//! The counter of the chapter on network partitions that accepts writes on both sides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rpcnet::{prelude::*, transport::memory::MemoryNetwork};
use rpcnet_app::{App, AppBuilder};
use rpcnet_cluster::{NodeId, ResilientClient};
use tokio::sync::Mutex;

use crate::apps;

#[rpc_trait]
trait Visits {
    #[rpc(read)]
    async fn counts(&self) -> rpcnet::Result<BTreeMap<String, u64>>;
}

impl Visits for Replica {
    async fn counts(&self) -> rpcnet::Result<BTreeMap<String, u64>> {
        Ok(self.counts.lock().await.clone())
    }
}

// ANCHOR: reconcile
/// The visits that each node has counted. A node increments only its own entry.
#[derive(Clone, Default)]
struct Replica {
    counts: Arc<Mutex<BTreeMap<String, u64>>>,
}

impl Replica {
    async fn merge(self, client: ResilientClient, back: Vec<NodeId>) {
        let workers = client.registry().workers();
        for worker in workers.into_iter().filter(|worker| back.contains(&worker.id)) {
            let visits = VisitsClient::new(worker).with(CallOptions::new().timeout(Duration::from_secs(2)));
            let Ok(theirs) = visits.counts().await else { continue };

            let mut counts = self.counts.lock().await;
            for (node, count) in theirs {
                let own = counts.entry(node).or_default();
                *own = count.max(*own);
            }
        }
    }
}

/// `settings` is `App::from_env()?`.
async fn start(settings: AppBuilder, replica: Replica) -> rpcnet::Result<App> {
    let service = VisitsServer::new(replica.clone());
    let settings = settings.reconcile(move |client, back| replica.clone().merge(client, back));
    Ok(settings.bind().await?.service(service))
}
// ANCHOR_END: reconcile

#[tokio::test(start_paused = true)]
async fn the_minority_gets_the_counts_of_the_other_side() -> rpcnet::Result<()> {
    let network = MemoryNetwork::new(1);
    let replicas: [Replica; 3] = Default::default();
    for (host, replica) in (1..).zip(&replicas) {
        apps::spawn(start(apps::settings(&network, host), replica.clone()).await?);
    }
    apps::settle().await;

    network.partition(&[1, 2].map(apps::ip), &[apps::ip(3)]);
    for (host, replica) in (1..).zip(&replicas) {
        replica.counts.lock().await.insert(format!("node-{host}"), host);
    }
    apps::settle().await;

    network.heal();
    apps::settle().await;
    assert_eq!(Vec::from_iter(replicas[2].counts().await?.into_values()), [1, 2, 3]);
    Ok(())
}
