//! Calls with HTTP and JSON to a worker and to a gateway.

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};

use crate::jobs::deployed_settings as settings;

// ANCHOR: trait
#[derive(Serialize, Deserialize)]
struct Order {
    item: String,
    note: Option<String>,
}

#[derive(Serialize, Deserialize)]
enum PlaceError {
    SoldOut,
}

#[rpc_trait]
trait Orders {
    /// Returns the price in cents.
    #[rpc(read)]
    async fn price(&self, item: String) -> rpcnet::Result<u32>;

    /// Returns the number of the order.
    async fn place(&self, request_id: Uuid, order: Order) -> Result<u32, PlaceError>;

    /// Streams the numbers of the open orders.
    #[rpc(read)]
    async fn open(&self) -> rpcnet::Result<Streaming<u32>>;
}
// ANCHOR_END: trait

struct Shop;

impl Orders for Shop {
    async fn price(&self, _item: String) -> rpcnet::Result<u32> {
        Ok(4_900)
    }

    async fn place(&self, _request_id: Uuid, order: Order) -> Result<u32, PlaceError> {
        if order.item == "lamp" { Ok(1) } else { Err(PlaceError::SoldOut) }
    }

    async fn open(&self) -> rpcnet::Result<Streaming<u32>> {
        let (sender, numbers) = Streaming::channel(1);
        sender.send(1).await?;
        sender.finish();
        Ok(numbers)
    }
}

/// Starts a worker that accepts the token `secret`, and returns its HTTP address.
async fn start_worker_with_token() -> rpcnet::Result<String> {
    let (settings, token) = (settings(), "secret".to_owned());

    // ANCHOR: tokens
    let app = settings // `App::from_env()?`
        .with_http(move |http| http.bearer_tokens([("website", token.as_str())]))
        .bind()
        .await?
        .service(OrdersServer::new(Shop))
        .allow("*", ["website", "spiffe://prod/clients/*", "spiffe://prod/workers/*"]);
    // ANCHOR_END: tokens

    let address = app.http().local_addr().to_string();
    tokio::spawn(app.run_until(std::future::pending()));
    Ok(address)
}

// ANCHOR: gateway
async fn join_as_gateway(settings: AppBuilder, token: String) -> rpcnet::Result<App> {
    let settings = settings.with_http(move |http| {
        let http = http.bearer_tokens([("website", token.as_str())])?;
        Ok(http.forwarded_services(Schema::of::<OrdersClient>()))
    });
    Ok(settings.join().await?.allow("Orders/*", ["website"])) // then call `run`
}
// ANCHOR_END: gateway

/// Returns the response to a call of `price`. Repeats the call while the workers start.
async fn get_price(address: &str, token: &str) -> rpcnet::Result<String> {
    let body = r#"{"item":"lamp"}"#;
    let request = format!(
        "POST /api/Orders/price HTTP/1.0\r\nHost: localhost\r\nAuthorization: Bearer {token}\r\n\
         Content-Type: application/json\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );

    for _ in 0..600 {
        let mut stream = TcpStream::connect(address).await?;
        stream.write_all(request.as_bytes()).await?;

        let mut response = String::new();
        stream.read_to_string(&mut response).await?;
        if !response.starts_with("HTTP/1.0 503") {
            return Ok(response);
        }
        tokio::time::sleep(std::time::Duration::from_millis(100)).await;
    }
    Err(AppError::msg("no worker has started"))
}

async fn assert_requires_the_token(address: &str) -> rpcnet::Result<()> {
    let response = get_price(address, "secret").await?;
    assert!(response.ends_with("4900"), "{response}");

    let response = get_price(address, "wrong").await?;
    assert!(response.starts_with("HTTP/1.0 401"), "{response}");
    Ok(())
}

#[tokio::test]
async fn a_worker_accepts_only_its_token() -> rpcnet::Result<()> {
    assert_requires_the_token(&start_worker_with_token().await?).await
}

#[tokio::test]
async fn a_gateway_forwards_calls_with_its_token() -> rpcnet::Result<()> {
    let worker = settings().bind().await?;
    let seeds =
        [("RPCNET_CLUSTER", "rpcnet".to_owned()), ("RPCNET_SEEDS", worker.node().local_addr().to_string())];
    tokio::spawn(worker.service(OrdersServer::new(Shop)).run_until(std::future::pending()));

    let gateway = join_as_gateway(App::from_vars(seeds)?, "secret".to_owned()).await?;
    let address = gateway.http().local_addr().to_string();
    tokio::spawn(gateway.run_until(std::future::pending()));

    assert_requires_the_token(&address).await
}
