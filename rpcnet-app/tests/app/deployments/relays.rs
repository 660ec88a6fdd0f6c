//! A service that returns the subscription of another one keeps its start position.

use super::{
    subscriptions::{VersionsClient, start_publisher},
    *,
};

#[rpc_trait]
trait Relay {
    #[rpc(read, resume = "after")]
    async fn tokens(&self, after: Option<Token>) -> rpcnet::Result<Streaming<Token>>;

    #[rpc(read, resume = "after")]
    async fn unchanged(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;

    #[rpc(read, resume = "after")]
    async fn as_text(&self, after: Option<String>) -> rpcnet::Result<Streaming<String>>;

    #[rpc(read, resume = "after")]
    async fn copied(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;

    async fn numbered(&self) -> rpcnet::Result<Streaming<u64>>;

    #[rpc(read, resume = "after")]
    async fn without_first(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;
}

struct Upstream(VersionsClient<AnyChannel>, ModelClient<AnyChannel>);

impl Relay for Upstream {
    async fn tokens(&self, after: Option<Token>) -> rpcnet::Result<Streaming<Token>> {
        Ok(self.1.answer(5, after).await?)
    }

    async fn without_first(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        let mut versions = self.0.watch(after).await?;
        let mut previous = versions.next().await.unwrap()?;
        Ok(versions.try_map(move |version| {
            assert_eq!(std::mem::replace(&mut previous, version) + 1, version);
            Ok(version)
        }))
    }

    async fn unchanged(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        Ok(self.0.watch(after).await?)
    }

    async fn as_text(&self, after: Option<String>) -> rpcnet::Result<Streaming<String>> {
        let versions = self.0.watch(after.map(|text| text.parse()).transpose()?).await?;
        Ok(versions.try_map(|version| Ok(version.to_string())))
    }

    async fn copied(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        Ok(Streaming::from_results(self.0.watch(after).await?))
    }

    async fn numbered(&self) -> rpcnet::Result<Streaming<u64>> {
        let mut numbers = 0..;
        Ok(self.0.watch(None).await?.try_map(move |_| Ok(numbers.next().unwrap())))
    }
}

async fn start_relay(cluster: &TestCluster) -> TestApp {
    let wire = async |settings: AppBuilder| {
        settings.with_http(|http| Ok(http.allow_anonymous())).bind().await.map(|app| {
            let upstream = Upstream(VersionsClient::new(app.channel()), ModelClient::new(app.channel()));
            app.service(RelayServer::new(upstream))
        })
    };
    cluster.app("relay").start(wire).await.unwrap()
}

async fn start() -> (TestCluster, TestApp, RelayClient<AnyChannel>) {
    let cluster = new_cluster();
    start_publisher(&cluster, "publisher", Instant::now()).await;
    let relay = start_relay(&cluster).await;
    let client = RelayClient::new(caller(&cluster).await);
    (cluster, relay, client)
}

#[tokio::test(start_paused = true)]
async fn a_restart_before_the_first_event_loses_none() {
    let (cluster, relay, client) = start().await;
    let mut unchanged = client.unchanged(None).await.unwrap();
    let mut as_text = client.as_text(None).await.unwrap();
    let of_http = http_stream(&relay, "Relay/as_text", "{}").await;

    relay.kill();
    sleep(25 * SECOND).await;
    start_relay(&cluster).await;

    assert_eq!(unchanged.next().await.unwrap().unwrap(), 1);
    assert_eq!(as_text.next().await.unwrap().unwrap(), "1");
    assert_contains(of_http.await.unwrap(), &["event: position\ndata: \"0\"\n"]);
}

#[tokio::test(start_paused = true)]
async fn only_items_are_mapped_without_resume_or_after_the_first_one() {
    let (_cluster, _, client) = start().await;
    assert_eq!(client.numbered().await.unwrap().next().await.unwrap().unwrap(), 0);
    assert_eq!(client.without_first(Some(0)).await.unwrap().next().await.unwrap().unwrap(), 2);
}

#[tokio::test(start_paused = true)]
async fn a_relay_that_drops_the_position_gets_a_warning() {
    let (warnings, (_cluster, _, client)) = (Warnings::capture(), start().await);
    let _streams = [client.unchanged(None).await.unwrap(), client.copied(None).await.unwrap()];

    let [line] = warnings.lines_with("lost its start position").try_into().unwrap();
    assert_contains(line, &["Relay/copied", "take_position"]);
}

#[tokio::test(start_paused = true)]
async fn a_restarted_relay_lets_its_client_wait_for_the_next_tier() {
    for is_absent in [false, true] {
        let ((cluster, relay, client), program) = (start().await, Program::default());
        let [model] = program.start(&cluster, ["model"]).await;
        let mut tokens = client.tokens(None).await.unwrap();
        assert_eq!(tokens.next().await.unwrap().unwrap().0, 0);

        *program.handler.trouble.lock() = Some(Trouble::DoesNotExecute);
        relay.kill();
        if is_absent {
            model.kill();
        }
        start_relay(&cluster).await;
        timeout(30 * SECOND, tokens.next()).await.unwrap_err();

        Program::default().start(&cluster, ["healthy"]).await;
        assert_eq!(tokens.next().await.unwrap().unwrap().0, 1);
    }
}
