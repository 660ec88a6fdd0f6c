//! Streams that end at their deadline, or with a timeout before it.

use rpcnet::{Executed, Reason, Status, layer::TraceLayer};
use rpcnet_app::{
    AppBuilder,
    testkit::{TestCluster, TestClusterExt},
};
use rpcnet_cluster::health_dashboard;

use super::*;

const CAUSE: &str = "the index has not responded";

#[rpc_trait]
trait Feed {
    /// Stays idle, or fails after some milliseconds.
    #[rpc(read, timeout = "20s")]
    async fn follow(&self, fails_after: Option<u64>) -> rpcnet::Result<Streaming<u8>> {
        let (sender, items) = Streaming::channel(1);
        tokio::spawn(async move {
            let Some(millis) = fails_after else { return sender.closed().await };
            sleep(Duration::from_millis(millis)).await;
            sender.fail(Status::new(Reason::DeadlineExceeded, Executed::Yes, CAUSE));
        });
        Ok(items)
    }
}

impl Feed for () {}

async fn start() -> (TestCluster, ResilientClient) {
    let cluster = TestCluster::new(7);
    let worker = async |settings: AppBuilder| {
        let settings = settings.with_server(|server| server.layer(TraceLayer::new()));
        settings.bind().await.map(|app| app.service(FeedServer::new(())))
    };
    cluster.app("feed").start(worker).await.unwrap();

    let client = cluster.app("web").connect().await.unwrap().client();
    (cluster, client)
}

async fn follow(client: &ResilientClient, fails_after: Option<u64>) {
    let mut items = FeedClient::new(client.clone()).follow(fails_after).await.unwrap();
    assert_eq!(items.next().await.unwrap().unwrap_err().reason(), Reason::DeadlineExceeded);
    sleep(SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_timeout_before_the_deadline_is_a_failed_attempt() {
    discard_other_logs();
    let (_cluster, client) = start().await;

    for (fails_after, failed) in [(None, 0), (Some(19_500), 0), (Some(100), 1)] {
        follow(&client, fails_after).await;
        assert_eq!(
            health_dashboard(client.registry()).workers()[0].failed_attempts,
            failed,
            "{fails_after:?}"
        );
    }
}

#[tokio::test(start_paused = true)]
async fn a_stream_that_reaches_its_deadline_has_a_span_without_an_error() {
    for fails_after in [None, Some(19_500)] {
        let (log, (_cluster, client)) = (Warnings::with_level(tracing::Level::DEBUG), start().await);
        follow(&client, fails_after).await;

        let spans = log.lines_with("rpc.status_code=\"DEADLINE_EXCEEDED\"").concat();
        assert_contains(&spans, &["Feed/follow"]);
        assert!(!spans.contains("error.type"), "{spans}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_text_of_a_timeout_in_the_last_second_is_logged_although_subscriptions_have_backed_off() {
    let (log, (_cluster, client)) = (Warnings::capture(), start().await);
    let calls = async {
        for _ in 0..10 {
            follow(&client, None).await;
        }
        follow(&client, Some(19_500)).await;
    };

    // Without a label, the client would share its lines with the other tests of this process.
    rpcnet::workspace::task::with_label("web".into(), calls).await;
    assert_contains(
        log.lines_with(CAUSE).concat(),
        &["a response stream has reached", "a received stream has reached"],
    );
}
