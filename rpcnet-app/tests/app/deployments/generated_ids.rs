//! The ids of `#[rpc(keyed)]` methods in the minutes after a deployment.

use std::collections::BTreeSet;

use super::*;

#[rpc_trait]
trait Tickets {
    #[rpc(keyed, timeout = "1s")]
    async fn draw(&self, ctx: Context) -> rpcnet::Result<Option<Uuid>>;
}

impl Tickets for () {
    async fn draw(&self, ctx: Context) -> rpcnet::Result<Option<Uuid>> {
        Ok(ctx.request_id())
    }
}

/// Starts five workers one after the other. The number counts their calls and queries.
async fn deploy(cluster: &TestCluster) -> (Vec<TestApp>, Arc<Mutex<usize>>) {
    let (mut workers, messages) = (Vec::new(), Arc::<Mutex<usize>>::default());
    let counted = Arc::clone(&messages);
    let count = AuthorizeLayer::new(move |request| {
        *counted.lock() += usize::from(request.method() == "Tickets/draw");
        Ok(())
    });

    for label in ["a", "b", "c", "d", "e"] {
        let count = count.clone();
        let wire = async |settings: AppBuilder| {
            settings
                .with_server(|server| server.layer(count))
                .bind()
                .await
                .map(|app| app.service(TicketsServer::new(())))
        };
        workers.push(cluster.app(label).start(wire).await.unwrap());
        sleep(10 * SECOND).await;
    }
    (workers, messages)
}

/// Returns the number of different ids that have got a response.
async fn draw(client: &AnyChannel, count: usize) -> usize {
    let clients = std::iter::repeat_n(TicketsClient::new(client.clone()), count);
    let results = JoinSet::from_iter(clients.map(async |tickets| tickets.draw().await)).join_all().await;
    BTreeSet::from_iter(results.into_iter().flatten()).len()
}

#[tokio::test(start_paused = true)]
async fn a_call_takes_one_message_with_gossip_and_with_a_list() {
    let cluster = new_cluster();
    let (workers, messages) = deploy(&cluster).await;
    let list = Vec::from_iter(workers.iter().map(|worker| worker.rpc_addr().to_string())).join(",");
    let with_list = cluster.app("list").var("RPCNET_WORKERS", list).connect().await.unwrap();

    for client in [caller(&cluster).await, AnyChannel::new(with_list.client())] {
        assert_eq!(draw(&client, 100).await, 100);
        assert_eq!(std::mem::take(&mut *messages.lock()), 100);
    }
}

#[tokio::test(start_paused = true)]
async fn a_pause_of_the_oldest_worker_fails_only_its_own_calls() {
    let cluster = new_cluster();
    let (workers, _) = deploy(&cluster).await;
    let client = caller(&cluster).await;
    draw(&client, 50).await;

    workers[0].pause();
    let succeeded = draw(&client, 400).await;
    assert!(succeeded > 280, "{succeeded} instead of about four fifths");
}
