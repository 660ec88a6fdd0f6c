//! Requests and responses above `message_bytes_max`.

use rpcnet::{Executed, Limits, Reason};

use crate::test_server::{BenchClient, TestServer};

#[tokio::test(start_paused = true)]
async fn an_oversized_request_fails_and_the_error_names_the_limit() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let test_server = TestServer::with_settings(|server| server.limits(limits)).await;
    let bench = test_server.client().await;
    let error = bench.echo("x".repeat(1001)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::No));
    assert!(error.to_string().contains("1000") && error.to_string().contains("message_bytes_max"), "{error}");
    assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
}

#[tokio::test(start_paused = true)]
async fn an_oversized_response_fails_the_call_after_it_ran() {
    let mut limits = Limits::default();
    limits.message_bytes_max = 1000;
    let bench = BenchClient::new(TestServer::new().await.channel_with_limits(limits).await);
    let error = bench.echo("x".repeat(1001)).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::MessageTooLarge), Executed::Yes));
    assert_eq!(bench.echo("fine".into()).await.unwrap(), "fine");
}
