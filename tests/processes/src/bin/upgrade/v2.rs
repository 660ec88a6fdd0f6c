//! The new version of the service of `upgrade`.
//!
//! It has an optional field, a renamed field, a reordered enum, and a new method. It lacks an argument that no client sets. Its workers turn on
//! compression.

mod node;

use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use serde::{Deserialize, Serialize};

#[derive(Debug, Clone, Serialize, Deserialize)]
struct Order {
    count: u64,
    discount: Option<u64>,
    #[serde(alias = "price")]
    unit_price: u64,
    shipping: Shipping,
}

#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
enum Shipping {
    Pickup { store: u64 },
    Standard,
    Express,
}

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
struct Receipt {
    count: u64,
    total: u64,
    shipping: Shipping,
}

#[rpc_trait]
trait Orders {
    #[rpc(read, hedge)]
    async fn quote(&self, order: Order) -> rpcnet::Result<Receipt>;

    async fn place(&self, request_id: Uuid, order: Order) -> rpcnet::Result<Receipt>;

    async fn import(&self, orders: Streaming<Order>) -> rpcnet::Result<Streaming<Receipt>>;

    #[rpc(read)]
    async fn terms(&self, text: String) -> rpcnet::Result<String>;

    #[rpc(read)]
    async fn total(&self, order: Order) -> rpcnet::Result<u64>;
}

struct Shop;

impl Orders for Shop {
    async fn quote(&self, order: Order) -> rpcnet::Result<Receipt> {
        Ok(receipt(&order))
    }

    async fn place(&self, _request_id: Uuid, order: Order) -> rpcnet::Result<Receipt> {
        Ok(receipt(&order))
    }

    async fn import(&self, orders: Streaming<Order>) -> rpcnet::Result<Streaming<Receipt>> {
        Ok(orders.try_map(|order| Ok(receipt(&order))))
    }

    async fn terms(&self, text: String) -> rpcnet::Result<String> {
        Ok(text)
    }

    async fn total(&self, order: Order) -> rpcnet::Result<u64> {
        Ok(receipt(&order).total)
    }
}

fn receipt(order: &Order) -> Receipt {
    Receipt {
        count: order.count,
        total: order.count * order.unit_price - order.discount.unwrap_or(0),
        shipping: order.shipping,
    }
}

async fn make_calls(client: ResilientClient, number: u64) {
    let shipping =
        [Shipping::Standard, Shipping::Express, Shipping::Pickup { store: number }][number as usize % 3];
    let order =
        Order { count: number % 7 + 1, discount: Some(number % 100), unit_price: number + 100, shipping };
    let (orders, expected) = (OrdersClient::new(client), receipt(&order));
    node::record(orders.quote(order.clone()).await, &expected);
    node::record(orders.place(Uuid::new_v4(), order.clone()).await, &expected);
    node::record(orders.total(order.clone()).await, &expected.total);
    let terms = format!("clause {number}; ").repeat(200);
    node::record(orders.terms(terms.clone()).await, &terms);

    let items = node::stream_items(number);
    let receipts = orders.import(Streaming::iter(vec![order; items])).await;
    node::record(node::collect(receipts).await, &vec![expected; items]);
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> rpcnet::Result<()> {
    node::run(OrdersServer::new(Shop), true, make_calls).await
}
