//! Bursts and overloads with the default timeouts, in virtual time: HTTPS on a network in memory.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use rpcnet::transport::{
    BoxStream, Transport,
    memory::{MemoryHost, MemoryNetwork},
    tls::development::CertificateAuthority,
};
use rpcnet_http::HttpServer;
use tokio::{
    task::JoinSet,
    time::{Instant, sleep},
};
use tokio_rustls::TlsConnector;

use crate::{
    clients::{Client, Version, call, encrypt, request, server_tls, tls_connector},
    files,
};

struct TestPort {
    http: HttpServer,
    client_host: MemoryHost,
    tls: TlsConnector,
}

impl TestPort {
    async fn start(connections_max: usize) -> Arc<Self> {
        let network = MemoryNetwork::new(7);
        network.set_latency(Duration::from_millis(1));
        let authority = CertificateAuthority::new().unwrap();

        let tls = server_tls(&authority).underlying_transport(network.host([10, 0, 0, 1]));
        let http = HttpServer::builder().tls(tls.allow_development_anywhere().build().unwrap());
        let http = http.monitoring_token("m").unwrap();
        let http =
            http.allow_anonymous().connections_max(connections_max).bind("10.0.0.1:443").await.unwrap();
        files::serve(&http).await;

        let tls = tls_connector(&authority.roots().to_vec().unwrap(), None, &[]);
        Arc::new(Self { http, client_host: network.host([10, 0, 0, 2]), tls })
    }

    async fn open(&self) -> BoxStream {
        self.client_host.connect(&self.http.local_addr()).await.unwrap()
    }

    async fn connect(&self) -> Client {
        Client::over(encrypt(self.open().await, &self.tls).await, Version::Http1).await
    }

    /// Starts calls on new connections. Each returns its status, and keeps its connection as a pool does.
    fn start_calls(self: &Arc<Self>, count: usize, seconds: u64) -> JoinSet<(u16, Client)> {
        let convert = |port: Arc<Self>| async move {
            let mut client = port.connect().await;
            let response = client.send(call("convert", &[], format!(r#"{{"seconds":{seconds}}}"#))).await;
            (response.status, client)
        };
        (0..count).map(|_| convert(Arc::clone(self))).collect()
    }

    /// Returns the whole seconds that a request on a new connection takes.
    async fn measure(&self, line: &str) -> u64 {
        let start = Instant::now();
        self.connect().await.send(request(line, &["Authorization: Bearer m"], "")).await.assert(200, "");
        start.elapsed().as_secs()
    }
}

#[tokio::test(start_paused = true)]
async fn a_burst_of_slow_calls_with_handshakes_loses_none() {
    // The default for 1024 open files.
    let port = TestPort::start(512).await;

    let responses = port.start_calls(2000, 4).join_all().await;
    assert_eq!(responses.iter().filter(|(status, _)| *status == 200).count(), 2000);
}

#[tokio::test(start_paused = true)]
async fn stuck_calls_delay_one_health_check_by_the_queue_timeout() {
    let port = TestPort::start(4).await;
    let _calls = port.start_calls(60, 3600);
    sleep(Duration::from_millis(100)).await;
    assert!(port.measure("GET /livez").await <= 5);

    let _retries = port.start_calls(60, 3600);
    sleep(Duration::from_millis(100)).await;
    assert_eq!(port.measure("GET /metrics").await, 0);
}

#[tokio::test(start_paused = true)]
async fn a_long_backlog_of_calls_delays_a_health_check_by_at_most_four_queue_timeouts() {
    let port = TestPort::start(20).await;
    let calls = port.start_calls(200, 4);
    sleep(Duration::from_millis(100)).await;
    assert!(port.measure("GET /livez").await <= 20);

    let statuses: Vec<_> = calls.join_all().await.into_iter().map(|(status, _)| status).collect();
    assert!(statuses.iter().all(|status| [200, 429].contains(status)));
    assert!(statuses.iter().filter(|status| **status == 200).count() >= 100);
}

#[tokio::test(start_paused = true)]
async fn idle_connections_make_room_for_a_burst_without_a_delay() {
    let port = TestPort::start(20).await;
    let _idle = port.start_calls(25, 0).join_all().await;
    sleep(Duration::from_secs(2)).await;

    let start = Instant::now();
    assert!(port.start_calls(100, 0).join_all().await.iter().all(|(status, _)| *status == 200));
    assert!(start.elapsed() < Duration::from_secs(1), "{:?}", start.elapsed());
}

#[tokio::test(start_paused = true)]
async fn connections_that_start_no_handshake_make_room() {
    let port = TestPort::start(20).await;
    let _silent = join_all((0..40).map(|_| port.open())).await;
    assert!(port.measure("GET /livez").await <= 5);
}
