//! A worker in a process that may open 1024 files.

use std::{
    fs::File,
    io::{BufRead, BufReader},
    process::{Child, Command, Stdio},
    time::Duration,
};

use rpcnet::prelude::*;
use rpcnet_app::App;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};

use crate::support::*;

const FILES: u64 = 1024;

#[rpc_trait]
trait Events {
    async fn follow(&self) -> rpcnet::Result<Streaming<u8>>;
}

impl Events for () {
    async fn follow(&self) -> rpcnet::Result<Streaming<u8>> {
        let (sender, events) = Streaming::channel(1);
        tokio::spawn(async move { sender.closed().await });
        Ok(events)
    }
}

#[tokio::test]
#[ignore = "other tests start it as a process"]
async fn as_child_process() {
    let number = |name| std::env::var(name).ok()?.parse::<u64>().ok();
    let Some(own_files) = number("TEST_OWN_FILES") else { return };
    setrlimit(Resource::Nofile, Rlimit { current: Some(FILES), maximum: number("TEST_HARD_LIMIT") }).unwrap();
    let _files = Vec::from_iter((0..own_files).map(|_| File::open("/dev/null").unwrap()));

    let settings = App::from_env()
        .unwrap()
        .with_node(|node| node.cluster_name("shop"))
        .with_server(|server| server.cache_limits(rpcnet::CacheLimits::with_window(Duration::from_secs(300))))
        .with_http(|http| http.bearer_tokens([("ann", "ann"), ("bob", "bob")]));
    let app =
        settings.bind().await.unwrap().service(InventoryServer::new(Stock(7))).service(EventsServer::new(()));
    let app = RunningApp::start(app).await;

    println!("\nports {} {}", app.rpc, app.http);
    std::future::pending::<()>().await;
}

struct Worker {
    process: Child,
    rpc: String,
    http: String,
}

impl Worker {
    fn start(hard_limit: u64, own_files: u64, security: Option<String>) -> Self {
        let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
        let needed = maximum.unwrap_or(u64::MAX).min(10 * FILES);
        setrlimit(Resource::Nofile, Rlimit { current: current.map(|files| files.max(needed)), maximum })
            .unwrap();

        let mut command = Command::new(std::env::current_exe().unwrap());
        command.args(["open_files::as_child_process", "--exact", "--ignored", "--nocapture"]).env_clear();
        command.env("TEST_HARD_LIMIT", hard_limit.to_string()).env("TEST_OWN_FILES", own_files.to_string());
        command.envs(security.map(|file| ("RPCNET_SECURITY", file)));
        let mut process = command.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();

        let mut lines = BufReader::new(process.stdout.as_mut().unwrap()).lines().map(Result::unwrap);
        let line = lines.find(|line| line.starts_with("ports ")).unwrap();
        let [rpc, http] = [1, 2].map(|field| line.split(' ').nth(field).unwrap().to_owned());
        Self { process, rpc, http }
    }

    async fn assert_live(&self) {
        let response = timeout(Duration::from_secs(60), http(&self.http, "GET /livez")).await.unwrap();
        assert!(response.starts_with("200"), "{response}");
    }

    async fn open_event_stream(&self, tenant: &str) -> TcpStream {
        let mut stream = TcpStream::connect(&self.http).await.unwrap();
        let headers =
            format!("Host: localhost\r\nContent-Type: application/json\r\nAuthorization: Bearer {tenant}");
        let request = format!("POST /api/Events/follow HTTP/1.1\r\n{headers}\r\nContent-Length: 2\r\n\r\n[]");
        stream.write_all(request.as_bytes()).await.unwrap();

        let mut status = [0; 12];
        timeout(Duration::from_secs(60), stream.read_exact(&mut status)).await.unwrap().unwrap();
        assert_eq!(String::from_utf8_lossy(&status), "HTTP/1.1 200", "{tenant}");
        stream
    }
}

impl Drop for Worker {
    fn drop(&mut self) {
        let _ = self.process.kill().and_then(|()| self.process.wait());
    }
}

/// Makes one call on each of many channels, and keeps them.
async fn leak_channels(count: u64, channel: impl Fn() -> Channel) -> Vec<InventoryClient> {
    let clients = Vec::from_iter((0..count).map(|_| InventoryClient::new(channel())));
    for client in &clients {
        assert_eq!(client.count().await.unwrap(), 7);
    }
    clients
}

#[tokio::test]
async fn an_app_raises_its_soft_limit_for_busy_connections() {
    let worker = Worker::start(2 * FILES, 0, None);

    let mut streams = Vec::new();
    for _ in 0..FILES + 10 {
        streams.push(EventsClient::connect(&worker.rpc).await.unwrap().follow().await.unwrap());
    }
    worker.assert_live().await;
}

#[tokio::test]
async fn idle_connections_make_room_for_callers_and_for_the_http_port() {
    let worker = Worker::start(FILES, 0, None);
    let clients = leak_channels(FILES + 10, || Channel::builder(&worker.rpc).connect_lazy()).await;
    worker.assert_live().await;

    let mut streams = Vec::new();
    for _ in 0..200 {
        streams.push(worker.open_event_stream("ann").await);
    }
    worker.assert_live().await;
    assert_eq!(clients[0].count().await.unwrap(), 7);
}

#[tokio::test]
async fn idle_tls_connections_make_room_although_the_program_holds_most_files() {
    let secrets = Secrets::new();
    let worker = Worker::start(FILES, FILES - 100, Some(secrets.file("workers")));
    let tls = secrets.security("clients").tls();

    let _clients =
        leak_channels(200, || Channel::builder(&worker.rpc).transport(tls.clone()).connect_lazy()).await;
    assert!(secrets.https(&worker.http, None, "GET /livez", "").await.starts_with("200"));
}

#[tokio::test]
async fn the_event_streams_of_one_tenant_leave_room_for_a_second_tenant() {
    let worker = Worker::start(FILES, 0, None);
    let count = async |tenant| {
        http_with(&worker.http, "POST /api/Inventory/count", &format!("Authorization: Bearer {tenant}\r\n"))
            .await
    };

    let mut streams = Vec::new();
    for tenant in std::iter::repeat_n("ann", 512).chain(["bob"; 10]) {
        streams.push(worker.open_event_stream(tenant).await);
    }
    assert!(count("ann").await.starts_with("429"));

    // More requests than the reserve has places, so each one must return its place.
    for _ in 0..150 {
        assert!(count("bob").await.starts_with("200"));
    }
    worker.assert_live().await;
}
