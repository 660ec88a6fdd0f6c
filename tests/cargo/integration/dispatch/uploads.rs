//! Large keyed calls to new workers, which need a handover.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

use bytes::Bytes;
use rpcnet::{
    Identity, Reason, ServerBuilder, Status,
    layer::{AuthorizeLayer, BearerLayer},
    prelude::*,
};
use rpcnet_cluster::{LoadBalancing, ResilientClient, WorkerRegistry};
use tokio::time::{Instant, sleep};

use super::{ComputeCluster, ms};

#[rpc_trait]
trait Files {
    /// Returns the number of earlier uploads.
    async fn upload(&self, request_id: Uuid, data: Bytes) -> rpcnet::Result<usize>;
}

#[derive(Clone, Default)]
struct Disk(Arc<AtomicUsize>);

impl Files for Disk {
    async fn upload(&self, _: Uuid, _: Bytes) -> rpcnet::Result<usize> {
        Ok(self.0.fetch_add(1, Relaxed))
    }
}

async fn start(layer: Option<AuthorizeLayer>) -> ComputeCluster {
    let disk = Disk::default();
    let serve = |server| {
        layer.iter().cloned().fold(server, ServerBuilder::layer).service(FilesServer::new(disk.clone()))
    };
    ComputeCluster::with_settings(2, LoadBalancing::Random, |node| node, serve).await
}

#[tokio::test(start_paused = true)]
async fn an_upload_is_sent_once() {
    for layer in [None, Some(AuthorizeLayer::bearer([("shop", "s3cret")]).unwrap())] {
        let fixture = start(layer).await;
        // These limit the bytes per second.
        fixture.cluster.network().set_stream_buffer(64 << 10);
        fixture.cluster.network().set_latency(ms(10));

        let files = FilesClient::new(fixture.client().layer(BearerLayer::new("s3cret").unwrap()));
        let upload = async |id| {
            let started_at = Instant::now();
            files.upload(Uuid::from_u128(id), vec![7; 4_000_000].into()).await.unwrap();
            started_at.elapsed()
        };

        let with_query = upload(1).await;
        sleep(ms(400_000)).await;
        let without_query = upload(2).await;
        assert!(with_query < without_query * 3 / 2, "{with_query:?} and {without_query:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_runs_once_if_a_layer_finds_its_caller_in_the_arguments() {
    const BYTES: usize = 100_000;

    for rejection in [None, Some(Reason::Unauthenticated), Some(Reason::Overloaded)] {
        let layer = AuthorizeLayer::new(move |request| {
            if request.payload().len() >= BYTES {
                request.set_identity(Identity::new("shop"));
                return Ok(());
            }
            rejection.map_or(Ok(()), |reason| Err(Status::new(reason, Executed::No, "no signature")))
        });
        let fixture = start(Some(layer)).await;

        for avoided in &fixture.workers {
            avoided.set_not_ready("maintenance");
            sleep(ms(3_000)).await;

            let registry = WorkerRegistry::new(fixture.gateway.membership(), LoadBalancing::Random);
            let files = FilesClient::new(ResilientClient::new(registry));
            let earlier = files.upload(Uuid::from_u128(1), vec![7; BYTES].into()).await.unwrap();
            assert_eq!(earlier, 0, "{rejection:?}");
            avoided.set_ready();
        }
    }
}
