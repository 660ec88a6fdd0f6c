//! The code of the book on HTTP that needs no `App`.

use std::{error::Error, time::Duration};

use rpcnet::{HttpStatus, prelude::*, schema::Schema};
use rpcnet_cluster::{ClusterMembership, LoadBalancing, ResilientClient, WorkerRegistry};
use rpcnet_http::HttpServer;
use serde::{Deserialize, Serialize};

use crate::test_server::{ANY_PORT, TestServer, request};

#[rpc_trait]
trait Compute {
    #[rpc(read)]
    async fn square(&self, n: u32) -> rpcnet::Result<u64>;
}

struct ComputeService;

impl Compute for ComputeService {
    async fn square(&self, n: u32) -> rpcnet::Result<u64> {
        Ok(u64::from(n).pow(2))
    }
}

#[derive(Serialize, Deserialize)]
enum OrderError {
    NotFound { id: u64 },
    AlreadyShipped,
}

// ANCHOR: status
impl HttpStatus for OrderError {
    fn http_status(&self) -> u16 {
        match self {
            Self::NotFound { .. } => 404,
            Self::AlreadyShipped => 409,
        }
    }
}
// ANCHOR_END: status

#[rpc_trait]
trait Orders {
    async fn cancel(&self, id: u64) -> Result<(), OrderError>;
}

struct OrdersService;

impl Orders for OrdersService {
    async fn cancel(&self, id: u64) -> Result<(), OrderError> {
        Err(if id == 1 { OrderError::AlreadyShipped } else { OrderError::NotFound { id } })
    }
}

#[tokio::test]
async fn a_typed_error_has_the_body_that_the_book_shows() {
    let server = Server::builder().service(OrdersServer::new(OrdersService));
    let http = &TestServer::start_with(HttpServer::builder(), server).await.http;

    let response =
        request(http, "POST /api/Orders/cancel", &["Content-Type: application/json"], b"[7]").await;
    let page = include_str!("../../../book/src/service/http.md");
    assert!(page.lines().any(|line| line == response.assert(404, "").body), "{response:?}");
}

#[tokio::test]
async fn a_gateway_forwards_the_calls_of_a_client_with_a_token() -> Result<(), Box<dyn Error>> {
    let (http_address, rpc_address, shop_token, prometheus_token) = (ANY_PORT, ANY_PORT, "a", "b");
    // ANCHOR: server
    use rpcnet_http::HttpExt;

    let server = Server::builder()
        .service(ComputeServer::new(ComputeService))
        .http(http_address) // for example "127.0.0.1:9090"
        .bind(rpc_address)
        .await?;
    // ANCHOR_END: server
    let worker =
        ClusterMembership::builder().tag("role", "worker").advertise(server.local_addr()).join().await?;
    let seed = worker.local_addr();
    tokio::spawn(server.serve());

    // ANCHOR: gateway
    let http = HttpServer::builder()
        .bearer_tokens([("shop", shop_token)])?
        .monitoring_token(prometheus_token)?
        .forwarded_services(Schema::of::<ComputeClient>())
        .bind(http_address)
        .await?;
    let node = ClusterMembership::builder().seeds([seed]).http(&http).join().await?;
    let registry = WorkerRegistry::new(&node, LoadBalancing::default());
    http.set_client(&ResilientClient::new(registry).select("role=worker")?);
    // ANCHOR_END: gateway
    node.joined().await;
    let headers = ["Authorization: Bearer a", "Content-Type: application/json"];
    assert_eq!(request(&http, "POST /api/Compute/square", &headers, br#"{"n":3}"#).await.body, "9");
    http.shutdown(Duration::from_secs(10)).await;
    Ok(())
}
