//! Connections whose certificates lose their trust while calls run.

use rpcnet::{AnyChannel, transport::quic::Quic};
use rpcnet_cluster::{ResilientClient, WorkerRegistry};
use rpcnet_http::{HttpExt, HttpServer};
use tokio::{
    io::AsyncRead,
    task::JoinSet,
    time::{Instant, timeout},
};

use super::*;

const LOCKOUT_TIME: Duration = Duration::from_secs(30);

/// Makes short and long writes for `seconds`. A task panics at its first failure.
fn load(channel: impl rpcnet::CallInvoker, seconds: u32) -> JoinSet<()> {
    let (ledger, end) = (LedgerClient::new(AnyChannel::new(channel)), Instant::now() + seconds * SECOND);
    let write = |millis| {
        let ledger = ledger.clone();
        async move {
            while Instant::now() < end {
                ledger.write(millis).await.unwrap();
            }
        }
    };
    [50, 100, 250, 1_000, 9_000].map(write).into_iter().collect()
}

fn cluster_client(tls: Tls, servers: &[String]) -> ResilientClient {
    ResilientClient::new(WorkerRegistry::static_list(servers).transport(tls).build())
}

async fn assert_ends(mut entries: Streaming<u8>) {
    timeout(LOCKOUT_TIME, async { while entries.next().await.unwrap().is_ok() {} })
        .await
        .expect("the stream ends");
}

#[tokio::test(start_paused = true)]
async fn a_revoked_caller_is_out_within_30_s_and_no_other_call_fails() {
    let site = Site::new();
    let servers = [site.serve(1).await, site.serve(2).await];
    let others = load(cluster_client(site.tls(3), &servers), 40);
    let mut kept = client(site.tls(4), &servers[0]).follow().await.unwrap();
    let thief = client(site.tls(5), &servers[0]);
    let entries = thief.follow().await.unwrap();

    site.set_lists(&[site.authority.list(5)]);
    tokio::join!(assert_ends(entries), async {
        sleep(11 * SECOND).await;
        assert_contains(thief.write(0).await.unwrap_err(), &["revoked"]);
    });

    others.join_all().await;
    for _ in 0..60 {
        kept.next().await.unwrap().unwrap();
    }
}

#[tokio::test(start_paused = true)]
async fn callers_leave_a_revoked_worker_without_a_failed_call() {
    let site = Site::new();
    let servers = [site.serve(1).await, site.serve(2).await];
    let calls = load(cluster_client(site.tls(3), &servers), 40);
    let of_revoked = client(site.tls(4), &servers[0]);
    let entries = of_revoked.follow().await.unwrap();

    site.set_lists(&[site.authority.list(1)]);
    tokio::join!(assert_ends(entries), async {
        sleep(11 * SECOND).await;
        assert_contains(of_revoked.write(0).await.unwrap_err(), &["revoked"]);
    });
    calls.join_all().await;
}

#[tokio::test(start_paused = true)]
async fn a_removed_root_ends_its_connections_and_renewed_callers_lose_no_call() {
    let (site, second) = (Site::new(), Authority::new("second", None));
    site.set_lists(&[second.root()]);
    let servers = [site.serve(1).await, site.serve(2).await];

    // The clients reload later than the servers, so that their calls cross the notice.
    sleep(3 * SECOND).await;
    let loads = [
        load(cluster_client(site.tls(3), &servers), 45),
        load(cluster_client(site.tls(4), &servers[..1]), 45),
        load(Channel::builder(&servers[0]).transport(site.tls(5)).connect_lazy(), 45),
    ];
    let file = site.issue(6, &site.authority);
    let fixed_roots = rpcnet::transport::tls::Pem::from_bytes(fs::read(site.roots()).unwrap());
    let thief =
        site.settings(&file).roots(fixed_roots).underlying_transport(site.network.host([10, 0, 0, 6]));
    let thief = client(thief.build().unwrap(), &servers[0]);
    let entries = thief.follow().await.unwrap();

    (1..=5).for_each(|process| drop(site.issue(process, &second)));
    sleep(11 * SECOND).await;
    fs::write(site.roots(), second.root()).unwrap();

    assert_ends(entries).await;
    assert_contains(thief.write(0).await.unwrap_err(), &["does not trust"]);
    for calls in loads {
        calls.join_all().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_revoked_intermediate_in_the_roots_loses_its_connections() {
    let site = Site::new();
    let team = Authority::new("team", Some(&site.authority));
    site.set_lists(&[team.root()]);
    let server = site.serve(1).await;
    let entries = client(site.tls_from(2, &team), &server).follow().await.unwrap();

    site.append_to_root(&[team.root().as_bytes(), &site.authority.der_list(Authority::SERIAL)]);
    assert_ends(entries).await;
}

#[tokio::test(start_paused = true)]
async fn a_root_that_is_missing_for_one_reload_ends_no_stream() {
    let site = Site::new();
    let server = site.serve(1).await;
    let mut entries = client(site.tls(2), &server).follow().await.unwrap();

    fs::write(site.roots(), Authority::new("second", None).root()).unwrap();
    sleep(11 * SECOND).await;
    site.set_lists(&[]);

    for _ in 0..60 {
        entries.next().await.unwrap().unwrap();
    }
}

#[tokio::test]
async fn a_revocation_reaches_both_ends_of_quic_connections() {
    let site = Site::new();
    let all = [1, 2, 3].map(|process| site.settings(&site.issue(process, &site.authority)).build().unwrap());
    let server = serve(Quic::new(all[0].clone()), ANY_PORT).await;
    let [first, second] = [1, 2].map(|index| client(Quic::new(all[index].clone()), &server));
    second.write(0).await.unwrap();

    for (revoked, caller) in [(2, first), (1, second)] {
        caller.write(0).await.unwrap();
        site.set_lists(&[site.authority.list(revoked)]);
        all.iter().for_each(|tls| _ = tls.reload().unwrap());

        wait_until(async || caller.write(0).await.is_err_and(|error| error.to_string().contains("revoked")))
            .await;
    }
}

/// Sends a request with the certificate of `process`, and reads the status of its response.
async fn https(site: &Site, process: u8, request: &str) -> std::io::Result<impl AsyncRead + Unpin + use<>> {
    let stream = site.network.host([10, 0, 0, process]).connect(&"10.0.0.1:443".into()).await?;
    let mut stream = site.start_https(process, stream).await?;
    stream.write_all(request.as_bytes()).await?;

    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200");
    Ok(stream)
}

#[tokio::test(start_paused = true)]
async fn a_revocation_ends_the_requests_and_event_streams_of_an_https_client() {
    let site = Site::new();
    let [tls, ..] = [1, 2, 3].map(|process| site.tls(process));
    let port = HttpServer::builder().tls(tls.clone()).bind("10.0.0.1:443").await.unwrap();
    let server = Server::builder().service(LedgerServer::new(())).transport(tls).http(&port);
    tokio::spawn(server.bind("10.0.0.1:7001").await.unwrap().serve());
    sleep(SECOND).await;

    // The start of a second request keeps the server from reading.
    let follow = "POST /api/Ledger/follow HTTP/1.1\r\nHost: localhost\r\nContent-Type: application/json\r\nContent-Length: 2\r\n\r\n[]GET";
    let ends_within = async |limit, process, request| {
        let mut stream = https(&site, process, request).await.unwrap();
        timeout(limit, stream.read_to_end(&mut Vec::new())).await.is_ok()
    };

    site.set_lists(&[site.authority.list(2)]);
    let idle = ends_within(12 * SECOND, 2, "GET /livez HTTP/1.1\r\nHost: localhost\r\n\r\n");
    let ends = tokio::join!(idle, ends_within(LOCKOUT_TIME, 2, follow), ends_within(LOCKOUT_TIME, 3, follow));

    assert_eq!(ends, (true, true, false));
    assert_contains(https(&site, 2, follow).await.err().unwrap(), &["CertificateRevoked"]);
}
