//! Calls whose handlers wait: their cancellation, their panics and their permits.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{Semaphore, mpsc},
    task::{self, JoinSet},
    time::{sleep, timeout},
};

use crate::{Channel, Limits, Reason, Server, ServerBuilder, transport::memory::MemoryNetwork};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a server with the method `wait`. It waits, and then runs `work`.
async fn serve<F>(server: ServerBuilder, work: impl Fn(Bytes) -> F + Clone + Send + Sync + 'static) -> Channel
where
    F: Future<Output = ()> + Send + 'static,
{
    let network = MemoryNetwork::new(1);
    let server = server.transport(network.host([10, 0, 0, 1])).register("wait", move |argument: Bytes| {
        let work = work.clone();
        async move {
            sleep(Duration::from_millis(1)).await;
            work(argument).await;
            Ok(Bytes::new())
        }
    });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());

    Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2])).connect().await.unwrap()
}

/// Runs a function when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_woken_together_all_continue() {
    let gate = Arc::new(Semaphore::new(0));
    let waited_for = Arc::clone(&gate);
    let channel = serve(Server::builder(), move |_| {
        let gate = Arc::clone(&waited_for);
        async move { drop(gate.acquire().await) }
    });
    let channel = channel.await;

    let mut calls = JoinSet::new();
    for _ in 0..500 {
        let channel = channel.clone();
        calls.spawn(async move { channel.call("wait", "").await.unwrap() });
    }
    // Long enough for the connection to free its unused memory.
    sleep(8 * SECOND).await;
    gate.close();

    assert_eq!(timeout(SECOND, calls.join_all()).await.unwrap().len(), 500);
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_call_drops_its_handler() {
    let (sender, mut dropped) = mpsc::unbounded_channel();
    let channel = serve(Server::builder(), move |_| {
        let sender = sender.clone();
        async move {
            let _guard = OnDrop(move || sender.send(()).unwrap());
            std::future::pending::<()>().await;
        }
    });
    let channel = channel.await;

    timeout(SECOND, channel.call("wait", "")).await.unwrap_err();
    assert_eq!(timeout(SECOND, dropped.recv()).await, Ok(Some(())));
}

#[tokio::test(start_paused = true)]
async fn panics_end_only_their_own_call() {
    let channel = serve(Server::builder(), |argument| async move {
        assert_ne!(argument, "panic");
        let guard = OnDrop(|| panic!("in a destructor"));
        sleep(5 * SECOND).await;
        std::mem::forget(guard);
    });
    let channel = channel.await;

    let (other, panicked, cancelled) = tokio::join!(
        channel.call("wait", "sleep"),
        channel.call("wait", "panic"),
        timeout(SECOND, channel.call("wait", "sleep")),
    );
    other.unwrap();
    assert_eq!(panicked.unwrap_err().status().unwrap().reason(), Reason::Panicked);
    cancelled.unwrap_err();
}

/// Uses TCP, because the network in memory needs none of tokio's budget.
#[tokio::test]
async fn a_handler_that_is_always_ready_does_not_starve_its_connection() {
    let (sender, mut started) = mpsc::unbounded_channel();
    let stopped = Arc::new(Semaphore::new(0));
    let stopping = Arc::clone(&stopped);

    let spin = move |argument: Bytes| {
        let (stopped, sender) = (Arc::clone(&stopped), sender.clone());
        async move {
            sender.send(()).unwrap();
            for _ in 0..10_000_000 {
                if stopped.is_closed() {
                    return Ok(argument);
                }
                task::coop::consume_budget().await;
            }
            panic!("the connection has not read the second call");
        }
    };
    let server = Server::builder().register("spin", spin).register("stop", move |_| {
        stopping.close();
        async { Ok(Bytes::new()) }
    });
    let server = server.bind("127.0.0.1:0").await.unwrap();
    let address = server.local_addr().socket_addr().unwrap();
    tokio::spawn(server.serve());
    let channel = Channel::connect(address).await.unwrap();

    let (busy, stopper) = tokio::join!(channel.call("spin", ""), async {
        started.recv().await;
        channel.call("stop", "").await
    });
    busy.unwrap();
    stopper.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_response_frees_the_place_of_its_call() {
    let server = Server::builder().limits(Limits { calls_max: 1, ..Limits::default() });
    let channel = serve(server.concurrent_calls_max(1).queued_calls_max(0), |_| async {}).await;

    for _ in 0..3 {
        channel.call("wait", "").await.unwrap();
    }
}
