//! Large `Bytes` are sent from where they are, and are decoded as a slice of their message.

use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering::Relaxed},
    },
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    CallInvoker, Channel, Codec, Executed, Limits, Reason, Request, Response, ServerBuilder, Status,
    layer::{AuthorizeLayer, ClientRequest, TraceLayer},
    prelude::*,
};
use rpcnet_cluster::{ResilientClient, testkit::TestCluster};
use serde::{Deserialize, Serialize};
use tokio::task::JoinSet;
use tower::{
    timeout::TimeoutLayer,
    util::{MapRequestLayer, MapResponseLayer},
};

use crate::test_server::{TestServer, wait_for_delivery};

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

/// Returns whether the buffer continues behind these bytes. That of a copy does not. Both must be aligned.
fn is_slice(bytes: Bytes) -> bool {
    assert!(bytes.as_ptr().cast::<u128>().is_aligned());
    !bytes.try_into_mut().is_ok_and(|buffer| buffer.capacity() == buffer.len())
}

fn noise(len: usize) -> Bytes {
    let mut bytes = vec![0; len];
    fastrand::Rng::with_seed(len as u64).fill(&mut bytes);
    bytes.into()
}

fn photo() -> Image {
    Image { name: "cat".into(), pixels: noise(300_000), layers: BTreeMap::new() }
}

fn layered() -> Image {
    Image { layers: [(1, noise(40_000)), (2, noise(3)), (3, noise(200_000))].into(), ..photo() }
}

async fn start(settings: impl FnOnce(ServerBuilder) -> ServerBuilder) -> (TestServer, Channel) {
    let server = TestServer::with_settings(|server| settings(server.service(ImagesServer::new(Echo)))).await;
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
    let (_server, channel) = start(|server| server).await;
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
async fn the_sender_does_not_copy_them() {
    let (_server, channel) = start(|server| server).await;
    let (images, image) = (ImagesClient::new(channel), photo());

    let call = images.is_shared(image.clone());
    assert!(!image.pixels.is_unique(), "the encoded call does not refer to them");
    call.await.unwrap();
    assert!(image.pixels.is_unique(), "the connection keeps them after the call");
}

#[tokio::test(start_paused = true)]
async fn the_receiver_does_not_copy_them_at_any_position() {
    let (_server, channel) = start(|server| server).await;
    let images = ImagesClient::new(channel);

    for name in (0..align_of::<u128>()).map(|length| "x".repeat(length)) {
        let image = Image { name: name.clone(), ..photo() };
        assert!(images.is_shared(image.clone()).await.unwrap());
        assert!(is_slice(images.echo(image.clone()).await.unwrap().pixels));
        assert!(is_slice(images.repeat(image).await.unwrap().next().await.unwrap().unwrap().pixels));

        let part = images.echo(Image { name, ..layered() }).await.unwrap().pixels;
        assert!(!is_slice(part), "a part keeps the message in memory");
    }
}

/// Only a sender that has not copied them knows the padding with which they arrive as a slice.
#[tokio::test(start_paused = true)]
async fn layers_that_do_not_read_them_cause_no_copy() {
    let timeout = TimeoutLayer::new(Duration::from_secs(1));
    let (_server, channel) = start(|server| {
        server.layer(TraceLayer::new()).layer(timeout).layer_once(AuthorizeLayer::new(|_| Ok(())))
    })
    .await;
    let add_tenant = MapRequestLayer::new(|mut call: ClientRequest| {
        call.metadata_mut().insert("tenant", "acme").unwrap();
        call
    });
    let channel = channel.layer(add_tenant).layer(TraceLayer::new());

    let images = ImagesClient::new(channel.clone());
    assert!(images.is_shared(photo()).await.unwrap());
    assert!(is_slice(images.echo(photo()).await.unwrap().pixels));
    assert_echoes(channel).await;
}

#[tokio::test(start_paused = true)]
async fn a_layer_reads_and_replaces_the_whole_request() {
    let (_server, channel) = start(|server| server).await;

    for reads_first in [false, true] {
        let replace = MapRequestLayer::new(move |mut call: ClientRequest| {
            if reads_first {
                assert!(call.request().payload == Codec::Bincode.encode(&photo()).unwrap());
                call.metadata_mut().insert("tenant", "acme").unwrap();
                assert!(call.request().options.get_metadata().is_some());
            }
            call.request_mut().payload = Codec::Bincode.encode(&layered()).unwrap();
            call
        });
        assert!(ImagesClient::new(channel.clone().layer(replace)).echo(photo()).await.unwrap() == layered());
    }
}

#[tokio::test(start_paused = true)]
async fn an_invoker_of_the_user_gets_the_whole_request() {
    #[derive(Clone)]
    struct Checking(Channel);

    impl CallInvoker for Checking {
        async fn invoke(&self, request: Request) -> Result<Response, Status> {
            assert!(request.payload == Codec::Bincode.encode(&photo()).unwrap());
            self.0.invoke(request).await
        }

        fn codecs(&self, method: Option<&rpcnet::MethodLayout>) -> rpcnet::workspace::Codecs {
            self.0.codecs(method)
        }
    }

    let (_server, channel) = start(|server| server).await;
    let layered = Checking(channel.clone()).layer(TraceLayer::new());
    assert!(ImagesClient::new(layered).echo(photo()).await.unwrap() == photo());
    assert!(ImagesClient::new(Checking(channel)).echo(photo()).await.unwrap() == photo());
}

#[tokio::test(start_paused = true)]
async fn a_layer_gets_the_whole_response() {
    let check = MapResponseLayer::new(|response: Response| {
        assert!(response.payload == Codec::Bincode.encode(&photo()).unwrap());
        response
    });

    let (_server, channel) = start(|server| server.layer(check)).await;
    assert!(ImagesClient::new(channel).echo(photo()).await.unwrap() == photo());
}

#[tokio::test(start_paused = true)]
async fn they_count_towards_the_limits_of_both_ends() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 100_000;

    let (_server, channel) = start(|server| server.limits(limits)).await;
    let error = ImagesClient::new(channel).echo(photo()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));

    let (server, _) = start(|server| server).await;
    let error = ImagesClient::new(server.channel_with_limits(limits).await).echo(photo()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::Yes));
}

#[rpc_trait]
trait Files {
    async fn read(&self) -> rpcnet::Result<Bytes>;

    async fn read_after(&self, offsets: Streaming<u64>) -> rpcnet::Result<Bytes>;

    /// Never ends.
    #[rpc(no_cancel)]
    async fn flush(&self) -> rpcnet::Result<()>;
}

/// Returns a part of a new buffer for each call.
#[derive(Clone, Default)]
struct Disk {
    /// Each buffer has a clone.
    buffers: Arc<()>,
    buffers_max: Arc<AtomicUsize>,
}

struct Buffer<T>(Vec<u8>, T);

impl<T> AsRef<[u8]> for Buffer<T> {
    fn as_ref(&self) -> &[u8] {
        &self.0
    }
}

impl Files for Disk {
    async fn read(&self) -> rpcnet::Result<Bytes> {
        // All calls respond before the connection writes.
        tokio::time::sleep(Duration::from_secs(1)).await;

        self.buffers_max.fetch_max(Arc::strong_count(&self.buffers) - 2, Relaxed);
        Ok(Bytes::from_owner(Buffer(vec![7; 1 << 20], Arc::clone(&self.buffers))).slice(..200_000))
    }

    async fn read_after(&self, offsets: Streaming<u64>) -> rpcnet::Result<Bytes> {
        // The last frame is short, and has a write of its own.
        Ok(Bytes::from_owner(Buffer(vec![7; 4 * (65 << 10) + 100], (offsets, Arc::clone(&self.buffers)))))
    }

    async fn flush(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn unsent_responses_keep_at_most_32_buffers_of_their_handlers() {
    let disk = Disk::default();
    let (_server, channel) = start(|server| server.service(FilesServer::new(disk.clone()))).await;
    let files = FilesClient::new(channel);

    for _ in 0..2 {
        let read = |files: FilesClient<_>| async move { files.read().await };
        let parts = (0..50).map(|_| read(files.clone())).collect::<JoinSet<_>>().join_all().await;
        assert!(parts.into_iter().all(|part| part.unwrap() == vec![7; 200_000]));
        assert_eq!(disk.buffers_max.swap(0, Relaxed), 32);
    }
}

/// The `Drop` of a stream takes the lock of its connection.
#[tokio::test(start_paused = true)]
async fn their_owner_is_dropped_outside_of_the_connection() {
    let (_server, channel) = start(|server| server.service(FilesServer::new(Disk::default()))).await;
    let (_sender, offsets) = Streaming::channel(1);

    assert_eq!(FilesClient::new(channel).read_after(offsets).await.unwrap().len(), 4 * (65 << 10) + 100);
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_frees_its_unsent_responses_while_a_handler_still_runs() {
    let disk = Disk::default();
    let (server, channel) = start(|server| server.service(FilesServer::new(disk.clone()))).await;
    let files = FilesClient::new(channel).with(CallOptions::new().timeout(Duration::from_secs(3600)));

    let flush = |files: FilesClient<_>| async move { files.flush().await };
    let read = |files: FilesClient<_>| async move { files.read().await };
    tokio::spawn(flush(files.clone()));
    let _reads: JoinSet<_> = (0..20).map(|_| read(files.clone())).collect();
    wait_for_delivery().await;
    server.network.disconnect([10, 0, 0, 1].into(), [10, 0, 0, 2].into());

    tokio::time::sleep(Duration::from_secs(2)).await;
    assert!(Arc::strong_count(&disk.buffers) > 10, "the responses have been sent");

    let limits = Limits::default();
    tokio::time::sleep(2 * (limits.keepalive_interval + limits.keepalive_timeout)).await;
    assert_eq!(Arc::strong_count(&disk.buffers), 2);
}

#[test]
fn a_runtime_shuts_down_with_unsent_responses() {
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let disk = Disk::default();

    let _kept = runtime.block_on(async {
        let (server, channel) = start(|server| server.service(FilesServer::new(disk.clone()))).await;
        let (senders, streams): (Vec<_>, Vec<_>) = (0..20).map(|_| Streaming::channel(1)).unzip();

        let read = |files: FilesClient<_>, offsets| async move { files.read_after(offsets).await };
        let mut calls = JoinSet::from_iter(
            streams.into_iter().map(|offsets| read(FilesClient::new(channel.clone()), offsets)),
        );
        calls.join_next().await.unwrap().unwrap().unwrap();
        (server, senders, calls)
    });
    assert!(Arc::strong_count(&disk.buffers) > 10, "the responses have been sent");

    drop(runtime);
    assert!(Arc::strong_count(&disk.buffers) <= 2);
}
