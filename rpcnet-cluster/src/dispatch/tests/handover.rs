//! Tests of request ids that several client processes repeat while their worker changes.

mod lists;
mod orders;
mod states;

use std::{
    collections::BTreeSet,
    net::SocketAddr,
    ops::Range,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::{
    CacheLimits, CallOptions, Channel, Identity, Reason, Server, ServerBuilder, ServerHandle, Status,
    layer::AuthorizeLayer,
    prelude::*,
    transport::{Transport, memory::MemoryNetwork},
    workspace::{Handover, HandoverStep},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    time::sleep,
};

use super::test_workers::{let_tasks_run, ms, worker_ip};
use crate::{
    LoadBalancing, ResilientClient, WorkerRegistry,
    base::{ClusterEvent, DRAINING_TAG, NOT_READY_TAG, Node},
    dispatch::turn::name_of,
    registry::testing::{TestSource, TestSourceHandle, node},
};

/// Longer than any record or note exists.
const LONG_AGO: Duration = Duration::from_secs(600);

#[rpc_trait]
trait Payments {
    /// Returns the number of the worker after `millis`.
    async fn pay(&self, ctx: Context, request_id: Uuid, millis: u64) -> rpcnet::Result<u8>;
}

#[derive(Default)]
struct Bank {
    /// The request id and the worker of each payment.
    ledger: Mutex<Vec<(Uuid, u8)>>,
    /// The workers that fail without paying.
    refusing: Mutex<BTreeSet<u8>>,
    /// The additional duration of each payment.
    provider_delay: Mutex<Duration>,
    /// The reason with which the layer of worker 1 rejects all calls.
    rejection: Mutex<Option<Reason>>,
}

struct PaymentService(u8, Arc<Bank>);

impl Payments for PaymentService {
    async fn pay(&self, ctx: Context, request_id: Uuid, millis: u64) -> rpcnet::Result<u8> {
        let Self(worker, bank) = self;
        if bank.refusing.lock().contains(worker) {
            sleep(ms(1)).await;
            return Err(ctx.not_executed(rpcnet::AppError::msg("the database is unavailable")));
        }

        bank.ledger.lock().push((request_id, *worker));
        let delay = *bank.provider_delay.lock();
        sleep(ms(millis) + delay).await;
        Ok(*worker)
    }
}

struct Cluster {
    network: MemoryNetwork,
    bank: Arc<Bank>,
    configure: fn(ServerBuilder, Gate) -> ServerBuilder,
}

/// Adds the layer that applies [`Bank::rejection`].
type Gate = Box<dyn FnOnce(ServerBuilder) -> ServerBuilder>;

fn authenticate(server: ServerBuilder) -> ServerBuilder {
    server.layer(AuthorizeLayer::new(|request| {
        request.set_identity(Identity::new("shop"));
        Ok(())
    }))
}

fn spawn(server: Server) -> ServerHandle {
    let handle = server.handle();
    tokio::spawn(server.serve());
    handle
}

/// A client with its own view of the cluster.
struct Process {
    payments: PaymentsClient<ResilientClient>,
    membership: TestSourceHandle,
}

impl Cluster {
    /// Starts workers, and waits until none of them is new.
    async fn with_old_workers(workers: Range<u8>) -> Self {
        Self::configured(workers, |server, gate| gate(server)).await
    }

    async fn configured(workers: Range<u8>, configure: fn(ServerBuilder, Gate) -> ServerBuilder) -> Self {
        let cluster = Self { network: MemoryNetwork::new(1), bank: Arc::default(), configure };
        for number in workers {
            cluster.start_worker(number).await;
        }
        sleep(LONG_AGO).await;
        cluster
    }

    async fn start_worker(&self, number: u8) -> ServerHandle {
        self.serve(number, 80).await
    }

    async fn serve(&self, number: u8, port: u16) -> ServerHandle {
        spawn(self.bind(number, port).await)
    }

    async fn bind(&self, number: u8, port: u16) -> Server {
        let service = PaymentsServer::new(PaymentService(number, Arc::clone(&self.bank)));
        let builder = Server::builder().transport(self.network.host(worker_ip(number))).service(service);

        let bank = Arc::clone(&self.bank);
        let gate = AuthorizeLayer::new(move |_| match *bank.rejection.lock() {
            Some(reason) if number == 1 => Err(Status::new(reason, Executed::No, "rejected by the layer")),
            _ => Ok(()),
        });
        let builder = (self.configure)(builder, Box::new(|server| server.layer(gate)));
        builder.bind(SocketAddr::new(worker_ip(number), port)).await.unwrap()
    }

    /// Starts a worker whose hello ends before the terms of a handover, as that of another implementation can.
    async fn start_basic_worker(&self, number: u8) {
        self.serve(number, 81).await;
        let host = self.network.host(worker_ip(number));
        let address = move |port| SocketAddr::new(worker_ip(number), port).into();
        let mut listener = host.listen(&address(80)).await.unwrap();

        tokio::spawn(async move {
            loop {
                let mut client = std::future::poll_fn(|cx| listener.poll_accept(cx)).await.unwrap().stream;
                let mut server = host.connect(&address(81)).await.unwrap();
                tokio::spawn(async move {
                    let mut hello = vec![0; 26];
                    client.read_exact(&mut hello).await?;
                    server.write_all(&hello).await?;

                    server.read_exact(&mut hello).await?;
                    hello.resize(26 + usize::from(hello[24]), 0);
                    server.read_exact(&mut hello[26..]).await?;
                    hello[24] -= 16;
                    client.write_all(&hello[..hello.len() - 16]).await?;
                    tokio::io::copy_bidirectional(&mut client, &mut server).await
                });
            }
        });
    }

    /// Starts a client that knows these workers.
    async fn process(&self, number: u8, workers: impl IntoIterator<Item = u8>) -> Process {
        let (source, membership) = TestSource::new();
        workers.into_iter().for_each(|number| membership.send(ClusterEvent::NodeJoined(node(number, 1))));

        let transport = Arc::new(self.network.host(worker_ip(200 + number)));
        let registry = WorkerRegistry::from_source(source, transport, LoadBalancing::default());
        let_tasks_run().await;
        Process { payments: PaymentsClient::new(ResilientClient::new(registry)), membership }
    }

    #[track_caller]
    fn assert_paid_once(&self, count: usize) {
        let ledger = self.bank.ledger.lock();
        let ids: BTreeSet<_> = ledger.iter().map(|(id, _)| id).collect();
        assert_eq!((ledger.len(), ids.len()), (count, count), "(payments, request ids)");
    }
}

impl Process {
    /// Makes these payments at the same time, and returns their workers.
    async fn pay(&self, ids: Range<u128>) -> Vec<u8> {
        join_all(ids.map(|id| async move { self.payments.pay(Uuid::from_u128(id), 10).await.unwrap() })).await
    }

    /// Makes these payments one after another, and returns the worker of each one that succeeds.
    async fn try_pay(&self, ids: Range<u128>) -> Vec<Option<u8>> {
        let mut workers = Vec::new();
        for id in ids {
            workers.push(self.payments.pay(Uuid::from_u128(id), 10).await.ok());
            sleep(ms(1000)).await;
        }
        workers
    }

    async fn apply(&self, event: ClusterEvent) {
        self.membership.send(event);
        let_tasks_run().await;
    }

    async fn tag(&self, number: u8, tag: &str) {
        let tags = Arc::new([(tag.to_owned(), "yes".to_owned())].into());
        self.apply(ClusterEvent::TagsChanged(Node { tags, ..node(number, 1) })).await;
    }
}

#[tokio::test(start_paused = true)]
async fn payments_run_once_while_a_common_provider_is_slow() {
    let cluster = Cluster::with_old_workers(1..4).await;
    let (one, other) = (cluster.process(1, 1..4).await, cluster.process(2, 1..4).await);

    let deliver = |process: &Process, id: u64, delay: u64| {
        let payments = process.payments.clone();
        async move {
            sleep(ms(id * 20 + delay)).await;
            payments.pay(Uuid::from_u128(id.into()), 10).await.unwrap()
        }
    };
    let slow_down = async {
        sleep(ms(3000)).await;
        *cluster.bank.provider_delay.lock() = ms(3000);
        // The first worker that responds again makes the others look stalled, so that one is ejected.
        sleep(ms(1000)).await;
        *cluster.bank.provider_delay.lock() = Duration::ZERO;
    };

    let firsts = join_all((1..=400).map(|id| deliver(&one, id, 0)));
    let repeats = join_all((1..=400).map(|id| deliver(&other, id, 2000)));
    let (firsts, repeats, ()) = tokio::join!(firsts, repeats, slow_down);

    cluster.assert_paid_once(400);
    assert_eq!(firsts, repeats);
}

#[tokio::test(start_paused = true)]
async fn a_new_worker_gets_only_the_request_ids_without_a_record() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let stale = cluster.process(1, 1..3).await;
    let before = stale.pay(1..61).await;

    cluster.start_worker(3).await;
    sleep(Duration::from_secs(240)).await;
    let current = cluster.process(2, 1..4).await;
    assert_eq!(current.pay(1..61).await, before);

    let after = current.pay(61..121).await;
    assert!(after.contains(&3), "{after:?}");

    // The first process learns of the new worker while its calls wait.
    let learn = async {
        sleep(ms(500)).await;
        stale.apply(ClusterEvent::NodeJoined(node(3, 1))).await;
    };
    assert_eq!(tokio::join!(stale.pay(61..121), learn).0, after);
    cluster.assert_paid_once(120);
}

#[tokio::test(start_paused = true)]
async fn a_time_ordered_id_that_is_younger_than_its_worker_runs_once_although_a_process_lacks_that_worker() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let stale = cluster.process(1, 1..3).await;
    cluster.start_worker(3).await;
    let current = cluster.process(2, 1..4).await;

    // Each id is later than all that the old workers have seen. Some clocks are an hour ahead.
    for millis in (1..=60).map(|number| number + number / 20 * 3_600_000) {
        let id = uuid::Builder::from_unix_timestamp_millis(millis, &[0; 10]).into_uuid();
        let first = stale.payments.pay(id, 10).await.unwrap();
        assert_eq!(current.payments.pay(id, 10).await.unwrap(), first);
    }
    cluster.assert_paid_once(60);
}

#[tokio::test(start_paused = true)]
async fn a_request_id_is_found_after_several_workers_have_joined_and_its_first_owner_has_left() {
    let cluster = Cluster::with_old_workers(1..2).await;
    let mut paid = Vec::new();
    for number in 2..7 {
        cluster.start_worker(number).await;
        sleep(ms(5000)).await;

        let ids = paid.len() as u128 + 1..paid.len() as u128 + 41;
        paid.extend(cluster.process(number, 1..=number).await.pay(ids).await);
    }

    let repeated = cluster.process(9, 2..7).await.pay(1..201).await;
    assert!(paid.iter().zip(&repeated).all(|(first, second)| *first == 1 || first == second));
}

#[tokio::test(start_paused = true)]
async fn request_ids_leave_and_return_to_a_worker_that_is_not_ready_or_drains() {
    for tag in [NOT_READY_TAG, DRAINING_TAG] {
        let cluster = Cluster::with_old_workers(1..4).await;
        let (uninformed, informed) = (cluster.process(1, 1..4).await, cluster.process(2, 1..4).await);
        informed.tag(1, tag).await;

        let before = uninformed.pay(1..31).await;
        assert!(before.contains(&1));
        assert_eq!(informed.pay(1..31).await, before);

        let moved = informed.pay(31..61).await;
        assert!(!moved.contains(&1));
        assert_eq!(uninformed.pay(31..61).await, moved);
        cluster.assert_paid_once(60);
    }
}

#[tokio::test(start_paused = true)]
async fn a_server_that_shuts_down_returns_the_results_of_its_request_ids() {
    let cluster = Cluster::with_old_workers(2..3).await;
    let draining = cluster.start_worker(1).await;
    sleep(LONG_AGO).await;

    let first = cluster.process(1, 1..2).await;
    let before = first.pay(1..21).await;
    tokio::spawn(async move { first.payments.pay(Uuid::from_u128(99), 5000).await });
    let_tasks_run().await;
    tokio::spawn(async move { draining.drain_worker(LONG_AGO).await });

    let second = cluster.process(2, 1..3).await;
    second.tag(1, DRAINING_TAG).await;
    let repeated = second.pay(1..21).await;

    let owned_by_first = |id: &usize| {
        let score = |number| {
            crate::balance::request_id_score(Uuid::from_u128(*id as u128 + 1), (&node(number, 1)).into())
        };
        score(1) > score(2)
    };
    assert!((0..20).any(|id| owned_by_first(&id)));
    assert!((0..20).filter(owned_by_first).all(|id| repeated[id] == before[id]), "{repeated:?}");
    assert_eq!(second.pay(21..41).await, [2; 20]);
}

#[tokio::test(start_paused = true)]
async fn processes_with_different_targets_agree_on_one_worker() {
    let cluster = Cluster::with_old_workers(1..4).await;
    cluster.start_worker(4).await;

    let mut processes = Vec::new();
    for number in 1..5 {
        let process = cluster.process(number, 1..5).await;
        for avoided in (1..5).filter(|worker| *worker != number) {
            process.tag(avoided, NOT_READY_TAG).await;
        }
        processes.push(process);
    }

    let results = join_all(processes.iter().map(|process| process.pay(1..101))).await;
    cluster.assert_paid_once(100);
    assert!(results.iter().all(|workers| *workers == results[0]));
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_id_runs_once_on_another_worker_and_can_return() {
    let cluster = Cluster::with_old_workers(1..4).await;
    let (one, other) = (cluster.process(1, 1..4).await, cluster.process(2, 1..4).await);

    *cluster.bank.refusing.lock() = [1].into();
    let (moved, concurrent) = tokio::join!(one.pay(1..13), other.pay(1..13));
    assert_eq!(moved, concurrent);

    *cluster.bank.refusing.lock() = [1, 2, 3].into();
    one.payments.pay(Uuid::from_u128(13), 10).await.unwrap_err();

    cluster.bank.refusing.lock().clear();
    let late = cluster.process(3, 1..4).await;
    assert_eq!(late.pay(1..14).await[..12], moved);
    cluster.assert_paid_once(13);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_comes_back_does_not_run_the_request_ids_that_it_has_missed() {
    let cluster = Cluster::with_old_workers(1..4).await;
    let (one, other) = (cluster.process(1, 1..4).await, cluster.process(2, 1..4).await);

    one.apply(ClusterEvent::NodeFailed(node(1, 1))).await;
    other.apply(ClusterEvent::NodeFailed(node(1, 1))).await;
    let missed = one.pay(1..31).await;

    other.apply(ClusterEvent::NodeRecovered(node(1, 1))).await;
    assert_eq!(other.pay(1..31).await, missed);
}

#[tokio::test(start_paused = true)]
async fn a_silent_earlier_owner_delays_the_first_calls_but_does_not_fail_them() {
    let cluster = Cluster::with_old_workers(1..2).await;
    cluster.start_worker(2).await;
    let process = cluster.process(1, 1..3).await;
    process.pay(1..11).await;

    process.tag(1, NOT_READY_TAG).await;
    cluster.network.disconnect(worker_ip(201), worker_ip(1));
    assert_eq!(process.pay(11..21).await, [2; 10]);

    let started_at = tokio::time::Instant::now();
    assert_eq!(process.pay(21..31).await, [2; 10]);
    assert!(started_at.elapsed() < ms(1100), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn repeats_wait_for_a_worker_that_is_paused_for_a_few_seconds() {
    for pause in [ms(1_600), ms(2_600), ms(5_000)] {
        let cluster = Cluster::with_old_workers(1..3).await;
        let (first, second) = (cluster.process(1, 1..3).await, cluster.process(2, 1..3).await);
        let workers = first.pay(1..41).await;
        second.pay(41..51).await;

        let repeat = async |id: u128| {
            sleep(pause / 40 * id as u32).await;
            second.pay(id..id + 1).await[0]
        };
        let resume = async {
            sleep(pause).await;
            cluster.network.resume(worker_ip(1));
        };

        cluster.network.pause(worker_ip(1));
        assert_eq!(tokio::join!(join_all((1..41).map(repeat)), resume).0, workers, "{pause:?}");
        cluster.assert_paid_once(50);
    }
}

#[tokio::test(start_paused = true)]
async fn the_wait_for_a_silent_worker_ends_when_gossip_reports_its_failure() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let process = cluster.process(1, 1..3).await;
    cluster.network.pause(worker_ip(1));

    let started_at = tokio::time::Instant::now();
    let report = async {
        sleep(ms(2_000)).await;
        process.apply(ClusterEvent::NodeFailed(node(1, 1))).await;
    };

    assert_eq!(tokio::join!(process.pay(1..21), report).0, [2; 20]);
    assert!(started_at.elapsed() < ms(2_200), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_request_that_went_to_an_unknown_worker_has_an_unknown_outcome() {
    let cluster = Cluster::with_old_workers(1..2).await;
    cluster.start_worker(2).await;
    let current = cluster.process(1, 1..3).await;
    current.tag(1, NOT_READY_TAG).await;
    assert_eq!(current.pay(1..2).await, [2]);

    let stale = cluster.process(2, 1..2).await.payments.pay(Uuid::from_u128(1), 10).await.unwrap_err();
    assert_eq!(stale.reason(), Some(Reason::DedupWindowExceeded), "{stale}");

    // A plain channel takes no part in handovers.
    let channel =
        Channel::builder(SocketAddr::new(worker_ip(1), 80)).transport(cluster.network.host(worker_ip(203)));
    let plain = PaymentsClient::new(channel.connect_lazy()).pay(Uuid::from_u128(1), 10).await.unwrap_err();
    assert_eq!(plain.reason(), Some(Reason::DedupWindowExceeded), "{plain}");
    cluster.assert_paid_once(1);
}

#[tokio::test(start_paused = true)]
async fn workers_without_handovers_serve_keyed_calls() {
    let cluster = Cluster::with_old_workers(0..0).await;
    cluster.start_basic_worker(1).await;
    cluster.start_basic_worker(2).await;

    let workers = cluster.process(1, 1..3).await.pay(1..21).await;
    assert!(workers.contains(&1) && workers.contains(&2));
    assert_eq!(cluster.process(2, 1..3).await.pay(1..21).await, workers);
    cluster.assert_paid_once(20);
}

#[tokio::test(start_paused = true)]
async fn a_request_id_never_leaves_a_worker_without_handovers() {
    let cluster = Cluster::with_old_workers(0..0).await;
    cluster.start_basic_worker(1).await;
    cluster.process(1, 1..2).await.pay(1..21).await;

    cluster.start_worker(2).await;
    let process = cluster.process(2, 1..3).await;
    let mut refusals = 0;
    for id in 1..21 {
        match process.payments.pay(Uuid::from_u128(id), 10).await {
            Ok(worker) => assert_eq!(worker, 1),
            Err(error) => {
                assert!(error.to_string().contains("only the basic protocol"), "{error}");
                refusals += 1;
            }
        }
    }
    assert!(refusals > 0);
    cluster.assert_paid_once(20);
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_id_runs_on_whichever_worker_recovers() {
    for recovered in [1, 2] {
        let cluster = Cluster::with_old_workers(1..3).await;
        *cluster.bank.refusing.lock() = [1, 2].into();
        cluster.process(1, 1..3).await.payments.pay(Uuid::from_u128(1), 10).await.unwrap_err();

        cluster.bank.refusing.lock().remove(&recovered);
        assert_eq!(cluster.process(2, 1..3).await.pay(1..2).await, [recovered]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_stable_cluster_needs_no_queries() {
    let cluster = Cluster::with_old_workers(1..4).await;
    let process = cluster.process(1, 1..4).await;

    // A query would wait for these workers.
    let owner = cluster.process(2, 1..4).await.pay(1..2).await[0];
    (1..4)
        .filter(|number| *number != owner)
        .for_each(|number| cluster.network.disconnect(worker_ip(201), worker_ip(number)));

    let started_at = tokio::time::Instant::now();
    assert_eq!(process.pay(1..2).await, [owner]);
    assert!(started_at.elapsed() < ms(100), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_refused_request_id_runs_after_a_worker_that_has_refused_it_has_left() {
    let cluster = Cluster::with_old_workers(1..4).await;
    let process = cluster.process(1, 1..4).await;

    *cluster.bank.refusing.lock() = [1, 2, 3].into();
    let refused = join_all((1..11).map(|id| process.payments.pay(Uuid::from_u128(id), 10))).await;
    assert!(refused.iter().all(Result::is_err));

    cluster.bank.refusing.lock().clear();
    process.apply(ClusterEvent::NodeLeft(node(3, 1))).await;
    sleep(Duration::from_secs(30)).await;
    process.pay(1..11).await;
    cluster.assert_paid_once(10);
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_layer_rejects_calls_keeps_its_records_and_releases_other_request_ids() {
    let configurations: [fn(_, Gate) -> _; 2] =
        [|server, gate| gate(server), |server, gate| gate(authenticate(server))];
    for configure in configurations {
        let cluster = Cluster::configured(1..3, configure).await;
        let before = cluster.process(1, 1..3).await.pay(1..11).await;
        assert!(before.contains(&1));

        *cluster.bank.rejection.lock() = Some(Reason::Overloaded);
        let moved = cluster.process(2, 1..3).await.try_pay(11..21).await;
        assert_eq!(moved, [Some(2); 10]);

        let repeated = cluster.process(3, 1..3).await.try_pay(1..11).await;
        assert!(before.iter().zip(repeated).all(|(first, repeat)| repeat.is_none() || *first == 2));

        *cluster.bank.rejection.lock() = None;
        assert_eq!(cluster.process(4, 1..3).await.pay(11..21).await, [2; 10]);
        cluster.assert_paid_once(20);
    }
}

#[tokio::test(start_paused = true)]
async fn one_overloaded_worker_does_not_throttle_the_new_request_ids_that_it_owns() {
    fastrand::seed(1);
    let cluster = Cluster::with_old_workers(1..3).await;
    let before = cluster.process(1, 1..3).await.pay(1..401).await;
    *cluster.bank.rejection.lock() = Some(Reason::Overloaded);

    // Repeats must stay with worker 1, so that most attempts of this client are rejected.
    let process = cluster.process(2, 1..3).await;
    let owned = (1..401).zip(before).filter(|(_, worker)| *worker == 1);
    let repeats = join_all(owned.map(|(id, _)| process.payments.pay(Uuid::from_u128(id), 10))).await;
    assert!(repeats.iter().all(Result::is_err));

    assert_eq!(process.pay(401..421).await, [2; 20]);
    cluster.assert_paid_once(420);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_rejects_a_query_before_it_knows_the_caller_keeps_the_request_id() {
    let cluster = Cluster::configured(1..3, |server, gate| authenticate(gate(server))).await;
    let before = cluster.process(1, 1..3).await.pay(1..11).await;

    *cluster.bank.rejection.lock() = Some(Reason::Overloaded);
    let repeated = cluster.process(2, 1..3).await.try_pay(1..11).await;
    assert_eq!(repeated.iter().flatten().count(), before.iter().filter(|worker| **worker == 2).count());
    cluster.assert_paid_once(10);
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_has_not_known_the_caller_does_not_run_the_request_ids_that_it_has_missed() {
    for reason in [Reason::Overloaded, Reason::Unauthenticated] {
        let cluster = Cluster::configured(1..3, |server, gate| authenticate(gate(server))).await;
        *cluster.bank.rejection.lock() = Some(reason);
        let first = cluster.process(1, 1..3).await;
        assert_eq!(first.try_pay(1..11).await, [Some(2); 10]);

        *cluster.bank.rejection.lock() = None;
        assert_eq!(cluster.process(2, 1..3).await.pay(1..11).await, [2; 10], "{reason:?}");
        cluster.assert_paid_once(10);
    }
}

#[tokio::test(start_paused = true)]
async fn a_repeat_that_its_first_worker_denies_finds_its_record_at_a_worker_that_is_not_ready() {
    let cluster = Cluster::configured(1..3, |server, gate| authenticate(gate(server))).await;
    *cluster.bank.rejection.lock() = Some(Reason::PermissionDenied);

    // Too few to eject worker 1.
    let process = cluster.process(1, 1..3).await;
    assert_eq!(process.try_pay(1..5).await, [Some(2); 4]);
    assert_eq!(cluster.process(2, 1..3).await.try_pay(5..9).await, [Some(2); 4]);

    process.tag(2, NOT_READY_TAG).await;
    assert_eq!(process.try_pay(5..9).await, [Some(2); 4]);
    cluster.assert_paid_once(8);
}

#[tokio::test(start_paused = true)]
async fn a_repeat_whose_record_is_behind_a_denying_layer_ends_at_once_with_an_unknown_outcome() {
    let cluster = Cluster::with_old_workers(2..3).await;
    let denies = Arc::new(AtomicBool::new(false));
    let layer = AuthorizeLayer::new({
        let denies = Arc::clone(&denies);
        move |_| {
            let denial = Status::new(Reason::PermissionDenied, Executed::No, "rejected by the layer");
            if denies.load(Ordering::Relaxed) { Err(denial) } else { Ok(()) }
        }
    });

    // The new worker asks the old one, which then has a note of each request id.
    let service = PaymentsServer::new(PaymentService(1, Arc::clone(&cluster.bank)));
    let server = Server::builder().transport(cluster.network.host(worker_ip(1))).service(service);
    spawn(server.layer_once(layer).bind(SocketAddr::new(worker_ip(1), 80)).await.unwrap());
    let workers = cluster.process(1, 1..3).await.pay(1..11).await;
    let (id, _) = (1..11).zip(workers).find(|(_, worker)| *worker == 1).unwrap();

    denies.store(true, Ordering::Relaxed);
    let process = cluster.process(2, 1..3).await;
    let error = process.payments.pay(Uuid::from_u128(id), 10).await.unwrap_err();

    assert_eq!((error.reason(), error.executed()), (Some(Reason::DedupWindowExceeded), Executed::Unknown));
    cluster.assert_paid_once(10);
}

#[tokio::test(start_paused = true)]
async fn a_call_that_loses_each_turn_ends_at_its_deadline() {
    let cluster = Cluster::with_old_workers(1..2).await;
    cluster.network.set_latency(ms(5));
    let channel =
        Channel::builder(SocketAddr::new(worker_ip(1), 80)).transport(cluster.network.host(worker_ip(203)));
    let channel = channel.connect().await.unwrap();

    tokio::spawn(async move {
        for number in 1.. {
            let mut request = rpcnet::Request::untyped("Payments/pay", "", CallOptions::new());
            request.request_id = Some(Uuid::from_u128(1));
            let step = HandoverStep::Query { target: name_of(node(1, 1).id), is_note_optional: false };

            let query = Handover { turn: number << 40, step };
            let channel = channel.clone();
            tokio::spawn(async move { channel.invoke_attempt(request, query.into()).await.is_ok() });
            sleep(ms(2)).await;
        }
    });

    let process = cluster.process(1, 1..2).await;
    for timeout in [1_000, 1_100, 1_200].map(ms) {
        let started_at = tokio::time::Instant::now();
        let payments = process.payments.with(CallOptions::new().timeout(timeout));
        let error = payments.pay(Uuid::from_u128(1), 10).await.unwrap_err();

        assert_eq!((error.reason(), started_at.elapsed()), (Some(Reason::DeadlineExceeded), timeout));
    }
}

#[tokio::test(start_paused = true)]
async fn workers_that_one_client_could_not_reach_do_not_run_its_request_ids_for_another_one() {
    for is_reported_as_failed in [false, true] {
        let cluster = Cluster::with_old_workers(1..5).await;
        let (cut_off, unaware) = (cluster.process(1, 1..5).await, cluster.process(2, 1..5).await);

        for number in 1..4 {
            cluster.network.disconnect(worker_ip(201), worker_ip(number));
            if is_reported_as_failed {
                cut_off.apply(ClusterEvent::NodeFailed(node(number, 1))).await;
            }
        }
        assert_eq!(cut_off.pay(1..31).await, [4; 30]);

        cluster.network.heal();
        for number in (1..4).filter(|_| is_reported_as_failed) {
            cut_off.apply(ClusterEvent::NodeRecovered(node(number, 1))).await;
        }
        sleep(Duration::from_secs(5)).await;

        assert_eq!(unaware.pay(1..31).await, [4; 30]);
        assert!(unaware.pay(31..61).await.contains(&1));
        cluster.assert_paid_once(60);
    }
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_lost_attempt_finds_the_record_of_another_client() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let (retrying, other) = (cluster.process(1, 1..3).await, cluster.process(2, 1..3).await);
    retrying.pay(11..21).await;

    [201, 202].into_iter().for_each(|client| cluster.network.disconnect(worker_ip(client), worker_ip(1)));
    let lost = join_all((1..11).map(|id| retrying.payments.pay(Uuid::from_u128(id), 10))).await;
    assert!(lost.iter().any(Result::is_err));
    assert_eq!(other.pay(1..11).await, [2; 10]);

    sleep(Duration::from_secs(120)).await;
    cluster.network.heal();
    sleep(Duration::from_secs(15)).await;

    assert_eq!(retrying.pay(1..11).await, [2; 10]);
    cluster.assert_paid_once(20);
}

#[tokio::test(start_paused = true)]
async fn the_retry_of_a_lost_attempt_does_not_run_if_a_note_names_a_crashed_worker() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let (retrying, other) = (cluster.process(1, 1..3).await, cluster.process(2, 1..3).await);
    retrying.pay(11..21).await;

    cluster.network.disconnect(worker_ip(201), worker_ip(1));
    let lost = join_all((1..11).map(|id| retrying.payments.pay(Uuid::from_u128(id), 10))).await;
    assert!(lost.iter().any(Result::is_err));
    other.tag(1, NOT_READY_TAG).await;
    assert_eq!(other.pay(1..11).await, [2; 10]);

    sleep(Duration::from_secs(120)).await;
    cluster.network.kill(worker_ip(2));
    cluster.network.heal();
    sleep(Duration::from_secs(15)).await;

    assert_eq!(retrying.try_pay(1..11).await, [None; 10]);
    cluster.assert_paid_once(20);
}

fn with_ten_records(server: ServerBuilder, _: Gate) -> ServerBuilder {
    let mut limits = CacheLimits::default();
    (limits.entries_max, limits.caller_percent) = (10, 100);
    server.cache_limits(limits)
}

#[tokio::test(start_paused = true)]
async fn a_worker_without_room_for_notes_forgets_none() {
    let cluster = Cluster::configured(1..3, with_ten_records).await;
    let informed = cluster.process(1, 1..3).await;
    informed.tag(1, NOT_READY_TAG).await;
    assert_eq!(informed.try_pay(1..61).await[..10], [Some(2); 10]);

    assert_eq!(cluster.process(2, 1..3).await.pay(1..11).await, [2; 10]);
}

#[tokio::test(start_paused = true)]
async fn the_notes_of_the_oldest_worker_do_not_limit_the_calls_of_a_new_cluster() {
    let cluster = Cluster::configured(1..2, with_ten_records).await;
    for number in 2..13 {
        cluster.start_worker(number).await;
    }
    sleep(Duration::from_secs(20)).await;

    cluster.process(1, 1..13).await.pay(1..41).await;
    cluster.assert_paid_once(40);
}

const HOUR: Duration = Duration::from_secs(3600);

/// Sends this step of a new request id to worker 1. Returns whether the request runs.
async fn runs_step(cluster: &Cluster, id: u128, step: HandoverStep) -> bool {
    let channel =
        Channel::builder(SocketAddr::new(worker_ip(1), 80)).transport(cluster.network.host(worker_ip(203)));
    let arguments = [rpcnet::Codec::JSON_PREFIX, b"[10]"].concat();
    let mut request = rpcnet::Request::untyped("Payments/pay", arguments, CallOptions::new().timeout(HOUR));
    request.request_id = Some(Uuid::from_u128(id));

    channel.connect_lazy().invoke_attempt(request, Handover { turn: 1, step }.into()).await.is_ok()
}

#[tokio::test(start_paused = true)]
async fn one_report_lasts_only_minutes_longer_than_the_window() {
    let cluster = Cluster::with_old_workers(1..2).await;
    runs_step(&cluster, 1, HandoverStep::Missed).await;
    assert!(!runs_step(&cluster, 2, HandoverStep::Run { has_searched: false }).await);

    sleep(LONG_AGO).await;
    assert!(runs_step(&cluster, 3, HandoverStep::Run { has_searched: false }).await);
}

#[tokio::test(start_paused = true)]
async fn reports_cover_a_later_call_with_a_longer_timeout() {
    let cluster = Cluster::with_old_workers(1..3).await;
    let process = cluster.process(1, 1..3).await;

    process.apply(ClusterEvent::NodeFailed(node(1, 1))).await;
    process.pay(1..2).await;
    let patient = process.payments.with(CallOptions::new().timeout(HOUR));
    patient.pay(Uuid::from_u128(2), 10).await.unwrap();
    process.apply(ClusterEvent::NodeRecovered(node(1, 1))).await;

    sleep(HOUR).await;
    assert!(!runs_step(&cluster, 3, HandoverStep::Run { has_searched: false }).await);
    sleep(LONG_AGO).await;
    assert!(runs_step(&cluster, 4, HandoverStep::Run { has_searched: false }).await);
}

#[tokio::test(start_paused = true)]
async fn a_paused_new_worker_delays_only_the_request_ids_whose_record_it_can_have() {
    let cluster = Cluster::with_old_workers(0..0).await;
    for number in 1..6 {
        cluster.start_worker(number).await;
        sleep(ms(1_000)).await;
    }
    sleep(ms(60_000)).await;
    let process = cluster.process(1, 1..6).await;
    process.pay(1_001..1_021).await;

    let is_delayed = async |id: u128| {
        sleep(ms(5) * id as u32).await;
        let started_at = tokio::time::Instant::now();
        process.pay(id..id + 1).await;
        started_at.elapsed() > ms(100)
    };
    let resume = async {
        sleep(ms(3_000)).await;
        cluster.network.resume(worker_ip(5));
    };
    cluster.network.pause(worker_ip(5));
    let (delayed, ()) = tokio::join!(join_all((1..401).map(is_delayed)), resume);

    // The youngest worker can have a record only as the first or the second one of a request id.
    let can_have_record = |id| {
        let score = |number| crate::balance::request_id_score(Uuid::from_u128(id), (&node(number, 1)).into());
        (1..5).filter(|other| score(*other) > score(5)).count() < 2
    };
    assert_eq!(
        (1..401).zip(delayed).filter(|(id, is_delayed)| *is_delayed && !can_have_record(*id)).count(),
        0
    );
    cluster.assert_paid_once(420);
}

#[tokio::test(start_paused = true)]
async fn a_draining_worker_refuses_a_new_request_id_before_the_layers_that_count_calls() {
    static COUNT: Mutex<usize> = Mutex::new(0);
    let cluster = Cluster::configured(2..3, |server, _| {
        server.layer_once(AuthorizeLayer::new(|_| {
            *COUNT.lock() += 1;
            Ok(())
        }))
    })
    .await;
    let draining = cluster.start_worker(1).await;
    sleep(LONG_AGO).await;

    let first = cluster.process(1, 1..2).await;
    tokio::spawn(async move { first.payments.pay(Uuid::from_u128(99), 5000).await });
    sleep(ms(100)).await;
    tokio::spawn(async move { draining.drain_worker(LONG_AGO).await });

    assert_eq!(cluster.process(2, 1..3).await.pay(1..21).await, [2; 20]);
    assert_eq!(*COUNT.lock(), 21);
}
