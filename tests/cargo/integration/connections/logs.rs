//! The log events of a server about its connections.

use std::{
    fmt,
    sync::{Arc, Mutex},
};

use rpcnet::{
    Channel, Server,
    transport::{Transport, memory::MemoryNetwork, tls::Tls, tls::development::CertificateAuthority},
};
use tokio::io::AsyncWriteExt;
use tracing::{
    Event, Level, Metadata, Subscriber,
    field::{Field, Visit},
    span,
};

use crate::test_server::{TestServer, wait_for_delivery};

/// Records the level and the message of each event.
#[derive(Clone, Default)]
struct EventRecorder(Arc<Mutex<Vec<(Level, String)>>>);

impl EventRecorder {
    /// Returns the messages with the level `info` or a more severe one, and forgets all events.
    fn take_visible(&self) -> Vec<String> {
        let events = std::mem::take(&mut *self.0.lock().unwrap());
        events.into_iter().filter(|(level, _)| *level <= Level::INFO).map(|(_, message)| message).collect()
    }
}

impl Subscriber for EventRecorder {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        metadata.is_event() && metadata.target().starts_with("rpcnet")
    }

    fn new_span(&self, _span: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _span: &span::Id, _values: &span::Record<'_>) {}

    fn record_follows_from(&self, _span: &span::Id, _follows: &span::Id) {}

    fn event(&self, event: &Event<'_>) {
        let mut message = Message::default();
        event.record(&mut message);
        self.0.lock().unwrap().push((*event.metadata().level(), message.0));
    }

    fn enter(&self, _span: &span::Id) {}

    fn exit(&self, _span: &span::Id) {}
}

#[derive(Default)]
struct Message(String);

impl Visit for Message {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        if field.name() == "message" {
            self.0 = format!("{value:?}");
        }
    }
}

/// A server without methods would log a warning.
fn echo_server() -> rpcnet::ServerBuilder {
    Server::builder().register("echo", |bytes| async move { Ok(bytes) })
}

#[tokio::test(start_paused = true)]
async fn a_connection_without_data_is_logged_at_the_level_debug_only() {
    let events = EventRecorder::default();
    let _guard = crate::test_server::set_subscriber(events.clone());
    let network = MemoryNetwork::new(1);
    let (server_host, client_host) = (network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]));
    let authority = CertificateAuthority::new().unwrap();
    let own = authority.issue(["10.0.0.1"]).unwrap();
    let tls = Tls::builder().certificate(own.chain, own.key).roots(authority.roots());
    let tls = tls.allow_development_anywhere().underlying_transport(server_host.clone()).build().unwrap();
    let plain = echo_server().transport(server_host).bind("10.0.0.1:1").await.unwrap();
    let encrypted = echo_server().transport(tls).bind("10.0.0.1:2").await.unwrap();
    let addresses = [plain.local_addr(), encrypted.local_addr()];
    tokio::spawn(plain.serve());
    tokio::spawn(encrypted.serve());

    for address in &addresses {
        drop(client_host.connect(address).await.unwrap());
        wait_for_delivery().await;
        let _silent = client_host.connect(address).await.unwrap();
        tokio::time::sleep(std::time::Duration::from_secs(10)).await;
        assert_eq!(events.take_visible(), [""; 0], "{address}");

        let mut stream = client_host.connect(address).await.unwrap();
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n").await.unwrap();
        wait_for_delivery().await;
        drop(stream);
        wait_for_delivery().await;
        assert_eq!(events.take_visible().len(), 1, "{address}");
    }
    let _reset = client_host.connect(&addresses[0]).await.unwrap();
    wait_for_delivery().await;
    network.kill(client_host.ip());
    wait_for_delivery().await;
    assert_eq!(events.take_visible(), [""; 0], "after a reset");
}

#[tokio::test(start_paused = true)]
async fn the_connections_of_a_dropped_server_are_logged_at_the_level_debug_only() {
    let events = EventRecorder::default();
    let _guard = crate::test_server::set_subscriber(events.clone());
    let network = MemoryNetwork::new(1);
    let server = echo_server().transport(network.host([10, 0, 0, 1])).bind("10.0.0.1:1").await.unwrap();
    let channel = Channel::builder(server.local_addr()).transport(network.host([10, 0, 0, 2]));
    let serving = tokio::spawn(server.serve());
    let _channel = channel.connect().await.unwrap();
    serving.abort();
    wait_for_delivery().await;
    assert_eq!(events.take_visible(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn the_start_and_the_end_of_a_connection_are_logged_once() {
    let events = EventRecorder::default();
    let _guard = crate::test_server::set_subscriber(events.clone());
    let test_server = TestServer::new().await;
    let channel = Channel::builder(test_server.addr)
        .transport(test_server.client_host.clone())
        .connect()
        .await
        .unwrap();
    // The client has another message for a lost connection.
    test_server.network.kill(test_server.client_host.ip());
    wait_for_delivery().await;
    drop(channel);
    let events = events.0.lock().unwrap();
    for message in ["connection accepted", "connection closed"] {
        assert_eq!(events.iter().filter(|(_, text)| text == message).count(), 1, "{message}: {events:?}");
    }
}
