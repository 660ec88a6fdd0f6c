//! A handler that blocks its thread delays only its own request.

use std::{sync::mpsc, time::Duration};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::prelude::*;
use rpcnet_http::HttpServer;
use tokio::{
    runtime::Builder,
    sync::mpsc::{UnboundedSender, unbounded_channel},
};

use crate::{
    clients::{Client, JSON, Version, read, request},
    test_server::TestServer,
};

/// Long enough for any machine. A test only waits this long if it fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(30);

#[rpc_trait]
trait Cache {
    /// After a miss, blocks its thread until the test releases it.
    #[rpc(timeout = "600s")]
    async fn get(&self, is_miss: bool) -> rpcnet::Result<()>;
}

struct CacheService {
    blocked: UnboundedSender<()>,
    released: Mutex<mpsc::Receiver<()>>,
}

impl Cache for CacheService {
    async fn get(&self, is_miss: bool) -> rpcnet::Result<()> {
        if is_miss {
            self.blocked.send(()).unwrap();
            self.released.lock().recv_timeout(TEST_TIMEOUT).unwrap();
        }
        Ok(())
    }
}

#[test]
fn other_requests_and_the_deadline_do_not_wait_for_a_blocked_handler() {
    let runtime = Builder::new_multi_thread().worker_threads(4).enable_all().build().unwrap();
    let (blocked_sender, mut blocked) = unbounded_channel();
    let (release, released) = mpsc::channel();

    let service = CacheServer::new(CacheService { blocked: blocked_sender, released: Mutex::new(released) });
    let server = Server::builder().service(service);
    let server = runtime.block_on(TestServer::start_with(HttpServer::builder(), server));
    let get = |headers: &[&str], json| request("POST /api/Cache/get", &[headers, &[JSON]].concat(), json);

    Builder::new_current_thread().enable_all().build().unwrap().block_on(async {
        let mut client = Client::connect(&server.http, Version::Http2).await;
        let miss = client.start(get(&[], "[true]")).await;
        blocked.recv().await.unwrap();

        let mut hits = Vec::new();
        for _ in 0..60 {
            hits.push(client.start(get(&[], "[false]")).await);
        }
        assert!(join_all(hits).await.into_iter().all(|hit| hit.unwrap().status() == 200));

        release.send(()).unwrap();
        read(miss.await.unwrap()).await.assert(200, "null");

        let mut client = Client::connect(&server.http, Version::Http1).await;
        client.send(get(&["Rpcnet-Timeout-Ms: 100"], "[true]")).await.assert(504, "DeadlineExceeded");
        release.send(()).unwrap();
    });
}
