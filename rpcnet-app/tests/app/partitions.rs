//! Apps in a slow or divided network.

use std::time::Duration;

use rpcnet::{prelude::*, schema::Schema};
use rpcnet_cluster::reason::QUORUM_LOST;
use tokio::{sync::mpsc, time::sleep};

use crate::support::*;

const MINUTE: Duration = Duration::from_secs(60);

#[tokio::test(start_paused = true)]
async fn the_minority_rejects_writes_until_it_has_reconciled_with_its_client() {
    let (network, (merge, mut merged)) = (TestNetwork::new(), mpsc::unbounded_channel());
    let mut workers = Vec::new();
    for number in 1..=3 {
        let merge = merge.clone();
        let settings = network.app(number, &[("RPCNET_CLUSTER_SIZE", "3")]).quorum_gate().reconcile(
            move |client, back| {
                let merge = merge.clone();
                async move {
                    let mut counts = Vec::new();
                    for worker in
                        client.registry().workers().into_iter().filter(|worker| back.contains(&worker.id))
                    {
                        counts.push(InventoryClient::new(worker).count().await.unwrap());
                    }
                    counts.sort_unstable();
                    merge.send((number, counts)).unwrap();
                }
            },
        );

        let worker = settings.bind().await.unwrap().service(InventoryServer::new(Stock(number.into())));
        workers.push(RunningApp::start(worker).await);
    }

    let channel =
        Channel::builder(&workers[2].rpc).transport(network.0.host(TestNetwork::ip(9))).connect_lazy();
    let third = InventoryClient::new(channel.clone());
    sleep(MINUTE).await;
    third.reserve(Uuid::new_v4()).await.unwrap();

    network.0.partition(&[1, 2].map(TestNetwork::ip), &[TestNetwork::ip(3)]);
    sleep(MINUTE).await;
    assert_eq!(third.reserve(Uuid::new_v4()).await.unwrap_err().reason(), Some(QUORUM_LOST));
    assert_eq!(third.count().await.unwrap(), 3);
    channel.call(Schema::METHOD, "").await.expect("the command `rpcnet` can examine the worker");

    network.0.heal();
    sleep(MINUTE).await;
    third.reserve(Uuid::new_v4()).await.unwrap();

    let merges = Vec::from_iter(std::iter::from_fn(|| merged.try_recv().ok()));
    assert!(merges.contains(&(3, vec![1, 2])), "{merges:?}");
}
