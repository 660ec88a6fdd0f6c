//! Failed operations of a store that its health must count.

use std::net::SocketAddr;

use rpcnet::{
    Channel, Server,
    prelude::*,
    store::{
        Claim, ClaimResult, ClaimedRecord, RecordId, RecordStore, RequestOutcome, StoreError, StoreFuture,
    },
    transport::memory::MemoryNetwork,
};
use rpcnet_cluster::testkit::TestStore;

/// A store that cannot read what the transaction of a handler has committed.
#[derive(Debug, Clone)]
struct UnreadableCommits(TestStore);

impl RecordStore for UnreadableCommits {
    fn secret(&self) -> [u8; 16] {
        self.0.secret()
    }

    fn claim<'a>(&'a self, claim: &'a Claim) -> StoreFuture<'a, ClaimResult> {
        self.0.claim(claim)
    }

    fn finish<'a>(&'a self, id: RecordId, fence: u64, outcome: &'a RequestOutcome) -> StoreFuture<'a, ()> {
        self.0.finish(id, fence, outcome)
    }

    fn committed_outcome(&self, _: RecordId, _: u64) -> StoreFuture<'_, Option<RequestOutcome>> {
        Box::pin(async { Err(StoreError::unavailable(std::io::Error::other("out of memory"))) })
    }
}

#[rpc_trait]
trait Orders {
    async fn commit_without_report(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<()>;
}

impl Orders for UnreadableCommits {
    async fn commit_without_report(&self, ctx: Context, _: Uuid) -> rpcnet::Result<()> {
        ClaimedRecord::from_context(&ctx, self)?;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn counts_a_failed_read_of_a_commit() {
    let network = MemoryNetwork::new(1);
    let address = SocketAddr::from(([10, 0, 0, 1], 7000));
    let store = UnreadableCommits(TestStore::new("orders"));

    let server = Server::builder().store(store.clone()).transport(network.host(address.ip()));
    let server = server.service(OrdersServer::new(store)).bind(address).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());

    let channel = Channel::builder(address).transport(network.host(address.ip())).connect_lazy();
    OrdersClient::new(channel).commit_without_report(Uuid::from_u128(7)).await.unwrap();
    assert_eq!(handle.keyed_gauge().store_health().unwrap().failed_operations, 1);
}
