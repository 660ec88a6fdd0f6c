//! Calls that did not run are retried, including the first items of their streams.

use std::{
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{Executed, Reason, ServerBuilder, ServerHandle, prelude::*, transport::memory::MemoryNetwork};
use rpcnet_cluster::{LoadBalancing, ResilientClient, Worker, WorkerRegistry};
use tokio::time::sleep;

const LATENCY: Duration = Duration::from_millis(10);
const ADDRESS: &str = "10.0.0.1:80";

/// The number and the size of the items of uploads: tiny, many small ones, and items above the limit of kept bytes.
const UPLOADS: [(usize, usize); 3] = [(1, 3), (2_000, 1_000), (3, 1 << 20)];

#[rpc_trait]
trait Files {
    async fn touch(&self) -> rpcnet::Result<()>;
    async fn list(&self) -> rpcnet::Result<Streaming<u32>>;
    /// Returns the content.
    async fn upload(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes>;
    /// Like `upload`, but the first call of all servers panics after it has read the stream.
    #[rpc(idempotent)]
    async fn replace(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes>;
    async fn echo(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Streaming<Bytes>>;
    /// Never returns.
    async fn lock(&self) -> rpcnet::Result<()>;
}

#[derive(Clone, Default)]
struct FileService {
    runs: Arc<AtomicUsize>,
}

impl FileService {
    fn runs(&self) -> usize {
        self.runs.load(Ordering::SeqCst)
    }
}

impl Files for FileService {
    async fn touch(&self) -> rpcnet::Result<()> {
        self.runs.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    async fn list(&self) -> rpcnet::Result<Streaming<u32>> {
        self.touch().await?;
        Ok(Streaming::iter([7]))
    }

    async fn upload(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes> {
        self.touch().await?;
        concat(chunks).await
    }

    async fn replace(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes> {
        let content = self.upload(chunks).await;
        assert!(self.runs() > 1, "the test requested a panic");
        content
    }

    async fn echo(&self, chunks: Streaming<Bytes>) -> rpcnet::Result<Streaming<Bytes>> {
        self.touch().await?;
        Ok(chunks)
    }

    async fn lock(&self) -> rpcnet::Result<()> {
        std::future::pending().await
    }
}

async fn concat(mut chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes> {
    let mut content = Vec::new();
    while let Some(chunk) = chunks.next().await {
        content.extend_from_slice(&chunk?);
    }
    Ok(content.into())
}

fn chunks((count, size): (usize, usize)) -> Streaming<Bytes> {
    Streaming::iter((0..count).map(move |number| Bytes::from(vec![number as u8; size])))
}

/// A server, and a client that is connected to it.
struct SingleServer {
    network: MemoryNetwork,
    service: FileService,
    handle: ServerHandle,
    client: FilesClient,
}

impl SingleServer {
    async fn start() -> Self {
        let network = MemoryNetwork::new(1);
        network.set_latency(LATENCY);
        let service = FileService::default();
        let handle = serve(&network, Server::builder().service(FilesServer::new(service.clone()))).await;

        let channel = Channel::builder(ADDRESS).transport(network.host([10, 0, 0, 2]));
        let client = FilesClient::new(channel.connect().await.unwrap());
        Self { network, service, handle, client }
    }

    /// Starts the shutdown. The client learns of it after [`LATENCY`], so its next calls go to this server.
    async fn start_drain(&self) {
        let handle = self.handle.clone();
        tokio::spawn(async move { handle.drain(Duration::from_secs(60)).await });
        sleep(LATENCY / 10).await;
    }

    async fn start_successor(&self) {
        serve(&self.network, Server::builder().service(FilesServer::new(self.service.clone()))).await;
    }
}

async fn serve(network: &MemoryNetwork, builder: ServerBuilder) -> ServerHandle {
    let server = builder.transport(network.host([10, 0, 0, 1])).bind(ADDRESS).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());
    handle
}

#[tokio::test(start_paused = true)]
async fn a_channel_sends_all_kinds_of_calls_to_the_successor_of_its_server() {
    for upload in UPLOADS {
        let server = SingleServer::start().await;
        server.start_drain().await;
        server.start_successor().await;

        let client = &server.client;
        let (touched, listed, uploaded, echoed) = tokio::join!(
            client.touch(),
            client.list(),
            client.upload(chunks(upload)),
            client.echo(chunks(upload))
        );

        let content = concat(chunks(upload)).await.unwrap();
        touched.unwrap();
        assert_eq!(listed.unwrap().next().await.unwrap().unwrap(), 7);
        assert!(uploaded.unwrap() == content, "{upload:?}");
        assert!(concat(echoed.unwrap()).await.unwrap() == content, "{upload:?}");
        assert_eq!(server.service.runs(), 4);
    }
}

#[tokio::test(start_paused = true)]
async fn a_channel_converts_the_kept_items_for_a_successor_with_another_version() {
    mod next {
        use super::*;

        #[rpc_trait]
        pub(super) trait Files {
            async fn upload(&self, mode: Option<u32>, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes>;
        }

        pub(super) struct FileService;

        impl Files for FileService {
            async fn upload(&self, _mode: Option<u32>, chunks: Streaming<Bytes>) -> rpcnet::Result<Bytes> {
                concat(chunks).await
            }
        }
    }

    let server = SingleServer::start().await;
    server.start_drain().await;
    serve(&server.network, Server::builder().service(next::FilesServer::new(next::FileService))).await;

    assert_eq!(server.client.upload(chunks((3, 1))).await.unwrap(), [0, 1, 2][..]);
}

#[tokio::test(start_paused = true)]
async fn a_rejected_call_waits_for_the_successor_only_with_wait_for_ready() {
    let server = SingleServer::start().await;
    server.start_drain().await;

    let patient = server.client.with(CallOptions::new().wait_for_ready(true));
    let (rejected, uploaded, ()) =
        tokio::join!(server.client.touch(), patient.upload(chunks((3, 1))), async {
            sleep(Duration::from_secs(2)).await;
            server.start_successor().await;
        });

    let error = rejected.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Draining), Executed::No));
    assert!(error.to_string().contains("the retry failed: cannot connect"), "{error}");
    assert_eq!(uploaded.unwrap(), [0, 1, 2][..]);
}

#[tokio::test(start_paused = true)]
async fn a_channel_does_not_retry_a_call_that_may_have_run() {
    let server = SingleServer::start().await;
    let (result, ()) = tokio::join!(server.client.upload(chunks((1, 3))), async {
        sleep(LATENCY * 3 / 2).await;
        server.network.kill([10, 0, 0, 1].into());
        server.start_successor().await;
    });

    assert_eq!(result.unwrap_err().executed(), Executed::Unknown);
    assert_eq!(server.service.runs(), 1);
}

/// Two workers that run one call at a time, and a client that is connected to both and calls them in turn.
struct WorkerPair {
    service: FileService,
    registry: WorkerRegistry,
    first_handle: ServerHandle,
    client: FilesClient<ResilientClient>,
}

impl WorkerPair {
    async fn start() -> Self {
        let network = MemoryNetwork::new(1);
        network.set_latency(LATENCY);
        let service = FileService::default();
        let builder = || {
            let builder = Server::builder().service(FilesServer::new(service.clone()));
            builder.concurrent_calls_max(1).queued_calls_max(0)
        };

        let first_handle = serve(&network, builder()).await;
        let second = builder().transport(network.host([10, 0, 0, 3])).bind("10.0.0.3:80").await.unwrap();
        tokio::spawn(second.serve());

        let list = WorkerRegistry::static_list([ADDRESS, "10.0.0.3:80"]);
        let registry =
            list.transport(network.host([10, 0, 0, 2])).balancing(LoadBalancing::RoundRobin).build();
        let client = FilesClient::new(ResilientClient::new(registry.clone()));
        for _ in 0..2 {
            client.touch().await.unwrap();
        }
        service.runs.store(0, Ordering::SeqCst);

        Self { service, registry, first_handle, client }
    }

    /// Makes the first worker the next one in turn.
    async fn skip_to_first_worker(&self) {
        loop {
            let (result, is_at_first) = tokio::join!(self.client.touch(), async {
                sleep(LATENCY / 2).await;
                self.registry.workers().iter().any(|worker| worker.in_flight() > 0 && is_first(worker))
            });
            result.unwrap();
            if !is_at_first {
                return self.service.runs.store(0, Ordering::SeqCst);
            }
        }
    }
}

fn is_first(worker: &Worker) -> bool {
    worker.addr.to_string() == ADDRESS
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_a_full_worker_rejects_goes_to_another_one() {
    for upload in UPLOADS {
        let pair = WorkerPair::start().await;
        pair.skip_to_first_worker().await;
        let first = pair.registry.workers().into_iter().find(is_first).unwrap();
        tokio::spawn(async move { FilesClient::new(first).lock().await });
        sleep(2 * LATENCY).await;

        let content = pair.client.upload(chunks(upload)).await.unwrap();
        assert!(content == concat(chunks(upload)).await.unwrap(), "{upload:?}");
        assert_eq!(pair.service.runs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_upload_that_a_draining_worker_rejects_goes_to_another_one() {
    for upload in UPLOADS {
        let pair = WorkerPair::start().await;
        pair.skip_to_first_worker().await;

        let (_, content) = tokio::join!(
            pair.first_handle.drain(Duration::from_secs(60)),
            pair.client.upload(chunks(upload))
        );
        assert!(content.unwrap() == concat(chunks(upload)).await.unwrap(), "{upload:?}");
        assert_eq!(pair.service.runs(), 1);
    }
}

#[tokio::test(start_paused = true)]
async fn an_idempotent_upload_that_has_run_is_retried_only_if_all_its_items_are_kept() {
    let pair = WorkerPair::start().await;
    assert_eq!(pair.client.replace(chunks((3, 1))).await.unwrap(), [0, 1, 2][..]);
    assert_eq!(pair.service.runs(), 2);

    let pair = WorkerPair::start().await;
    let error = pair.client.replace(chunks((2_000, 1_000))).await.unwrap_err();
    assert_eq!((error.reason(), pair.service.runs()), (Some(Reason::Panicked), 1));
}
