//! A typed service with each kind of call, on workers that can be broken in several ways.

use std::{
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{Executed, Reason, Status, layer::AuthorizeLayer, prelude::*, transport::memory::MemoryNetwork};
use rpcnet_cluster::{Balancer, ResilientClient, WorkerRegistry, health_dashboard};
use tokio::time::{Instant, sleep, sleep_until};

#[rpc_trait]
trait Shop {
    #[rpc(read)]
    async fn get(&self, order: u64) -> rpcnet::Result<u64>;

    async fn put(&self, order: u64) -> rpcnet::Result<u64>;

    async fn pay(&self, request_id: Uuid, order: u64) -> rpcnet::Result<u64>;

    #[rpc(read)]
    async fn list(&self) -> rpcnet::Result<Streaming<u64>>;

    async fn import(&self, orders: Streaming<u64>) -> rpcnet::Result<u64>;

    async fn sync(&self, orders: Streaming<u64>) -> rpcnet::Result<Streaming<u64>>;
}

/// The kinds of calls, one per method of the service.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    Read,
    Write,
    Keyed,
    Download,
    Upload,
    Bidirectional,
}

/// A way in which a worker is broken.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Fault {
    ReturnsError,
    /// Like `ReturnsError`, but the client has not made any call before.
    ReturnsErrorFromStart,
    /// Returns an error after 3 s, like a connection pool without a database.
    ReturnsErrorLate,
    /// Fails after the usual time, and after the first item of a stream.
    FailsAtEnd,
    Panics,
    Hangs,
    /// The network drops the packets between the client and the worker.
    DropsPackets,
    CannotDecode,
    DeniesAccess,
    RejectsAsOverloaded,
    HasNoStore,
    FailsEverySecondCall,
    /// Returns errors for 5 s, then works for 5 s.
    FailsIntermittently,
}

/// Workers on an in-memory network, and a client with a static list of them.
#[derive(Debug)]
pub(crate) struct ShopCluster {
    network: MemoryNetwork,
    workers: Vec<ShopWorker>,
    client: ResilientClient,
    rng: fastrand::Rng,
    tally: Arc<Mutex<Tally>>,
}

/// The numbers of calls of the client.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Tally {
    pub(crate) calls: u64,
    pub(crate) failed: u64,
}

/// A worker whose calls take 20 ms ± 2.
#[derive(Debug, Clone)]
struct ShopWorker(Arc<Mutex<WorkerState>>);

#[derive(Debug)]
struct WorkerState {
    /// The fault and its start.
    fault: Option<(Fault, Instant)>,
    business_error_rate: f64,
    attempts: u64,
    rng: fastrand::Rng,
}

const CLIENT_IP: [u8; 4] = [10, 0, 1, 1];

impl ShopCluster {
    /// Starts the workers. The same seed gives the client the same subset.
    pub(crate) async fn start(worker_count: usize, balancer: Balancer, seed: u64) -> Self {
        fastrand::seed(seed);
        let network = MemoryNetwork::new(seed);
        let mut rng = fastrand::Rng::with_seed(seed);

        let mut workers = Vec::new();
        for number in 0..worker_count {
            let state = WorkerState { fault: None, business_error_rate: 0.0, attempts: 0, rng: rng.fork() };
            let worker = ShopWorker(Arc::new(Mutex::new(state)));
            worker.serve(&network, number).await;
            workers.push(worker);
        }

        let addresses = (0..worker_count).map(|number| worker_addr(number).to_string());
        let registry = WorkerRegistry::static_list(addresses).transport(network.host(CLIENT_IP));
        let client = ResilientClient::new(registry.balancing(balancer).build());

        // Calls with streams have no default timeout.
        let client = client.with(CallOptions::new().timeout(CallOptions::TIMEOUT_DEFAULT));
        Self { network, workers, client, rng, tally: Arc::default() }
    }

    /// Breaks or repairs a worker.
    pub(crate) fn set_fault(&self, worker: usize, fault: Option<Fault>) {
        self.workers[worker].0.lock().fault = fault.map(|fault| (fault, Instant::now()));
        match fault {
            Some(Fault::DropsPackets) => self.network.disconnect(CLIENT_IP.into(), worker_addr(worker).ip()),
            _ => self.network.heal(),
        }
    }

    /// Lets all workers return an error for this share of the calls, at once.
    pub(crate) fn set_business_error_rate(&self, rate: f64) {
        self.workers.iter().for_each(|worker| worker.0.lock().business_error_rate = rate);
    }

    /// Starts calls at random intervals for `duration`. Does not wait for their ends. Each call has its own affinity key.
    pub(crate) async fn run_load(&mut self, kind: Kind, calls_per_second: u32, duration: Duration) {
        let end = Instant::now() + duration;
        let mut start = Instant::now();
        loop {
            start += Duration::from_secs_f64(-(1.0 - self.rng.f64()).ln() / f64::from(calls_per_second));
            sleep_until(start.min(end)).await;
            if start >= end {
                return;
            }

            let order = self.rng.u64(..);
            let shop = ShopClient::new(self.client.affinity(order.to_le_bytes()));
            let tally = Arc::clone(&self.tally);
            tally.lock().calls += 1;

            tokio::spawn(async move {
                let has_failed = call(&shop, kind, order).await.is_err();
                tally.lock().failed += u64::from(has_failed);
            });
        }
    }

    pub(crate) fn tally(&self) -> Tally {
        *self.tally.lock()
    }

    /// Returns the number of attempts that have reached each worker.
    pub(crate) fn attempts(&self) -> Vec<u64> {
        self.workers.iter().map(|worker| worker.0.lock().attempts).collect()
    }

    pub(crate) fn has_ejected_worker(&self) -> bool {
        health_dashboard(self.client.registry()).workers().iter().any(|worker| worker.reason.is_some())
    }
}

fn worker_addr(number: usize) -> SocketAddr {
    SocketAddr::new(IpAddr::from([10, 0, 0, number as u8 + 1]), 7000)
}

async fn call(shop: &ShopClient<ResilientClient>, kind: Kind, order: u64) -> Result<(), CallError> {
    let orders = || Streaming::iter([order, order]);
    let mut items = match kind {
        Kind::Read => return shop.get(order).await.map(drop),
        Kind::Write => return shop.put(order).await.map(drop),
        Kind::Keyed => return shop.pay(Uuid::from_u64_pair(order, 1), order).await.map(drop),
        Kind::Upload => return shop.import(orders()).await.map(drop),
        Kind::Download => shop.list().await?,
        Kind::Bidirectional => shop.sync(orders()).await?,
    };

    while items.next().await.transpose()?.is_some() {}
    Ok(())
}

impl ShopWorker {
    async fn serve(&self, network: &MemoryNetwork, number: usize) {
        let worker = self.clone();
        let server = Server::builder()
            .transport(network.host(worker_addr(number).ip()))
            .layer(AuthorizeLayer::new(move |call| worker.admit(call.context().request_id().is_some())))
            .service(ShopServer::new(self.clone()));
        tokio::spawn(server.bind(worker_addr(number)).await.expect("the address is free").serve());
    }

    /// Counts an attempt, and returns the status of the faults that keep a call from its method.
    fn admit(&self, is_keyed: bool) -> Result<(), Status> {
        let mut state = self.0.lock();
        // The queries of handovers pass here too, so `pay` counts its own attempts.
        state.attempts += u64::from(!is_keyed);

        let reason = match state.fault {
            Some((Fault::CannotDecode, _)) => Reason::UndecodableArguments,
            Some((Fault::DeniesAccess, _)) => Reason::PermissionDenied,
            Some((Fault::RejectsAsOverloaded, _)) => Reason::Overloaded,
            Some((Fault::HasNoStore, _)) => Reason::StoreUnavailable,
            _ => return Ok(()),
        };
        Err(Status::new(reason, Executed::No, "simulated fault"))
    }

    /// Does the work of a call. Returns whether it must fail at its end.
    async fn work(&self) -> rpcnet::Result<bool> {
        let (fault, duration) = self.0.lock().next_call();
        match fault {
            Some(Fault::ReturnsError) => return Err(AppError::msg("no connection to the database")),
            Some(Fault::ReturnsErrorLate) => {
                sleep(Duration::from_secs(3)).await;
                return Err(AppError::msg("the database does not respond"));
            }
            // `resume_unwind` skips the panic hook, which would print a message for each call.
            Some(Fault::Panics) => std::panic::resume_unwind(Box::new("simulated fault")),
            Some(Fault::Hangs) => std::future::pending().await,
            _ => sleep(duration).await,
        }
        Ok(fault == Some(Fault::FailsAtEnd))
    }

    async fn respond(&self, order: u64) -> rpcnet::Result<u64> {
        if self.work().await? { Err(AppError::msg("the commit failed")) } else { Ok(order) }
    }

    async fn respond_with_stream(&self) -> rpcnet::Result<Streaming<u64>> {
        let fails = self.work().await?;
        let second = move |item| match item {
            2 if fails => Err(Status::new(Reason::Unspecified, Executed::Yes, "the cursor was lost")),
            _ => Ok(item),
        };
        Ok(Streaming::iter([1, 2]).try_map(second))
    }
}

impl WorkerState {
    /// Returns the fault that affects the next call, and the duration of a healthy call.
    fn next_call(&mut self) -> (Option<Fault>, Duration) {
        let fails_if = |fails: bool| fails.then_some(Fault::ReturnsError);
        let fault = match self.fault {
            None => fails_if(self.rng.f64() < self.business_error_rate),
            Some((Fault::ReturnsErrorFromStart, _)) => fails_if(true),
            Some((Fault::FailsEverySecondCall, _)) => fails_if(self.attempts.is_multiple_of(2)),
            Some((Fault::FailsIntermittently, since)) => fails_if(since.elapsed().as_secs() % 10 < 5),
            Some((fault, _)) => Some(fault),
        };
        (fault, Duration::from_micros(self.rng.u64(18_000..22_000)))
    }
}

impl Shop for ShopWorker {
    async fn get(&self, order: u64) -> rpcnet::Result<u64> {
        self.respond(order).await
    }

    async fn put(&self, order: u64) -> rpcnet::Result<u64> {
        self.respond(order).await
    }

    async fn pay(&self, _request_id: Uuid, order: u64) -> rpcnet::Result<u64> {
        self.0.lock().attempts += 1;
        self.respond(order).await
    }

    async fn list(&self) -> rpcnet::Result<Streaming<u64>> {
        self.respond_with_stream().await
    }

    async fn import(&self, mut orders: Streaming<u64>) -> rpcnet::Result<u64> {
        while orders.next().await.transpose()?.is_some() {}
        self.respond(0).await
    }

    async fn sync(&self, mut orders: Streaming<u64>) -> rpcnet::Result<Streaming<u64>> {
        while orders.next().await.transpose()?.is_some() {}
        self.respond_with_stream().await
    }
}
