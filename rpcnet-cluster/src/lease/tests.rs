//! Tests of leases, in virtual time.

use std::{
    future::pending,
    sync::atomic::{AtomicU64, Ordering::SeqCst},
};

use parking_lot::Mutex;
use rpcnet::transport::BoxFuture;
use tokio::{task::JoinHandle, time::Instant};

use super::*;
use crate::testkit::{TestCluster, TestNode, for_each_seed};

const DURATION: Duration = Leases::DURATION_DEFAULT;

/// Starts a job that never ends by itself, and waits until it runs.
async fn hold(leases: Leases) -> (Lease, JoinHandle<Result<(), LeaseError>>) {
    let (started, lease) = oneshot::channel();
    let job = |lease| {
        started.send(lease).unwrap();
        pending()
    };

    let task = tokio::spawn(async move { leases.run_while_held("report", job).await });
    (lease.await.unwrap(), task)
}

async fn two_nodes() -> (TestCluster, TestNode, TestNode) {
    let cluster = TestCluster::new(1);
    let first = cluster.node("a").start().await;
    let second = cluster.node("b").start().await;
    (cluster, first, second)
}

#[tokio::test(start_paused = true)]
async fn a_job_keeps_its_lease_until_it_ends_and_the_next_one_follows_at_once() {
    let (_cluster, a, b) = two_nodes().await;
    let (leases_a, leases_b) = (a.leases(), b.leases());

    let first = leases_a.run_while_held("report", async |lease| {
        sleep(DURATION * 10).await;
        (lease, Instant::now())
    });
    let second = async {
        sleep(Duration::from_secs(1)).await;
        leases_b.run_while_held(" report\n", async |lease| (lease, Instant::now())).await
    };
    let (first, second) = tokio::join!(first, second);

    let (first, ended_at) = first.unwrap();
    let (second, started_at) = second.unwrap();
    assert!(ended_at <= started_at && started_at < ended_at + DURATION / 8);
    assert!(first.token() < second.token());
    assert!(!first.is_held() && !second.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_holder_whose_job_fails_at_once_lets_a_waiting_node_go_first() {
    for duration in [DURATION, Duration::from_secs(3_600)] {
        let (_cluster, a, b) = two_nodes().await;
        let (broken, healthy) = (a.leases().duration(duration), b.leases().duration(duration));

        let mut failures = 0;
        let fail_repeatedly = async {
            loop {
                broken
                    .run_while_held("report", async |_| sleep(Duration::from_millis(20)).await)
                    .await
                    .unwrap();
                failures += 1;
            }
        };
        let wait = async {
            sleep(Duration::from_millis(10)).await;
            hold(healthy).await
        };

        tokio::select! {
            _ = fail_repeatedly => {}
            _ = wait => {}
        }
        assert_eq!(failures, 1, "{duration:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn leases_with_different_names_are_independent() {
    let (_cluster, a, b) = two_nodes().await;
    let (report, _task) = hold(a.leases()).await;

    assert!(b.leases().run_while_held("cleanup", async |_| report.is_held()).await.unwrap());
}

#[tokio::test(start_paused = true)]
async fn stops_the_job_before_another_node_gets_the_lease() {
    let faults = [
        (TestNode::kill as fn(&TestNode), "was killed"),
        (TestNode::pause, "the store did not respond"),
        (TestNode::disconnect_from_lease_store, "the store did not respond"),
    ];

    for (fault, cause) in faults {
        let (_cluster, a, b) = two_nodes().await;
        let (old, task) = hold(a.leases()).await;
        let start = Instant::now();

        fault(&a);
        let ended = async {
            old.ended().await;
            start.elapsed()
        };
        let (ended_after, _) = tokio::join!(ended, hold(b.leases()));

        assert!(ended_after <= DURATION * 4 / 5 + Duration::from_millis(1), "{ended_after:?}");
        assert!((DURATION * 9 / 10..DURATION * 9 / 8).contains(&start.elapsed()), "{:?}", start.elapsed());
        let error = task.await.unwrap().unwrap_err().to_string();
        assert!(error.starts_with("lost the lease \"report\" with the token 1"), "{error}");
        assert!(error.contains(cause), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_job_survives_a_short_outage_of_the_store_at_any_moment() {
    let (cluster, a, _b) = two_nodes().await;
    let (lease, _task) = hold(a.leases()).await;

    for step in 0..20 {
        sleep(DURATION + DURATION * step / 80).await;
        a.disconnect_from_lease_store();
        sleep(DURATION * 45 / 100).await;
        cluster.heal();
    }

    assert!(lease.is_held());
}

#[tokio::test(start_paused = true)]
async fn a_job_is_not_polled_again_after_a_pause_of_its_process() {
    let (_cluster, a, _b) = two_nodes().await;

    // `advance` moves the clock in one step, during which no task runs.
    let result = a.leases().run_while_held("report", async |_| tokio::time::advance(DURATION).await).await;

    let error = result.unwrap_err().to_string();
    assert!(error.ends_with("this process was paused or overloaded"), "{error}");
}

#[tokio::test(start_paused = true)]
async fn releases_the_lease_when_the_job_is_cancelled_or_panics() {
    let (_cluster, a, b) = two_nodes().await;
    let start = Instant::now();

    let (_, cancelled) = hold(a.leases()).await;
    cancelled.abort();

    let leases = b.leases();
    let panicking =
        tokio::spawn(async move { leases.run_while_held("report", async |_| panic!("bug")).await });
    assert!(panicking.await.unwrap_err().is_panic());

    assert_eq!(hold(a.leases()).await.0.token(), 3);
    assert!(start.elapsed() < DURATION / 4);
}

#[tokio::test(start_paused = true)]
async fn rejects_invalid_names_and_durations() {
    let (_cluster, a, _b) = two_nodes().await;
    let cases = [
        (" ", DURATION, "its name has 0 bytes"),
        (&*"x".repeat(254), DURATION, "its name has 254 bytes"),
        ("a\nb", DURATION, "\"a\\nb\": its name contains a control character"),
        ("report", Duration::ZERO, "its duration is 0ns"),
        ("report", Duration::MAX, "between 100 ms and one day"),
    ];

    for (name, duration, expected) in cases {
        let error = a.leases().duration(duration).run_while_held(name, async |_| ()).await.unwrap_err();
        assert!(error.to_string().contains(expected), "{error}");
    }
}

/// A store that grants 4 s after a delay of 1 s, whatever was requested.
#[derive(Clone, Copy)]
struct ShortStore {
    renew: fn() -> io::Result<bool>,
}

impl LeaseStore for ShortStore {
    fn acquire<'a>(&'a self, request: &'a LeaseRequest) -> BoxFuture<'a, io::Result<Option<Box<dyn Grant>>>> {
        Box::pin(async {
            if request.name.contains('_') {
                return Err(io::Error::new(io::ErrorKind::InvalidInput, "not a DNS name"));
            }
            sleep(Duration::from_secs(1)).await;
            Ok(Some(Box::new(*self) as Box<dyn Grant>))
        })
    }
}

impl Grant for ShortStore {
    fn token(&self) -> u64 {
        1
    }

    fn duration(&self) -> Duration {
        Duration::from_secs(4)
    }

    fn renew(&mut self) -> BoxFuture<'_, io::Result<bool>> {
        Box::pin(async { (self.renew)() })
    }

    fn release(self: Box<Self>) -> BoxFuture<'static, io::Result<()>> {
        Box::pin(async { Ok(()) })
    }
}

#[tokio::test(start_paused = true)]
async fn counts_the_granted_time_from_before_the_request() {
    let start = Instant::now();
    let (_, task) = hold(Leases::new(ShortStore { renew: || Err(io::Error::other("read-only")) })).await;

    assert!(task.await.unwrap().unwrap_err().to_string().ends_with("read-only"));
    assert_eq!(start.elapsed(), Duration::from_millis(3_200));
}

#[tokio::test(start_paused = true)]
async fn stops_the_job_at_once_when_the_store_refuses_a_renewal() {
    let start = Instant::now();
    let (_, task) = hold(Leases::new(ShortStore { renew: || Ok(false) })).await;

    assert!(task.await.unwrap().unwrap_err().to_string().ends_with("it has expired in the store"));
    assert_eq!(start.elapsed(), Duration::from_secs(1));
}

#[tokio::test(start_paused = true)]
async fn does_not_repeat_a_request_that_the_store_finds_invalid() {
    let leases = Leases::new(ShortStore { renew: || Ok(true) });

    let error = leases.run_while_held("a_b", async |_| ()).await.unwrap_err();
    assert_eq!(error.to_string(), "cannot request the lease \"a_b\": not a DNS name");
}

/// Checks that jobs do not overlap, and that their tokens increase.
#[derive(Default)]
struct JobChecker {
    running: Mutex<Option<u64>>,
    last_token: AtomicU64,
    jobs: AtomicU64,
    violations: AtomicU64,
}

struct RunningJob<'a>(&'a JobChecker);

impl JobChecker {
    async fn run(&self, lease: Lease) {
        let overlaps = self.running.lock().replace(lease.token()).is_some();
        let is_old = self.last_token.swap(lease.token(), SeqCst) >= lease.token();
        self.violations.fetch_add(u64::from(overlaps || is_old), SeqCst);
        self.jobs.fetch_add(1, SeqCst);

        let _running = RunningJob(self);
        sleep(Duration::from_millis(fastrand::u64(..3_000))).await;
    }
}

impl Drop for RunningJob<'_> {
    fn drop(&mut self) {
        *self.0.running.lock() = None;
    }
}

#[test]
fn jobs_never_overlap_under_random_faults() {
    for_each_seed(0..3, |seed| async move {
        let cluster = TestCluster::new(seed);
        let checker = Arc::new(JobChecker::default());
        let lost = Arc::new(AtomicU64::new(0));

        let mut nodes = Vec::new();
        for label in ["a", "b", "c"] {
            let node = cluster.node(label).start().await;
            let leases = node.leases().duration(Duration::from_secs(1));
            let (checker, lost) = (Arc::clone(&checker), Arc::clone(&lost));
            tokio::spawn(async move {
                loop {
                    let result = leases.run_while_held("report", |lease| checker.run(lease)).await;
                    lost.fetch_add(result.is_err().into(), SeqCst);
                }
            });
            nodes.push(node);
        }

        cluster.set_loss(0.05);
        for _ in 0..200 {
            let node = &nodes[fastrand::usize(..nodes.len())];
            match fastrand::u8(..3) {
                0 => node.pause(),
                1 => node.disconnect_from_lease_store(),
                _ => node.set_extra_latency(Duration::from_millis(fastrand::u64(..150))),
            }
            sleep(Duration::from_millis(fastrand::u64(..2_000))).await;
            node.resume();
            cluster.heal();
        }

        assert_eq!(checker.violations.load(SeqCst), 0);
        assert!(checker.jobs.load(SeqCst) > 60 && lost.load(SeqCst) > 10, "the faults must hit jobs");
    });
}
