//! Tests of typed methods: large and blocking handlers, and values that cannot be sent.

#![expect(clippy::large_futures, reason = "a test needs large futures")]

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use tokio::runtime::Builder;

use crate::{CallError, Channel, Server, Streaming, rpc_trait};
#[cfg(feature = "tower")]
use crate::{Executed, Reason, Status};

/// Only a failing test waits this long.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Keeps a large buffer across an `await`, so that it is part of the method's future.
#[rpc_trait(crate = crate)]
trait Images {
    async fn brightness(&self, pixel: u8) -> crate::Result<u64>;
    async fn rows(&self, pixel: u8) -> crate::Result<Streaming<u64>>;
}

struct ImageHandler;

async fn sum_pixels(pixel: u8) -> u64 {
    let pixels = [pixel; 400 << 10];
    tokio::task::yield_now().await;
    std::hint::black_box(&pixels).iter().copied().map(u64::from).sum()
}

impl Images for ImageHandler {
    async fn brightness(&self, pixel: u8) -> crate::Result<u64> {
        Ok(sum_pixels(pixel).await)
    }

    async fn rows(&self, pixel: u8) -> crate::Result<Streaming<u64>> {
        Ok(Streaming::iter([sum_pixels(pixel).await]))
    }
}

/// A stack overflow would abort the process. The worker threads of tokio have a stack of 2 MiB.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_handler_with_a_future_of_400_kib_does_not_overflow_the_stack() {
    let sum =
        |bytes: bytes::Bytes| async move { Ok(sum_pixels(bytes[0]).await.to_le_bytes().to_vec().into()) };
    let server = Server::builder().service(ImagesServer::new(ImageHandler)).register("sum", sum);
    let server = server.bind("127.0.0.1:0").await.expect("a free port");
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let calls = tokio::spawn(async move {
        let channel = Channel::connect(address).await.unwrap();
        let images = ImagesClient::new(channel.clone());
        assert_eq!(images.brightness(1).await.unwrap(), 400 << 10);
        assert_eq!(images.rows(1).await.unwrap().next().await.unwrap().unwrap(), 400 << 10);
        assert_eq!(channel.call("sum", vec![1]).await.unwrap(), (400_u64 << 10).to_le_bytes().to_vec());
    });
    calls.await.unwrap();
}

/// Blocks its thread until the mutex is free.
#[rpc_trait(crate = crate)]
trait Archive {
    #[rpc(blocking)]
    fn compress(&self) -> crate::Result<()>;
}

struct ArchiveHandler(Arc<Mutex<()>>);

impl Archive for ArchiveHandler {
    fn compress(&self) -> crate::Result<()> {
        drop(self.0.lock().unwrap());
        Ok(())
    }
}

/// Tokio resolves names and reads files on the same threads.
#[test]
fn blocking_methods_do_not_occupy_all_threads_for_blocking_work() {
    const CALLS: usize = 600;
    let lock = Arc::new(Mutex::new(()));
    let runtime = Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
    let locked = lock.lock().unwrap();
    let archive = ArchiveServer::new(ArchiveHandler(Arc::clone(&lock)));
    let server = Server::builder().service(archive).register("ping", |bytes| async move { Ok(bytes) });
    let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
    let (address, load) = (server.local_addr(), server.load());
    runtime.spawn(server.serve());
    let channel = runtime.block_on(Channel::connect(address)).unwrap();
    let calls: Vec<_> = (0..CALLS)
        .map(|_| {
            let archive = ArchiveClient::new(channel.clone());
            runtime.spawn(async move { archive.compress().await })
        })
        .collect();
    runtime.block_on(async {
        while load.running() < CALLS {
            channel.call("ping", "").await.unwrap();
        }
        let other_work = tokio::task::spawn_blocking(|| ());
        tokio::time::timeout(TEST_TIMEOUT, other_work).await.expect("a thread is free").unwrap();
    });
    drop(locked);
    runtime.block_on(async {
        for call in calls {
            call.await.unwrap().unwrap();
        }
    });
}

/// Its encoded form depends on the value, so that bincode would decode another value.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize, thiserror::Error)]
#[error("{accounts:?}")]
struct Transfer {
    #[serde(default, skip_serializing_if = "Option::is_none")]
    note: Option<u8>,
    accounts: Vec<u8>,
}

#[rpc_trait(crate = crate)]
trait Transfers {
    async fn send(&self, transfer: Transfer) -> crate::Result<()>;
    async fn last(&self) -> crate::Result<Transfer>;
    async fn fail(&self) -> Result<(), Transfer>;
    async fn list(&self) -> crate::Result<Streaming<Transfer>>;
    async fn send_all(&self, transfers: Streaming<Transfer>) -> crate::Result<usize>;
}

struct TransferHandler;

fn transfer() -> Transfer {
    Transfer { note: None, accounts: vec![1, 7] }
}

impl Transfers for TransferHandler {
    async fn send(&self, received: Transfer) -> crate::Result<()> {
        assert_eq!(received, transfer());
        Ok(())
    }

    async fn last(&self) -> crate::Result<Transfer> {
        Ok(transfer())
    }

    async fn fail(&self) -> Result<(), Transfer> {
        Err(transfer())
    }

    async fn list(&self) -> crate::Result<Streaming<Transfer>> {
        Ok(Streaming::iter([transfer()]))
    }

    async fn send_all(&self, mut transfers: Streaming<Transfer>) -> crate::Result<usize> {
        let mut received = 0;
        while let Some(transfer) = transfers.next().await {
            assert_eq!(transfer?, self::transfer());
            received += 1;
        }
        Ok(received)
    }
}

#[tokio::test]
async fn a_value_that_bincode_would_change_arrives_unchanged() {
    let server = Server::builder().service(TransfersServer::new(TransferHandler));
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let transfers = TransfersClient::connect(address).await.unwrap();
    transfers.send(transfer()).await.unwrap();
    assert_eq!(transfers.last().await.unwrap(), transfer());
    assert!(matches!(transfers.fail().await, Err(CallError::App(error)) if error == transfer()));
    assert_eq!(transfers.list().await.unwrap().next().await.unwrap().unwrap(), transfer());
    assert_eq!(transfers.send_all(Streaming::iter([transfer()])).await.unwrap(), 1);
}

/// A service with the name of another one, and other types.
#[cfg(feature = "tower")]
#[rpc_trait(crate = crate, name = "Archive")]
trait OtherArchive {
    async fn compress(&self, level: u8) -> crate::Result<()>;
}

#[cfg(feature = "tower")]
#[tokio::test]
async fn does_not_describe_methods_to_a_client_that_a_layer_rejects() {
    let reject = |_: &mut crate::server::layers::ServerRequest| {
        Err(Status::new(Reason::Unauthenticated, Executed::No, "no token"))
    };
    let archive = ArchiveServer::new(ArchiveHandler(Arc::default()));
    let server = Server::builder().service(archive).layer(crate::layer::AuthorizeLayer::new(reject));
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());
    let error = OtherArchiveClient::new(channel.clone()).compress(1).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::Unauthenticated), "{error}");
    let error = channel.call("unknown", "").await.unwrap_err();
    assert!(!error.to_string().contains("Archive"), "{error}");
}

#[tokio::test]
async fn a_misspelled_argument_of_an_untyped_call_is_not_taken_for_another_one() {
    #[rpc_trait(crate = crate)]
    trait Orders {
        async fn delete(&self, _id: u8, force: Option<bool>) -> Result<Option<bool>, ()> {
            Ok(force)
        }
    }
    impl Orders for () {}
    let server =
        Server::builder().service(OrdersServer::new(())).bind("127.0.0.1:0").await.expect("a free port");
    let address = server.local_addr();
    tokio::spawn(server.serve());
    let channel = Channel::connect(address).await.unwrap();
    let json = |text: &str| [crate::Codec::JSON_PREFIX, text.as_bytes()].concat();
    assert_eq!(channel.call("Orders/delete", json(r#"{"force":true,"_id":1}"#)).await.unwrap(), json("true"));
    let error = channel.call("Orders/delete", json(r#"{"_id":1,"dry_run":true}"#)).await.unwrap_err();
    assert!(error.to_string().contains("unknown argument `dry_run`"), "{error}");
}
