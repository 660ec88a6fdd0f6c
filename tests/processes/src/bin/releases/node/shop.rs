//! The service of the workers, and the file in which they record each execution of a payment.

use std::{
    fs::{self, File},
    io::Write,
    path::Path,
    time::Duration,
};

use rpcnet::{Result, prelude::*};
use serde::{Deserialize, Serialize};

const LEDGER_FILE: &str = "ledger";

/// The time that a handler waits, so that calls are running when a worker stops.
const DATABASE_LATENCY: Duration = Duration::from_millis(5);

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub(super) struct Order {
    pub(super) customer: String,
    pub(super) prices: Vec<u64>,
    pub(super) coupon: Option<String>,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
pub(super) enum OrderError {
    Shipped { customer: String },
}

#[rpc_trait]
pub(super) trait Shop {
    #[rpc(read)]
    async fn total(&self, order: Order) -> Result<u64>;
    async fn cancel(&self, order: Order) -> std::result::Result<(), OrderError>;
    /// Returns a new receipt for each execution, and the order.
    async fn pay(&self, request_id: Uuid, order: Order) -> Result<(Uuid, Order)>;
    async fn prices(&self, order: Order) -> Result<Streaming<u64>>;
    async fn sum(&self, prices: Streaming<u64>) -> Result<u64>;
    async fn double(&self, prices: Streaming<u64>) -> Result<Streaming<u64>>;
}

pub(super) struct ShopService {
    ledger: File,
}

impl ShopService {
    pub(super) fn open(folder: &Path) -> Result<Self> {
        Ok(Self { ledger: File::options().create(true).append(true).open(folder.join(LEDGER_FILE))? })
    }
}

impl Shop for ShopService {
    async fn total(&self, order: Order) -> Result<u64> {
        Ok(order.prices.iter().sum())
    }

    async fn cancel(&self, order: Order) -> std::result::Result<(), OrderError> {
        tokio::time::sleep(DATABASE_LATENCY).await;
        Err(OrderError::Shipped { customer: order.customer })
    }

    async fn pay(&self, request_id: Uuid, order: Order) -> Result<(Uuid, Order)> {
        let receipt = Uuid::new_v4();
        // One write, because all workers append to the file.
        (&self.ledger).write_all(&[request_id.into_bytes(), receipt.into_bytes()].concat())?;

        tokio::time::sleep(DATABASE_LATENCY).await;
        Ok((receipt, order))
    }

    async fn prices(&self, order: Order) -> Result<Streaming<u64>> {
        Ok(Streaming::iter(order.prices))
    }

    async fn sum(&self, prices: Streaming<u64>) -> Result<u64> {
        Ok(collect(prices).await?.iter().sum())
    }

    async fn double(&self, prices: Streaming<u64>) -> Result<Streaming<u64>> {
        Ok(prices.try_map(|price| Ok(2 * price)))
    }
}

pub(super) async fn collect(mut stream: Streaming<u64>) -> Result<Vec<u64>> {
    let mut items = Vec::new();
    while let Some(item) = stream.next().await {
        items.push(item?);
    }
    Ok(items)
}

/// One execution of `Shop::pay`.
pub(crate) struct Payment {
    pub(crate) request_id: Uuid,
    pub(super) receipt: Uuid,
}

pub(crate) fn read_ledger(folder: &Path) -> Result<Vec<Payment>> {
    let bytes = fs::read(folder.join(LEDGER_FILE))?;
    let parse = |entry: &[u8]| {
        Ok(Payment { request_id: Uuid::from_slice(&entry[..16])?, receipt: Uuid::from_slice(&entry[16..])? })
    };
    bytes.chunks_exact(32).map(parse).collect()
}
