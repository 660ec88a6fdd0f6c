//! Keyed calls during the shutdown of the server.

use std::time::Duration;

use rpcnet::Server;
use rpcnet_http::HttpServer;

use crate::test_server::{TestServer, call};

#[tokio::test]
async fn a_draining_server_returns_the_recorded_result_of_a_key_and_rejects_new_keys() {
    let server = Server::builder().replay_during_shutdown(true);
    let TestServer { http, handle, barrier, .. } =
        &TestServer::start_with(HttpServer::builder(), server).await;
    let receipt = call(http, "pay", &["Idempotency-Key: order-7"], "[3]").await.assert(200, "").json();

    let retry_during_drain = async {
        barrier.wait().await;
        tokio::join!(biased; handle.drain(Duration::MAX), async {
            let retried = call(http, "pay", &["Idempotency-Key: order-7"], "[3]").await;
            assert_eq!(retried.assert(200, "").json(), receipt);

            call(http, "pay", &["Idempotency-Key: order-8"], "[3]").await.assert(503, "rpcnet-executed: no");
            barrier.wait().await;
        });
    };
    tokio::join!(
        async { call(http, "export", &[], "").await.assert(200, "null").status },
        retry_during_drain
    );
}
