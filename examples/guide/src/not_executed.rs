//! A keyed method with an error that the server does not record.

use std::{
    sync::atomic::{AtomicBool, Ordering},
    time::{Duration, Instant, SystemTime},
};

use rpcnet_app::prelude::*;
use serde::{Deserialize, Serialize};

#[derive(Debug, PartialEq, Serialize, Deserialize, thiserror::Error)]
enum PaymentError {
    #[error("the database is not available: retry later")]
    Unavailable,
    #[error("the account has only {0} cents")]
    TooExpensive(u64),
}

#[rpc_trait]
trait Payments {
    async fn pay(&self, ctx: Context, request_id: Uuid, cents: u64) -> Result<(), PaymentError>;
}

/// A payment service that connects to its database at the second attempt.
#[derive(Default)]
struct PaymentService {
    is_available: AtomicBool,
}

struct Account {
    cents: u64,
}

impl PaymentService {
    async fn open_account(&self) -> Result<Account, PaymentError> {
        match self.is_available.swap(true, Ordering::Relaxed) {
            true => Ok(Account { cents: 500 }),
            false => Err(PaymentError::Unavailable),
        }
    }
}

impl Account {
    async fn withdraw(self, cents: u64) -> Result<(), PaymentError> {
        if cents <= self.cents { Ok(()) } else { Err(PaymentError::TooExpensive(self.cents)) }
    }
}

impl Payments for PaymentService {
    // ANCHOR: service
    async fn pay(&self, ctx: Context, _request_id: Uuid, cents: u64) -> Result<(), PaymentError> {
        // Nothing was paid yet, so a retry can run.
        let account = self.open_account().await.map_err(|error| ctx.not_executed(error))?;
        // This error is recorded: retries get the same one.
        account.withdraw(cents).await
    }
    // ANCHOR_END: service
}

#[tokio::test]
async fn a_retry_runs_if_the_first_call_was_not_executed() {
    let payments = PaymentsClient::in_process(PaymentService::default());
    let request_id = Uuid::new_v4();
    let error = payments.pay(request_id, 900).await.unwrap_err();
    assert!(matches!(error, CallError::App(PaymentError::Unavailable)));
    for _ in 0..2 {
        let error = payments.pay(request_id, 900).await.unwrap_err();
        assert!(matches!(error, CallError::App(PaymentError::TooExpensive(500))));
    }
}

#[tokio::test]
async fn a_new_server_rejects_the_retry_of_a_restarted_client() {
    let payments = PaymentsClient::in_process(PaymentService::default());
    let (request_id, cents, first_sent_at) =
        (Uuid::new_v4(), 100, SystemTime::now() - Duration::from_secs(60));

    // ANCHOR: restart
    let age = first_sent_at.elapsed().unwrap_or_default(); // a `SystemTime`, stored with the request id
    let retry = payments.with(CallOptions::new().first_sent_at(Instant::now() - age));
    let result = retry.pay(request_id, cents).await;
    // ANCHOR_END: restart
    assert_eq!(result.unwrap_err().reason(), Some(Reason::DedupWindowExceeded));
}

#[rpc_trait]
trait Shop {
    async fn order(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<()>;
}

#[cfg_attr(not(unix), expect(dead_code, reason = "its test needs a Unix socket"))]
struct ShopService {
    payments: PaymentsClient,
}

impl Shop for ShopService {
    // ANCHOR: nested
    async fn order(&self, ctx: Context, request_id: Uuid, cents: u64) -> rpcnet::Result<()> {
        // If no worker has run the payment, a retry of the order can run.
        let payment = self.payments.pay(request_id, cents).await;
        Ok(payment.map_err(|error| ctx.not_executed_if_rejected(error))?)
    }
    // ANCHOR_END: nested
}

#[cfg(unix)]
#[tokio::test]
async fn only_the_error_of_a_nested_call_that_ran_is_recorded() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("unix:{}", folder.path().join("payments").display());
    let payments = PaymentsClient::new(rpcnet::Channel::builder(address.as_str()).connect_lazy());
    let shop = ShopClient::in_process(ShopService { payments });

    let request_id = Uuid::new_v4();
    let order = async || shop.order(request_id, 900).await.unwrap_err().to_string();
    let unreachable = order().await;

    let server =
        Server::builder().cache_limits(rpcnet::CacheLimits::with_window(std::time::Duration::from_secs(300)));
    let server = server.service(PaymentsServer::new(PaymentService::default()));
    let server = server.bind(address).await.unwrap();
    let handle = server.handle();
    tokio::spawn(server.serve());

    // The channel pauses between its attempts to connect.
    let started_at = std::time::Instant::now();
    while order().await != PaymentError::Unavailable.to_string() {
        assert!(started_at.elapsed().as_secs() < 60, "the error was recorded: {unreachable}");
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }

    // The payment has marked that error as not executed. The next one is recorded, and needs no payment service.
    assert_eq!(order().await, PaymentError::TooExpensive(500).to_string());
    handle.drain(Duration::ZERO).await;
    assert_eq!(order().await, PaymentError::TooExpensive(500).to_string());
}
