//! Workers on an in-memory network, and a registry whose events come from the test.

use std::{
    io,
    net::{IpAddr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use bytes::Bytes;
use rpcnet::{
    Address, AppError, Server,
    transport::{
        BoxFuture, BoxStream, Listener, Transport,
        memory::{MemoryHost, MemoryNetwork},
    },
};

use crate::{
    Balancer, ResilientClient, Worker, WorkerRegistry,
    base::ClusterEvent,
    registry::testing::{TestSource, TestSourceHandle, node},
};

pub(super) const fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

pub(super) struct TestWorkers {
    pub(super) network: MemoryNetwork,
    pub(super) registry: WorkerRegistry,
    pub(super) membership: TestSourceHandle,
    /// The number of connections that the client has opened or tried to open.
    pub(super) connect_count: Arc<AtomicU32>,
    /// The number of started calls of `work` and `hang`.
    pub(super) call_count: Arc<AtomicU32>,
}

const CLIENT_IP: [u8; 4] = [10, 0, 0, 250];

pub(super) fn worker_ip(number: u8) -> IpAddr {
    [10, 0, 0, number].into()
}

impl TestWorkers {
    /// Starts these workers and announces them to the registry.
    pub(super) async fn with_workers(
        workers: impl IntoIterator<Item = u8>,
        balancing: impl Into<Balancer>,
    ) -> Self {
        Self::with_seed(1, workers, balancing).await
    }

    /// The same, with another seed for the random decisions of clients.
    pub(super) async fn with_seed(
        seed: u64,
        workers: impl IntoIterator<Item = u8>,
        balancing: impl Into<Balancer>,
    ) -> Self {
        fastrand::seed(seed);

        let (network, connect_count) = (MemoryNetwork::new(1), Arc::default());
        let transport =
            CountingTransport { host: network.host(CLIENT_IP), connect_count: Arc::clone(&connect_count) };
        let (source, membership) = TestSource::new();
        let registry = WorkerRegistry::from_source(source, Arc::new(transport), balancing);
        let test_workers = Self { network, registry, membership, connect_count, call_count: Arc::default() };
        for number in workers {
            test_workers.start_worker(number).await;
            test_workers.membership.send(ClusterEvent::NodeJoined(node(number, 1)));
        }
        let_tasks_run().await;
        test_workers
    }

    /// Starts the server of a worker.
    pub(super) async fn start_worker(&self, number: u8) {
        let server = self
            .server_builder(number)
            .bind(SocketAddr::new(worker_ip(number), 80))
            .await
            .expect("the port is free");
        tokio::spawn(server.serve());
    }

    /// Returns a server whose methods respond with the number of the worker: `whoami` immediately, `work` after 100 ms, `hang`
    /// never.
    pub(super) fn server_builder(&self, number: u8) -> rpcnet::ServerBuilder {
        let call_count = Arc::clone(&self.call_count);
        let respond_after = move |delay: Duration| {
            let call_count = Arc::clone(&call_count);
            move |_: Bytes| {
                call_count.fetch_add(1, Ordering::Relaxed);
                async move {
                    tokio::time::sleep(delay).await;
                    Ok::<_, AppError>(Bytes::from(vec![number]))
                }
            }
        };
        let host = self.network.host(worker_ip(number));
        let whoami = move |_: Bytes| async move { Ok(Bytes::from(vec![number])) };
        let builder = Server::builder().transport(host).register("whoami", whoami);
        builder.register("work", respond_after(ms(100))).register("hang", respond_after(ms(1_000_000)))
    }

    pub(super) fn client(&self) -> ResilientClient {
        ResilientClient::new(self.registry.clone())
    }

    /// Makes a call and returns the worker that responded.
    pub(super) async fn next_worker(&self, client: &ResilientClient) -> u8 {
        client.call("whoami", vec![]).await.expect("a worker responds")[0]
    }

    /// Returns the next worker in round-robin order.
    pub(super) fn worker_after(&self, number: u8) -> u8 {
        number % self.registry.worker_count() as u8 + 1
    }

    pub(super) fn worker(&self, number: u8) -> Worker {
        let label = format!("worker-{number}");
        self.registry
            .workers()
            .into_iter()
            .find(|worker| *worker.label == *label)
            .expect("the worker is in the registry")
    }

    /// Stops a worker like SIGKILL does. Membership does not notice it.
    pub(super) fn kill(&self, number: u8) {
        self.network.kill(worker_ip(number));
    }

    /// Drops all packets between the client and a worker.
    pub(super) fn block_packets(&self, number: u8) {
        self.network.disconnect(CLIENT_IP.into(), worker_ip(number));
    }

    pub(super) fn in_flight(&self) -> u32 {
        self.registry.workers().iter().map(Worker::in_flight).sum()
    }
}

/// Lets all ready tasks run.
pub(super) async fn let_tasks_run() {
    tokio::time::sleep(ms(5)).await;
}

/// Counts the connections that are requested from a transport.
#[derive(Debug)]
struct CountingTransport {
    host: MemoryHost,
    connect_count: Arc<AtomicU32>,
}

impl Transport for CountingTransport {
    fn connect<'a>(&'a self, to: &'a Address) -> BoxFuture<'a, io::Result<BoxStream>> {
        self.connect_count.fetch_add(1, Ordering::Relaxed);
        self.host.connect(to)
    }

    fn listen<'a>(&'a self, at: &'a Address) -> BoxFuture<'a, io::Result<Box<dyn Listener>>> {
        self.host.listen(at)
    }
}
