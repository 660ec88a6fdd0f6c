//! The example code of the chapter on tenants.

use std::{collections::HashMap, fs, future::pending, net::SocketAddr, sync::Mutex, time::Duration};

use axum::Router;
use rpcnet::{Identity, layer::AuthorizeLayer, transport::tls::development::CertificateAuthority};
use rpcnet_app::prelude::*;
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
    time::Instant,
};

use crate::jobs::discard_logs;

#[rpc_trait]
trait Videos {
    #[rpc(read)]
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String>;
}

struct Library {
    storage: StorageClient<AnyChannel>,
}

// ANCHOR: nested
impl Videos for Library {
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String> {
        let tenant = ctx.identity().ok_or("the call has no tenant")?;
        Ok(self.storage.with(CallOptions::new().on_behalf_of(tenant)).folder().await?)
    }
}
// ANCHOR_END: nested

// ANCHOR: handler
#[rpc_trait]
trait Storage {
    #[rpc(read)]
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String>;
}

struct Disk;

impl Storage for Disk {
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String> {
        Ok(format!("folder of {}", ctx.identity().ok_or("the call has no tenant")?))
    }
}
// ANCHOR_END: handler

async fn start_gateway(settings: AppBuilder, tokens: [&'static str; 2]) -> rpcnet::Result<App> {
    let [acme_token, globex_token] = tokens;
    // ANCHOR: gateway
    let gateway = settings.with_http(move |http| {
        http.forwarded_services(Schema::of::<VideosClient>())
            .forward_identities()
            .bearer_tokens([("tenants/acme", acme_token), ("tenants/globex", globex_token)])
    });
    // ANCHOR_END: gateway
    Ok(gateway.join().await?)
}

async fn start_worker(settings: AppBuilder) -> rpcnet::Result<App> {
    // ANCHOR: worker
    let trusted = ["spiffe://prod/clients/gateway", "spiffe://prod/workers/videos"];
    let app = settings.with_server(move |server| server.allow_on_behalf(trusted)).bind().await?;
    let app = app.allow("Videos/*", ["tenants/*"]).allow("Storage/*", ["tenants/*"]);
    // ANCHOR_END: worker

    let library = Library { storage: StorageClient::new(app.channel()) };
    Ok(app.service(VideosServer::new(library)).service(StorageServer::new(Disk)))
}

// ANCHOR: limit
fn rate_limit() -> AuthorizeLayer {
    const INTERVAL: Duration = Duration::from_millis(100);
    const BURST: Duration = Duration::from_secs(1);
    // The time at which each caller has its whole burst again.
    let rested_at = Mutex::new(HashMap::<Option<Identity>, Instant>::new());

    AuthorizeLayer::new(move |request| {
        // RpcNet's own methods, such as the list of workers, use no quota.
        if request.method().starts_with("rpcnet/") {
            return Ok(());
        }

        let (now, mut rested_at) = (Instant::now(), rested_at.lock().expect("no call panics here"));
        if rested_at.len() == rested_at.capacity() {
            rested_at.retain(|_, time| *time > now);
        }

        let time = rested_at.entry(request.context().identity().cloned()).or_insert(now);
        let next = now.max(*time) + INTERVAL;
        if next > now + BURST {
            let status = Status::new(Reason::QuotaExceeded, Executed::No, "more than 10 calls per second");
            return Err(status.with_retry_after(next - now - BURST));
        }
        *time = next;
        Ok(())
    })
}
// ANCHOR_END: limit

/// The worker of this chapter, with TLS.
pub(crate) struct TestCluster {
    folder: TempDir,
    authority: CertificateAuthority,
    seed: String,
}

impl TestCluster {
    pub(crate) async fn start() -> rpcnet::Result<Self> {
        let (folder, authority) = (tempfile::tempdir()?, CertificateAuthority::new()?);
        let mut cluster = Self { folder, authority, seed: String::new() };

        let worker = start_worker(cluster.settings("workers/videos")?).await?;
        cluster.seed = worker.node().local_addr().to_string();
        tokio::spawn(worker.run_until(pending()));
        Ok(cluster)
    }

    /// Starts a gateway with the certificate of `name`, and the tokens `a` and `g`.
    pub(crate) async fn start_gateway(&self, name: &str) -> rpcnet::Result<App> {
        let gateway = start_gateway(self.settings(name)?, ["a", "g"]).await?;
        gateway.http().set_client(&gateway.client().ready_timeout(Duration::from_secs(60)));
        Ok(gateway)
    }

    pub(crate) fn settings(&self, name: &str) -> rpcnet::Result<AppBuilder> {
        let issued = self.authority.issue([format!("spiffe://prod/{name}").as_str()])?;
        let folder = self.folder.path().join(name);
        fs::create_dir_all(&folder)?;

        for (file, pem) in
            [("tls.crt", issued.chain), ("tls.key", issued.key), ("ca.crt", self.authority.roots())]
        {
            fs::write(folder.join(file), pem.to_vec()?)?;
        }
        fs::write(folder.join("gossip.keys"), "5a1e".repeat(16))?;
        fs::write(folder.join("security.toml"), include_str!("../security.toml"))?;

        discard_logs();
        let security = folder.join("security.toml").display().to_string();
        let vars = [("RPCNET_CLUSTER", "videos"), ("RPCNET_STORE", "memory?window=5min")];
        Ok(App::from_vars([vars, [("RPCNET_SECURITY", &security), ("RPCNET_SEEDS", &self.seed)]].concat())?)
    }
}

/// Runs a gateway, and serves its router without TLS.
pub(crate) async fn serve(gateway: App, router: impl FnOnce(&App) -> Router) -> rpcnet::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0").await?;
    let (address, router) = (listener.local_addr()?, router(&gateway));

    let gateway = gateway.serve(|stop| axum::serve(listener, router).with_graceful_shutdown(stop));
    tokio::spawn(gateway.run_until(pending()));
    Ok(address)
}

/// Calls `Videos/folder`, and returns the response with its head.
pub(crate) async fn post(address: SocketAddr, token: &str) -> rpcnet::Result<String> {
    let headers =
        format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\nContent-Length: 2");
    let request = format!("POST /api/Videos/folder HTTP/1.0\r\n{headers}\r\n\r\n{{}}");

    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn the_tenant_of_a_listed_gateway_reaches_the_second_service() -> rpcnet::Result<()> {
    let cluster = TestCluster::start().await?;

    for (name, token, expected) in [
        ("clients/gateway", "a", "\"folder of tenants/acme\""),
        ("clients/gateway", "g", "\"folder of tenants/globex\""),
        ("clients/reports", "a", "PermissionDenied"),
    ] {
        let gateway = cluster.start_gateway(name).await?;
        let address = serve(gateway, |app| Router::new().fallback_service(app.http().service())).await?;

        let response = post(address, token).await?;
        assert!(response.contains(expected), "{response}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn each_tenant_has_its_own_rate() -> rpcnet::Result<()> {
    let storage = StorageClient::new(
        Server::builder().service(StorageServer::new(Disk)).layer_once(rate_limit()).in_process()?,
    );
    let [acme, globex] =
        ["acme", "globex"].map(|name| storage.with(CallOptions::new().on_behalf_of(&Identity::new(name))));

    for _ in 0..10 {
        acme.folder().await?;
    }
    let error = acme.folder().await.expect_err("the burst is used up");
    assert_eq!(error.reason(), Some(Reason::QuotaExceeded));
    globex.folder().await?;

    tokio::time::sleep(error.status().and_then(Status::retry_after).ok_or("no delay")?).await;
    acme.folder().await?;
    assert!(acme.folder().await.is_err());
    Ok(())
}

#[tokio::test]
async fn the_list_of_workers_uses_no_quota() -> rpcnet::Result<()> {
    discard_logs();
    let settings =
        App::from_vars([("RPCNET_SEEDS", "")])?.with_server(|server| server.layer_once(rate_limit()));
    let worker = settings.bind().await?.service(StorageServer::new(Disk));
    let address = worker.server().ok_or("no server")?.local_addr().to_string();
    tokio::spawn(worker.run_until(pending()));

    let client = App::from_vars([("RPCNET_RPC_SEEDS", &address)])?.connect().await?;
    assert_eq!(client.registry().worker_count(), 1);

    let channel = rpcnet::Channel::builder(&address).connect().await?;
    for _ in 0..30 {
        channel.call("rpcnet/members", b"null".to_vec()).await?;
    }
    Ok(())
}

// ANCHOR: test
#[tokio::test]
async fn each_tenant_has_its_own_folder() -> rpcnet::Result<()> {
    let storage = StorageClient::new(Server::builder().service(StorageServer::new(Disk)).in_process()?);
    let acme = storage.with(CallOptions::new().on_behalf_of(&Identity::new("tenants/acme")));

    assert_eq!(acme.folder().await?, "folder of tenants/acme");
    assert!(storage.folder().await.is_err());
    Ok(())
}
// ANCHOR_END: test
