//! Tests of a worker whose responses the client cannot decode.

use std::net::SocketAddr;

use rpcnet::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{task::JoinSet, time::sleep};

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{ClusterEvent::NodeJoined, LoadBalancing, ResilientClient, registry::testing::node};

#[derive(Debug, Serialize, Deserialize)]
enum Carrier {
    Post,
}

#[rpc_trait]
trait Parcels {
    async fn carrier(&self) -> rpcnet::Result<Carrier>;

    async fn carriers(&self) -> rpcnet::Result<Streaming<Carrier>>;
}

struct ParcelWorker;

impl Parcels for ParcelWorker {
    async fn carrier(&self) -> rpcnet::Result<Carrier> {
        sleep(ms(50)).await;
        Ok(Carrier::Post)
    }

    async fn carriers(&self) -> rpcnet::Result<Streaming<Carrier>> {
        Ok(Streaming::new(futures_util::stream::iter([self.carrier().await?])))
    }
}

/// A later version, which responds at once with a variant that the client lacks.
mod new {
    use super::*;

    #[derive(Debug, Serialize, Deserialize)]
    pub(super) enum Carrier {
        Post,
        Drone,
    }

    #[rpc_trait]
    pub(super) trait Parcels {
        async fn carrier(&self) -> rpcnet::Result<Carrier>;

        async fn carriers(&self) -> rpcnet::Result<Streaming<Carrier>>;
    }

    pub(super) struct NewWorker;

    impl Parcels for NewWorker {
        async fn carrier(&self) -> rpcnet::Result<Carrier> {
            Ok(Carrier::Drone)
        }

        async fn carriers(&self) -> rpcnet::Result<Streaming<Carrier>> {
            Ok(Streaming::new(futures_util::stream::iter([Carrier::Post, Carrier::Drone])))
        }
    }
}

/// Makes 1000 calls to four workers, of which the first is new. Checks that few fail, and that the first is ejected.
async fn assert_new_worker_is_ejected<F>(call: impl Fn(ParcelsClient<ResilientClient>) -> F)
where
    F: Future<Output = bool> + Send + 'static,
{
    let workers = TestWorkers::with_workers([], LoadBalancing::default()).await;
    for number in 1..=4 {
        let server = match number {
            1 => Server::builder().service(new::ParcelsServer::new(new::NewWorker)),
            _ => Server::builder().service(ParcelsServer::new(ParcelWorker)),
        };
        let server = server.transport(workers.network.host(worker_ip(number)));
        tokio::spawn(server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap().serve());
        workers.membership.send(NodeJoined(node(number, 1)));
    }
    let_tasks_run().await;

    let client = ParcelsClient::new(workers.client());
    let mut calls = JoinSet::new();
    for _ in 0..1_000 {
        calls.spawn(call(client.clone()));
        sleep(ms(10)).await;
    }

    let failed_count = calls.join_all().await.iter().filter(|has_succeeded| !**has_succeeded).count();
    assert!((1..=20).contains(&failed_count), "{failed_count} calls failed");

    let ejected =
        workers.worker(1).endpoint().health().ejected_methods(tokio::time::Instant::now().into_std());
    let [(ejected, _)] = &ejected[..] else { panic!("{ejected:?}") };
    assert!(ejected.error.contains("Drone"), "{ejected}");
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_undecodable_responses_is_ejected() {
    assert_new_worker_is_ejected(async |client| client.carrier().await.is_ok()).await;
}

#[tokio::test(start_paused = true)]
async fn a_worker_with_undecodable_items_is_ejected() {
    assert_new_worker_is_ejected(async |client| {
        let mut carriers = client.carriers().await.unwrap();
        while let Some(carrier) = carriers.next().await {
            if carrier.is_err() {
                return false;
            }
        }
        true
    })
    .await;
}
