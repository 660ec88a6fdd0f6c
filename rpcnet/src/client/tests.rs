//! Tests of a client's connection whose server is the test.

mod capacity;

use std::{
    future::poll_fn,
    pin::pin,
    sync::Arc,
    task::Poll,
    time::{Duration, Instant},
};

use bytes::{Bytes, BytesMut};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};

use super::{connection::ClientConnection, response::ResponseKind};
use crate::{
    codec::Codec,
    descriptor::MethodId,
    transport::Address,
    wire::{CallHead, Connection, ConnectionOutput, Limits, Role},
};

/// The server's end of a connection.
struct ScriptedServer {
    connection: Connection,
    stream: DuplexStream,
    received: BytesMut,
}

impl ScriptedServer {
    /// Reads once, and sends what the protocol sends by itself.
    async fn read(&mut self) -> Vec<ConnectionOutput> {
        self.stream.read_buf(&mut self.received).await.unwrap();
        self.connection.handle_bytes(Instant::now(), &mut self.received);
        self.write().await;
        std::iter::from_fn(|| self.connection.poll_output()).collect()
    }

    async fn write(&mut self) {
        let mut bytes = BytesMut::new();
        while self.connection.poll_transmit(&mut bytes) {
            self.stream.write_all(&bytes.split()).await.unwrap();
        }
    }
}

fn connect() -> (Arc<ClientConnection>, ScriptedServer) {
    let (client, server) = tokio::io::duplex(1 << 20);
    let address = Address::from("10.0.0.1:80");
    let limits = Limits::default();
    let client = ClientConnection::start(Box::new(client), address, Codec::Bincode, limits);
    let connection = Connection::new(Role::Acceptor, Codec::Bincode, limits, Instant::now());
    (client, ScriptedServer { connection, stream: server, received: BytesMut::new() })
}

#[tokio::test(start_paused = true)]
async fn a_response_counts_that_arrived_before_the_deadline_while_the_thread_was_busy() {
    let (client, mut server) = connect();
    server.read().await;
    poll_fn(|cx| client.poll_handshake(cx)).await.unwrap();
    let mut head = CallHead {
        method: MethodId::from_name("echo"),
        timeout: Some(Duration::from_secs(1)),
        fingerprint: 0,
        request_id: None,
        retry: None,
        trace: None,
        metadata: None,
        streaming: false,
        items_follow: false,
    };
    let response = tokio::spawn(async move {
        let mut client = Some(client);
        let now = tokio::time::Instant::now();
        let started = poll_fn(|cx| {
            Poll::Ready(client.take().unwrap().start_call(now, &mut head, &Bytes::new(), cx.waker()).unwrap())
        });
        started.await.await
    });
    let outputs = server.read().await;
    let [ConnectionOutput::CallReceived(call)] = &outputs[..] else { panic!("{outputs:?}") };
    server.connection.send_response(call.id, Ok((ResponseKind::Ok, "hello".into())), false);
    server.write().await;
    // The clock advances without a chance for the client to run.
    let _ = poll_fn(|cx| Poll::Ready(pin!(tokio::time::advance(Duration::from_secs(5))).poll(cx))).await;
    assert_eq!(response.await.unwrap().unwrap().payload, "hello");
}
