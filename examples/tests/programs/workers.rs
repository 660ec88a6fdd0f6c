//! Runs the workers `greeter`, `compute` and `tenants` as processes, with their settings in the environment.

#![cfg(unix)]

use std::{fs, path::Path, process::Stdio, sync::Arc, time::Duration};

use rpcnet::{
    Identity, Reason,
    prelude::*,
    transport::{ByteStream, tls::development::CertificateAuthority},
    workspace::{HttpCaller, KeyRoute},
};
use rpcnet_app::App;
use rpcnet_cluster::Security;
use rustix::process::{Pid, Signal, kill_process};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tokio::{
    io::{AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
    process::{Child, Command},
};
use tokio_rustls::TlsConnector;

const CLUSTER: (&str, &str) = ("RPCNET_CLUSTER", "shop");
const TIMEOUT: Duration = Duration::from_secs(60);

#[rpc_trait]
trait Greeter {
    #[rpc(idempotent)]
    async fn hello(&self, name: String) -> rpcnet::Result<String>;
}

/// Returns the first line that contains `text`, and discards all later output.
async fn find_line(output: impl AsyncRead + Unpin + Send + 'static, text: &str) -> String {
    let (mut output, mut read) = (BufReader::new(output), String::new());
    while !read.contains(text) {
        let length = tokio::time::timeout(TIMEOUT, output.read_line(&mut read)).await.unwrap().unwrap();
        assert_ne!(length, 0, "the program has ended:\n{read}");
    }

    tokio::spawn(async move { tokio::io::copy(&mut output, &mut tokio::io::sink()).await });
    read.lines().last().unwrap().to_owned()
}

/// Starts Redis, and returns it with its URL.
async fn start_redis(folder: &Path) -> (Child, String) {
    let socket = folder.join("redis");
    let mut command = Command::new("redis-server");
    command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket);

    let mut redis =
        command.stdout(Stdio::piped()).kill_on_drop(true).spawn().expect("cannot start `redis-server`");
    find_line(redis.stdout.take().unwrap(), "to accept connections").await;
    (redis, format!("redis+unix://{}?window=1h&may_lose_writes=true", socket.display()))
}

struct Worker {
    process: Child,
    /// The log line with its addresses.
    ready_line: String,
}

impl Worker {
    async fn start(program: &str, vars: &[(&str, &str)]) -> Self {
        Self::start_command(&mut Command::new(program), vars, "worker is ready").await
    }

    async fn start_command(command: &mut Command, vars: &[(&str, &str)], ready_text: &str) -> Self {
        command
            .env_clear()
            .envs(system_root())
            .envs(vars.iter().copied())
            .stdout(Stdio::null())
            .stderr(Stdio::piped());

        let mut process = command.kill_on_drop(true).spawn().unwrap();
        let ready_line = find_line(process.stderr.take().unwrap(), ready_text).await;
        Self { process, ready_line }
    }

    fn address(&self, port: &str) -> &str {
        self.ready_line.split(' ').find_map(|word| word.strip_prefix(port)?.strip_prefix('=')).unwrap()
    }

    /// Sends a call with the token `secret`, or another request with the token `prometheus`. Returns the response.
    async fn http(&self, request: &str, body: &str) -> String {
        let stream = TcpStream::connect(self.address("http")).await.unwrap();
        let token = if request.starts_with("POST") { "secret" } else { "prometheus" };
        exchange(stream, request, &format!("Authorization: Bearer {token}\r\n"), body).await
    }

    /// Returns the body of the first successful response that contains `text`.
    async fn wait_for(&self, request: &str, body: &str, text: &str) -> String {
        let deadline = tokio::time::Instant::now() + TIMEOUT;
        loop {
            let response = self.http(request, body).await;
            if response.starts_with("HTTP/1.0 200") && response.contains(text) {
                return response.split_once("\r\n\r\n").unwrap().1.to_owned();
            }

            assert!(tokio::time::Instant::now() < deadline, "{response}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn terminate(mut self) {
        let pid = Pid::from_raw(self.process.id().unwrap().cast_signed()).unwrap();
        kill_process(pid, Signal::TERM).unwrap();
        assert!(self.process.wait().await.unwrap().success());
    }
}

/// Sends a request that always has the same idempotency key, and returns the response.
async fn exchange(mut stream: impl ByteStream, request: &str, headers: &str, body: &str) -> String {
    let headers = format!("{headers}Content-Type: application/json\r\nIdempotency-Key: job-1");
    let request = format!("{request} HTTP/1.0\r\n{headers}\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    stream.write_all(request.as_bytes()).await.unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response
}

/// Connects to an HTTPS port, with the certificate of a security file or without one.
async fn connect_tls(folder: &Path, file: Option<&str>, address: &str) -> impl ByteStream + use<> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_file(folder.join("ca.crt")).unwrap()).unwrap();

    let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
    let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
    let config = match file {
        None => config.with_no_client_auth(),
        Some(file) => {
            let chain = vec![CertificateDer::from_pem_file(format!("{file}.crt")).unwrap()];
            let key = PrivateKeyDer::from_pem_file(format!("{file}.key")).unwrap();
            config.with_client_auth_cert(chain, key).unwrap()
        }
    };

    let stream = TcpStream::connect(address).await.unwrap();
    TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream).await.unwrap()
}

/// Writes a security file for each name, such as `workers/1`, and returns their paths.
fn write_secrets<const N: usize>(folder: &Path, names: [&str; N]) -> [String; N] {
    let authority = CertificateAuthority::new().unwrap();
    fs::write(folder.join("ca.crt"), authority.roots().to_vec().unwrap()).unwrap();
    fs::write(folder.join("gossip.keys"), "5a1e".repeat(16)).unwrap();

    names.map(|name| {
        let file = name.replace('/', "-");
        let path = folder.join(&file);
        let issued = authority.issue([&format!("spiffe://prod/{name}"), "localhost"]).unwrap();
        fs::write(path.with_extension("crt"), issued.chain.to_vec().unwrap()).unwrap();
        fs::write(path.with_extension("key"), issued.key.to_vec().unwrap()).unwrap();

        let tls = format!("certificate = '{file}.crt'\nkey = '{file}.key'\nroots = 'ca.crt'");
        let text =
            format!("[tls]\n{tls}\nservers = ['spiffe://prod/workers/*']\n[gossip]\nkeys = 'gossip.keys'");
        fs::write(&path, text).unwrap();
        path.to_str().unwrap().to_owned()
    })
}

#[test]
fn the_main_of_greeter_has_at_most_15_lines() {
    let lines = include_str!("../../src/bin/greeter.rs").lines().skip_while(|line| *line != "#[tokio::main]");
    assert!((3..=15).contains(&lines.filter(|line| !line.starts_with("//")).count()));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn greeter_runs_with_mutual_tls_a_gossip_key_and_a_shared_store_until_sigterm() {
    let folder = tempfile::tempdir().unwrap();
    let (_redis, store) = start_redis(folder.path()).await;
    let [worker_file, client_file] = write_secrets(folder.path(), ["workers/1", "clients/1"]);

    let vars = [CLUSTER, ("RPCNET_SECURITY", &*worker_file), ("RPCNET_STORE", &store)];
    let worker = Worker::start(env!("CARGO_BIN_EXE_greeter"), &vars).await;

    let settings = App::from_vars([
        CLUSTER,
        ("RPCNET_SECURITY", &*client_file),
        ("RPCNET_SEEDS", worker.address("gossip")),
    ]);
    let client = settings.unwrap().join().await.unwrap().client().ready_timeout(TIMEOUT);
    let greeter = GreeterClient::new(client).with(CallOptions::new().timeout(TIMEOUT));
    assert_eq!(greeter.hello("world".into()).await.unwrap(), "Hello, world!");

    worker.terminate().await;
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn two_workers_of_compute_share_a_store_and_accept_the_earlier_names_of_their_variables() {
    let folder = tempfile::tempdir().unwrap();
    let (_redis, store) = start_redis(folder.path()).await;

    let start = async |label: &str, seeds: &str| {
        let vars = [
            CLUSTER,
            ("NODE_LABEL", label),
            ("SEEDS", seeds),
            ("HTTP_ADDRESS", "127.0.0.1:0"),
            ("MONITORING_TOKEN", "prometheus\n"),
            ("RPCNET_CALL_TOKEN", "secret"),
            ("RPCNET_STORE", &store),
        ];
        Worker::start(env!("CARGO_BIN_EXE_compute"), &vars).await
    };
    let first = start("compute-1", "").await;
    let second = start("compute-2", first.address("gossip")).await;
    second.wait_for("GET /metrics", "", "compute-1").await;

    let job = first.wait_for("POST /api/Compute/create_job", "{}", "").await;
    assert_eq!(second.wait_for("POST /api/Compute/create_job", "{}", "").await, job);
}

#[test]
fn tenants_has_at_most_60_lines_of_plumbing() {
    let lines = include_str!("../../src/bin/tenants/main.rs").lines().map(str::trim);
    assert!(lines.filter(|line| !line.is_empty() && !line.starts_with("//")).count() <= 60);
}

#[rpc_trait]
trait Videos {
    async fn encode(&self, request_id: Uuid, title: String) -> rpcnet::Result<String>;
}

/// The tenant `acme` has its token, and even a certificate of the cluster's authority.
#[tokio::test]
async fn no_tenant_acts_as_another_one_at_any_port() {
    const ENCODE: &str = "POST /api/Videos/encode";
    const AS_GLOBEX: &str = "Tenant: tenants/globex\r\nProxy-Rpcnet-Caller: worker tenants/globex\r\n";

    let folder = tempfile::tempdir().unwrap();
    let names = ["workers/1", "clients/gateway", "clients/billing", "clients/acme"];
    let [worker_file, gateway_file, billing_file, acme_file] = write_secrets(folder.path(), names);
    let ledger = folder.path().join("ledger").display().to_string();
    let tenants = |role| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_tenants"));
        command.arg(role);
        command
    };

    let vars = [
        CLUSTER,
        ("RPCNET_STORE", "memory?window=5min"),
        ("RPCNET_SECURITY", &*worker_file),
        ("LEDGER", &ledger),
    ];
    let worker = Worker::start_command(&mut tenants("worker"), &vars, "worker is ready").await;
    let vars = [
        CLUSTER,
        ("RPCNET_SECURITY", &*gateway_file),
        ("RPCNET_SEEDS", worker.address("gossip")),
        ("ACME_TOKEN", "a"),
        ("GLOBEX_TOKEN", "g"),
    ];
    let gateway = Worker::start_command(&mut tenants("gateway"), &vars, "serving HTTP").await;
    let [gateway_port, worker_port] = [gateway.address("address"), worker.address("http")];

    // A request without a token has the certificate.
    let send = async |address: &str, request: &str, token: Option<&str>| {
        let stream = connect_tls(folder.path(), token.is_none().then_some(&*acme_file), address).await;
        let bearer = token.map(|token| format!("Authorization: Bearer {token}\r\n")).unwrap_or_default();
        let body = if request.starts_with("POST") { r#"{"title":"intro"}"# } else { "" };
        exchange(stream, request, &(bearer + AS_GLOBEX), body).await
    };

    let first_video = async {
        while !send(gateway_port, ENCODE, Some("g")).await.ends_with("\"tenants/globex/intro.mp4\"") {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, first_video).await.unwrap();

    for (address, request, token, expected) in [
        (gateway_port, ENCODE, Some("a"), "\"tenants/acme/intro.mp4\""),
        (gateway_port, ENCODE, Some("a"), "\"tenants/acme/intro.mp4\""),
        (gateway_port, ENCODE, None, "PermissionDenied"),
        (gateway_port, "POST /api/Billing/usage", Some("a"), "unknown method"),
        (gateway_port, "GET /events", Some("a"), "HTTP/1.0 403"),
        (worker_port, ENCODE, Some("a"), "HTTP/1.0 401"),
        (worker_port, ENCODE, None, "clients/acme may not call"),
        (worker_port, "POST /api/Billing/usage", None, "clients/acme may not call"),
        (worker_port, "GET /events", None, "HTTP/1.0 403"),
    ] {
        let response = send(address, request, token).await;
        assert!(response.contains(expected), "{request} with {token:?}: {response}");
    }

    let tls = Security::from_file(&acme_file).unwrap().tls();
    let videos = VideosClient::new(Channel::builder(worker.address("rpc")).transport(tls).connect_lazy());
    let globex = Identity::new("tenants/globex");
    let as_http_client = HttpCaller { identity: Some(globex.clone()), route: KeyRoute::Worker };

    let plain = CallOptions::new().timeout(TIMEOUT);
    for options in [plain.clone().on_behalf_of(&globex), as_http_client.add_to(plain.clone()).unwrap(), plain]
    {
        let error = videos.with(options).encode(Uuid::new_v4(), "intro".into()).await.unwrap_err();
        assert_eq!((error.reason(), error.executed()), (Some(Reason::PermissionDenied), Executed::No));
    }

    let mut billing = tenants("billing");
    billing.env_clear().envs(system_root()).envs([
        CLUSTER,
        ("RPCNET_SECURITY", &*billing_file),
        ("RPCNET_RPC_SEEDS", worker.address("rpc")),
    ]);
    let billed = async {
        // The job writes the ledger in the background.
        while billing.output().await.unwrap().stdout != b"{\"tenants/acme\": 1, \"tenants/globex\": 1}\n" {}
    };
    tokio::time::timeout(TIMEOUT, billed).await.unwrap();

    tokio::join!(gateway.terminate(), worker.terminate());
    assert_eq!(fs::read_to_string(ledger).unwrap(), "tenants/globex\ntenants/acme\n");
}

/// Returns the variable without which a process on Windows cannot open sockets.
fn system_root() -> Option<(&'static str, std::ffi::OsString)> {
    Some(("SystemRoot", std::env::var_os("SystemRoot")?))
}
