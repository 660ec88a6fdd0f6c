//! The counter of the chapter on network partitions that accepts writes on both sides.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;
use rpcnet_cluster::NodeId;
use tokio::sync::Mutex;

use crate::apps;

#[rpc_trait]
trait Visits {
    /// Merges the counts of the caller, and returns the result.
    #[rpc(idempotent)]
    async fn exchange(&self, counts: Counts) -> rpcnet::Result<Counts>;
}

// ANCHOR: reconcile
/// The visits that each node has counted. A node increments only its own entry.
type Counts = BTreeMap<String, u64>;

#[derive(Clone, Default)]
struct Replica {
    counts: Arc<Mutex<Counts>>,
}

impl Visits for Replica {
    async fn exchange(&self, theirs: Counts) -> rpcnet::Result<Counts> {
        let mut counts = self.counts.lock().await;
        for (node, count) in theirs {
            let own = counts.entry(node).or_default();
            *own = count.max(*own);
        }
        Ok(counts.clone())
    }
}

impl Replica {
    async fn merge(self, client: ResilientClient, back: Vec<NodeId>) {
        let workers = client.registry().workers();
        for worker in workers.into_iter().filter(|worker| back.contains(&worker.id)) {
            let visits = VisitsClient::new(worker).with(CallOptions::new().timeout(Duration::from_secs(2)));
            let ours = self.counts.lock().await.clone();

            if let Ok(theirs) = visits.exchange(ours).await {
                let _ = self.exchange(theirs).await;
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
async fn each_side_gets_the_counts_of_the_other() -> rpcnet::Result<()> {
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
    assert_eq!(Vec::from_iter(replicas[2].counts.lock().await.values().copied()), [1, 2, 3]);
    for replica in &replicas[..2] {
        assert_eq!(replica.counts.lock().await.get("node-3"), Some(&3));
    }
    Ok(())
}
