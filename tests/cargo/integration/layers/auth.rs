//! `AuthorizeLayer` and `BearerLayer`.

use rpcnet::{
    CallError, Code, Identity, Metadata, Reason, Status,
    layer::{AuthorizeLayer, BearerLayer},
    prelude::*,
};

use crate::test_server::{BenchClient, TestServer};

const ID: Uuid = Uuid::from_u128(7);

async fn start_server_with_auth() -> TestServer {
    let tokens = [("shop", "old"), ("shop", "hunter2"), ("billing", "other")];
    TestServer::with_settings(|server| server.layer(AuthorizeLayer::bearer(tokens).unwrap())).await
}

#[tokio::test(start_paused = true)]
async fn accepts_only_valid_tokens_and_never_prints_a_token() {
    let test_server = start_server_with_auth().await;
    let channel = test_server.channel().await;
    let stranger = BenchClient::new(channel.clone());
    let raw =
        |value: &str| CallOptions::new().metadata(Metadata::new().with("authorization", value).unwrap());
    let bad = [
        CallOptions::new(),
        raw("hunter2"),
        raw("Basic hunter2"),
        raw("Bearer hunter"),
        raw("Bearer hunter22"),
        raw("Bearer "),
    ];
    for options in bad {
        let error = stranger.with(options.clone()).wait().await.unwrap_err();
        assert_eq!(
            (error.code(), error.reason()),
            (Some(Code::Unauthenticated), Some(Reason::Unauthenticated))
        );
        assert_eq!(error.executed(), Executed::No);
        let text = format!("{error} {error:?}");
        assert!(text.contains("`authorization`") && !text.contains("hunter"), "{options:?}: {text}");
    }
    for good in [raw("Bearer hunter2"), raw("bearer old")] {
        assert_eq!(stranger.with(good).echo("in".into()).await.unwrap(), "in");
    }
    let owner = BenchClient::new(channel.layer(BearerLayer::new("hunter2").unwrap()));
    assert_eq!(owner.echo("in".into()).await.unwrap(), "in");
    let tenant = CallOptions::new().metadata(Metadata::new().with("tenant", "acme").unwrap());
    assert_eq!(owner.with(tenant).echo("in".into()).await.unwrap(), "in");
    assert_eq!(owner.with(raw("Bearer mine")).wait().await.unwrap_err().code(), Some(Code::Unauthenticated));
    assert_eq!(test_server.handler.started_calls(), 0);
}

#[tokio::test(start_paused = true)]
async fn does_not_replay_a_response_to_an_unauthenticated_client() {
    let test_server = start_server_with_auth().await;
    let channel = test_server.channel().await;
    let owner = BenchClient::new(channel.layer(BearerLayer::new("hunter2").unwrap()));
    assert_eq!(owner.charge(ID, "customer-7".into(), 500).await.unwrap(), 500);
    let error =
        BenchClient::new(test_server.channel().await).charge(ID, "customer-7".into(), 500).await.unwrap_err();
    assert_eq!((error.reason(), error.executed()), (Some(Reason::Unauthenticated), Executed::No));
    assert_eq!(
        owner.charge(ID, "customer-7".into(), 500).await.unwrap(),
        500,
        "the response was not replayed to its owner"
    );
    assert_eq!(test_server.handler.started_calls(), 1);
}

#[tokio::test(start_paused = true)]
async fn request_ids_belong_to_the_caller_of_the_token() {
    let test_server = start_server_with_auth().await;
    let channel = test_server.channel().await;
    let client = |token| BenchClient::new(channel.clone().layer(BearerLayer::new(token).unwrap()));
    assert_eq!(client("old").charge(ID, "customer-7".into(), 500).await.unwrap(), 500);
    assert_eq!(client("other").charge(ID, "customer-7".into(), 500).await.unwrap(), 1000, "another caller");
    assert_eq!(
        client("hunter2").charge(ID, "customer-7".into(), 500).await.unwrap(),
        500,
        "a retry with the new token of the same caller"
    );
    assert_eq!(test_server.handler.started_calls(), 2);
}

#[tokio::test(start_paused = true)]
async fn request_ids_belong_to_the_identity_that_a_layer_has_set() {
    let by_tenant = AuthorizeLayer::new(|request| {
        let tenant = request.context().metadata().get("tenant").unwrap_or_default().to_owned();
        request.set_identity(Identity::new(tenant));
        Ok(())
    });
    let inner = AuthorizeLayer::new(|request| {
        assert!(request.context().identity().is_some(), "inner layers see the identity");
        Ok(())
    });
    let test_server = TestServer::with_settings(|server| server.layer(by_tenant).layer(inner)).await;
    let client = test_server.client().await;
    for (tenant, balance) in [("acme", 500), ("initech", 1000), ("acme", 500)] {
        let tenant = CallOptions::new().metadata(Metadata::new().with("tenant", tenant).unwrap());
        assert_eq!(client.with(tenant).charge(ID, "customer-7".into(), 500).await.unwrap(), balance);
    }
}

#[tokio::test(start_paused = true)]
async fn rejects_a_denied_method_before_decoding_its_arguments() {
    // The rule returns `Executed::Unknown`; the layer corrects it to `No`.
    let no_echo = AuthorizeLayer::new(|call| match call.method() {
        "Bench/echo" => Err(Status::new(Reason::PermissionDenied, Executed::Unknown, "echo is disabled")),
        _ => Ok(()),
    });
    let test_server = TestServer::with_settings(|server| server.layer(no_echo)).await;
    let channel = test_server.channel().await;
    let error = channel.call("Bench/echo", vec![250]).await.unwrap_err();
    assert!(matches!(error, CallError::Status(_)), "{error:?}");
    assert_eq!(
        (error.code(), error.reason()),
        (Some(Code::PermissionDenied), Some(Reason::PermissionDenied))
    );
    assert!(error.to_string().contains("echo is disabled"), "{error}");
    let refused = BenchClient::new(channel).refuse("allowed".into()).await.unwrap_err();
    assert!(matches!(refused, CallError::App(_)), "{refused:?}");
}
