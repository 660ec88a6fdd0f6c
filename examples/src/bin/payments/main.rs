//! Payments with request ids (idempotency keys): retries, a client that gives up, a reused id, and a restart of the server.
//!
//! The program checks each result with an assertion. If `DATABASE_URL` is set, it uses PostgreSQL instead of memory.

mod postgres;

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use parking_lot::Mutex;
use rpcnet::DrainReport;
use rpcnet_app::{StartError, prelude::*};
use rpcnet_examples::log_only_errors;
use serde::{Deserialize, Serialize};
use tokio::{sync::oneshot, task::JoinHandle, time::sleep};

// ANCHOR: trait
#[rpc_trait]
trait Bank {
    /// Pays once per `request_id`. Can run again if the server has lost its record, because the ledger stores the id too.
    #[rpc(on_unknown = "rerun")]
    async fn pay(&self, request_id: Uuid, to: String, cents: u64) -> Result<Receipt, PaymentError>;

    /// Prints a cheque once per `request_id`. Cannot run again: nothing records what was printed.
    async fn print_cheque(&self, request_id: Uuid, to: String, cents: u64) -> Result<Receipt, PaymentError>;

    /// Returns the sum of all payments to a recipient.
    #[rpc(read)]
    async fn total_paid(&self, to: String) -> rpcnet::Result<u64>;
}
// ANCHOR_END: trait

/// The proof of a payment.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct Receipt {
    number: u64,
    cents: u64,
}

/// An error of the method. A retry gets the same one.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
enum PaymentError {
    #[error("{0} cents exceed the limit for one payment")]
    AmountTooLarge(u64),
}

/// The data that survives a restart of the server. In production, a database.
#[derive(Debug, Default)]
struct Ledger {
    paid: BTreeMap<String, u64>,
    receipts: BTreeMap<Uuid, Receipt>,
    /// The number of method executions.
    executions: u32,
}

#[derive(Clone, Default)]
struct BankService(Arc<Mutex<Ledger>>);

impl Bank for BankService {
    // ANCHOR: service
    async fn pay(&self, request_id: Uuid, to: String, cents: u64) -> Result<Receipt, PaymentError> {
        sleep(Duration::from_millis(100)).await; // the work before the payment
        let mut ledger = self.0.lock(); // in production, a database transaction
        ledger.executions += 1;
        if let Some(receipt) = ledger.receipts.get(&request_id) {
            return Ok(receipt.clone()); // already paid by an earlier execution
        }
        ledger.record_payment(request_id, to, cents)
    }
    // ANCHOR_END: service

    async fn print_cheque(&self, request_id: Uuid, to: String, cents: u64) -> Result<Receipt, PaymentError> {
        let mut ledger = self.0.lock();
        ledger.executions += 1;
        ledger.record_payment(request_id, to, cents)
    }

    async fn total_paid(&self, to: String) -> rpcnet::Result<u64> {
        Ok(self.0.lock().paid.get(&to).copied().unwrap_or_default())
    }
}

impl Ledger {
    /// Stores the request id and the payment in the same transaction.
    fn record_payment(&mut self, id: Uuid, to: String, cents: u64) -> Result<Receipt, PaymentError> {
        if cents > 1_000_000 {
            return Err(PaymentError::AmountTooLarge(cents));
        }
        *self.paid.entry(to).or_default() += cents;
        let receipt = Receipt { number: self.receipts.len() as u64 + 1, cents };
        self.receipts.insert(id, receipt.clone());
        Ok(receipt)
    }
}

// ANCHOR: client
/// A payment order. Store it with its id before the first attempt.
struct Payment {
    id: Uuid,
    to: &'static str,
    cents: u64,
}

/// Retries until the outcome is known, for at most four minutes.
async fn pay_with_retries(bank: &BankClient, order: &Payment) -> Result<Receipt, CallError<PaymentError>> {
    let mut pause = Duration::from_millis(50);
    loop {
        let error = match bank.pay(order.id, order.to.into(), order.cents).await {
            Ok(receipt) => return Ok(receipt),
            Err(error) => error,
        };
        let is_final = matches!(&error, CallError::App(_)) || error.reason() == Some(Reason::RequestIdReused);
        if is_final || pause > Duration::from_secs(60) {
            return Err(error);
        }
        println!("retrying with the same id: {error}");
        sleep(pause).await;
        pause *= 2;
    }
}
// ANCHOR_END: client

/// A running server.
struct RunningServer {
    addr: String,
    shutdown: oneshot::Sender<()>,
    task: JoinHandle<Result<DrainReport, StartError>>,
}

impl RunningServer {
    async fn start(service: &BankService, addr: &str) -> rpcnet::Result<Self> {
        let app = App::from_vars([("RPCNET_RPC_ADDRESS", addr)])?.bind().await?;
        let addr = app.server().expect("`bind` starts a server").local_addr().to_string();

        let app = app.service(BankServer::new(service.clone()));
        let (shutdown, shutdown_requested) = oneshot::channel();
        let task = tokio::spawn(app.run_until(async { _ = shutdown_requested.await }));
        Ok(Self { addr, shutdown, task })
    }

    /// Restarts the server at the same address. It loses its records.
    async fn restart(self, service: &BankService) -> rpcnet::Result<Self> {
        drop(self.shutdown);
        self.task.await??;
        Self::start(service, &self.addr).await
    }
}

#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    log_only_errors();
    match std::env::var("DATABASE_URL") {
        Ok(url) if !url.trim().is_empty() => postgres::run(url.trim()).await,
        _ => run_in_memory().await,
    }
}

async fn run_in_memory() -> rpcnet::Result<()> {
    let service = BankService::default();
    let server = RunningServer::start(&service, "127.0.0.1:0").await?;
    let bank = BankClient::connect(&server.addr).await?;
    let runs = || service.0.lock().executions;

    let order = Payment { id: Uuid::new_v4(), to: "alice", cents: 500 };
    let receipt = pay_with_retries(&bank, &order).await?;
    assert_eq!(pay_with_retries(&bank, &order).await?, receipt);
    assert_eq!((bank.total_paid("alice".into()).await?, runs()), (500, 1));
    println!("retry: same receipt, the method did not run again");

    let other = Payment { cents: 600, ..order };
    let error = pay_with_retries(&bank, &other).await.expect_err("the id belongs to another payment");
    assert_eq!(error.reason(), Some(Reason::RequestIdReused));
    println!("same request id with another amount: rejected");

    let order = Payment { id: Uuid::new_v4(), to: "bob", cents: 700 };
    let impatient = bank.with(CallOptions::new().timeout(Duration::from_millis(20)));
    let error =
        impatient.pay(order.id, order.to.into(), order.cents).await.expect_err("the method takes 100 ms");
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
    pay_with_retries(&bank, &order).await?;
    assert_eq!((bank.total_paid("bob".into()).await?, runs()), (700, 2));
    println!("retry after a timeout: the payment was made once");

    let cheque = Uuid::new_v4();
    bank.print_cheque(cheque, "carol".into(), 900).await?;
    let _server = server.restart(&service).await?;
    pay_with_retries(&bank, &order).await?;
    assert_eq!((bank.total_paid("bob".into()).await?, runs()), (700, 4));
    println!("retry after a restart: the method ran again, and found the payment in the ledger");

    match bank.print_cheque(cheque, "carol".into(), 900).await {
        Ok(receipt) => println!("printed: {receipt:?}"),
        Err(CallError::OutcomeUnknown(status)) => println!("check the printer: {status}"),
        Err(error) => println!("not printed: {error}"),
    }
    assert_eq!((bank.total_paid("carol".into()).await?, runs()), (900, 4));

    let ledger = service.0.lock();
    println!("summary: paid={} runs={}", ledger.paid.values().sum::<u64>(), ledger.executions);
    Ok(())
}
