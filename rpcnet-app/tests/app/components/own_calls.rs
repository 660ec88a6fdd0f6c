//! The calls of a serving worker to its own process, which have no socket.

use std::net::SocketAddr;

use rpcnet::Code;

use super::*;

#[rpc_trait]
trait Mirror {
    /// Returns the address and the identity of the caller.
    #[rpc(read)]
    async fn caller(&self, ctx: Context) -> rpcnet::Result<(Option<SocketAddr>, Option<String>)>;

    /// Returns each item.
    async fn echo(&self, items: Streaming<String>) -> rpcnet::Result<Streaming<String>>;
}

struct Glass;

impl Mirror for Glass {
    async fn caller(&self, ctx: Context) -> rpcnet::Result<(Option<SocketAddr>, Option<String>)> {
        Ok((ctx.peer(), ctx.identity().map(ToString::to_string)))
    }

    async fn echo(&self, items: Streaming<String>) -> rpcnet::Result<Streaming<String>> {
        Ok(items)
    }
}

async fn start(app: App) -> (RunningApp, ResilientClient) {
    let client = patient(&app.client());
    let worker = RunningApp::start(app.service(MirrorServer::new(Glass))).await;
    (worker, client)
}

#[tokio::test]
async fn only_the_calls_of_a_worker_to_itself_have_no_socket() {
    let (worker, own) = start(app(&[]).bind().await.unwrap()).await;
    let other = app(&[("RPCNET_SEEDS", &worker.seed)]).join().await.unwrap();

    for (client, has_socket) in [(own, false), (patient(&other.client()), true)] {
        let (peer, _) = MirrorClient::new(client).caller().await.unwrap();
        assert_eq!(peer.unwrap().to_string() != worker.rpc, has_socket);
    }
}

#[tokio::test]
async fn a_worker_shows_itself_its_certificate_and_follows_its_own_rules() {
    let secrets = Secrets::new();
    let worker = app(&[("RPCNET_SECURITY", &secrets.file("workers"))]).bind().await.unwrap();
    let worker = worker.service(InventoryServer::new(Stock(3))).allow("Inventory/*", CLIENTS);
    let worker = worker.allow("Mirror/*", ["spiffe://test/workers/*"]).allow("rpcnet/*", CLIENTS);
    let (worker, client) = start(worker).await;

    let caller = MirrorClient::new(client.clone()).caller().await.unwrap();
    assert_eq!(caller, (worker.rpc.parse().ok(), Some("spiffe://test/workers/1".to_owned())));

    let error = InventoryClient::new(client).count().await.unwrap_err();
    assert_eq!(error.code(), Some(Code::PermissionDenied), "{error}");
}

#[tokio::test]
async fn streams_to_the_own_process_carry_more_than_a_pipe_holds() {
    let (_worker, client) = start(app(&[]).bind().await.unwrap()).await;
    let items = Vec::from_iter((0..8).map(|number| number.to_string().repeat(300_000)));

    let mut echoed = MirrorClient::new(client).echo(Streaming::iter(items.clone())).await.unwrap();
    for item in items {
        assert!(echoed.next().await.unwrap().unwrap() == item);
    }
    assert!(echoed.next().await.is_none());
}

#[tokio::test]
async fn the_drain_waits_for_a_stream_to_the_own_process() {
    let worker = app(&[]).bind().await.unwrap();
    let server = worker.server().unwrap().handle();
    let (worker, client) = start(worker).await;
    let (sender, items) = Streaming::channel(1);
    let mut echoed = MirrorClient::new(client).echo(items).await.unwrap();

    let stopping = tokio::spawn(worker.stop());
    wait_until(async || !server.is_serving()).await;
    // The drain closes idle connections after half of this time.
    sleep(SECOND).await;

    sender.send("lamp".to_owned()).await.unwrap();
    sender.finish();

    assert_eq!(echoed.next().await.unwrap().unwrap(), "lamp");
    assert!(echoed.next().await.is_none());
    assert_eq!(stopping.await.unwrap().calls_aborted, 0);
}
