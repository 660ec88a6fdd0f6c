//! The routed methods of `no-harm`. A member, a caller and a list repeat each other's request ids while the workers change.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::SocketAddr,
    ops::Range,
    sync::Arc,
    time::Duration,
};

use fastrand::Rng;
use futures_util::{future::join_all, stream};
use parking_lot::Mutex;
use rpcnet::{prelude::*, workspace::watch};
use rpcnet_app::{
    AppBuilder,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use rpcnet_cluster::{Hedge, ListedWorker, ResilientClient};
use tokio::time::sleep;

use super::{Metric, Report, in_virtual_time, sweep};

/// The name for `--scenario`.
pub(crate) const NAME: &str = "carts";

const USERS: u64 = 12;
const EVENTS: usize = 3;
/// The request ids around each event.
const REQUESTS: usize = 24;
/// The time after which all clients and streams must have followed an event.
const SETTLE_TIME: Duration = Duration::from_secs(15);

/// The key and the description of a metric.
type Harm = (&'static str, &'static str);

const RAN_TWICE: Harm = ("carts_ran_twice", "seeds in which a routed request id ran on two running workers");
const FAILED: Harm = ("carts_failed", "seeds in which a routed call failed without a fault");
const SPLIT: Harm = ("carts_split", "seeds in which clients or streams disagree on the worker of a key");
const MOVED: Harm = ("carts_moved", "seeds in which a key moved without a change of its worker");

/// Each method returns the number of its worker.
#[rpc_trait]
trait Carts {
    #[rpc(route = "user")]
    async fn add(&self, request_id: Uuid, user: u64) -> rpcnet::Result<usize>;

    #[rpc(read, route = "user")]
    async fn get(&self, user: u64) -> rpcnet::Result<usize>;

    #[rpc(read, route = "user", resume = "after")]
    async fn watch(&self, user: u64, after: Option<usize>) -> rpcnet::Result<Streaming<usize>>;
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Event {
    Join,
    Drain,
    Kill,
    NotReady,
    Pause,
    Overload,
}

#[derive(Default)]
struct History {
    /// The worker of the last run of each request id.
    runs: BTreeMap<Uuid, usize>,
    stopped: BTreeSet<usize>,
    /// The worker of the stream of each user.
    streams: BTreeMap<u64, usize>,
    events: Vec<(Event, usize)>,
    harms: BTreeMap<Harm, String>,
}

impl History {
    fn check(&mut self, holds: bool, harm: Harm, details: impl std::fmt::Debug) {
        if !holds {
            self.harms.entry(harm).or_insert_with(|| format!("{details:?} after {:?}", self.events));
        }
    }
}

struct Worker(usize, Arc<Mutex<History>>);

impl Carts for Worker {
    async fn add(&self, request_id: Uuid, user: u64) -> rpcnet::Result<usize> {
        {
            let mut history = self.1.lock();
            let earlier =
                history.runs.insert(request_id, self.0).filter(|worker| !history.stopped.contains(worker));
            history.check(earlier.is_none(), RAN_TWICE, (earlier, self.0));
        }
        self.get(user).await
    }

    async fn get(&self, _: u64) -> rpcnet::Result<usize> {
        sleep(Duration::from_millis(50)).await;
        Ok(self.0)
    }

    async fn watch(&self, _: u64, _: Option<usize>) -> rpcnet::Result<Streaming<usize>> {
        Ok(Streaming::from_results(futures_util::StreamExt::chain(
            stream::iter([Ok(self.0)]),
            stream::pending(),
        )))
    }
}

struct Shop {
    cluster: TestCluster,
    history: Arc<Mutex<History>>,
    workers: Mutex<Vec<Arc<TestApp>>>,
    listed: watch::Sender<BTreeSet<SocketAddr>>,
    clients: Vec<CartsClient<ResilientClient>>,
}

impl Shop {
    async fn add_worker(&self) {
        let number = self.workers.lock().len();
        let service = CartsServer::new(Worker(number, Arc::clone(&self.history)));
        let wire = async |settings: AppBuilder| {
            settings
                .bind()
                .await
                .map(|app| app.service(service).slots("carts", 2, ["Carts/add", "Carts/get"]))
        };

        let app = self.cluster.app(&format!("carts-{number}")).start(wire).await.expect("a worker starts");
        self.listed.send_if_modified(|listed| listed.insert(app.rpc_addr()));
        self.workers.lock().push(Arc::new(app));
    }

    async fn add_clients(&mut self) -> rpcnet::Result<()> {
        let lists = stream::unfold((self.listed.subscribe(), true), |(mut listed, is_first)| async move {
            if !is_first {
                listed.changed().await.ok()?;
            }
            let list = listed.borrow_and_update().iter().copied().map(ListedWorker::new).collect();
            Some((list, (listed, false)))
        });

        let apps = [
            self.cluster.app("member").start(AppBuilder::join).await?,
            self.cluster.app("caller").connect().await?,
            self.cluster.app("list").connect_with(|settings| settings.workers(lists).connect()).await?,
        ];
        let hedge = Hedge::After(Duration::from_millis(60));
        self.clients.extend(apps.map(|app| CartsClient::new(app.client().hedge(hedge))));

        for (user, client) in (0..USERS).zip(self.clients.iter().cycle()) {
            let (mut items, history) = (client.watch(user, None).await?, Arc::clone(&self.history));
            tokio::spawn(async move {
                while let Some(Ok(worker)) = items.next().await {
                    history.lock().streams.insert(user, worker);
                }
                history.lock().streams.remove(&user);
            });
        }
        Ok(())
    }

    async fn apply(&self, event: Event, number: usize) {
        sleep(Duration::from_secs(1)).await;
        let worker = || Arc::clone(&self.workers.lock()[number]);

        match event {
            Event::Join => Box::pin(self.add_worker()).await,
            Event::Drain => _ = worker().drain().await,
            Event::Kill => worker().kill(),
            Event::NotReady => {
                worker().node().set_not_ready("no database");
                sleep(Duration::from_secs(1)).await;
                worker().node().set_ready();
            }
            Event::Pause => {
                worker().pause();
                sleep(Duration::from_millis(800)).await;
                worker().resume();
            }
            Event::Overload => {
                let results = join_all((0..80).map(|_| self.clients[0].get(0))).await;
                let workers = BTreeSet::from_iter(results.into_iter().map(Result::ok));
                self.history.lock().check(workers.len() == 1, MOVED, workers);
            }
        }
        if matches!(event, Event::Drain | Event::Kill) {
            self.history.lock().stopped.insert(number);
            self.listed.send_if_modified(|listed| listed.remove(&worker().rpc_addr()));
        }
    }

    /// Sends one request id from each client at a random time, and reads the cart.
    async fn request(&self, mut rng: Rng, event: Event, owners: &[Option<usize>]) {
        let (id, user) = (self.cluster.request_id(), rng.u64(..USERS));
        let delays = std::iter::repeat_with(|| Duration::from_millis(rng.u64(500..2_500)));

        join_all(self.clients.iter().zip(delays).map(async |(client, delay)| {
            sleep(delay).await;
            let results = [client.add(id, user).await, client.get(user).await];

            let mut history = self.history.lock();
            let is_lost = history.runs.get(&id).is_some_and(|worker| history.stopped.contains(worker));
            let may_be_unknown = is_lost || event == Event::Kill;
            let is_unknown = matches!(results[0], Err(CallError::OutcomeUnknown(_)));
            history.check(
                results[1].is_ok() && (results[0].is_ok() || is_unknown && may_be_unknown),
                FAILED,
                &results,
            );

            let stays = results.iter().flatten().all(|worker| Some(*worker) == owners[user as usize]);
            history.check(stays || !matches!(event, Event::Pause | Event::Overload), MOVED, &results);
        }))
        .await;
    }

    /// Returns the worker of each user, on which all clients and the stream must agree.
    async fn settled_owners(&self) -> Vec<Option<usize>> {
        sleep(SETTLE_TIME).await;

        join_all((0..USERS).map(async |user| {
            let results = join_all(self.clients.iter().map(|client| client.get(user))).await;

            let mut history = self.history.lock();
            let owner = history.streams.get(&user).copied();
            let agrees =
                results.iter().all(|result| result.as_ref().is_ok_and(|worker| Some(*worker) == owner));
            history.check(agrees, SPLIT, (owner, results));
            owner
        }))
        .await
    }
}

async fn run_shop(seed: u64) -> BTreeMap<Harm, String> {
    let mut rng = Rng::with_seed(seed);
    let mut shop = Shop {
        cluster: TestCluster::new(seed),
        history: Arc::default(),
        workers: Mutex::default(),
        listed: watch::Sender::default(),
        clients: Vec::new(),
    };
    shop.cluster.network().set_latency(Duration::from_millis(rng.u64(..10)));
    for _ in 0..=EVENTS {
        Box::pin(shop.add_worker()).await;
    }
    // The handover skips the other workers only if the owner is older than all records.
    if seed.is_multiple_of(10) {
        sleep(Duration::from_secs(600)).await;
    }
    Box::pin(shop.add_clients()).await.expect("the clients start");

    let mut owners = shop.settled_owners().await;
    for _ in 0..EVENTS {
        let events = [Event::Join, Event::Drain, Event::Kill, Event::NotReady, Event::Pause, Event::Overload];
        let event = events[rng.usize(..events.len())];
        let count = shop.workers.lock().len();
        let running =
            Vec::from_iter((0..count).filter(|worker| !shop.history.lock().stopped.contains(worker)));
        let worker = if event == Event::Join { count } else { running[rng.usize(..running.len())] };
        shop.history.lock().events.push((event, worker));

        let requests = join_all((0..REQUESTS).map(|_| shop.request(rng.fork(), event, &owners)));
        tokio::join!(shop.apply(event, worker), requests);

        let before = std::mem::replace(&mut owners, shop.settled_owners().await);
        for (old, new) in before.iter().zip(&owners).filter(|(old, new)| old != new) {
            let may_move = matches!(event, Event::Join | Event::Drain | Event::Kill);
            shop.history.lock().check(may_move && [*old, *new].contains(&Some(worker)), MOVED, (old, new));
        }
    }
    std::mem::take(&mut shop.history.lock().harms)
}

/// Runs one shop per ten seeds of `no-harm`.
pub(crate) fn run_share_of(seeds: &Range<u64>) -> Report {
    run_seeds(seeds.start / 10..seeds.end.div_ceil(10))
}

/// Runs one shop per seed on all cores, and prints each harm to standard error.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let outcomes = sweep::run_on_all_cores(&Vec::from_iter(seeds), |seed: &u64| {
        let _no_logs = tracing::dispatcher::set_default(&tracing::Dispatch::none());
        let harms = in_virtual_time(*seed, run_shop(*seed));

        for ((key, _), details) in &harms {
            eprintln!("{key} (--scenario {NAME} --seeds {seed}..{}): {details}", seed + 1);
        }
        harms
    });

    let metric = |harm: Harm| {
        let count = outcomes.iter().filter(|harms| harms.contains_key(&harm)).count();
        Metric::with_goal(harm.0, harm.1, count, "0", count == 0)
    };
    Report {
        setup: "4 workers with routed methods go through joins, drains, kills, pauses and overload".into(),
        reference: "the rules in ARCHITECTURE.md",
        metrics: [RAN_TWICE, FAILED, SPLIT, MOVED].map(metric).into(),
    }
}
