//! The services, certificates and logs of the tests.

use std::{
    fs, io,
    net::IpAddr,
    sync::{Arc, Once},
    time::Duration,
};

use parking_lot::Mutex;
use rpcnet::{
    AnyChannel, DrainReport,
    prelude::*,
    transport::{ByteStream, memory::MemoryNetwork, tls::development::CertificateAuthority},
};
use rpcnet_app::{App, AppBuilder, StartError};
use rpcnet_cluster::{ResilientClient, Security};
use rustls::{
    ClientConfig, RootCertStore,
    crypto::ring,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use tempfile::TempDir;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    sync::oneshot,
    task::JoinHandle,
};
use tokio_rustls::TlsConnector;
use tracing::subscriber::DefaultGuard;
use tracing_subscriber::fmt::format::FmtSpan;

pub(crate) const ANY_PORT: &str = "127.0.0.1:0";
pub(crate) const CLIENTS: [&str; 1] = ["spiffe://test/clients/*"];

#[rpc_trait]
pub(crate) trait Inventory {
    #[rpc(read)]
    async fn count(&self) -> rpcnet::Result<u32>;

    /// Returns a new id, whose upper half is the count.
    async fn reserve(&self, request_id: Uuid) -> rpcnet::Result<Uuid>;
}

pub(crate) struct Stock(pub(crate) u32);

impl Inventory for Stock {
    async fn count(&self) -> rpcnet::Result<u32> {
        Ok(self.0)
    }

    async fn reserve(&self, _: Uuid) -> rpcnet::Result<Uuid> {
        Ok(Uuid::from_u64_pair(self.0.into(), Uuid::new_v4().as_u64_pair().1))
    }
}

#[rpc_trait]
pub(crate) trait Orders {
    async fn available(&self) -> rpcnet::Result<u32>;
}

pub(crate) struct Desk(pub(crate) InventoryClient<AnyChannel>);

impl Orders for Desk {
    async fn available(&self) -> rpcnet::Result<u32> {
        Ok(self.0.count().await?)
    }
}

/// Returns settings that also start with TLS or tokens: they state the name and the store that development has by default.
pub(crate) fn app(vars: &[(&str, &str)]) -> AppBuilder {
    let has = |name: &str| vars.iter().any(|(other, value)| *other == name && !value.is_empty());
    let mut settings = bare_app(vars);

    if !has("RPCNET_CLUSTER") {
        settings = settings.with_node(|node| node.cluster_name("rpcnet"));
    }
    if !has("RPCNET_STORE") {
        let limits = rpcnet::CacheLimits::with_window(Duration::from_secs(300));
        settings = settings.with_server(move |server| server.cache_limits(limits));
    }
    settings
}

/// Returns the settings of `vars` alone.
pub(crate) fn bare_app(vars: &[(&str, &str)]) -> AppBuilder {
    discard_other_logs();
    App::from_vars(vars.iter().copied()).unwrap()
}

/// A network in memory, for tests in virtual time. The HTTP ports are real.
pub(crate) struct TestNetwork(pub(crate) MemoryNetwork);

impl TestNetwork {
    pub(crate) fn new() -> Self {
        Self(MemoryNetwork::new(1))
    }

    pub(crate) fn ip(number: u8) -> IpAddr {
        [10, 0, 0, number].into()
    }

    /// Returns the settings of the app on a host. That of host 1 is the seed.
    pub(crate) fn app(&self, number: u8, vars: &[(&str, &str)]) -> AppBuilder {
        let (host, ip) = (self.0.host(Self::ip(number)), Self::ip(number));
        let (gossip, rpc, node_host) = (format!("{ip}:7946"), format!("{ip}:7001"), host.clone());
        let own = [
            ("RPCNET_SEEDS", "10.0.0.1:7946"),
            ("RPCNET_GOSSIP_ADDRESS", &gossip),
            ("RPCNET_RPC_ADDRESS", &rpc),
        ];

        app(&[&own, vars].concat())
            .with_server(|server| server.transport(host))
            .with_node(|node| node.memory_host(node_host))
    }
}

/// Returns a client whose calls wait for workers even on a busy machine.
pub(crate) fn patient(client: &ResilientClient) -> ResilientClient {
    let timeout = Duration::from_secs(60);
    client.ready_timeout(timeout).with(CallOptions::new().timeout(timeout))
}

pub(crate) async fn wait_until(mut condition: impl AsyncFnMut() -> bool) {
    let poll = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), poll).await.expect("the condition becomes true");
}

/// An app that runs in a task.
pub(crate) struct RunningApp {
    pub(crate) seed: String,
    pub(crate) rpc: String,
    pub(crate) http: String,
    stop: oneshot::Sender<()>,
    task: JoinHandle<Result<DrainReport, StartError>>,
}

impl RunningApp {
    /// Runs a worker, and waits until it serves.
    pub(crate) async fn start(app: App) -> Self {
        let server = app.server().unwrap();
        let (rpc, handle) = (server.local_addr().to_string(), server.handle());
        let (seed, http) = (app.node().local_addr().to_string(), app.http().local_addr().to_string());

        let (stop, stopped) = oneshot::channel();
        let task = tokio::spawn(app.run_until(async { drop(stopped.await) }));
        wait_until(async || handle.is_serving()).await;
        Self { seed, rpc, http, stop, task }
    }

    pub(crate) async fn stop(self) -> DrainReport {
        self.stop.send(()).unwrap();
        self.task.await.unwrap().unwrap()
    }
}

/// Runs an app without a server in a task, and waits until it has started.
pub(crate) async fn run_member(app: App) {
    let (started, has_started) = oneshot::channel();
    tokio::spawn(app.task(async { _ = started.send(()) }).run_until(std::future::pending()));
    has_started.await.expect("the app starts");
}

/// The security files of one cluster.
pub(crate) struct Secrets {
    folder: TempDir,
    authority: CertificateAuthority,
}

impl Secrets {
    pub(crate) fn new() -> Self {
        let (folder, authority) = (tempfile::tempdir().unwrap(), CertificateAuthority::new().unwrap());
        fs::write(folder.path().join("ca.crt"), authority.roots().to_vec().unwrap()).unwrap();
        fs::write(folder.path().join("gossip.keys"), "5a1e".repeat(16)).unwrap();
        Self { folder, authority }
    }

    pub(crate) fn replace_gossip_key(&self) {
        fs::write(self.folder.path().join("gossip.keys"), "7b2f".repeat(16)).unwrap();
    }

    /// Returns the path of a new file for `spiffe://test/GROUP/1`.
    pub(crate) fn file(&self, group: &str) -> String {
        let [chain, key] = self.issue(group);
        let name = group.replace('/', "-");
        let path = |extension| self.folder.path().join(format!("{name}.{extension}"));
        fs::write(path("crt"), chain).unwrap();
        fs::write(path("key"), key).unwrap();

        let text = format!(
            "[tls]\ncertificate = '{name}.crt'\nkey = '{name}.key'\nroots = 'ca.crt'\n\
             servers = ['spiffe://test/workers/*']\n[gossip]\nkeys = 'gossip.keys'\n"
        );
        fs::write(path("toml"), text).unwrap();
        path("toml").to_str().unwrap().to_owned()
    }

    /// Like [`file`](Self::file), but without the gossip key.
    pub(crate) fn file_without_key(&self, group: &str) -> String {
        let path = self.file(group);
        fs::write(&path, fs::read_to_string(&path).unwrap().split_once("[gossip]").unwrap().0).unwrap();
        path
    }

    /// Like [`file`](Self::file), with a certificate that has only the usage `server auth`. All files trust it from now on.
    pub(crate) fn file_only_for_servers(&self, group: &str) -> String {
        let file = self.file(group);
        let path = |name: &str| self.folder.path().join(name);

        let mut params = rcgen::CertificateParams::new(["localhost".to_owned()]).unwrap();
        params
            .subject_alt_names
            .push(rcgen::SanType::URI(format!("spiffe://test/{group}/1").try_into().unwrap()));
        params.extended_key_usages = vec![rcgen::ExtendedKeyUsagePurpose::ServerAuth];
        let key = rcgen::KeyPair::generate().unwrap();
        let certificate = params.self_signed(&key).unwrap().pem();

        fs::write(path("ca.crt"), fs::read_to_string(path("ca.crt")).unwrap() + &certificate).unwrap();
        fs::write(path(&format!("{group}.crt")), certificate).unwrap();
        fs::write(path(&format!("{group}.key")), key.serialize_pem()).unwrap();
        file
    }

    pub(crate) fn security(&self, group: &str) -> Security {
        Security::from_file(self.file(group)).unwrap()
    }

    /// Sends an HTTPS request with the certificate of `group`, or without one.
    pub(crate) async fn https(
        &self,
        address: &str,
        group: Option<&str>,
        request: &str,
        header: &str,
    ) -> String {
        let mut roots = RootCertStore::empty();
        for root in CertificateDer::pem_file_iter(self.folder.path().join("ca.crt")).unwrap() {
            roots.add(root.unwrap()).unwrap();
        }

        let config = ClientConfig::builder_with_provider(Arc::new(ring::default_provider()));
        let config = config.with_safe_default_protocol_versions().unwrap().with_root_certificates(roots);
        let config = match group.map(|group| self.issue(group)) {
            None => config.with_no_client_auth(),
            Some([chain, key]) => {
                let chain = vec![CertificateDer::from_pem_slice(&chain).unwrap()];
                config.with_client_auth_cert(chain, PrivateKeyDer::from_pem_slice(&key).unwrap()).unwrap()
            }
        };

        let stream = TcpStream::connect(address).await.unwrap();
        let stream = TlsConnector::from(Arc::new(config)).connect("localhost".try_into().unwrap(), stream);
        exchange(stream.await.unwrap(), request, header).await
    }

    /// Returns a certificate and its key.
    fn issue(&self, group: &str) -> [Vec<u8>; 2] {
        let issued = self.authority.issue([&format!("spiffe://test/{group}/1"), "localhost"]).unwrap();
        [issued.chain, issued.key].map(|pem| pem.to_vec().unwrap())
    }
}

/// Sends a request such as `GET /readyz`, and returns the response from its status on. A body can follow in a second line.
pub(crate) async fn http(address: &str, request: &str) -> String {
    http_with(address, request, "").await
}

pub(crate) async fn http_with(address: &str, request: &str, header: &str) -> String {
    exchange(TcpStream::connect(address).await.unwrap(), request, header).await
}

async fn exchange(mut stream: impl ByteStream, request: &str, header: &str) -> String {
    let default_body = if request.starts_with("POST") { "[]" } else { "" };
    let (request, body) = request.split_once('\n').unwrap_or((request, default_body));
    let headers =
        format!("Host: localhost\r\nContent-Type: application/json\r\nContent-Length: {}", body.len());
    stream
        .write_all(format!("{request} HTTP/1.0\r\n{header}{headers}\r\n\r\n{body}").as_bytes())
        .await
        .unwrap();

    let mut response = String::new();
    stream.read_to_string(&mut response).await.unwrap();
    response.split_once(' ').unwrap().1.to_owned()
}

#[track_caller]
pub(crate) fn assert_contains(text: impl ToString, parts: &[&str]) {
    let text = text.to_string();
    assert!(parts.iter().all(|part| text.contains(part)), "expected {parts:?} in:\n{text}");
}

/// The warnings of this thread, which runs all tasks of its test.
pub(crate) struct Warnings {
    text: Arc<Mutex<Vec<u8>>>,
    _guard: DefaultGuard,
}

impl Warnings {
    pub(crate) fn capture() -> Self {
        Self::with_level(tracing::Level::WARN)
    }

    /// Also captures the events and the spans down to `level`.
    pub(crate) fn with_level(level: tracing::Level) -> Self {
        discard_other_logs();

        let text = Arc::<Mutex<Vec<u8>>>::default();
        let shared = Arc::clone(&text);
        let logs =
            tracing_subscriber::fmt().with_ansi(false).with_max_level(level).with_span_events(FmtSpan::CLOSE);
        let logs = logs.with_writer(move || SharedText(Arc::clone(&shared))).finish();
        Self { text, _guard: tracing::subscriber::set_default(logs) }
    }

    pub(crate) fn text(&self) -> String {
        String::from_utf8(self.text.lock().clone()).unwrap()
    }

    pub(crate) fn lines_with(&self, part: &str) -> Vec<String> {
        self.text().lines().filter(|line| line.contains(part)).map(str::to_owned).collect()
    }
}

/// Without a global subscriber, a thread that has none could disable an event for all tests.
pub(crate) fn discard_other_logs() {
    static ONCE: Once = Once::new();
    ONCE.call_once(|| tracing_subscriber::fmt().with_writer(io::sink).init());
}

struct SharedText(Arc<Mutex<Vec<u8>>>);

impl io::Write for SharedText {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}
