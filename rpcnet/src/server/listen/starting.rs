//! The port of a server that is bound, but does not serve yet.
//!
//! A silent port looks like a paused process, and keyed calls wait for such a process because of its records. A client that has other
//! servers therefore gets the reply "starting". Any other client waits until the server serves, as in the backlog of the port.

use std::{
    future::poll_fn,
    io,
    sync::{Arc, Weak},
    task::{Context, Poll},
};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    base::{time::timeout_or_never, watch},
    server::settings::ServerSettings,
    transport::{ACCEPT_RETRY_DELAY, AcceptedConnection, Address, Listener},
    wire::{Hello, Limits},
};

/// Handles the connections of a listener until the server first polls it.
#[derive(Debug)]
pub(crate) struct StartingListener {
    /// The task has a weak reference, so that dropping the server closes the port at once.
    port: Arc<Mutex<Port>>,
    _task: JoinSet<()>,
}

#[derive(Debug)]
struct Port {
    listener: Box<dyn Listener>,
    /// `None` once the server serves. Dropping it releases the waiting connections.
    starting: Option<watch::Sender<()>>,
    waiting: JoinSet<Option<AcceptedConnection>>,
    connections_max: usize,
    limits: Limits,
    /// The hello for clients that do not wait.
    reply: Bytes,
}

impl StartingListener {
    pub(crate) fn new(listener: Box<dyn Listener>, settings: &ServerSettings) -> Self {
        let port = Arc::new(Mutex::new(Port {
            listener,
            starting: Some(watch::Sender::new(())),
            waiting: JoinSet::new(),
            connections_max: settings.total_connections_max(),
            limits: settings.limits,
            reply: Hello::starting_reply(&settings.limits, settings.cluster_name.as_deref()),
        }));

        let mut task = JoinSet::new();
        task.spawn(accept_while_starting(Arc::downgrade(&port)));
        Self { port, _task: task }
    }
}

impl Listener for StartingListener {
    fn address(&self) -> Address {
        self.port.lock().listener.address()
    }

    fn poll_accept(&mut self, cx: &mut Context<'_>) -> Poll<io::Result<AcceptedConnection>> {
        let mut port = self.port.lock();
        port.starting = None;

        while let Poll::Ready(Some(released)) = port.waiting.poll_join_next(cx) {
            if let Ok(Some(accepted)) = released {
                return Poll::Ready(Ok(accepted));
            }
        }
        port.listener.poll_accept(cx)
    }
}

async fn accept_while_starting(port: Weak<Mutex<Port>>) {
    let poll =
        |cx: &mut Context<'_>| port.upgrade().map_or(Poll::Ready(None), |port| port.lock().poll_hold(cx));

    while let Some(result) = poll_fn(poll).await {
        if let Err(error) = result {
            tracing::debug!(%error, "cannot accept a connection");
            sleep(ACCEPT_RETRY_DELAY).await;
        }
    }
}

impl Port {
    /// Accepts a connection, and lets it wait. Returns `None` once the server serves.
    fn poll_hold(&mut self, cx: &mut Context<'_>) -> Poll<Option<io::Result<()>>> {
        let Some(starting) = &self.starting else { return Poll::Ready(None) };

        while let Poll::Ready(Some(_closed)) = self.waiting.poll_join_next(cx) {}
        if self.waiting.len() >= self.connections_max {
            return Poll::Pending;
        }

        let spawn = |accepted| {
            self.waiting.spawn(hold(accepted, starting.subscribe(), self.limits, self.reply.clone()));
        };
        self.listener.poll_accept(cx).map_ok(spawn).map(Some)
    }
}

/// Returns the connection when the server serves, or `None` if it ends earlier.
async fn hold(
    mut accepted: AcceptedConnection,
    mut starting: watch::Receiver<()>,
    limits: Limits,
    reply: Bytes,
) -> Option<AcceptedConnection> {
    let needs_reply = tokio::select! {
        biased;
        _ = starting.changed() => return Some(accepted),
        needs_reply = wait_for_client(&mut accepted, &limits) => needs_reply,
    };

    if needs_reply {
        // Some transports discard unsent data with their stream, so the client closes first.
        let send = async {
            accepted.stream.write_all(&reply).await?;
            accepted.stream.flush().await?;
            accepted.stream.read_u8().await
        };
        let _ = timeout(timeout_or_never(limits.handshake_timeout), send).await;
    }
    None
}

/// Returns true if the client does not wait for a starting server, and false when its connection has ended. Cancel safe.
async fn wait_for_client(accepted: &mut AcceptedConnection, limits: &Limits) -> bool {
    let read_hello = async {
        loop {
            accepted.stream.read_buf(&mut accepted.received).await.ok().filter(|count| *count > 0)?;
            if let Some((hello, _)) = Hello::decode(&mut accepted.received.clone()).ok()? {
                return Some(hello);
            }
        }
    };
    let Ok(Some(hello)) = timeout(timeout_or_never(limits.handshake_timeout), read_hello).await else {
        return false;
    };

    if !hello.starting {
        // A client sends nothing more before the hello of the server.
        let _ = accepted.stream.read_u8().await;
    }
    hello.starting
}
