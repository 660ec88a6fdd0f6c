//! The memory that a running call needs for the layers of its server.

use std::{future::pending, sync::Arc, time::Duration};

use rpcnet::{ServerBuilder, layer::AuthorizeLayer, prelude::*};
use tokio::sync::Semaphore;
use uuid::Uuid;

use crate::{ALLOCATOR, in_own_process};

const CALLS: u32 = 1000;

#[rpc_trait]
trait Holder {
    async fn hold(&self) -> rpcnet::Result<()>;

    async fn hold_keyed(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

/// Adds a permit for each call, and never responds.
struct Handler(Arc<Semaphore>);

impl Holder for Handler {
    async fn hold(&self) -> rpcnet::Result<()> {
        self.0.add_permits(1);
        pending().await
    }

    async fn hold_keyed(&self, _: Uuid) -> rpcnet::Result<()> {
        self.hold().await
    }
}

#[test]
fn layers_need_no_more_memory_than_request_bytes_max_counts_for_them() {
    in_own_process(check_layers);
}

fn check_layers() {
    let accept = || AuthorizeLayer::new(|_| Ok(()));

    for is_keyed in [false, true] {
        let without_layers = bytes_per_call(Server::builder(), is_keyed);
        let servers = [
            ("one layer", 1, Server::builder().layer(accept())),
            ("two layers", 2, Server::builder().layer(accept()).layer(accept())),
            ("layer_once", 1, Server::builder().layer_once(accept())),
        ];

        for (name, layers, server) in servers {
            let needed = bytes_per_call(server, is_keyed) - without_layers;
            let counted = (3 << 10) + 512 * layers;
            assert!(needed <= counted, "{name}, keyed: {is_keyed}: needs {needed} bytes, counts {counted}");
        }
    }
}

/// Returns the memory of a running call in its client and its server.
///
/// With its own runtime, so that no timer of an earlier measurement frees memory.
#[tokio::main(flavor = "current_thread")]
async fn bytes_per_call(server: ServerBuilder, is_keyed: bool) -> usize {
    let started = Arc::new(Semaphore::new(0));
    let server = server.service(HolderServer::new(Handler(Arc::clone(&started))));
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let addr = server.local_addr();
    tokio::spawn(server.serve());
    let client = HolderClient::connect(addr).await.unwrap();
    let client = client.with(CallOptions::new().timeout(Duration::from_secs(3600)));
    let before = ALLOCATOR.current_usage();

    for _ in 0..CALLS {
        let client = client.clone();
        tokio::spawn(async move {
            if is_keyed { client.hold_keyed(Uuid::new_v4()).await } else { client.hold().await }
        });
    }
    started.acquire_many(CALLS).await.unwrap().forget();
    (ALLOCATOR.current_usage() - before) / CALLS as usize
}
