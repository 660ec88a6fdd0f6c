//! A server that has no file descriptors left for another connection.

use std::{
    io,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll},
    time::Duration,
};

use rpcnet::{
    Address, Channel,
    transport::{
        AcceptedConnection, BoxFuture, BoxStream, Listener, Transport, memory::MemoryHost,
        memory::MemoryNetwork,
    },
};

use crate::test_server::{BenchClient, BenchHandler, BenchServer};

/// A transport whose listener fails the first `failures` accepts.
#[derive(Debug, Clone)]
struct FailingTransport {
    host: MemoryHost,
    failures: usize,
    accept_count: Arc<AtomicUsize>,
}

#[derive(Debug)]
struct FailingListener {
    listener: Box<dyn Listener>,
    transport: FailingTransport,
}

impl Transport for FailingTransport {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.host.connect(to)
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        Box::pin(async move {
            let listener = self.host.listen(at).await?;
            Ok(Box::new(FailingListener { listener, transport: self.clone() }) as Box<dyn Listener>)
        })
    }
}

impl Listener for FailingListener {
    fn address(&self) -> Address {
        self.listener.address()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        if self.transport.accept_count.fetch_add(1, Ordering::SeqCst) < self.transport.failures {
            return Poll::Ready(Err(io::Error::other("too many open files")));
        }
        self.listener.poll_accept(cx)
    }
}

#[tokio::test(start_paused = true)]
async fn waits_between_failed_accepts_and_serves_when_they_succeed() {
    let network = MemoryNetwork::new(1);
    let accept_count = Arc::new(AtomicUsize::new(0));
    let transport = FailingTransport {
        host: network.host([10, 0, 0, 1]),
        failures: 100,
        accept_count: Arc::clone(&accept_count),
    };
    let builder = crate::test_server::deployed_server()
        .service(BenchServer::new(BenchHandler::default()))
        .transport(transport);
    tokio::spawn(builder.bind("10.0.0.1:7000").await.unwrap().serve());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(
        (1..=50).contains(&accept_count.load(Ordering::SeqCst)),
        "{accept_count:?} accepts in one second"
    );
    // Virtual time advances at once while all tasks are idle.
    tokio::time::sleep(Duration::from_secs(60)).await;
    let client = network.host([10, 0, 0, 2]);
    let channel = Channel::builder("10.0.0.1:7000").transport(client).connect().await.unwrap();
    assert_eq!(BenchClient::new(channel).echo("fine".into()).await.unwrap(), "fine");
    assert!(accept_count.load(Ordering::SeqCst) > 100);
}
