//! Tests that a backup, a hedge or a retry never worsens the result of a call.

use std::{collections::VecDeque, net::SocketAddr, sync::Arc};

use futures_util::future::join_all;
use parking_lot::Mutex;
use rpcnet::{Reason, ServerHandle, prelude::*};
use tokio::time::{Instant, sleep};

use super::test_workers::{TestWorkers, let_tasks_run, ms, worker_ip};
use crate::{ClusterEvent::NodeJoined, Hedge, LoadBalancing, ResilientClient, registry::testing::node};

#[rpc_trait]
trait Documents {
    #[rpc(read)]
    async fn render(&self) -> rpcnet::Result<()>;

    #[rpc(read, no_backup)]
    async fn export(&self) -> rpcnet::Result<()>;

    #[rpc(idempotent)]
    async fn save(&self, text: String) -> rpcnet::Result<()>;

    #[rpc(idempotent, no_cancel)]
    async fn commit(&self, text: String) -> rpcnet::Result<()>;
}

/// How an execution ends, and after how many milliseconds.
#[derive(Debug, Clone, Copy)]
enum Step {
    Succeed(u64),
    Fail(u64, &'static str),
    Panic(u64),
}

use Step::{Fail, Panic, Succeed};

/// The state that all workers share.
#[derive(Default)]
struct Database {
    /// The next executions. Further ones succeed after 10 ms.
    script: VecDeque<Step>,
    /// A worker that fails each call immediately.
    broken: Option<u8>,
    /// The worker of each execution that has followed the script.
    started: Vec<u8>,
    running: u32,
    text: String,
}

struct DocumentWorker(u8, Arc<Mutex<Database>>);

struct RunningGuard<'a>(&'a Mutex<Database>);

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.0.lock().running -= 1;
    }
}

impl DocumentWorker {
    fn start(&self) -> (Step, RunningGuard<'_>) {
        let mut database = self.1.lock();
        database.running += 1;
        if database.broken == Some(self.0) {
            return (Fail(0, "no database"), RunningGuard(&self.1));
        }

        database.started.push(self.0);
        (database.script.pop_front().unwrap_or(Succeed(10)), RunningGuard(&self.1))
    }
}

impl Documents for DocumentWorker {
    async fn render(&self) -> rpcnet::Result<()> {
        let (step, _running) = self.start();
        let (Succeed(millis) | Fail(millis, _) | Panic(millis)) = step;
        sleep(ms(millis)).await;

        match step {
            Succeed(_) => Ok(()),
            Fail(_, message) => Err(AppError::msg(message)),
            Panic(_) => panic!("on purpose"),
        }
    }

    async fn export(&self) -> rpcnet::Result<()> {
        self.render().await
    }

    async fn save(&self, text: String) -> rpcnet::Result<()> {
        self.render().await?;
        self.1.lock().text = text;
        Ok(())
    }

    async fn commit(&self, text: String) -> rpcnet::Result<()> {
        self.save(text).await
    }
}

struct TestDocuments {
    workers: TestWorkers,
    servers: Vec<ServerHandle>,
    database: Arc<Mutex<Database>>,
    client: DocumentsClient<ResilientClient>,
}

impl TestDocuments {
    /// Starts two workers that the client has not called yet.
    async fn start() -> Self {
        let workers = TestWorkers::with_workers([], LoadBalancing::RoundRobin).await;
        let database = Arc::default();
        let mut servers = Vec::new();

        for number in 1..=2 {
            let service = DocumentsServer::new(DocumentWorker(number, Arc::clone(&database)));
            let server = workers.server_builder(number).service(service);
            let server = server.bind(SocketAddr::new(worker_ip(number), 80)).await.unwrap();
            servers.push(server.handle());
            tokio::spawn(server.serve());
            workers.membership.send(NodeJoined(node(number, 1)));
        }

        let_tasks_run().await;
        Self { client: DocumentsClient::new(workers.client()), workers, servers, database }
    }

    /// Starts two workers whose methods usually take 10 ms, and sets their next executions.
    async fn with_script(script: impl IntoIterator<Item = Step>) -> Self {
        let documents = Self::start().await;
        for _ in 0..4 {
            documents.client.render().await.unwrap();
            documents.client.save(String::new()).await.unwrap();
            documents.client.commit(String::new()).await.unwrap();
        }

        documents.set_script(script);
        documents
    }

    fn set_script(&self, script: impl IntoIterator<Item = Step>) {
        let mut database = self.database.lock();
        database.script = script.into_iter().collect();
        database.started.clear();
    }

    fn started_count(&self) -> usize {
        self.database.lock().started.len()
    }

    fn hedging_client(&self) -> DocumentsClient<ResilientClient> {
        DocumentsClient::new(self.workers.client().hedge(Hedge::After(ms(50))))
    }

    /// Starts a write that cannot be cancelled, and applies `fault` to its worker after 100 ms.
    async fn commit_with_fault(&self, fault: impl FnOnce(u8)) -> Result<(), CallError> {
        let fault = async {
            sleep(ms(100)).await;
            let worker = self.database.lock().started[0];
            fault(worker);
        };
        tokio::join!(self.client.commit("first".into()), fault).0
    }
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_backup_does_not_end_the_call() {
    let documents = TestDocuments::with_script([Succeed(5_500), Fail(0, "already running")]).await;

    documents.client.save("text".into()).await.unwrap();
    assert_eq!(documents.started_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn the_error_of_a_hedge_does_not_end_the_call() {
    let documents = TestDocuments::with_script([Succeed(300), Fail(0, "already running")]).await;

    documents.hedging_client().render().await.unwrap();
    assert_eq!(documents.started_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_broken_worker_does_not_cancel_the_jobs_of_a_healthy_one() {
    let documents = TestDocuments::with_script([Succeed(60_000); 20]).await;
    documents.database.lock().broken = Some(1);
    let client = documents.client.with(CallOptions::new().timeout(ms(100_000)));

    let results = join_all((0..20).map(|_| client.save("text".into()))).await;
    let finished = results.iter().filter(|result| result.is_ok()).count();
    assert_eq!((documents.started_count(), finished), (10, 10));
}

#[tokio::test(start_paused = true)]
async fn the_errors_of_hedges_do_not_eject_their_worker() {
    let documents = TestDocuments::with_script([]).await;
    let client = documents.hedging_client();

    // Round robin starts each call on the same worker, and sends each hedge to the other one.
    for _ in 0..10 {
        documents.set_script([Succeed(300), Fail(0, "already running")]);
        client.render().await.unwrap();
        assert_eq!(documents.started_count(), 2);
    }
    assert!(documents.workers.registry.workers().iter().all(crate::Worker::is_healthy));
}

#[tokio::test(start_paused = true)]
async fn an_error_of_the_first_attempt_waits_for_the_backup() {
    let documents = TestDocuments::with_script([Fail(5_500, "no database"), Succeed(1_000)]).await;
    documents.client.render().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn if_all_attempts_fail_the_call_has_the_result_of_the_first() {
    for backup in [Fail(0, "already running"), Fail(2_000, "already running"), Panic(2_000), Succeed(60_000)]
    {
        let documents = TestDocuments::with_script([Fail(5_500, "too long"), backup]).await;
        let error = documents.client.render().await.unwrap_err();
        assert!(matches!(&error, CallError::App(error) if error.to_string() == "too long"), "{error}");
    }

    let documents = TestDocuments::with_script([Succeed(60_000), Fail(0, "already running")]).await;
    assert_eq!(documents.client.render().await.unwrap_err().reason(), Some(Reason::DeadlineExceeded));
}

#[tokio::test(start_paused = true)]
async fn a_failed_backup_does_not_replace_the_retry() {
    let documents = TestDocuments::with_script([Panic(5_500), Fail(0, "already running"), Succeed(10)]).await;
    documents.client.render().await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_backup_that_outlasts_a_failed_attempt_is_its_retry() {
    let documents = TestDocuments::with_script([Panic(5_500), Fail(1_000, "not found")]).await;

    let error = documents.client.render().await.unwrap_err();
    assert!(matches!(error, CallError::App(_)), "{error}");
    assert_eq!(documents.started_count(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_cannot_be_cancelled_does_not_overwrite_the_next_one() {
    for is_hedged in [false, true] {
        let documents = TestDocuments::with_script([]).await;
        let client = if is_hedged { documents.hedging_client() } else { documents.client.clone() };

        documents.set_script([Succeed(6_000); 2]);
        client.commit("first".into()).await.unwrap();
        documents.set_script([]);
        client.commit("second".into()).await.unwrap();

        sleep(ms(10_000)).await;
        assert_eq!(documents.database.lock().text, "second");
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_returns_after_its_other_attempt_has_stopped() {
    for is_hedged in [false, true] {
        let documents = TestDocuments::with_script([Succeed(60_000)]).await;
        let client = if is_hedged { documents.hedging_client() } else { documents.client.clone() };
        documents.workers.network.set_latency(ms(20));

        client.save("text".into()).await.unwrap();
        assert_eq!(documents.started_count(), 2);
        assert_eq!(documents.database.lock().running, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_waits_for_the_cancellation_at_a_draining_worker() {
    let documents = TestDocuments::start().await;
    documents.workers.network.set_latency(ms(20));
    documents.set_script([Succeed(60_000), Succeed(1_000)]);

    let drain = async {
        sleep(ms(500)).await;
        let worker = documents.database.lock().started[0];
        documents.servers[usize::from(worker) - 1].drain(ms(30_000)).await;
    };
    let write = async {
        documents.hedging_client().save("text".into()).await.unwrap();
        documents.database.lock().running
    };

    assert_eq!(tokio::join!(write, drain).0, 0);
}

#[tokio::test(start_paused = true)]
async fn a_hedged_write_waits_at_most_a_second_for_a_silent_worker() {
    let documents = TestDocuments::with_script([]).await;
    documents.workers.block_packets(1);
    let client = documents.hedging_client();

    for _ in 0..2 {
        let started_at = Instant::now();
        client.save("text".into()).await.unwrap();
        assert!(started_at.elapsed() < ms(1_100), "{:?}", started_at.elapsed());
    }
}

#[tokio::test(start_paused = true)]
async fn a_write_that_cannot_be_cancelled_is_not_retried_while_its_worker_is_reachable() {
    let documents = TestDocuments::with_script([Succeed(6_000)]).await;
    let disconnect = |worker| documents.workers.worker(worker).endpoint().channel().disconnect();

    let error = documents.commit_with_fault(disconnect).await.unwrap_err();
    assert!(matches!(error, CallError::OutcomeUnknown(_)), "{error}");
    assert!(error.to_string().contains("may still be running"), "{error}");
    assert_eq!(documents.started_count(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_write_that_cannot_be_cancelled_is_retried_if_its_worker_has_stopped() {
    let documents = TestDocuments::with_script([Succeed(6_000)]).await;
    documents.commit_with_fault(|worker| documents.workers.kill(worker)).await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn calls_that_usually_take_long_run_once() {
    let documents = TestDocuments::start().await;

    // The client knows no response times at first, and then a mean below half of the timeout.
    for millis in [7_000, 4_000, 5_500] {
        documents.set_script([Succeed(millis); 20]);
        let results = join_all((0..10).map(|_| documents.client.render())).await;

        assert!(results.iter().all(Result::is_ok));
        assert_eq!(documents.started_count(), 10, "calls of {millis} ms");
    }
}

#[tokio::test(start_paused = true)]
async fn a_silent_worker_is_replaced_although_no_response_times_are_known() {
    let documents = TestDocuments::start().await;
    for worker in documents.workers.registry.workers() {
        worker.call("whoami", "").await.unwrap();
    }
    documents.workers.block_packets(1);

    let started_at = Instant::now();
    documents.set_script([Succeed(4_500); 2]);
    let results = join_all((0..2).map(|_| documents.client.save("text".into()))).await;

    assert!(results.iter().all(Result::is_ok), "{results:?}");
    assert!(started_at.elapsed() < ms(9_600), "{:?}", started_at.elapsed());
}

#[tokio::test(start_paused = true)]
async fn a_method_can_turn_backups_off_and_keeps_its_retries() {
    let documents = TestDocuments::start().await;
    documents.client.export().await.unwrap();

    for (script, attempts) in [(Succeed(9_000), 1), (Panic(10), 2)] {
        documents.set_script([script]);
        documents.client.export().await.unwrap();
        assert_eq!(documents.started_count(), attempts);
    }
}
