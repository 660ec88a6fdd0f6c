//! One method of a shop, served by axum and by RpcNet. Both have their default settings.

use std::net::SocketAddr;

use axum::{Json, Router, routing::post};
use rpcnet::prelude::*;
use rpcnet_http::{HttpExt, HttpServer};
use serde::{Deserialize, Serialize};
use tokio::net::TcpListener;

use crate::BoxError;

pub(crate) const PATH: &str = "/api/Orders/place";

const ANY_PORT: &str = "127.0.0.1:0";

#[derive(Debug, Serialize, Deserialize)]
struct Order {
    customer_id: u64,
    email: String,
    address: Address,
    shipping: Shipping,
    coupon: Option<String>,
    lines: Vec<Line>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Address {
    name: String,
    street: String,
    postcode: String,
    city: String,
    country: String,
}

#[derive(Debug, Serialize, Deserialize)]
enum Shipping {
    Standard,
    Express,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    sku: String,
    title: String,
    quantity: u32,
    price_cents: u64,
    weight_kg: f64,
}

#[derive(Debug, Serialize, Deserialize)]
struct Confirmation {
    total_cents: u64,
    order: Order,
}

/// The body of a request.
#[derive(Debug, Serialize, Deserialize)]
struct Arguments {
    order: Order,
}

fn confirm(order: Order) -> Confirmation {
    let total_cents = order.lines.iter().map(|line| u64::from(line.quantity) * line.price_cents).sum();
    Confirmation { total_cents, order }
}

/// Returns the JSON of an order with three lines.
pub(crate) fn request() -> Result<String, BoxError> {
    let line = |number: u32| Line {
        sku: format!("KB-2041-{number:03}"),
        title: "Mechanical keyboard, 87 keys".to_owned(),
        quantity: number,
        price_cents: 8990,
        weight_kg: 0.85,
    };
    let address = Address {
        name: "Ann Example".to_owned(),
        street: "12 Harbour Street".to_owned(),
        postcode: "EH6 6LX".to_owned(),
        city: "Edinburgh".to_owned(),
        country: "GB".to_owned(),
    };
    let order = Order {
        customer_id: 48_213_907,
        email: "ann@shop.example".to_owned(),
        address,
        shipping: Shipping::Express,
        coupon: None,
        lines: (1..=3).map(line).collect(),
    };
    Ok(serde_json::to_string(&Arguments { order })?)
}

pub(crate) async fn serve_axum() -> Result<SocketAddr, BoxError> {
    let place = async |Json(Arguments { order })| Json(confirm(order));
    let router = Router::new().route(PATH, post(place));

    let listener = TcpListener::bind(ANY_PORT).await?;
    let address = listener.local_addr()?;
    tokio::spawn(axum::serve(listener, router).into_future());
    Ok(address)
}

#[rpc_trait]
trait Orders {
    async fn place(&self, order: Order) -> rpcnet::Result<Confirmation>;
}

struct OrdersService;

impl Orders for OrdersService {
    async fn place(&self, order: Order) -> rpcnet::Result<Confirmation> {
        Ok(confirm(order))
    }
}

pub(crate) async fn serve_rpcnet() -> Result<SocketAddr, BoxError> {
    let http = HttpServer::bind(ANY_PORT).await?;
    let server =
        Server::builder().service(OrdersServer::new(OrdersService)).http(&http).bind(ANY_PORT).await?;

    let handle = server.handle();
    tokio::spawn(server.serve());
    while !handle.is_serving() {
        tokio::task::yield_now().await;
    }
    Ok(http.local_addr().to_string().parse()?)
}
