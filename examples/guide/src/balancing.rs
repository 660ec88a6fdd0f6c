//! The example code of the chapter on load balancing.

use std::collections::BTreeSet;

use rpcnet::transport::memory::MemoryNetwork;
use rpcnet_app::prelude::*;
use rpcnet_cluster::{Balancer, ClusterMembership, LoadBalancing};

use crate::apps;

#[rpc_trait]
trait Images {
    #[rpc(read)]
    async fn thumbnail(&self, name: String) -> rpcnet::Result<String>;
}

/// Responds with the label of its worker.
struct ImagesService(String);

impl Images for ImagesService {
    async fn thumbnail(&self, _name: String) -> rpcnet::Result<String> {
        Ok(self.0.clone())
    }
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn call() -> rpcnet::Result<String> {
    // ANCHOR: client
    let client = App::from_env()?.connect().await?; // in a worker: `app.client()`
    let images = ImagesClient::new(client);

    let thumbnail = images.thumbnail("cat.png".into()).await?;
    // ANCHOR_END: client
    Ok(thumbnail)
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn call_by_weight() -> rpcnet::Result<ResilientClient> {
    // ANCHOR: weighted
    // The worker announces how many calls it can handle at once.
    let app = App::from_env()?.with_node(|node| node.capacity(64)).bind().await?;
    // ANCHOR_END: weighted
    drop(app);

    // ANCHOR: strategy
    // The caller sends it twice as many calls as a worker with a capacity of 32.
    let client = App::from_env()?.balancing(LoadBalancing::Weighted).connect().await?;
    // ANCHOR_END: strategy
    Ok(client)
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn call_in_zone() -> rpcnet::Result<ResilientClient> {
    // ANCHOR: zone
    let balancer = Balancer::default().zone("eu-1");
    let client = App::from_env()?.balancing(balancer).connect().await?;
    // ANCHOR_END: zone
    Ok(client)
}

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn call_by_key() -> rpcnet::Result<String> {
    // ANCHOR: consistent
    let client = App::from_env()?.balancing(LoadBalancing::Consistent).connect().await?;
    // ANCHOR_END: consistent
    cached_thumbnail(&client, "cat.png".into()).await
}

// ANCHOR: affinity
/// Calls the worker that is likely to have the image in its cache.
async fn cached_thumbnail(client: &ResilientClient, name: String) -> rpcnet::Result<String> {
    let images = ImagesClient::new(client.affinity(&name));
    Ok(images.thumbnail(name).await?)
}
// ANCHOR_END: affinity

// ANCHOR: tag
/// Moves a running worker into the group of canaries, or out of it.
async fn set_canary(node: &ClusterMembership, is_canary: bool) -> rpcnet::Result<()> {
    if is_canary {
        node.set_tag("canary", "yes").await?; // `node` is `app.node()`
    } else {
        node.remove_tag("canary").await;
    }
    Ok(())
}
// ANCHOR_END: tag

#[tokio::test(start_paused = true)]
async fn a_selector_follows_the_tags_of_a_running_worker() -> rpcnet::Result<()> {
    let app = apps::settings(&MemoryNetwork::new(1), 1).bind().await?;
    let (node, canaries) = (app.node().clone(), ImagesClient::new(app.client().select("canary")?));
    apps::spawn(app.service(ImagesServer::new(ImagesService(String::new()))));

    for is_canary in [true, false] {
        set_canary(&node, is_canary).await?;
        apps::settle().await;
        assert_eq!(canaries.thumbnail("cat.png".into()).await.is_ok(), is_canary);
    }
    Ok(())
}

// ANCHOR: own
use rpcnet_app::cluster::{Candidate, PickContext, Strategy};

/// Selects the worker with the most free capacity.
#[derive(Debug)]
struct MostFreeCapacity;

impl Strategy for MostFreeCapacity {
    fn pick(&mut self, candidates: &[Candidate<'_>], _: &mut PickContext<'_>) -> usize {
        let free_capacity = |index: &usize| {
            let candidate = &candidates[*index];
            let used = candidate.in_flight() + candidate.recent_failures();
            candidate.capacity().unwrap_or(u32::MAX).saturating_sub(used)
        };
        (0..candidates.len()).max_by_key(free_capacity).unwrap_or(0)
    }
}
// ANCHOR_END: own

/// Starts three workers, of which each is larger than the one before. Only the second one has a GPU.
async fn start_cluster(balancer: impl Into<Balancer>) -> rpcnet::Result<ResilientClient> {
    let network = MemoryNetwork::new(1);
    for (host, hardware) in [(1, "cpu"), (2, "gpu"), (3, "cpu")] {
        let settings = apps::settings(&network, host).tag("hardware", hardware).tag("tier", "paid");
        let app = settings.with_node(move |node| node.capacity(host.into())).bind().await?;

        let service = ImagesService(app.label());
        apps::spawn(app.service(ImagesServer::new(service)));
    }

    let client = apps::settings(&network, 9).balancing(balancer).join().await?.client();
    apps::settle().await;
    Ok(client)
}

#[tokio::test(start_paused = true)]
async fn a_selector_restricts_the_workers() -> rpcnet::Result<()> {
    let client = start_cluster(LoadBalancing::RoundRobin).await?;
    // ANCHOR: select
    let on_gpus = ImagesClient::new(client.select("hardware=gpu")?);
    let paid = ImagesClient::new(client.select("tier in (paid, trial), zone!=eu-2")?);
    let stable = ImagesClient::new(client.select("!canary")?); // without this tag
    // ANCHOR_END: select

    for (images, expected) in [(on_gpus, 1), (paid, 3), (stable, 3)] {
        let mut workers = BTreeSet::new();
        for _ in 0..6 {
            workers.insert(images.thumbnail("cat.png".into()).await?);
        }
        assert_eq!(workers.len(), expected);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn calls_with_one_key_go_to_one_worker() -> rpcnet::Result<()> {
    let client = start_cluster(LoadBalancing::Consistent).await?;

    let first = cached_thumbnail(&client, "cat.png".into()).await?;
    for _ in 0..10 {
        assert_eq!(cached_thumbnail(&client, "cat.png".into()).await?, first);
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_custom_strategy_selects_the_worker() -> rpcnet::Result<()> {
    let client = start_cluster(Balancer::custom(|| MostFreeCapacity)).await?;

    assert_eq!(ImagesClient::new(client).thumbnail("cat.png".into()).await?, "node-3");
    Ok(())
}
