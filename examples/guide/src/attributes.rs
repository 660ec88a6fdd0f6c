//! The arguments of `#[rpc(…)]`.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use rpcnet::{InProcessChannel, Service};
use rpcnet_app::prelude::*;
use tokio::sync::Notify;

// ANCHOR: trait
#[rpc_trait]
trait Inventory {
    /// Changes nothing, so a call can be retried.
    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u32>;

    /// Has the same effect if it runs twice, so a call can be retried.
    #[rpc(idempotent)]
    async fn set(&self, count: u32) -> rpcnet::Result<()>;

    /// Must not run twice. The client generates a request id for each call.
    #[rpc(keyed)]
    async fn add(&self, count: u32) -> rpcnet::Result<u32>;

    /// Must not run twice. Your code chooses the request id, and can retry with it later.
    async fn reserve(&self, request_id: Uuid, count: u32) -> rpcnet::Result<u32>;

    /// Fails if it takes longer than 250 ms.
    #[rpc(read, timeout = "250ms")]
    async fn audit(&self) -> rpcnet::Result<u32>;

    /// Has another name on the wire.
    #[rpc(rename = "sort.v2")]
    async fn sort(&self) -> rpcnet::Result<()>;

    /// Computes for a long time, and therefore runs on a thread for blocking work.
    #[rpc(read, blocking)]
    fn checksum(&self, data: Bytes) -> rpcnet::Result<u64>;

    /// Can be retried, and still runs to its end if the client cancels the call.
    #[rpc(idempotent, no_cancel)]
    async fn compact(&self, ctx: Context) -> rpcnet::Result<()>;
}
// ANCHOR_END: trait

#[derive(Default, Clone)]
struct InventoryService {
    count: Arc<AtomicU32>,
    compacted: Arc<Notify>,
}

impl Inventory for InventoryService {
    async fn count(&self) -> rpcnet::Result<u32> {
        Ok(self.count.load(Ordering::SeqCst))
    }

    async fn set(&self, count: u32) -> rpcnet::Result<()> {
        self.count.store(count, Ordering::SeqCst);
        Ok(())
    }

    async fn add(&self, count: u32) -> rpcnet::Result<u32> {
        Ok(self.count.fetch_add(count, Ordering::SeqCst) + count)
    }

    async fn reserve(&self, _request_id: Uuid, count: u32) -> rpcnet::Result<u32> {
        Ok(self.count.fetch_sub(count, Ordering::SeqCst) - count)
    }

    async fn audit(&self) -> rpcnet::Result<u32> {
        std::future::pending().await
    }

    async fn sort(&self) -> rpcnet::Result<()> {
        Ok(())
    }

    fn checksum(&self, data: Bytes) -> rpcnet::Result<u64> {
        Ok(data.iter().map(|byte| u64::from(*byte)).sum())
    }

    async fn compact(&self, ctx: Context) -> rpcnet::Result<()> {
        ctx.cancelled().await; // without `no_cancel`, the server would drop the handler here
        self.compacted.notify_one();
        Ok(())
    }
}

#[test]
fn the_descriptor_contains_the_idempotency() {
    let inventory = InventoryServer::new(InventoryService::default());
    let is_idempotent = |name| {
        let methods = inventory.descriptor().methods;
        methods.iter().find(|method| method.name == name).unwrap().idempotency.is_idempotent()
    };
    assert!(is_idempotent("count") && is_idempotent("set"));
    assert!(!is_idempotent("add") && !is_idempotent("reserve") && !is_idempotent("sort.v2"));
}

#[tokio::test]
async fn a_retry_gets_the_response_of_the_first_call() -> rpcnet::Result<()> {
    let inventory = InventoryClient::in_process(InventoryService::default());
    assert_eq!(inventory.add(10).await?, 10);
    assert_eq!(inventory.add(10).await?, 20); // a new call with a new id

    let request_id = Uuid::new_v4();
    assert_eq!(inventory.reserve(request_id, 5).await?, 15);
    assert_eq!(inventory.reserve(request_id, 5).await?, 15); // a retry: does not run again
    assert_eq!(inventory.count().await?, 15);

    let error = inventory.reserve(request_id, 6).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::RequestIdReused));
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn the_timeout_of_the_call_overrides_that_of_the_method() {
    let inventory = InventoryClient::in_process(InventoryService::default());
    let start = tokio::time::Instant::now();
    assert_eq!(inventory.audit().await.unwrap_err().reason(), Some(Reason::DeadlineExceeded));
    assert_eq!(start.elapsed().as_millis() / 10, 25);

    let with_timeout = inventory.with(CallOptions::new().timeout(Duration::from_secs(60)));
    assert_eq!(with_timeout.audit().await.unwrap_err().reason(), Some(Reason::DeadlineExceeded));
    assert_eq!(start.elapsed().as_secs(), 60);
}

#[tokio::test]
async fn renamed_and_blocking_methods_can_be_called() -> rpcnet::Result<()> {
    let inventory = InventoryClient::in_process(InventoryService::default());
    inventory.set(3).await?;
    inventory.sort().await?;
    assert_eq!(inventory.checksum(Bytes::from_static(&[1, 2])).await?, 3);
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn a_no_cancel_method_continues_after_the_call_is_dropped() {
    let service = InventoryService::default();
    let inventory = InventoryClient::in_process(service.clone());
    let call = tokio::time::timeout(Duration::from_secs(1), inventory.compact()).await;
    assert!(call.is_err());
    service.compacted.notified().await;
}

mod v1 {
    use rpcnet::prelude::*;

    #[rpc_trait]
    pub(crate) trait Directory {
        #[rpc(read)]
        async fn find(&self, name: String) -> rpcnet::Result<u32>;
    }
}

mod v2 {
    use rpcnet::prelude::*;

    #[rpc_trait]
    pub(crate) trait Directory {
        /// Its name was `find`.
        #[rpc(read, alias = "find")]
        async fn look_up(&self, name: String) -> rpcnet::Result<u32>;
    }
}

struct DirectoryService;

impl v1::Directory for DirectoryService {
    async fn find(&self, name: String) -> rpcnet::Result<u32> {
        Ok(name.bytes().map(u32::from).sum())
    }
}

impl v2::Directory for DirectoryService {
    async fn look_up(&self, name: String) -> rpcnet::Result<u32> {
        v1::Directory::find(self, name).await
    }
}

#[tokio::test]
async fn new_servers_accept_old_clients() -> Result<(), Box<dyn std::error::Error>> {
    let old_server = InProcessChannel::new(v1::DirectoryServer::new(DirectoryService))?;
    let new_server = InProcessChannel::new(v2::DirectoryServer::new(DirectoryService))?;

    // A new server accepts clients of both versions.
    assert_eq!(v1::DirectoryClient::new(new_server.clone()).find("ann".into()).await?, 317);
    assert_eq!(v2::DirectoryClient::new(new_server).look_up("ann".into()).await?, 317);

    // An old server rejects new clients.
    let error = v2::DirectoryClient::new(old_server).look_up("ann".into()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UnknownMethod), Executed::No));
    Ok(())
}
