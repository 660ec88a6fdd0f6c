//! Streams: delivery, errors, cancellation, deadlines and backpressure.

use std::time::Duration;

use rpcnet::{CallError, CallInvoker, CallOptions, Code, Executed, Reason, prelude::*};
use tokio::time::Instant;

use super::{
    KindsClient, KindsHandler, KindsServer, TICK, TransportFixture, memory_network_fixture, stream_channel,
    test_over_all_transports,
};
use crate::test_server::{TestServer, wait_for_delivery};

test_over_all_transports! {
    accepts_a_stream_and_an_argument
    streams_in_both_directions
    passes_an_upload_error_to_the_method
    reports_an_error_when_the_sender_is_dropped_without_finish
    delivers_the_items_before_the_error_of_a_stream
    ends_a_stream_with_an_error_when_the_handler_panics
    closes_the_upload_when_the_method_returns
    rejects_a_call_of_the_wrong_kind

    [about time]
    returns_a_stream
    delivers_a_single_item_of_an_upload
    delivers_each_item_of_a_slow_stream_at_once
    stops_the_writer_when_the_client_drops_the_stream
    cancels_the_upload_when_the_call_is_dropped
    reports_a_cancelled_upload_to_a_no_cancel_method
    applies_no_default_deadline_to_streams
    ends_a_stream_at_its_deadline
    ends_a_call_with_a_stalled_upload_at_its_deadline
    applies_backpressure_to_the_writer
}

async fn collect_stream<T>(mut stream: Streaming<T>) -> (Vec<T>, Option<rpcnet::Status>) {
    let mut items = Vec::new();
    while let Some(item) = stream.next().await {
        match item {
            Ok(item) => items.push(item),
            Err(status) => return (items, Some(status)),
        }
    }
    (items, None)
}

async fn returns_a_stream(TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>) {
    let (items, error) = collect_stream(client.count(1000).await.unwrap()).await;
    assert!(items.iter().copied().eq(1..=1000) && error.is_none(), "{error:?}");
    wait_for_delivery().await;
    assert_eq!(handler.finished_calls(), 1);
    assert!(collect_stream(client.count(0).await.unwrap()).await.0.is_empty());
}

async fn accepts_a_stream_and_an_argument(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    assert_eq!(client.sum(1, Streaming::iter(1..=1000)).await.unwrap(), 500_501);
    assert_eq!(client.sum(7, Streaming::empty()).await.unwrap(), 7);
}

async fn streams_in_both_directions(TransportFixture { client, .. }: TransportFixture<impl CallInvoker>) {
    let (sender, lines) = stream_channel();
    let mut responses = client.chat(lines).await.unwrap();
    for line in ["one", "two", "three"] {
        sender.send(line.to_owned()).await.unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap(), line.to_uppercase());
    }
    sender.finish();
    assert!(responses.next().await.is_none());
}

async fn delivers_a_single_item_of_an_upload(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    sender.send(7).await.unwrap();

    let client = client.with(CallOptions::new().timeout(Duration::from_secs(1)));
    assert_eq!(client.first(numbers).await.unwrap(), Some(7));
}

async fn delivers_each_item_of_a_slow_stream_at_once(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let mut ticks = client.ticks().await.unwrap();
    for tick in 1..=2 {
        let item = tokio::time::timeout(TICK + Duration::from_secs(1), ticks.next()).await;
        assert_eq!(item.expect("the item was held back").unwrap().unwrap(), tick);
    }
}

async fn passes_an_upload_error_to_the_method(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    sender.fail(rpcnet::Status::new(Reason::Unspecified, Executed::Yes, "numbers are unavailable"));
    let error = client.sum(0, numbers).await.unwrap_err();
    let CallError::App(error) = error else { panic!("unexpected error: {error:?}") };
    assert!(error.to_string().contains("numbers are unavailable"), "{error}");
}

async fn reports_an_error_when_the_sender_is_dropped_without_finish(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    let sum = tokio::spawn(async move { client.sum(0, numbers).await });
    sender.send(1).await.unwrap();
    drop(sender);
    let error = sum.await.unwrap().unwrap_err();
    assert!(matches!(&error, CallError::App(error) if error.to_string().contains("finish")), "{error:?}");
}

async fn delivers_the_items_before_the_error_of_a_stream(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (items, error) = collect_stream(client.break_off(false).await.unwrap()).await;
    let status = error.expect("the stream ended without an error");
    assert_eq!((items, status.reason(), status.executed()), (vec![1, 2], Reason::Overloaded, Executed::Yes));
}

async fn ends_a_stream_with_an_error_when_the_handler_panics(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (items, error) = collect_stream(client.break_off(true).await.unwrap()).await;
    assert_eq!((items, error.map(|status| status.reason())), (vec![1, 2], Some(Reason::Panicked)));
    assert_eq!(client.hello().await.unwrap(), "hello");
}

async fn stops_the_writer_when_the_client_drops_the_stream(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let mut ticks = client.ticks().await.unwrap();
    assert_eq!(ticks.next().await.unwrap().unwrap(), 1);
    drop(ticks);
    wait_for_delivery().await;
    assert_eq!(handler.finished_calls(), 1);
}

async fn closes_the_upload_when_the_method_returns(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    let call = tokio::spawn(async move { client.first(numbers).await });
    sender.send(7).await.unwrap();
    assert_eq!(call.await.unwrap().unwrap(), Some(7));
    sender.closed().await;
}

async fn cancels_the_upload_when_the_call_is_dropped(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    let call = tokio::spawn(async move { client.hold(numbers).await });
    sender.send(1).await.unwrap();
    wait_for_delivery().await;
    let mut held = handler.held_stream.lock().unwrap().take().expect("the method has not started");
    assert_eq!(held.next().await.unwrap().unwrap(), 1);
    call.abort();
    let _ = call.await;
    wait_for_delivery().await;
    sender.finish();
    let end = held.next().await;
    // In-process calls have no transport: the handler reads the test's own stream, which has finished normally.
    if let Some(error) = end {
        assert_eq!(error.unwrap_err().code(), Code::Cancelled);
    }
}

async fn reports_a_cancelled_upload_to_a_no_cancel_method(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    let call = tokio::spawn(async move { client.read_after_cancellation(numbers).await });
    sender.send(1).await.unwrap();
    wait_for_delivery().await;
    call.abort();
    let _ = call.await;
    // In-process calls have no transport: the stream ends with an error because the sender is dropped.
    drop(sender);
    wait_for_delivery().await;
    assert_eq!((handler.finished_calls(), handler.items_produced()), (1, 1));
}

/// On a connection, the upload ends with its call. An in-process upload continues, because the caller feeds it directly.
#[tokio::test(start_paused = true)]
async fn ends_the_upload_for_a_background_task_when_the_call_returns() {
    let TransportFixture { client, handler, .. } = memory_network_fixture().await;
    let (sender, numbers) = stream_channel();
    client.hand_over(numbers).await.unwrap();
    sender.closed().await;
    wait_for_delivery().await;
    assert_eq!((handler.finished_calls(), handler.items_produced()), (1, 1));
}

/// The channel keeps its old connection for the stream and opens a new one for later calls, which the server rejects.
#[tokio::test(start_paused = true)]
async fn completes_open_streams_during_shutdown() {
    let handler = KindsHandler::default();
    let mut test_server =
        TestServer::with_settings(|server| server.service(KindsServer::new(handler.clone()))).await;
    let client = KindsClient::new(test_server.channel().await);
    let (sender, lines) = stream_channel();
    let mut responses = client.chat(lines).await.unwrap();
    test_server.shutdown.notify_one();
    wait_for_delivery().await;
    let refused = client.hello().await.unwrap_err();
    assert_eq!(refused.executed(), Executed::No, "{refused}");
    for line in ["one", "two"] {
        sender.send(line.to_owned()).await.unwrap();
        assert_eq!(responses.next().await.unwrap().unwrap(), line.to_uppercase());
    }
    assert!(!test_server.server_task.is_finished(), "the server stopped before the stream ended");
    sender.finish();
    assert!(responses.next().await.is_none());
    let ended = tokio::time::timeout(Duration::from_secs(1), &mut test_server.server_task).await;
    ended.expect("the server did not stop after the stream ended").unwrap();
}

async fn applies_no_default_deadline_to_streams(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let mut ticks = client.ticks().await.unwrap();
    for tick in 1..=2 {
        assert_eq!(ticks.next().await.unwrap().unwrap(), tick);
    }
}

async fn ends_a_stream_at_its_deadline(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let client = client.with(CallOptions::new().timeout(3 * TICK + Duration::from_secs(1)));
    let start = Instant::now();
    let (items, error) = collect_stream(client.ticks().await.unwrap()).await;
    let status = error.expect("the stream ended without an error");
    assert_eq!(
        (items, status.reason(), status.executed()),
        (vec![1, 2, 3], Reason::DeadlineExceeded, Executed::Yes)
    );
    assert_eq!(start.elapsed().as_secs(), 3 * TICK.as_secs() + 1);
    wait_for_delivery().await;
    assert_eq!(handler.finished_calls(), 1);
}

async fn ends_a_call_with_a_stalled_upload_at_its_deadline(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (sender, numbers) = stream_channel();
    let client = client.with(CallOptions::new().timeout(Duration::from_secs(5)));
    let error = client.sum(0, numbers).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    sender.closed().await;
}

async fn applies_backpressure_to_the_writer(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let mut numbers = client.count(10_000_000).await.unwrap();
    assert_eq!(numbers.next().await.unwrap().unwrap(), 1);
    wait_for_delivery().await;
    assert!(handler.items_produced() < 100_000, "{} items produced, 1 read", handler.items_produced());
}

async fn rejects_a_call_of_the_wrong_kind(
    TransportFixture { invoker, .. }: TransportFixture<impl CallInvoker>,
) {
    /// Another version of the same service, with different kinds of calls.
    #[rpc_trait(name = "Kinds")]
    trait Other {
        async fn count(&self, to: u32) -> rpcnet::Result<u32>;
        async fn hello(&self) -> rpcnet::Result<Streaming<u32>>;
    }
    let other = OtherClient::new(invoker);
    for error in [other.count(1).await.unwrap_err(), other.hello().await.map(drop).unwrap_err()] {
        assert_eq!((error.reason(), error.executed()), (Some(Reason::IncompatibleMethod), Executed::No));
        // The message contains the signatures of both ends.
        assert_eq!(error.to_string().matches(" -> rpcnet::Result<").count(), 2, "{error}");
    }
}
