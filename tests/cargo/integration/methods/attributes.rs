//! Attributes of methods, such as `keyed`, `alias`, `timeout` and `no_cancel`.

use std::time::Duration;

use rpcnet::{CallInvoker, CallOptions, Metadata, Reason, Request, TraceContext};
use tokio::time::Instant;

use super::{
    KindsHandler, KindsServer, TransportFixture, in_process_fixture, memory_network_fixture,
    test_over_all_transports,
};
use crate::test_server::wait_for_delivery;

test_over_all_transports! {
    passes_metadata_and_trace_to_the_method
    generates_a_request_id_for_each_keyed_call
    accepts_calls_by_alias
    runs_blocking_methods_with_their_context

    [about time]
    applies_the_timeout_of_the_method
    completes_a_no_cancel_method_after_the_caller_gives_up
}

async fn passes_metadata_and_trace_to_the_method(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let trace: TraceContext = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01".parse().unwrap();
    let metadata = Metadata::new().with("tenant", "acme").unwrap();
    let options = CallOptions::new().metadata(metadata).trace(trace);
    let (tenant, seen) = client.with(options).about().await.unwrap();
    assert_eq!((tenant.as_deref(), seen), (Some("acme"), Some(trace.to_string())));
    assert_eq!(client.about().await.unwrap(), (None, None));
}

async fn generates_a_request_id_for_each_keyed_call(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let (one, two) = (client.keyed().await.unwrap(), client.keyed().await.unwrap());
    assert_ne!(one, two);
}

async fn accepts_calls_by_alias(TransportFixture { invoker, .. }: TransportFixture<impl CallInvoker>) {
    for name in ["Kinds/hello", "Kinds/greet", "Kinds/salute"] {
        let response = invoker.invoke(Request::untyped(name, vec![], CallOptions::new())).await.unwrap();
        let text: String = rpcnet::Codec::Bincode.decode(&response.into_result().unwrap()).unwrap();
        assert_eq!(text, "hello", "{name}");
    }
}

async fn applies_the_timeout_of_the_method(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    let start = Instant::now();
    // Not idempotent: a cluster would otherwise end the first attempt after half of the time.
    let error = client.never_returns().await.unwrap_err();
    assert_eq!(
        (error.reason(), start.elapsed().as_millis() / 10),
        (Some(Reason::DeadlineExceeded), 5),
        "{error}"
    );
    let start = Instant::now();
    let patient = client.with(CallOptions::new().timeout(Duration::from_secs(7)));
    assert_eq!(patient.never_returns().await.unwrap_err().reason(), Some(Reason::DeadlineExceeded));
    assert_eq!(start.elapsed().as_secs(), 7, "the caller's timeout overrides the method's");
}

async fn completes_a_no_cancel_method_after_the_caller_gives_up(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let call = tokio::time::timeout(Duration::from_secs(1), client.wait_for_cancellation());
    assert!(call.await.is_err(), "the call ended before the timeout");
    wait_for_delivery().await;
    assert_eq!(
        (handler.items_produced(), handler.finished_calls()),
        (1, 1),
        "the method did not complete after the cancellation"
    );
}

async fn runs_blocking_methods_with_their_context(
    TransportFixture { client, .. }: TransportFixture<impl CallInvoker>,
) {
    assert_eq!(client.blocking("text".into()).await.unwrap(), ("text".into(), true));
    assert_eq!(client.blocking_panic().await.unwrap_err().reason(), Some(Reason::Panicked));
}

/// Runs in real time: virtual time stands still while a thread is blocked, so the memory network would deliver nothing.
#[tokio::test]
async fn cancels_a_blocking_method_when_the_caller_gives_up() {
    assert_blocking_call_is_cancelled(in_process_fixture().await).await;
    assert_blocking_call_is_cancelled(memory_network_fixture().await).await;
    assert_blocking_call_is_cancelled(super::quic_fixture().await).await;
    #[cfg(unix)]
    assert_blocking_call_is_cancelled(super::unix_socket_fixture().await).await;
}

async fn assert_blocking_call_is_cancelled(
    TransportFixture { client, handler, .. }: TransportFixture<impl CallInvoker>,
) {
    let call = tokio::spawn(async move { client.blocking_wait().await });
    handler.progress.notified().await;
    call.abort();
    let _ = call.await;
    handler.progress.notified().await;
}

#[test]
fn descriptor_contains_the_attributes() {
    let service = rpcnet::Service::descriptor(&KindsServer::new(KindsHandler::default()));
    let method = |name| *service.methods.iter().find(|method| method.name == name).unwrap();
    assert_eq!(method("count").kind, rpcnet::CallKind::ServerStreaming);
    assert_eq!(method("sum").kind, rpcnet::CallKind::ClientStreaming);
    assert_eq!(method("chat").kind, rpcnet::CallKind::Bidirectional);
    assert_eq!(method("keyed").idempotency, rpcnet::Idempotency::Keyed);
    assert_eq!(method("hello").aliases, ["Kinds/greet", "Kinds/salute"]);
    assert_eq!(method("never_returns").timeout, Some(Duration::from_millis(50)));
    assert_eq!(method("never_returns").idempotency, rpcnet::Idempotency::Read);
    assert!(method("wait_for_cancellation").no_cancel && method("blocking").blocking);
}
