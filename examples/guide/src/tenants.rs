//! The example code of the chapter on tenants.

use std::{collections::HashMap, future::pending, net::SocketAddr, sync::Mutex, time::Duration};

use rpcnet::{
    AnyChannel, Identity, Reason, Server, Status, layer::AuthorizeLayer, prelude::*, schema::Schema,
};
use rpcnet_app::{App, AppBuilder};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::Instant,
};

use crate::jobs::settings;

#[rpc_trait]
trait Videos {
    #[rpc(read)]
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String>;
}

#[rpc_trait]
trait Storage {
    #[rpc(read)]
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String>;
}

struct Library {
    storage: StorageClient<AnyChannel>,
}

impl Videos for Library {
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String> {
        // ANCHOR: nested
        let tenant = ctx.identity().ok_or("the call has no tenant")?;
        let folder = self.storage.with(CallOptions::new().on_behalf_of(tenant)).folder().await?;
        // ANCHOR_END: nested
        Ok(folder)
    }
}

struct Disk;

impl Storage for Disk {
    async fn folder(&self, ctx: Context) -> rpcnet::Result<String> {
        Ok(format!("folder of {}", ctx.identity().ok_or("the call has no tenant")?))
    }
}

async fn start_gateway(settings: AppBuilder, tokens: [&'static str; 2]) -> rpcnet::Result<App> {
    let [acme_token, globex_token] = tokens;
    // ANCHOR: gateway
    let gateway = settings.with_http(move |http| {
        http.forwarded_services(Schema::of::<VideosClient>())
            .forward_identities()
            .bearer_tokens([("tenants/acme", acme_token), ("tenants/globex", globex_token)])?
            .allow_monitoring([])
    });
    // ANCHOR_END: gateway
    Ok(gateway.join().await?)
}

async fn start_worker(settings: AppBuilder) -> rpcnet::Result<App> {
    // ANCHOR: worker
    let trusted = ["spiffe://prod/clients/gateway", "spiffe://prod/workers/videos"];
    let app = settings.with_server(move |server| server.allow_on_behalf(trusted)).bind().await?;
    let app = app.allow("Videos/*", ["tenants/*"]);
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

/// Calls `Videos/folder`, and returns the response with its head.
async fn post(address: SocketAddr, prefix: &str, token: &str) -> rpcnet::Result<String> {
    let headers =
        format!("Authorization: Bearer {token}\r\nContent-Type: application/json\r\nContent-Length: 2");
    let request = format!("POST {prefix}/api/Videos/folder HTTP/1.0\r\n{headers}\r\n\r\n{{}}");

    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(response)
}

#[tokio::test]
async fn the_tenant_of_a_token_reaches_the_second_service() -> rpcnet::Result<()> {
    let worker = start_worker(settings()).await?;
    let seed = worker.node().local_addr();
    tokio::spawn(worker.run_until(pending()));

    let gateway = start_gateway(settings().with_node(move |node| node.seeds([seed])), ["a", "g"]).await?;
    gateway.http().set_client(&gateway.client().ready_timeout(Duration::from_secs(60)));
    let address = gateway.http().local_addr().socket_addr().ok_or("no TCP port")?;

    for (token, folder) in [("a", "\"folder of tenants/acme\""), ("g", "\"folder of tenants/globex\"")] {
        let response = post(address, "", token).await?;
        assert!(response.ends_with(folder), "{response}");
    }
    Ok(())
}

#[tokio::test(start_paused = true)]
async fn each_tenant_has_its_own_rate() -> rpcnet::Result<()> {
    let storage = StorageClient::new(
        Server::builder().service(StorageServer::new(Disk)).layer(rate_limit()).in_process()?,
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
