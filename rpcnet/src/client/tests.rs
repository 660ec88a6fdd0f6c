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
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{TcpListener, TcpStream},
};

use super::connection::ClientConnection;
use crate::{
    base::ResponseKind,
    driver::streams::ConnectionRef,
    transport::Address,
    wire::{CallHead, Connection, ConnectionOutput, Limits, Role},
};

/// The server's end of a connection.
struct ScriptedServer {
    connection: Connection,
    stream: TcpStream,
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
        while self.connection.poll_transmit_bytes(&mut bytes) {
            self.stream.write_all(&bytes.split()).await.unwrap();
        }
    }
}

/// Uses TCP, because a socket reports received data only after the runtime has polled it.
async fn connect() -> (Arc<ClientConnection>, ScriptedServer) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
    let (server, _) = listener.accept().await.unwrap();
    server.set_nodelay(true).unwrap();
    let address = Address::from("10.0.0.1:80");
    let limits = Limits::default();
    let client = ClientConnection::start(
        Box::new(client),
        address,
        Connection::new(Role::Connector, limits, Instant::now()),
        None,
    );
    let connection = Connection::new(Role::Acceptor, limits, Instant::now());
    (client, ScriptedServer { connection, stream: server, received: BytesMut::new() })
}

#[tokio::test]
async fn a_response_counts_that_arrived_before_the_deadline_while_the_thread_was_busy() {
    let (client, mut server) = connect().await;
    server.read().await;
    poll_fn(|cx| client.poll_handshake(cx)).await.unwrap();
    let mut head = CallHead { timeout: Some(Duration::from_secs(60)), ..CallHead::plain("echo") };
    let other_caller = Arc::clone(&client);
    let response = tokio::spawn(async move {
        let mut client = Some(client);
        let now = tokio::time::Instant::now();
        let started = poll_fn(|cx| {
            Poll::Ready(
                client
                    .take()
                    .unwrap()
                    .start_call(now, &mut head, (&Bytes::new()).into(), cx.waker())
                    .unwrap(),
            )
        });
        started.await.await
    });
    let outputs = server.read().await;
    let [ConnectionOutput::CallReceived(call)] = &outputs[..] else { panic!("{outputs:?}") };
    server.connection.send_response(call.id, Ok((ResponseKind::Ok, "hello".into(), None)), false);
    server.write().await;
    tokio::time::pause();
    // The clock advances without a chance for the client to run.
    let _ = poll_fn(|cx| Poll::Ready(pin!(tokio::time::advance(Duration::from_secs(120))).poll(cx))).await;
    // Another caller wakes the driver before the runtime polls the sockets.
    other_caller.shared().wake_driver();
    assert_eq!(response.await.unwrap().unwrap().response.payload, "hello");
}

#[tokio::test(start_paused = true)]
async fn an_unused_connection_closes_although_the_server_does_not_read() {
    let (client, mut server) = tokio::io::duplex(1);
    drop(ClientConnection::start(
        Box::new(client),
        Address::from("10.0.0.1:80"),
        Connection::new(Role::Connector, Limits::default(), Instant::now()),
        None,
    ));
    tokio::time::sleep(Duration::from_millis(1)).await;
    server.write_all(b"R").await.expect_err("the client has closed the connection");
}
