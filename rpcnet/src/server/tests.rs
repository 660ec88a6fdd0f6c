//! Tests of a server's connection whose client is the test.

#[cfg(feature = "tower")]
mod check_order;
mod held_calls;
mod running_calls;
mod slow_links;

use std::{
    io,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicUsize, Ordering},
    },
    task::{Context, Poll, Waker},
};

use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};

use super::{
    dispatcher::RequestDispatcher, listen::connection::ConnectionHandle, routing::router::Router,
    settings::ServerSettings, shutdown::ShutdownSignal,
};
use crate::transport::{AcceptedConnection, Peer};

/// A client that sends its hello, and then an endless flood of frames of an unknown kind.
struct FloodingStream {
    bytes_sent: Arc<AtomicUsize>,
}

const HELLO: &[u8] = b"RpcN\x02\x02\x01\0\0\0\0\x01\0\0\0\0\0\0\0\0\0\0\x04\0\0\0";

/// An empty frame of the unknown kind 200.
const FRAME: [u8; 16] = [0, 0, 0, 0, 200, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0];

impl AsyncRead for FloodingStream {
    fn poll_read(self: Pin<&mut Self>, _cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        if self.bytes_sent.load(Ordering::Relaxed) == 0 {
            buf.put_slice(HELLO);
            self.bytes_sent.fetch_add(HELLO.len(), Ordering::Relaxed);
        }
        while buf.remaining() >= FRAME.len() {
            buf.put_slice(&FRAME);
            self.bytes_sent.fetch_add(FRAME.len(), Ordering::Relaxed);
        }
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for FloodingStream {
    fn poll_write(self: Pin<&mut Self>, _cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Poll::Ready(Ok(bytes.len()))
    }

    fn poll_flush(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(self: Pin<&mut Self>, _cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }
}

#[tokio::test(start_paused = true)]
async fn each_poll_reads_a_bounded_part_of_a_flood() {
    let bytes_sent = Arc::new(AtomicUsize::new(0));
    let dispatcher =
        RequestDispatcher::new(Router::default(), ServerSettings::default(), std::time::Instant::now());
    let flood = Box::new(FloodingStream { bytes_sent: Arc::clone(&bytes_sent) });
    let (_handle, serve) = ConnectionHandle::start(
        AcceptedConnection::new(flood, Peer::Process { pid: None, uid: None }),
        dispatcher,
        ShutdownSignal::new().notice(),
    );
    let mut serve = Box::pin(serve);
    let mut cx = Context::from_waker(Waker::noop());
    for poll in 0..100 {
        let before = bytes_sent.load(Ordering::Relaxed);
        assert!(serve.as_mut().poll(&mut cx).is_pending(), "the server closed the connection");
        let read = bytes_sent.load(Ordering::Relaxed) - before;
        assert!((1..=512 << 10).contains(&read), "poll {poll} read {read} bytes");
    }
}

#[tokio::test(start_paused = true)]
async fn a_closed_connection_frees_incomplete_arguments_while_its_handle_exists() {
    let dispatcher =
        RequestDispatcher::new(Router::default(), ServerSettings::default(), std::time::Instant::now());
    let memory = Arc::clone(&dispatcher.admission.memory);
    let (mut client, server) = tokio::io::duplex(1024);
    let accepted = AcceptedConnection::new(Box::new(server), Peer::Process { pid: None, uid: None });
    let (_handle, serve) = ConnectionHandle::start(accepted, dispatcher, ShutdownSignal::new().notice());
    let serving = tokio::spawn(serve);
    // A CALL without the flag END, and without a deadline.
    let header = [20, 0, 0, 0, 1, 0, 20, 0, 0, 0, 0, 1, 0, 0, 0, 0];
    client.write_all(&[HELLO, &header, &[0xff; 20]].concat()).await.unwrap();
    tokio::time::sleep(std::time::Duration::from_millis(1)).await;
    assert!(memory.used() > 0);
    drop(client);
    serving.await.unwrap();
    assert_eq!(memory.used(), 0);
}
