//! Streams that move between versions of their trait, and through a gateway.

use rpcnet::{
    Reason,
    schema::{Schema, Severity, check},
};

use super::*;

/// The version before `resume`.
mod older {
    use super::{Event, Plan, Streaming, rpc_trait};

    #[rpc_trait]
    pub(super) trait Feed {
        #[rpc(read)]
        async fn follow(&self, plan: Plan) -> Result<Streaming<Event>, String>;
    }

    pub(super) struct Handler;

    impl Feed for Handler {
        async fn follow(&self, plan: Plan) -> Result<Streaming<Event>, String> {
            Ok(plan.events(None))
        }
    }
}

/// A version with a further field, a further argument and a renamed one.
pub(super) mod newer {
    use super::{Context, Deserialize, Plan, Serialize, Streaming, next_token, rpc_trait};

    #[derive(Debug, Serialize, Deserialize)]
    pub(in super::super) struct Event {
        source: Option<String>,
        id: u32,
        data: Vec<u8>,
    }

    #[rpc_trait]
    pub(in super::super) trait Feed {
        #[rpc(read, resume = "last")]
        async fn follow(
            &self,
            plan: Plan,
            #[rpc(alias = "after")] last: Option<Event>,
        ) -> Result<Streaming<Event>, String>;

        #[rpc(read, resume = "after", cursor = "id")]
        async fn download(
            &self,
            ctx: Context,
            plan: Plan,
            after: Option<u32>,
        ) -> rpcnet::Result<Streaming<Event>>;

        #[rpc(idempotent, resume = "so_far")]
        async fn generate(
            &self,
            plan: Plan,
            so_far: Vec<u32>,
            model: Option<String>,
        ) -> rpcnet::Result<Streaming<u32>>;
    }

    pub(in super::super) struct Handler;

    fn events(plan: Plan, after: Option<u32>) -> Streaming<Event> {
        plan.events(after)
            .try_map(|event| Ok(Event { source: Some("newer".into()), id: event.id, data: event.data }))
    }

    impl Feed for Handler {
        async fn follow(&self, plan: Plan, last: Option<Event>) -> Result<Streaming<Event>, String> {
            Ok(events(plan, last.map(|event| event.id)))
        }

        async fn download(
            &self,
            _: Context,
            plan: Plan,
            after: Option<u32>,
        ) -> rpcnet::Result<Streaming<Event>> {
            Ok(events(plan, after))
        }

        async fn generate(
            &self,
            plan: Plan,
            so_far: Vec<u32>,
            _: Option<String>,
        ) -> rpcnet::Result<Streaming<u32>> {
            let mut sum = so_far.iter().copied().fold(0, u32::wrapping_add);
            Ok(plan.stream(so_far.len() as u32, move |_| next_token(&mut sum)))
        }
    }
}

#[tokio::test(start_paused = true)]
async fn continues_on_a_newer_version_and_back() {
    let test = FeedCluster::new(1, FeedHandler::default()).await;
    let mut events = test.feed.follow(Plan::ENDLESS, None).await.unwrap();
    read_ids(&mut events, 0..10).await;

    let upgraded =
        test.cluster.node("newer").serve(|server| server.service(newer::FeedServer::new(newer::Handler)));
    let upgraded = upgraded.start().await;
    test.workers[0].kill();
    read_ids(&mut events, 10..20).await;

    let _rolled_back = start_worker(&test.cluster, "worker-0", &test.handler).await;
    upgraded.kill();
    read_ids(&mut events, 20..30).await;
}

#[tokio::test(start_paused = true)]
async fn never_starts_again_on_a_version_without_the_position() {
    for has_successor in [true, false] {
        let test = FeedCluster::new(1, FeedHandler::default()).await;
        let mut events = test.feed.follow(Plan::ENDLESS, None).await.unwrap();
        read_ids(&mut events, 0..10).await;

        let mut older_workers = Vec::new();
        for label in ["a", "b", "c", "d"] {
            let worker = test
                .cluster
                .node(label)
                .serve(|server| server.service(older::FeedServer::new(older::Handler)));
            older_workers.push(worker.start().await);
        }
        test.workers[0].kill();

        if has_successor {
            let restart = async {
                sleep(Duration::from_secs(5)).await;
                start_worker(&test.cluster, "worker-0", &test.handler).await
            };
            tokio::join!(restart, read_ids(&mut events, 10..20));
        } else {
            let status = events.next().await.unwrap().unwrap_err();
            assert_eq!(status.reason(), Reason::StreamAborted);
            assert!(
                status.message().contains("the method does not resume its stream at `after`"),
                "{status}"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_drain_lets_the_stream_of_a_client_without_resume_finish() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let feed = older::FeedClient::new(ResilientClient::new(test.client_node.registry()));
    let mut events = feed.follow(Plan { count: 1000, ..Plan::ENDLESS }).await.unwrap();

    tokio::join!(test.serving().drain(GRACE), read_ids(&mut events, 0..1000));
    assert!(events.next().await.is_none());
}

#[test]
fn the_schema_check_warns_if_resume_is_removed() {
    let warns = |old: Schema, new: Schema| {
        let changes = check(&old, &new).changes;
        changes
            .iter()
            .any(|change| change.severity == Severity::Warning && change.description.contains("`resume`"))
    };

    assert!(warns(Schema::of::<FeedClient>(), Schema::of::<older::FeedClient>()));
    assert!(!warns(Schema::of::<older::FeedClient>(), Schema::of::<FeedClient>()));
    assert!(!warns(Schema::of::<FeedClient>(), Schema::of::<newer::FeedClient>()));
}

#[rpc_trait]
trait Front {
    #[rpc(read, resume = "last", cursor = "id")]
    async fn relay(&self, ctx: Context, last: Option<u32>) -> rpcnet::Result<Streaming<Event>>;
}

struct Gateway(FeedClient<ResilientClient>);

impl Front for Gateway {
    async fn relay(&self, ctx: Context, last: Option<u32>) -> rpcnet::Result<Streaming<Event>> {
        // The metadata has the mark of this method.
        let feed = self.0.with(CallOptions::new().metadata(ctx.metadata().clone()));
        Ok(feed.download(last, Plan::ENDLESS).await?)
    }
}

#[tokio::test(start_paused = true)]
async fn continues_through_a_gateway_when_either_hop_stops() {
    let test = FeedCluster::new(2, FeedHandler::default()).await;
    let start_gateway = async |label| {
        let service = FrontServer::new(Gateway(test.feed.clone()));
        test.cluster.node(label).tag("role", "gateway").serve(|server| server.service(service)).start().await
    };
    let (first, caller) = (start_gateway("first").await, test.cluster.node("caller").start().await);
    test.cluster.converged().await;

    let front = FrontClient::new(ResilientClient::new(caller.registry()).select("role=gateway").unwrap());
    let mut events = front.relay(None).await.unwrap();
    read_ids(&mut events, 0..10).await;

    test.serving().kill();
    read_ids(&mut events, 10..20).await;

    let _second = start_gateway("second").await;
    first.kill();
    read_ids(&mut events, 20..40).await;
}
