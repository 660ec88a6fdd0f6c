//! The service `Payments`, in one version for each store. Neither version recognizes a repeated order itself.

use std::{
    fs::File,
    io::Write,
    sync::atomic::{AtomicU32, Ordering::Relaxed},
    time::Duration,
};

use rpcnet::prelude::*;
use rpcnet_postgres::{
    PostgresStore,
    sqlx::{self, PgPool},
};

/// The service for records in memory.
#[rpc_trait]
pub trait Payments {
    /// Pays an order, and returns its receipt.
    async fn pay(&self, ctx: Context, request_id: Uuid, order: u32) -> rpcnet::Result<String>;
}

/// The same service for PostgreSQL, where a payment is committed with its record.
#[rpc_trait(name = "Payments")]
pub trait DurablePayments {
    /// Pays an order, and returns its receipt.
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, ctx: Context, request_id: Uuid, order: u32) -> rpcnet::Result<String>;
}

/// Writes a line `ORDER RECEIPT` for each payment to a file that all workers append to.
#[derive(Debug)]
pub struct FileLedger {
    /// The file, in append mode.
    pub file: File,
    /// The steps of this worker's payments.
    pub cashier: Cashier,
}

impl Payments for FileLedger {
    async fn pay(&self, _: Context, _: Uuid, order: u32) -> rpcnet::Result<String> {
        let payment = self.cashier.start().await;

        payment.reach(Step::BeforePayment).await;
        (&self.file).write_all(format!("{order} {}\n", payment.receipt).as_bytes())?;
        payment.reach(Step::AfterPayment).await;

        Ok(payment.receipt)
    }
}

/// Writes a row for each payment to the table `ledger`.
#[derive(Debug)]
pub struct PostgresLedger {
    /// The connections for payments.
    pub pool: PgPool,
    /// The store of the server.
    pub store: PostgresStore,
    /// The steps of this worker's payments.
    pub cashier: Cashier,
}

impl DurablePayments for PostgresLedger {
    async fn pay(&self, ctx: Context, _: Uuid, order: u32) -> rpcnet::Result<String> {
        let payment = self.cashier.start().await;

        let mut transaction = self.pool.begin().await?;
        let insert = sqlx::query("INSERT INTO ledger VALUES ($1, $2)").bind(i64::from(order));
        insert.bind(&payment.receipt).execute(&mut *transaction).await?;

        payment.reach(Step::BeforePayment).await;
        let result = self.store.commit(&ctx, transaction, Ok(payment.receipt.clone())).await?;
        payment.reach(Step::AfterPayment).await;

        result
    }
}

/// Numbers the payments of a worker, and stops some of them so that a kill hits running calls.
#[derive(Debug)]
pub struct Cashier {
    label: String,
    stall_after: Option<u32>,
    started: AtomicU32,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    BeforePayment,
    AfterPayment,
}

struct Payment {
    receipt: String,
    stalls_at: Option<Step>,
}

impl Cashier {
    /// After `stall_after` payments, each further one prints `stalled STEP` and never ends: in turn before and after it is made.
    pub fn new(label: String, stall_after: Option<u32>) -> Self {
        Self { label, stall_after, started: AtomicU32::new(0) }
    }

    async fn start(&self) -> Payment {
        // The work before the payment, so that the other workers also have running calls at the kill.
        tokio::time::sleep(Duration::from_millis(5)).await;

        let number = self.started.fetch_add(1, Relaxed);
        let step = if number.is_multiple_of(2) { Step::BeforePayment } else { Step::AfterPayment };
        let stalls_at = self.stall_after.is_some_and(|count| number >= count).then_some(step);

        Payment { receipt: format!("{}-{number}", self.label), stalls_at }
    }
}

impl Payment {
    async fn reach(&self, step: Step) {
        if self.stalls_at == Some(step) {
            println!("stalled {step:?}");
            std::future::pending::<()>().await;
        }
    }
}
