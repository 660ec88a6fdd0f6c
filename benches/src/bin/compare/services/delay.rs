//! A TCP proxy that delays all data, like a network with latency and without loss or a limit of bandwidth.
//!
//! It uses threads, because tokio's timers round up to a millisecond. The proxy acknowledges data at once, so TCP's own
//! windows do not see the delay: only the flow control of the frameworks does.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

const CHUNK_BYTES: usize = 256 << 10;

/// Returns an address that forwards one connection to `server`, and delays each direction by `delay`.
pub(crate) fn start(server: SocketAddr, delay: Duration) -> io::Result<SocketAddr> {
    let listener = TcpListener::bind("127.0.0.1:0")?;
    let address = listener.local_addr()?;

    // After an error, the client sees that its connection is closed.
    thread::spawn(move || {
        let (client, _) = listener.accept()?;
        let server = TcpStream::connect(server)?;
        forward(client.try_clone()?, server.try_clone()?, delay)?;
        forward(server, client, delay)
    });
    Ok(address)
}

/// Starts the threads for one direction. They end when a socket is closed.
fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) -> io::Result<()> {
    let (sender, in_transit) = mpsc::channel();
    let (recycle, spare) = mpsc::channel();
    to.set_nodelay(true)?;

    thread::spawn(move || {
        loop {
            let mut chunk = spare.try_recv().unwrap_or_else(|_| vec![0; CHUNK_BYTES]);
            let Ok(length @ 1..) = from.read(&mut chunk) else { return };
            if sender.send((Instant::now() + delay, chunk, length)).is_err() {
                return;
            }
        }
    });

    thread::spawn(move || {
        for (due, chunk, length) in in_transit {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            to.write_all(&chunk[..length])?;
            drop(recycle.send(chunk));
        }
        to.shutdown(Shutdown::Write)
    });
    Ok(())
}
