//! Large `Bytes` are decoded as a slice of their message.

use std::collections::BTreeMap;

use bytes::Bytes;
use rpcnet::{CallInvoker, Channel, Limits, prelude::*};
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};
use serde::{Deserialize, Serialize};

use crate::test_server::TestServer;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Image {
    name: String,
    pixels: Bytes,
    layers: BTreeMap<u8, Bytes>,
}

#[rpc_trait]
trait Images {
    #[rpc(idempotent)]
    async fn echo(&self, image: Image) -> rpcnet::Result<Image>;

    #[rpc(no_cancel)]
    async fn store(&self, image: Image) -> rpcnet::Result<Image>;

    #[rpc(blocking)]
    fn scale(&self, image: Image) -> rpcnet::Result<Image>;

    async fn publish(&self, request_id: Uuid, image: Image) -> rpcnet::Result<Image>;

    async fn reject(&self, image: Image) -> Result<(), Image>;

    async fn repeat(&self, image: Image) -> rpcnet::Result<Streaming<Image>>;

    async fn is_shared(&self, image: Image) -> rpcnet::Result<bool>;
}

mod newer {
    use super::{Image, rpc_trait};

    #[rpc_trait]
    pub(super) trait Images {
        #[rpc(idempotent)]
        async fn echo(&self, image: Image, quality: Option<u8>) -> rpcnet::Result<Image>;
    }
}

struct Echo;

impl Images for Echo {
    async fn echo(&self, image: Image) -> rpcnet::Result<Image> {
        Ok(image)
    }

    async fn store(&self, image: Image) -> rpcnet::Result<Image> {
        Ok(image)
    }

    fn scale(&self, image: Image) -> rpcnet::Result<Image> {
        Ok(image)
    }

    async fn publish(&self, _request_id: Uuid, image: Image) -> rpcnet::Result<Image> {
        Ok(image)
    }

    async fn reject(&self, image: Image) -> Result<(), Image> {
        Err(image)
    }

    async fn repeat(&self, image: Image) -> rpcnet::Result<Streaming<Image>> {
        Ok(Streaming::iter([image]))
    }

    async fn is_shared(&self, image: Image) -> rpcnet::Result<bool> {
        Ok(is_slice(image.pixels))
    }
}

/// Returns whether the buffer continues behind these bytes. That of a copy does not.
fn is_slice(bytes: Bytes) -> bool {
    !bytes.try_into_mut().is_ok_and(|buffer| buffer.capacity() == buffer.len())
}

fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(len as u64).fill(&mut bytes);
    bytes.into()
}

fn photo() -> Image {
    Image { name: "cat".into(), pixels: noise(200_000), layers: BTreeMap::new() }
}

fn layered() -> Image {
    Image { layers: [(1, noise(40_000)), (2, noise(3)), (3, noise(70_000))].into(), ..photo() }
}

async fn start() -> (TestServer, Channel) {
    let server = TestServer::with_settings(|server| server.service(ImagesServer::new(Echo))).await;
    let channel = server.channel_with_limits(Limits::default()).await;
    (server, channel)
}

async fn assert_echoes(invoker: impl CallInvoker) {
    let (images, newer) = (ImagesClient::new(invoker.clone()), newer::ImagesClient::new(invoker));

    for image in [photo(), layered()] {
        assert!(images.echo(image.clone()).await.unwrap() == image);
        assert!(images.store(image.clone()).await.unwrap() == image);
        assert!(images.scale(image.clone()).await.unwrap() == image);
        assert!(newer.echo(image.clone(), None).await.unwrap() == image);
        assert!(matches!(images.reject(image.clone()).await, Err(CallError::App(error)) if error == image));
        assert!(images.repeat(image.clone()).await.unwrap().next().await.unwrap().unwrap() == image);

        let request_id = Uuid::new_v4();
        for _ in 0..2 {
            assert!(images.publish(request_id, image.clone()).await.unwrap() == image);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_call_delivers_them_over_a_channel() {
    let (_server, channel) = start().await;
    assert_echoes(channel).await;
}

#[tokio::test(start_paused = true)]
async fn each_kind_of_call_delivers_them_in_a_cluster_with_a_killed_worker() {
    let cluster = TestCluster::new(1);
    let worker = |label| cluster.node(label).serve(|server| server.service(ImagesServer::new(Echo))).start();
    let (killed, _alive, caller) =
        (worker("a").await, worker("b").await, cluster.node("client").start().await);
    cluster.converged().await;

    killed.kill();
    assert_echoes(ResilientClient::new(caller.registry())).await;
}

#[tokio::test(start_paused = true)]
async fn neither_end_copies_them_out_of_their_message() {
    let (_server, channel) = start().await;
    let images = ImagesClient::new(channel);

    assert!(images.is_shared(photo()).await.unwrap(), "the server has copied them");
    assert!(is_slice(images.echo(photo()).await.unwrap().pixels));
    assert!(is_slice(images.repeat(photo()).await.unwrap().next().await.unwrap().unwrap().pixels));
    assert!(!is_slice(images.echo(layered()).await.unwrap().pixels), "a part keeps the message in memory");
}
