//! Deployments and passing trouble that callers do not notice.

mod drains;
mod generated_ids;
mod relays;
mod starts;
mod subscriptions;

use std::{sync::Arc, time::Duration};

use axum::{
    body::{Body, to_bytes},
    http::Request,
};
use parking_lot::Mutex;
use rpcnet::{AnyChannel, Channel, Executed, Reason, Status, layer::AuthorizeLayer, prelude::*};
use rpcnet_app::{
    App, AppBuilder,
    testkit::{TestApp, TestCluster, TestClusterExt},
};
use tokio::{
    task::{JoinHandle, JoinSet},
    time::{Instant, sleep, timeout},
};
use tower::Service;

use crate::support::{Warnings, assert_contains, discard_other_logs};

const SECOND: Duration = Duration::from_secs(1);
const TOKEN_TIME: Duration = Duration::from_millis(200);

#[rpc_trait]
trait Model {
    /// Takes 8 s.
    #[rpc(timeout = "5m")]
    async fn train(&self, request_id: Uuid, data: String) -> rpcnet::Result<()>;

    /// Returns five tokens per second. Each has its index, the tag of its predecessor, and a tag that differs between calls.
    #[rpc(read, resume = "after")]
    async fn answer(&self, seconds: u32, after: Option<Token>) -> rpcnet::Result<Streaming<Token>>;
}

type Token = (u32, Uuid, Uuid);

#[derive(Clone, Copy, PartialEq)]
enum Trouble {
    RejectsCalls,
    DoesNotExecute,
    FailsStreams,
    Silent,
}

#[derive(Clone, Default)]
struct Handler {
    trouble: Arc<Mutex<Option<Trouble>>>,
    started_jobs: Arc<Mutex<usize>>,
}

impl Handler {
    fn has(&self, trouble: Trouble) -> bool {
        *self.trouble.lock() == Some(trouble)
    }
}

impl Model for Handler {
    async fn train(&self, _: Uuid, _: String) -> rpcnet::Result<()> {
        *self.started_jobs.lock() += 1;
        sleep(8 * SECOND).await;
        Ok(())
    }

    async fn answer(&self, seconds: u32, after: Option<Token>) -> rpcnet::Result<Streaming<Token>> {
        if self.has(Trouble::RejectsCalls) {
            return Err("no database".into());
        }
        if self.has(Trouble::DoesNotExecute) {
            return Err(Context::current().unwrap().not_executed("no database".into()));
        }

        let (sender, tokens) = Streaming::channel(1);
        let (first, mut previous) = after.map_or((0, Uuid::nil()), |(index, _, tag)| (index + 1, tag));
        let (handler, tag) = (self.clone(), Uuid::new_v4());
        tokio::spawn(async move {
            for index in first..5 * seconds {
                sleep(TOKEN_TIME).await;
                if handler.has(Trouble::FailsStreams) {
                    return sender.fail(Status::new(Reason::StoreUnavailable, Executed::Yes, "no database"));
                }
                if handler.has(Trouble::Silent) || sender.send((index, previous, tag)).await.is_err() {
                    return sender.closed().await;
                }
                previous = tag;
            }
            sender.finish();
        });
        Ok(tokens)
    }
}

/// The program of a worker.
#[derive(Clone, Default)]
struct Program {
    handler: Handler,
    load_time: Duration,
    slots: Option<(usize, &'static str)>,
    layer: Option<AuthorizeLayer>,
}

impl Program {
    fn loading(seconds: u32) -> Self {
        Self { load_time: seconds * SECOND, ..Self::default() }
    }

    fn with_slots(count: usize, method: &'static str) -> Self {
        Self { slots: Some((count, method)), ..Self::default() }
    }

    async fn wire(self, mut settings: AppBuilder) -> rpcnet::Result<App> {
        if let Some(layer) = self.layer {
            settings = settings.with_server(|server| server.layer(layer));
        }
        let mut app = settings
            .with_http(|http| Ok(http.allow_anonymous()))
            .bind()
            .await?
            .service(ModelServer::new(self.handler));
        if let Some((count, method)) = self.slots {
            app = app.slots("gpu", count, [method]);
        }
        sleep(self.load_time).await;
        Ok(app)
    }

    fn spawn(&self, cluster: &TestCluster, label: &str) -> TestApp {
        cluster.app(label).spawn(|settings| self.clone().wire(settings)).unwrap()
    }

    async fn start<const N: usize>(&self, cluster: &TestCluster, labels: [&str; N]) -> [TestApp; N] {
        let mut workers = Vec::new();
        for label in labels {
            workers.push(cluster.app(label).start(|settings| self.clone().wire(settings)).await.unwrap());
        }
        sleep(SECOND).await;
        workers.try_into().unwrap()
    }
}

fn new_cluster() -> TestCluster {
    discard_other_logs();
    TestCluster::new(1)
}

async fn caller(cluster: &TestCluster) -> AnyChannel {
    AnyChannel::new(cluster.app("caller").connect().await.unwrap().client())
}

fn channel(cluster: &TestCluster, worker: &TestApp) -> AnyChannel {
    let host = cluster.network().host([10, 9, 9, 9]);
    AnyChannel::new(Channel::builder(worker.rpc_addr()).transport(host).connect_lazy())
}

/// Makes a call under `/api`. The task returns the body of its response.
fn http_call(
    worker: &TestApp,
    method: &str,
    headers: &[(&str, &str)],
    arguments: &str,
) -> JoinHandle<String> {
    let request = Request::post(format!("/api/{method}")).header("content-type", "application/json");
    let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
    let response = worker.http().service().call(request.body(Body::from(arguments.to_owned())).unwrap());

    tokio::spawn(async {
        let body = response.await.unwrap().into_body();
        String::from_utf8(to_bytes(body, usize::MAX).await.unwrap().into()).unwrap()
    })
}

/// Opens a resumable stream under `/api`. The task returns its events.
async fn http_stream(worker: &TestApp, method: &str, arguments: &str) -> JoinHandle<String> {
    let events = http_call(worker, method, &[("rpcnet-resume", "*")], arguments);
    sleep(TOKEN_TIME).await;
    events
}

/// Tasks that read one answer each.
struct Readers(JoinSet<Duration>);

impl Readers {
    async fn start(client: &AnyChannel, count: usize, seconds: u32) -> Self {
        let readers = (0..count).map(|_| Self::read(ModelClient::new(client.clone()), seconds)).collect();
        sleep(SECOND).await;
        Self(readers)
    }

    async fn read(model: ModelClient<AnyChannel>, seconds: u32) -> Duration {
        let mut tokens = model.answer(seconds, None).await.unwrap();
        let (mut expected, mut gap) = (Some((0, Uuid::nil())), Duration::ZERO);

        while expected.is_some() {
            let started_at = Instant::now();
            let (index, previous, tag) = tokens.next().await.unwrap().unwrap();
            assert_eq!(Some((index, previous)), expected);

            gap = gap.max(started_at.elapsed());
            expected = (index + 1 < 5 * seconds).then_some((index + 1, tag));
        }
        assert!(timeout(SECOND, tokens.next()).await.unwrap().is_none());
        gap
    }

    /// Checks that each answer is complete, without a longer pause than `gap_max`.
    async fn finish(self, gap_max: Duration) {
        let gap = timeout(600 * SECOND, self.0.join_all()).await.unwrap().into_iter().max().unwrap();
        assert!(gap <= gap_max, "{gap:?}");
    }
}
