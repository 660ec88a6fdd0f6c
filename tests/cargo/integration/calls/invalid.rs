//! Calls of unknown methods, and calls with invalid arguments.

use rpcnet::{Executed, Reason};

use crate::test_server::{BenchClient, TestServer};

#[tokio::test(start_paused = true)]
async fn a_call_to_an_unknown_method_fails_and_suggests_a_similar_one() {
    let channel = TestServer::new().await.channel().await;
    let error = channel.call("Bench/ekko", "").await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UnknownMethod), Executed::No));
    let text = error.to_string();
    assert!(text.contains("Bench/ekko at 10.0.0.1:7000") && text.contains("Bench/echo"), "{text}");
}

#[tokio::test(start_paused = true)]
async fn invalid_arguments_fail_the_call_and_the_error_lists_the_expected_types() {
    let test_server = TestServer::new().await;
    let channel = test_server.channel().await;
    let error = channel.call("Bench/charge", vec![255; 3]).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    let error = channel.call("Bench/echo", vec![255; 3]).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::UndecodableArguments), Executed::No));
    assert!(error.to_string().contains("(text: String)"), "{error}");
    assert_eq!(BenchClient::new(channel).echo("fine".into()).await.unwrap(), "fine");
    assert_eq!(test_server.handler.started_calls(), 0);
}
