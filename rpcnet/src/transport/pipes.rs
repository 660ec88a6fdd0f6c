//! Replaces the socket of a TCP connection by a pipe in memory if the client calls its own process.
//!
//! Everything above the socket stays: TLS, the handshake, the limits of a connection and the drain. So such calls behave like all others.

use std::{
    net::SocketAddr,
    task::{Context, Poll},
};

use parking_lot::Mutex;
use tokio::sync::mpsc;

use super::{AcceptedConnection, BoxStream, QUEUED_CONNECTIONS_MAX};

/// The maximum number of unread bytes in each direction: about one frame.
const BUFFER_BYTES: usize = 64 << 10;

/// The TCP listeners of this process, with their bound addresses.
static LISTENERS: Mutex<Vec<(SocketAddr, mpsc::Sender<AcceptedConnection>)>> = Mutex::new(Vec::new());

tokio::task_local! {
    /// An argument of `connect` would have to pass through each transport that wraps TCP, also through those of users.
    static OWN_ADDR: Option<SocketAddr>;
}

/// The pipes that wait for a listener to accept them. Dropping it closes them.
#[derive(Debug)]
pub(super) struct PipeListener(mpsc::Receiver<AcceptedConnection>);

impl PipeListener {
    pub(super) fn new(bound: SocketAddr) -> Self {
        let (sender, receiver) = mpsc::channel(QUEUED_CONNECTIONS_MAX);
        LISTENERS.lock().push((bound, sender));
        Self(receiver)
    }

    pub(super) fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<AcceptedConnection> {
        self.0.poll_recv(cx).map(|accepted| accepted.expect("the list keeps the sender of an open listener"))
    }
}

impl Drop for PipeListener {
    /// Closes the queue under the lock, so that no pipe enters it afterwards.
    fn drop(&mut self) {
        let mut listeners = LISTENERS.lock();
        self.0.close();
        listeners.retain(|(_, sender)| !sender.is_closed());
    }
}

/// Returns the two ends of a pipe.
pub(crate) fn pair() -> (BoxStream, BoxStream) {
    let (client, server) = tokio::io::duplex(BUFFER_BYTES);
    (Box::new(client), Box::new(server))
}

/// Runs the `connect` of a transport. Its TCP connection to `own_addr` becomes a pipe.
///
/// Only the caller knows that the address is that of its process: a listener on all interfaces has the same port as those of other hosts.
pub(crate) async fn with_own_addr<T>(own_addr: Option<SocketAddr>, connect: impl Future<Output = T>) -> T {
    OWN_ADDR.scope(own_addr, connect).await
}

/// Opens a pipe if `addr` is the own address, and this process listens on it.
pub(super) fn connect(addr: SocketAddr) -> Option<BoxStream> {
    if OWN_ADDR.try_get().ok()? != Some(addr) {
        return None;
    }

    let accepts =
        |bound: SocketAddr| bound == addr || bound.ip().is_unspecified() && bound.port() == addr.port();
    let listeners = LISTENERS.lock();
    let open = listeners.iter().filter(|(bound, _)| accepts(*bound));
    let (_, listener) = open.max_by_key(|(bound, _)| (*bound == addr, bound.is_ipv4() == addr.is_ipv4()))?;

    let (client, server) = pair();
    listener.try_send(AcceptedConnection::new(server, addr)).ok()?;
    Some(client)
}

#[cfg(test)]
mod tests {
    use std::{future::poll_fn, io};

    use super::*;
    use crate::transport::{Listener, Tcp, Transport};

    async fn listen() -> (Box<dyn Listener>, SocketAddr) {
        let listener = Tcp::loopback().listen(&"127.0.0.1:0".into()).await.unwrap();
        let addr = listener.address().socket_addr().unwrap();
        (listener, addr)
    }

    async fn dial(own_addr: Option<SocketAddr>, to: SocketAddr) -> io::Result<BoxStream> {
        with_own_addr(own_addr, Tcp::loopback().connect(&to.into())).await
    }

    #[tokio::test]
    async fn only_a_connection_to_the_own_address_is_a_pipe() {
        let ((mut listener, addr), (_other, other_addr)) = (listen().await, listen().await);

        for (own_addr, is_pipe) in [(Some(addr), true), (Some(other_addr), false), (None, false)] {
            let _client = dial(own_addr, addr).await.unwrap();
            let accepted = poll_fn(|cx| listener.poll_accept(cx)).await.unwrap();

            // The socket of a client has a port of its own.
            assert_eq!(accepted.peer.socket_addr() == Some(addr), is_pipe, "{own_addr:?}");
        }
    }

    #[tokio::test]
    async fn a_listener_on_all_interfaces_gets_the_pipes_to_its_port_unless_another_one_has_the_address() {
        // No socket is opened. The system assigns no port below 1024 to other tests.
        let addr: SocketAddr = "192.0.2.7:7".parse().unwrap();
        let open = async |addr| with_own_addr(Some(addr), async { connect(addr) }).await;
        let mut wildcard = PipeListener::new("[::]:7".parse().unwrap());

        let mut exact = PipeListener::new(addr);
        assert!(open(addr).await.is_some() && exact.0.try_recv().is_ok());

        drop(exact);
        assert!(open(addr).await.is_some() && wildcard.0.try_recv().is_ok());
        assert!(open("192.0.2.7:8".parse().unwrap()).await.is_none());

        drop(wildcard);
        assert!(open(addr).await.is_none());
    }
}
