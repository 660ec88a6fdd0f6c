//! Connections that are used in another runtime than the one that opened them.

use std::time::Duration;

use rpcnet::{Address, CallOptions, Channel, Executed, Reason, Server};
use tokio::runtime::{Builder, Runtime};

use crate::test_server::{BenchClient, BenchHandler, BenchServer};

/// Starts a server that keeps running in the background.
fn start_server() -> (Runtime, Address, BenchHandler) {
    let (runtime, handler) = (running_runtime(), BenchHandler::default());
    let server = Server::builder().service(BenchServer::new(handler.clone()));
    let server = runtime.block_on(server.bind("127.0.0.1:0")).unwrap();
    let address = server.local_addr();
    runtime.spawn(server.serve());
    (runtime, address, handler)
}

/// A runtime with a thread of its own.
fn running_runtime() -> Runtime {
    Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap()
}

/// A runtime that stops after each `block_on`.
fn stopped_runtime() -> Runtime {
    Builder::new_current_thread().enable_all().build().unwrap()
}

#[test]
fn a_call_ends_at_its_deadline_while_the_runtime_of_its_connection_is_stopped() {
    let (_server, address, _) = start_server();
    let (owner, caller) = (stopped_runtime(), stopped_runtime());
    let bench = BenchClient::new(owner.block_on(Channel::connect(address)).unwrap());
    let error = caller.block_on(async {
        bench
            .with(CallOptions::new().timeout(Duration::from_millis(20)))
            .echo("lost".into())
            .await
            .unwrap_err()
    });
    assert_eq!((error.reason(), error.executed()), (Some(Reason::DeadlineExceeded), Executed::Unknown));
    assert!(error.to_string().contains("another tokio runtime"), "{error}");
    assert_eq!(caller.block_on(bench.echo("next".into())).unwrap(), "next", "over a new connection");
}

#[test]
fn a_call_that_was_not_sent_reconnects_when_the_runtime_of_its_connection_shuts_down() {
    let (_server, address, _) = start_server();
    let (owner, caller) = (stopped_runtime(), stopped_runtime());
    let bench = BenchClient::new(owner.block_on(Channel::connect(address)).unwrap());
    caller.block_on(async {
        let queued = tokio::spawn({
            let bench = bench.clone();
            async move { bench.echo("queued".into()).await }
        });
        tokio::task::yield_now().await;
        owner.shutdown_background();
        assert_eq!(queued.await.unwrap().unwrap(), "queued");
        assert_eq!(bench.echo("next".into()).await.unwrap(), "next");
    });
}

#[test]
fn the_error_of_a_lost_call_states_that_the_runtime_of_its_connection_has_shut_down() {
    let (_server, address, handler) = start_server();
    let (owner, caller) = (running_runtime(), stopped_runtime());
    let bench = BenchClient::new(owner.block_on(Channel::connect(address)).unwrap());
    let error = caller.block_on(async {
        let call = tokio::spawn(async move { bench.wait().await });
        while handler.started_calls() == 0 {
            tokio::task::yield_now().await;
        }
        owner.shutdown_background();
        call.await.unwrap().unwrap_err()
    });
    assert_eq!((error.reason(), error.executed()), (Some(Reason::ConnectionLost), Executed::Unknown));
    assert!(error.to_string().contains("the runtime that opened the connection has shut down"), "{error}");
}
