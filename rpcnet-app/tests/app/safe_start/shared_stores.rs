//! Redis and PostgreSQL as the store of a deployed worker.
#![cfg(unix)]

use std::{
    fs,
    io::{Read, Write},
    os::unix::net::UnixStream,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rpcnet::prelude::*;
use rpcnet_app::{App, AppBuilder, StartError, testkit::TestClusterExt};
use rpcnet_cluster::testkit::TestCluster;
use rpcnet_postgres::{test_proxy::TestProxy, test_server::TestPostgres};
use tempfile::{NamedTempFile, TempDir};
use tokio::time::sleep;

use crate::support::*;

const HOUR: Duration = Duration::from_secs(60 * 60);

/// Leads to the loopback port of the test's own server, but counts as a remote host.
const REMOTE_HOST: &str = "0.0.0.0";

async fn wire(settings: AppBuilder) -> Result<App, StartError> {
    Ok(settings.bind().await?.service(InventoryServer::new(Stock(1))))
}

fn deployed(store: &str) -> AppBuilder {
    app(&[("RPCNET_ALLOW_PLAINTEXT", "true"), ("RPCNET_CLUSTER", "shop"), ("RPCNET_STORE", store)])
}

async fn with_certificates(security: &str, store: &str) -> Result<(), StartError> {
    let vars = [("RPCNET_SECURITY", security), ("RPCNET_CLUSTER", "shop"), ("RPCNET_STORE", store)];
    app(&vars).bind().await.map(drop)
}

/// Runs `scenario` if the worker starts. Returns the error of its start.
async fn run(settings: AppBuilder, scenario: impl AsyncFnOnce(String)) -> Result<(), StartError> {
    let worker = wire(settings).await?;
    let server = worker.server().unwrap();
    let (address, handle) = (server.local_addr().to_string(), server.handle());

    let calls = async {
        wait_until(async || handle.is_serving()).await;
        scenario(address).await;
    };
    tokio::select! {
        biased;
        result = worker.run_until(std::future::pending()) => result.map(drop),
        () = calls => Ok(()),
    }
}

/// Calls from a new client, which does not mark the call as a retry. Each execution returns another value.
async fn reserve(address: &str, id: Uuid) -> Uuid {
    let mut reservation = None;
    wait_until(async || {
        reservation = InventoryClient::connect(address).await.unwrap().reserve(id).await.ok();
        reservation.is_some()
    })
    .await;
    reservation.unwrap()
}

#[tokio::test(start_paused = true)]
async fn the_test_store_keeps_a_record_for_a_day() {
    discard_other_logs();
    let cluster = TestCluster::new(7);
    cluster.app("inventory").store(&cluster.store()).start(wire).await.unwrap();

    let id = Uuid::new_v4();
    let reserve = async |label: &str| {
        let client = cluster.app(label).connect().await.unwrap().client();
        InventoryClient::new(patient(&client)).reserve(id).await.unwrap()
    };
    let first = reserve("first").await;

    sleep(2 * HOUR).await;
    assert_eq!(reserve("second").await, first, "the repeat after 2 h has run again");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_repeat_after_two_hours_in_postgres_does_not_run_again() {
    let postgres = TestPostgres::spawn_with(&["fsync=on"]);

    let scenario = async |address: String| {
        let id = Uuid::new_v4();
        let first = reserve(&address, id).await;

        postgres.sql("UPDATE rpcnet.records SET ends_at = ends_at - interval '2 h', check_at = check_at - interval '2 h'");
        postgres.sql("SELECT rpcnet.expire(100)");
        assert_eq!(reserve(&address, id).await, first, "the repeat after 2 h has run again");
    };
    run(deployed(&format!("{}&timeout=60s", postgres.url())), scenario).await.unwrap();

    assert_eq!(postgres.sql("SELECT kept_for FROM rpcnet.records"), "24:00:00");
}

/// A Redis with its default persistence, on a Unix socket.
struct Redis {
    folder: TempDir,
    process: Child,
}

impl Redis {
    async fn start() -> Self {
        let folder = tempfile::tempdir().unwrap();
        let redis = Self { process: Self::spawn(&folder), folder };
        wait_until(async || redis.responds()).await;
        redis
    }

    fn spawn(folder: &TempDir) -> Child {
        let mut command = Command::new("redis-server");
        command.args(["--port", "0", "--unixsocket"]).arg(folder.path().join("socket"));
        command.current_dir(folder).stdout(Stdio::null()).spawn().unwrap()
    }

    fn responds(&self) -> bool {
        let Ok(mut stream) = UnixStream::connect(self.folder.path().join("socket")) else { return false };
        let mut reply = [0; 5];
        stream.write_all(b"PING\r\n").is_ok() && stream.read_exact(&mut reply).is_ok() && &reply == b"+PONG"
    }

    fn url(&self) -> String {
        format!("redis+unix://{}?timeout=60s", self.folder.path().join("socket").display())
    }

    fn kill(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }

    async fn crash_and_restart(&mut self) {
        self.kill();
        self.process = Self::spawn(&self.folder);
        wait_until(async || self.responds()).await;
    }
}

impl Drop for Redis {
    fn drop(&mut self) {
        self.kill();
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_redis_with_its_default_persistence_is_refused() {
    let mut redis = Redis::start().await;
    let url = format!("{}&window=1h", redis.url());

    let scenario = async |address: String| {
        let id = Uuid::new_v4();
        let first = reserve(&address, id).await;

        redis.crash_and_restart().await;
        assert_eq!(reserve(&address, id).await, first, "the repeat after the crash has run again");
    };
    let error = run(deployed(&url), scenario).await.unwrap_err();
    assert_contains(error, &["may_lose_writes=true", "appendfsync always"]);

    run(deployed(&format!("{url}&may_lose_writes=true")), async |_| {}).await.unwrap();
}

fn authority(name: &str) -> (CertifiedIssuer<'static, KeyPair>, NamedTempFile) {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let authority = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();

    let file = NamedTempFile::new().unwrap();
    fs::write(&file, authority.pem()).unwrap();
    (authority, file)
}

/// Returns a server with TLS, its URL, and the file of its authority.
fn postgres_with_tls() -> (TestPostgres, String, NamedTempFile) {
    let ((issuer, roots), key) = (authority("ours"), KeyPair::generate().unwrap());
    let params = CertificateParams::new([REMOTE_HOST.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, &issuer).unwrap();

    let mut postgres = TestPostgres::spawn_with(&["fsync=on"]);
    let port = postgres.listen_with_tls(&certificate.pem(), &key.serialize_pem());
    postgres.sql("ALTER ROLE postgres PASSWORD 'hunter2'");
    (postgres, format!("postgres://postgres:hunter2@{REMOTE_HOST}:{port}/postgres?timeout=60s"), roots)
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_root_file_of_another_authority_is_refused() {
    let ((_postgres, url, ours), (_, theirs)) = (postgres_with_tls(), authority("theirs"));
    let with_roots = |file: &NamedTempFile| {
        deployed(&format!("{url}&sslmode=require&sslrootcert={}", file.path().display()))
    };

    let result = with_roots(&theirs).bind().await.map(drop);
    let error = result.expect_err("the worker has accepted the certificate of another authority");
    assert_contains(error, &["TLS handshake", "sslrootcert=FILE"]);

    drop(with_roots(&ours).bind().await.unwrap());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_with_certificates_verifies_a_remote_postgres() {
    let ((postgres, url, roots), secrets) = (postgres_with_tls(), Secrets::new());
    let file = secrets.file("workers");
    let start = async |url: &str| with_certificates(&file, url).await;

    let error = start(&url).await.expect_err("the worker has accepted a certificate that it cannot verify");
    assert_contains(error, &["RPCNET_SECURITY", "verify-full", "sslrootcert=FILE"]);

    start(&format!("{url}&sslrootcert={}", roots.path().display())).await.unwrap();
    start(&format!("{url}&sslmode=require")).await.unwrap();
    start(&url.replace(REMOTE_HOST, "127.0.0.1")).await.unwrap();
    start(&format!("{}&timeout=60s", postgres.url())).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_with_certificates_sends_no_plaintext_to_a_remote_postgres() {
    let (postgres, secrets) = (TestPostgres::spawn_with(&["fsync=on"]), Secrets::new());
    let proxy = TestProxy::start(postgres.socket(), Duration::ZERO);
    let address = proxy.address().to_string().replace("127.0.0.1", REMOTE_HOST);
    let url = format!("postgres://postgres@{address}/postgres?timeout=60s");

    let file = secrets.file("workers");
    let error =
        with_certificates(&file, &url).await.expect_err("the worker has connected without encryption");
    assert_contains(error, &["offers no TLS", "sslmode=disable"]);

    with_certificates(&file, &format!("{url}&sslmode=disable")).await.unwrap();
}
