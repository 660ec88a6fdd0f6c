//! Calls whose handlers wait, and continue in the task of their connection.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::{Semaphore, mpsc},
    task::{self, JoinSet},
    time::{sleep, timeout},
};

use crate::{
    Channel, Limits, Reason, Server, ServerBuilder, server::router::ResumeCost,
    transport::memory::MemoryNetwork,
};

const SECOND: Duration = Duration::from_secs(1);

/// Starts a server with the method `wait`. It waits, runs `work` unless the argument is empty, and returns in which task it
/// continued.
async fn serve<F>(server: ServerBuilder, work: impl Fn(Bytes) -> F + Clone + Send + Sync + 'static) -> Channel
where
    F: Future<Output = ()> + Send + 'static,
{
    let network = MemoryNetwork::new(1);
    let server = server.transport(network.host([10, 0, 0, 1])).register("wait", move |argument: Bytes| {
        let work = work.clone();
        async move {
            let connection_task = task::id();
            sleep(Duration::from_millis(1)).await;
            if !argument.is_empty() {
                work(argument).await;
            }
            Ok(Bytes::from(if task::id() == connection_task { "connection" } else { "own" }))
        }
    });
    tokio::spawn(server.bind("10.0.0.1:80").await.unwrap().serve());

    Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2])).connect().await.unwrap()
}

/// Like `serve`, and makes calls until the method counts as cheap.
async fn serve_cheap<F>(
    server: ServerBuilder,
    work: impl Fn(Bytes) -> F + Clone + Send + Sync + 'static,
) -> Channel
where
    F: Future<Output = ()> + Send + 'static,
{
    let channel = serve(server, work).await;
    for _ in 0..ResumeCost::TRIAL_RUNS {
        channel.call("wait", "").await.unwrap();
    }
    assert_eq!(channel.call("wait", "").await.unwrap(), "connection");
    channel
}

/// Runs a function when it is dropped.
struct OnDrop<F: FnMut()>(F);

impl<F: FnMut()> Drop for OnDrop<F> {
    fn drop(&mut self) {
        (self.0)();
    }
}

/// Returns a channel to a handler that never returns, and a receiver of a message for each one that was dropped.
async fn serve_endless() -> (Channel, mpsc::UnboundedReceiver<()>) {
    let (sender, dropped) = mpsc::unbounded_channel();
    let channel = serve_cheap(Server::builder(), move |_| {
        let sender = sender.clone();
        async move {
            let _guard = OnDrop(move || sender.send(()).unwrap());
            std::future::pending::<()>().await;
        }
    });
    (channel.await, dropped)
}

#[tokio::test(start_paused = true)]
async fn the_first_calls_of_a_method_get_their_own_task() {
    let channel = serve(Server::builder(), |_| async {}).await;
    assert_eq!(channel.call("wait", "").await.unwrap(), "own");
}

#[tokio::test(start_paused = true)]
async fn calls_that_are_woken_together_all_continue() {
    let gate = Arc::new(Semaphore::new(0));
    let waited_for = Arc::clone(&gate);
    let channel = serve_cheap(Server::builder(), move |_| {
        let gate = Arc::clone(&waited_for);
        async move { drop(gate.acquire().await) }
    });
    let channel = channel.await;

    let mut calls = JoinSet::new();
    for _ in 0..500 {
        let channel = channel.clone();
        calls.spawn(async move { channel.call("wait", "gate").await.unwrap() });
    }
    // Long enough for the connection to free its unused memory.
    sleep(8 * SECOND).await;
    gate.close();

    assert_eq!(timeout(SECOND, calls.join_all()).await.unwrap(), vec!["connection"; 500]);
}

#[tokio::test(start_paused = true)]
async fn cancelling_a_call_drops_its_handler() {
    let (channel, mut dropped) = serve_endless().await;
    timeout(SECOND, channel.call("wait", "endless")).await.unwrap_err();
    assert_eq!(timeout(SECOND, dropped.recv()).await, Ok(Some(())));
}

#[tokio::test(start_paused = true)]
async fn panics_end_only_their_own_call() {
    let channel = serve_cheap(Server::builder(), |argument| async move {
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
    assert_eq!(other.unwrap(), "connection");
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
            let connection_task = task::id();
            task::yield_now().await;
            if argument.is_empty() {
                return Ok(argument);
            }

            sender.send(()).unwrap();
            for _ in 0..10_000_000 {
                if stopped.is_closed() {
                    assert_eq!(task::id(), connection_task);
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

    // The clock must stand still, so that all runs are short. It does not jump while a blocking task runs.
    tokio::time::pause();
    let (_hold_clock, released) = std::sync::mpsc::channel::<()>();
    task::spawn_blocking(move || released.recv());
    for _ in 0..ResumeCost::TRIAL_RUNS {
        channel.call("spin", "").await.unwrap();
    }

    let (busy, stopper) = tokio::join!(channel.call("spin", "long"), async {
        started.recv().await;
        channel.call("stop", "").await
    });
    busy.unwrap();
    stopper.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_response_frees_the_place_of_its_call() {
    let server = Server::builder().limits(Limits { calls_max: 1, ..Limits::default() });
    serve_cheap(server.concurrent_calls_max(1).queued_calls_max(0), |_| async {}).await;
}
