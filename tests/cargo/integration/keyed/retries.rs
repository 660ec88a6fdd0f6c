//! Retries of keyed calls on one server.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::Duration,
};

use rpcnet::{CacheLimits, CallError, CallOptions, Code, Codec, Executed, Reason, WhenFull, prelude::*};
use tokio::sync::Notify;

use crate::test_server::{BenchClient, BenchHandler, TestServer, wait_for_delivery};

const ID: Uuid = Uuid::from_u128(7);

#[tokio::test(start_paused = true)]
async fn a_retry_returns_the_cached_response() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    for _ in 0..3 {
        assert_eq!(bench.charge(ID, "alice".into(), 500).await.unwrap(), 500);
    }
    assert_eq!(test_server.handler.started_calls(), 1);
    assert_eq!(bench.charge(Uuid::from_u128(8), "alice".into(), 500).await.unwrap(), 1000);
}

#[tokio::test(start_paused = true)]
async fn a_retry_during_the_first_attempt_waits_for_its_response() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let calls: Vec<_> = (0..10)
        .map(|_| {
            let bench = bench.clone();
            tokio::spawn(async move { bench.charge(ID, "alice".into(), 500).await })
        })
        .collect();
    for call in calls {
        assert_eq!(call.await.unwrap().unwrap(), 500);
    }
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn other_arguments_with_the_same_request_id_are_rejected() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    bench.charge(ID, "alice".into(), 500).await.unwrap();
    let error = bench.charge(ID, "alice".into(), 501).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::RequestIdReused), Executed::No));
    assert!(error.to_string().contains(&ID.to_string()), "{error}");
    assert_eq!(test_server.handler.accounts.lock().unwrap()["alice"], 500);
}

#[tokio::test(start_paused = true)]
async fn other_arguments_are_rejected_while_the_first_call_runs() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let first = tokio::spawn({
        let bench = bench.clone();
        async move { bench.charge(ID, "alice".into(), 500).await }
    });
    wait_for_delivery().await;
    let error = bench.charge(ID, "bob".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::RequestIdReused), Executed::Unknown));
    assert_eq!(first.await.unwrap().unwrap(), 500);
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_retry_that_times_out_does_not_cancel_the_first_attempt() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let first = tokio::spawn({
        let bench = bench.clone();
        async move { bench.charge(ID, "alice".into(), 500).await }
    });
    wait_for_delivery().await;
    let impatient = bench.with(CallOptions::new().timeout(Duration::from_millis(20)));
    let error = impatient.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::DeadlineExceeded));
    assert_eq!(first.await.unwrap().unwrap(), 500);
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_retry_reports_completion_if_the_response_was_too_large_to_cache() {
    let mut limits = CacheLimits::default();
    limits.response_bytes_max = 0;
    let test_server = TestServer::with_settings(|server| server.cache_limits(limits)).await;
    let bench = test_server.client().await;
    assert_eq!(bench.charge(ID, "alice".into(), 500).await.unwrap(), 500);
    let error = bench.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::AlreadyCompleted), Executed::Yes));
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_best_effort_cache_evicts_the_oldest_entry_and_rejects_its_retry() {
    let mut limits = CacheLimits::default();
    (limits.entries_max, limits.caller_percent, limits.when_full) = (2, 100, WhenFull::BestEffort);
    let test_server = TestServer::with_settings(|server| server.cache_limits(limits)).await;
    let bench = test_server.client().await;
    for id in 1..=3 {
        bench.charge(Uuid::from_u128(id), "alice".into(), 500).await.unwrap();
    }
    let error = bench.charge(Uuid::from_u128(1), "alice".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DedupWindowExceeded), Executed::Unknown));
    assert_eq!(bench.charge(Uuid::from_u128(3), "alice".into(), 500).await.unwrap(), 1500);
    assert_eq!(test_server.handler.started_calls(), 3);
}

/// The clock jumps when a suspended machine resumes.
#[tokio::test(start_paused = true)]
async fn no_call_runs_twice_after_the_clock_jumps_past_the_window() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    bench.charge(ID, "alice".into(), 500).await.unwrap();
    let running = tokio::spawn({
        let bench = bench.with(CallOptions::new().timeout(Duration::from_secs(100_000)));
        async move { bench.charge(Uuid::from_u128(8), "alice".into(), 500).await }
    });
    wait_for_delivery().await;
    tokio::time::advance(Duration::from_secs(36_000)).await;
    let _ = running.await.unwrap();
    let error = bench.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!(
        error.reason(),
        Some(Reason::DedupWindowExceeded),
        "ten hours are longer than the deduplication window"
    );
    assert_eq!(
        bench.charge(Uuid::from_u128(8), "alice".into(), 500).await.unwrap(),
        1000,
        "this call finished after the jump"
    );
    assert_eq!(test_server.handler.started_calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_continues_after_a_timeout_and_the_retry_returns_its_response() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let impatient = bench.with(CallOptions::new().timeout(Duration::from_millis(50)));
    let error = impatient.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(bench.charge(ID, "alice".into(), 500).await.unwrap(), 500);
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_continues_when_its_connection_breaks() {
    let test_server = TestServer::new().await;
    let channel = test_server.channel().await;
    let bench = BenchClient::new(channel.clone());
    let call = tokio::spawn(async move { bench.charge(ID, "alice".into(), 500).await });
    wait_for_delivery().await;
    channel.disconnect();
    assert!(matches!(call.await.unwrap(), Err(CallError::OutcomeUnknown(_))));
    assert_eq!(test_server.client().await.charge(ID, "alice".into(), 500).await.unwrap(), 500);
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_full_cache_rejects_calls_before_they_run() {
    let mut limits = CacheLimits::default();
    limits.entries_max = 1;
    let test_server = TestServer::with_settings(|server| server.cache_limits(limits)).await;
    let bench = test_server.client().await;
    bench.charge(ID, "alice".into(), 500).await.unwrap();
    let error = bench.charge(Uuid::from_u128(8), "alice".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Overloaded), Executed::No));
    assert!(error.status().unwrap().retry_after().is_some());
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[rpc_trait]
trait Booking {
    /// Panics the first time. Later returns whether the context marks the call as a rerun.
    #[rpc(on_unknown = "rerun")]
    async fn book(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<bool>;

    #[rpc(keyed)]
    async fn panic_once(&self, ctx: Context) -> rpcnet::Result<bool>;
}

#[derive(Default)]
struct PanicOnceHandler(std::sync::atomic::AtomicBool);

impl PanicOnceHandler {
    fn run(&self, ctx: &Context) -> bool {
        assert!(self.0.swap(true, std::sync::atomic::Ordering::Relaxed), "the first run panics");
        ctx.is_rerun()
    }
}

impl Booking for PanicOnceHandler {
    async fn book(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<bool> {
        assert_eq!(ctx.request_id(), Some(request_id));
        Ok(self.run(&ctx))
    }

    async fn panic_once(&self, ctx: Context) -> rpcnet::Result<bool> {
        assert!(ctx.request_id().is_some(), "the client generates a request id");
        Ok(self.run(&ctx))
    }
}

#[tokio::test]
async fn a_panicked_call_reruns_only_if_the_method_allows_it() {
    let booking = BookingClient::in_process(PanicOnceHandler::default());
    let error = booking.book(ID).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::Panicked));
    assert!(booking.book(ID).await.unwrap(), "the second run is marked as a rerun");
    assert!(booking.book(ID).await.unwrap(), "the response is cached");

    let local = rpcnet::InProcessChannel::new(BookingServer::new(PanicOnceHandler::default())).unwrap();
    let method = rpcnet::MethodId::from_name("Booking/panic_once");
    let mut request = rpcnet::Request::untyped(
        "Booking/panic_once",
        Codec::default().encode(&()).unwrap(),
        CallOptions::new(),
    );
    (request.request_id, request.idempotency) = (Some(ID), rpcnet::Idempotency::Keyed);
    assert_eq!(request.method, method);
    let first = rpcnet::CallInvoker::invoke(&local, request.clone_without_items()).await.unwrap_err();
    assert_eq!(first.reason(), Reason::Panicked);
    let repeat = rpcnet::CallInvoker::invoke(&local, request).await.unwrap_err();
    assert_eq!((repeat.reason(), repeat.executed()), (Reason::OutcomeUnknown, Executed::Unknown));
}

/// The restarted server has no records of its predecessor, so it must not run a request that may have run there.
#[tokio::test(start_paused = true)]
async fn a_restarted_server_rejects_retries_of_earlier_calls() {
    let test_server = TestServer::new().await;
    let (bench, handler) = (test_server.client().await, test_server.handler.clone());
    bench.charge(ID, "alice".into(), 500).await.unwrap();
    test_server.network.kill([10, 0, 0, 1].into());
    let host = test_server.network.host([10, 0, 0, 1]);
    let server = Server::builder().service(crate::test_server::BenchServer::new(handler.clone()));
    tokio::spawn(server.transport(host).bind(test_server.addr).await.unwrap().serve());
    wait_for_delivery().await;
    let error = bench.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DedupWindowExceeded), Executed::Unknown));
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(handler.started_calls(), 1);
    bench.charge(Uuid::from_u128(8), "alice".into(), 500).await.unwrap();
    let another = BenchClient::new(test_server.channel().await);
    let first_sent_at = tokio::time::Instant::now().into_std() - Duration::from_secs(3600);
    let repeat = another.with(CallOptions::new().first_sent_at(first_sent_at));
    let error = repeat.charge(Uuid::from_u128(9), "alice".into(), 500).await.unwrap_err();
    assert_eq!(
        error.reason(),
        Some(Reason::DedupWindowExceeded),
        "the request was first sent before this server started"
    );
    assert_eq!(handler.started_calls(), 2);
}

/// The client relies on deduplication, which this method does not provide.
#[tokio::test(start_paused = true)]
async fn a_request_id_for_a_method_that_is_not_keyed_is_rejected() {
    let test_server = TestServer::new().await;
    let mut request = rpcnet::Request::untyped("Bench/wait", vec![], CallOptions::new());
    request.request_id = Some(ID);
    let status = rpcnet::CallInvoker::invoke(&test_server.channel().await, request).await.unwrap_err();
    assert_eq!((status.reason(), status.executed()), (Reason::RequestIdReused, Executed::No));
    assert_eq!(test_server.handler.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn a_placeholder_as_request_id_is_rejected() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    for id in [Uuid::nil(), Uuid::default(), Uuid::max()] {
        let error = bench.charge(id, "alice".into(), 500).await.unwrap_err();
        assert_eq!((error.code(), error.executed()), (Some(Code::InvalidArgument), Executed::No));
        assert!(error.to_string().contains(&id.to_string()), "{error}");
    }
    assert_eq!(test_server.handler.started_calls(), 0);
}

/// Creates reports until a test lets it finish or all callers have given up.
#[rpc_trait]
trait Reports {
    async fn create(&self, ctx: Context, request_id: Uuid) -> rpcnet::Result<u32>;
}

#[derive(Clone, Default)]
struct ReportService {
    contexts: Arc<Mutex<Vec<Context>>>,
    finish: Arc<Notify>,
}

impl Reports for ReportService {
    async fn create(&self, ctx: Context, _request_id: Uuid) -> rpcnet::Result<u32> {
        self.contexts.lock().unwrap().push(ctx.clone());
        tokio::select! {
            () = ctx.cancelled() => Err(ctx.not_executed(AppError::msg("cancelled"))),
            () = self.finish.notified() => Ok(7),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_is_cancelled_only_while_no_caller_waits() {
    let service = ReportService::default();
    let test_server =
        TestServer::with_settings(|server| server.service(ReportsServer::new(service.clone()))).await;
    #[expect(clippy::async_yields_async, reason = "returns the running call")]
    let start_call = || async {
        let client = ReportsClient::new(test_server.channel().await);
        let call = tokio::spawn(async move { client.create(ID).await });
        wait_for_delivery().await;
        call
    };
    let (first, second) = (start_call().await, start_call().await);
    first.abort();
    wait_for_delivery().await;
    let context = service.contexts.lock().unwrap()[0].clone();
    assert!(!context.is_cancelled(), "the second call waits for the result");
    let third = start_call().await;
    second.abort();
    wait_for_delivery().await;
    service.finish.notify_one();
    assert_eq!(third.await.unwrap().unwrap(), 7);
    assert_eq!(service.contexts.lock().unwrap().len(), 1, "the report was created once");
}

#[tokio::test(start_paused = true)]
async fn a_keyed_call_is_cancelled_when_the_last_caller_gives_up() {
    let service = ReportService::default();
    let reports = ReportsClient::in_process(service.clone());
    #[expect(clippy::async_yields_async, reason = "returns the running call")]
    let start_call = || async {
        let reports = reports.clone();
        let call = tokio::spawn(async move { reports.create(ID).await });
        wait_for_delivery().await;
        call
    };
    for call in [start_call().await, start_call().await] {
        call.abort();
        wait_for_delivery().await;
    }
    assert!(service.contexts.lock().unwrap()[0].is_cancelled());
    let retry = start_call().await;
    assert_eq!(service.contexts.lock().unwrap().len(), 2, "the cancelled call has left no record");
    service.finish.notify_one();
    assert_eq!(retry.await.unwrap().unwrap(), 7);
}

/// A payment service whose database is not available at first.
#[rpc_trait]
trait Payments {
    async fn pay(&self, ctx: Context, request_id: Uuid) -> Result<(), PaymentError>;
}

#[derive(Debug, Clone, PartialEq, Eq, serde::Serialize, serde::Deserialize, thiserror::Error)]
enum PaymentError {
    #[error("the database is not available")]
    Unavailable,
    #[error("the account has no money")]
    Declined,
}

#[derive(Clone, Default)]
struct PaymentService(Arc<AtomicUsize>);

impl Payments for PaymentService {
    async fn pay(&self, ctx: Context, _request_id: Uuid) -> Result<(), PaymentError> {
        match self.0.fetch_add(1, Ordering::Relaxed) {
            0 => Err(ctx.not_executed(PaymentError::Unavailable)),
            _ => Err(PaymentError::Declined),
        }
    }
}

#[tokio::test(start_paused = true)]
async fn an_error_is_recorded_unless_it_is_marked_as_not_executed() {
    let service = PaymentService::default();
    let test_server =
        TestServer::with_settings(|server| server.service(PaymentsServer::new(service.clone()))).await;
    wait_for_delivery().await;
    let payments = PaymentsClient::new(test_server.channel().await);
    for expected in [PaymentError::Unavailable, PaymentError::Declined, PaymentError::Declined] {
        let error = payments.pay(ID).await.unwrap_err();
        assert!(matches!(&error, CallError::App(error) if *error == expected), "{error:?}");
    }
    assert_eq!(service.0.load(Ordering::Relaxed), 2, "only the second error was recorded");
}

#[tokio::test(start_paused = true)]
async fn a_call_after_an_error_that_was_not_executed_counts_as_the_first_also_in_process() {
    let payments = PaymentsClient::in_process(PaymentService::default());
    let error = payments.pay(ID).await.unwrap_err();
    assert!(matches!(error, CallError::App(PaymentError::Unavailable)), "{error:?}");

    // After a later record has expired, the server refuses the retries of all earlier calls.
    for other_id in [8, 9] {
        payments.pay(Uuid::from_u128(other_id)).await.unwrap_err();
        tokio::time::sleep(CacheLimits::default().window * 2).await;
    }

    let error = payments.pay(ID).await.unwrap_err();
    assert!(matches!(error, CallError::App(PaymentError::Declined)), "{error:?}");
}

/// An argument that cannot be decoded without a panic.
#[derive(Debug, serde::Serialize)]
struct Fragile;

impl<'de> serde::Deserialize<'de> for Fragile {
    fn deserialize<D: serde::Deserializer<'de>>(_: D) -> Result<Self, D::Error> {
        panic!("the test requested a panic")
    }
}

#[rpc_trait]
trait Fragiles {
    async fn store(&self, request_id: Uuid, value: Fragile) -> rpcnet::Result<()>;
}

struct FragileService;

impl Fragiles for FragileService {
    async fn store(&self, _request_id: Uuid, _value: Fragile) -> rpcnet::Result<()> {
        unreachable!("the arguments cannot be decoded")
    }
}

#[tokio::test]
async fn a_panic_while_the_arguments_are_decoded_means_that_the_method_did_not_run() {
    let fragiles = FragilesClient::in_process(FragileService);
    for _ in 0..2 {
        let error = fragiles.store(ID, Fragile).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    }
}

#[tokio::test(start_paused = true)]
async fn a_retry_in_the_same_process_is_rejected_after_the_window() {
    let bench = BenchClient::in_process(BenchHandler::default());
    bench.charge(ID, "alice".into(), 500).await.unwrap();
    tokio::time::sleep(2 * CacheLimits::default().window).await;
    let error = bench.charge(ID, "alice".into(), 500).await.unwrap_err();
    assert_eq!(error.reason(), Some(Reason::DedupWindowExceeded));
}

#[rpc_trait]
trait Shipping {
    async fn ship(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

struct ShippingHandler;

impl Shipping for ShippingHandler {
    async fn ship(&self, _request_id: Uuid) -> rpcnet::Result<()> {
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn the_same_request_id_for_another_method_is_not_a_retry() {
    let test_server =
        TestServer::with_settings(|server| server.service(ShippingServer::new(ShippingHandler))).await;
    let channel = test_server.channel().await;
    BenchClient::new(channel.clone()).charge(ID, "alice".into(), 500).await.unwrap();
    tokio::time::sleep(2 * CacheLimits::default().window).await;
    ShippingClient::new(channel).ship(ID).await.unwrap();
}
