//! Single calls: results, timeouts and cancellation.

use std::time::Duration;

use rpcnet::{CallError, CallOptions, Code, Executed, Reason, prelude::*};
use tokio::time::Instant;

use crate::test_server::{BenchClient, BenchError, TestServer, wait_for_delivery};

#[tokio::test(start_paused = true)]
async fn returns_values_and_typed_errors_unchanged() {
    let bench = TestServer::new().await.client().await;
    assert_eq!(bench.echo("grüße".into()).await.unwrap(), "grüße");
    let error = bench.refuse("no".into()).await.unwrap_err();
    assert!(matches!(error, CallError::App(BenchError::Refused(ref text)) if text == "no"), "{error:?}");
    assert_eq!(error.to_string(), "refused: no");
}

#[tokio::test(start_paused = true)]
async fn a_panic_fails_only_its_own_call() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let waiting = tokio::spawn({
        let bench = bench.clone();
        async move { bench.wait().await }
    });
    wait_for_delivery().await;
    let error = bench.panic().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Panicked), Executed::Yes));
    test_server.handler.gate.notify_one();
    waiting.await.unwrap().unwrap();
    assert_eq!(bench.echo("still here".into()).await.unwrap(), "still here");
}

/// The panic payload is user code, so dropping it can panic too.
#[tokio::test(start_paused = true)]
async fn a_panic_payload_that_panics_when_dropped_fails_only_its_own_call() {
    struct Bomb;
    impl Drop for Bomb {
        fn drop(&mut self) {
            panic!("dropped");
        }
    }
    let bomb = |_| async { std::panic::panic_any(Bomb) };
    let late = |_| async {
        tokio::task::yield_now().await;
        std::panic::panic_any(Bomb)
    };
    let test_server =
        TestServer::with_settings(|server| server.register("bomb", bomb).register("late", late)).await;
    let channel = test_server.channel().await;
    for name in ["bomb", "late"] {
        let error = channel.call(name, "").await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::Panicked), "{error}");
    }
}

/// A call without a configured timeout hangs.
#[tokio::test(start_paused = true)]
async fn the_default_timeout_ends_a_hanging_call() {
    let test_server = TestServer::new().await;
    let start = Instant::now();
    let error = test_server.client().await.wait().await.unwrap_err();
    let elapsed = start.elapsed();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error:?}");
    assert_eq!(error.code(), Some(Code::DeadlineExceeded));
    let hint = "(timeout: 10 s by default; set `#[rpc(timeout)]` or `CallOptions::timeout`)";
    assert!(error.to_string().ends_with(hint), "{error}");
    let error =
        test_server.client().await.with(CallOptions::new().timeout(Duration::from_secs(1))).wait().await;
    assert!(!error.unwrap_err().to_string().contains("by default"), "the caller has set the timeout");
    assert!(
        (CallOptions::TIMEOUT_DEFAULT..CallOptions::TIMEOUT_DEFAULT + Duration::from_millis(10))
            .contains(&elapsed)
    );
    wait_for_delivery().await;
    assert_eq!(
        (test_server.handler.started_calls(), test_server.handler.finished_calls()),
        (2, 2),
        "the handlers are cancelled too"
    );
}

/// The host drops all packets.
#[tokio::test(start_paused = true)]
async fn connecting_times_out_before_the_call_does() {
    let test_server = TestServer::new().await;
    test_server.network.disconnect(test_server.server_host.ip(), test_server.client_host.ip());
    let channel =
        Channel::builder(test_server.addr).transport(test_server.client_host.clone()).connect_lazy();
    let start = Instant::now();
    let error = BenchClient::new(channel).echo(String::new()).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectFailed), Executed::No));
    assert_eq!(start.elapsed(), Channel::CONNECT_TIMEOUT_DEFAULT);
    assert!(error.to_string().contains("10.0.0.1:7000"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn nested_calls_inherit_the_deadline_of_the_call() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await.with(CallOptions::new().timeout(Duration::from_secs(4)));
    let remaining = bench.remaining().await.unwrap();
    assert!((Duration::from_millis(3_990)..=Duration::from_secs(4)).contains(&remaining), "{remaining:?}");

    // An intermediate server whose own call sets no timeout.
    let inner = test_server.client().await;
    let outer = rpcnet::Server::builder()
        .register("ask", move |_| {
            let inner = inner.clone();
            async move { Ok(inner.remaining().await?.as_millis().to_string().into()) }
        })
        .transport(test_server.client_host.clone())
        .bind("10.0.0.2:7000")
        .await
        .unwrap();
    let addr = outer.local_addr();
    tokio::spawn(outer.serve());
    let channel = Channel::builder(addr).transport(test_server.client_host.clone()).connect_lazy();
    let millis =
        channel.with(CallOptions::new().timeout(Duration::from_secs(2))).call("ask", "").await.unwrap();
    let millis: u64 = std::str::from_utf8(&millis).unwrap().parse().unwrap();
    assert!((1_900..=2_000).contains(&millis), "{millis}");
}

#[tokio::test(start_paused = true)]
async fn dropping_a_call_cancels_its_handler() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let call = tokio::spawn(async move { bench.wait().await });
    wait_for_delivery().await;
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 0));
    call.abort();
    wait_for_delivery().await;
    assert_eq!((test_server.handler.started_calls(), test_server.handler.finished_calls()), (1, 1));
}

/// The call is dropped before the driver sends it, so the request and its cancellation arrive together.
#[tokio::test(start_paused = true)]
async fn a_call_dropped_before_it_is_sent_leaves_no_running_handler() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    for _ in 0..100 {
        let mut call = Box::pin(bench.wait());
        std::future::poll_fn(|cx| {
            assert!(call.as_mut().poll(cx).is_pending());
            std::task::Poll::Ready(())
        })
        .await;
    }
    wait_for_delivery().await;
    assert_eq!(test_server.handler.started_calls(), test_server.handler.finished_calls());
}

/// `Duration::MAX` must not overflow the deadline.
#[tokio::test(start_paused = true)]
async fn accepts_the_maximum_timeout_and_sends_nothing_with_a_zero_timeout() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    assert!(bench.with(CallOptions::new().timeout(Duration::MAX)).echo(String::new()).await.is_ok());
    let error = bench.with(CallOptions::new().timeout(Duration::ZERO)).wait().await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::No));
    wait_for_delivery().await;
    assert_eq!(test_server.handler.started_calls(), 0);
}

/// The driver task of a connection stops with its runtime.
#[test]
fn calls_fail_when_the_runtime_of_their_connection_has_stopped() {
    let runtime =
        || tokio::runtime::Builder::new_current_thread().enable_all().start_paused(true).build().unwrap();
    let first = runtime();
    let (test_server, channel) = first.block_on(async {
        let test_server = TestServer::new().await;
        let channel = test_server.channel().await;
        (test_server, channel)
    });
    drop(first);
    let error = runtime().block_on(channel.call("Bench/echo", "")).unwrap_err();
    assert_eq!(error.executed(), Executed::No, "{error}");
    drop(test_server);
}

#[tokio::test(start_paused = true)]
async fn calls_on_one_connection_do_not_block_each_other() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    let waiting = tokio::spawn({
        let bench = bench.clone();
        async move { bench.wait().await }
    });
    for n in 0..100 {
        assert_eq!(bench.echo(n.to_string()).await.unwrap(), n.to_string());
    }
    test_server.handler.gate.notify_one();
    waiting.await.unwrap().unwrap();
}

#[tokio::test(start_paused = true)]
async fn an_untyped_call_with_encoded_arguments_reaches_a_typed_method() {
    let test_server = TestServer::new().await;
    let channel = test_server.channel().await;
    let encoded = rpcnet::Codec::Bincode.encode(&("hi".to_owned(),)).unwrap();
    let response = channel.call("Bench/echo", encoded.clone()).await.unwrap();
    assert_eq!(rpcnet::Codec::Bincode.decode::<String>(&response).unwrap(), "hi");
    let error = channel.call("Bench/refuse", encoded).await.unwrap_err();
    assert!(matches!(error, CallError::App(_)), "{error:?}");
}

#[tokio::test(start_paused = true)]
async fn the_connection_closes_when_its_last_client_is_dropped() {
    let test_server = TestServer::new().await;
    let bench = test_server.client().await;
    bench.echo(String::new()).await.unwrap();
    drop(bench);
    wait_for_delivery().await;
    // Without open connections, a graceful shutdown ends at once.
    let start = Instant::now();
    test_server.shutdown.notify_one();
    test_server.server_task.await.unwrap();
    assert!(start.elapsed() < Duration::from_millis(10));
}
