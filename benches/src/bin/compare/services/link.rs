//! A TCP proxy that simulates a link without loss.
//!
//! It uses threads, because tokio's timers round up to a millisecond.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use socket2::SockRef;

const CHUNK_BYTES: usize = 256 << 10;

/// The buffer of a narrow link, and the data that it forwards at once.
const NARROW_BUFFER_BYTES: usize = 32 << 10;

#[derive(Debug, Clone, Copy)]
pub(crate) enum Link {
    /// The proxy acknowledges data at once, so TCP's own windows do not see the delay: only the flow control of the frameworks does.
    Long { round_trip: Duration },
    /// The proxy takes data only as fast as it forwards it, so the rest waits at the sender.
    Narrow { bits_per_second: u32 },
}

impl Link {
    /// Returns an address that forwards one connection to `server`.
    pub(crate) fn start(self, server: SocketAddr) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind("127.0.0.1:0")?;
        let address = listener.local_addr()?;

        // After an error, the client sees that its connection is closed.
        thread::spawn(move || {
            let (client, _) = listener.accept()?;
            let server = TcpStream::connect(server)?;
            self.forward(client.try_clone()?, server.try_clone()?)?;
            self.forward(server, client)
        });
        Ok(address)
    }

    /// Starts the threads for one direction. They end when a socket is closed.
    fn forward(self, from: TcpStream, to: TcpStream) -> io::Result<()> {
        to.set_nodelay(true)?;

        match self {
            Self::Long { round_trip } => delay(from, to, round_trip / 2),
            Self::Narrow { bits_per_second } => {
                thread::spawn(move || throttle(from, to, bits_per_second));
            }
        }
        Ok(())
    }
}

fn throttle(mut from: TcpStream, mut to: TcpStream, bits_per_second: u32) -> io::Result<()> {
    SockRef::from(&from).set_recv_buffer_size(4 * NARROW_BUFFER_BYTES)?;
    let (mut chunk, mut free_at) = (vec![0; NARROW_BUFFER_BYTES], Instant::now());

    while let length @ 1.. = from.read(&mut chunk)? {
        // A sleep ends late, and the next chunks make up for that.
        let transmission = Duration::from_secs(8 * length as u64) / bits_per_second;
        free_at = free_at.max(Instant::now() - Duration::from_millis(1)) + transmission;

        thread::sleep(free_at.saturating_duration_since(Instant::now()));
        to.write_all(&chunk[..length])?;
    }
    to.shutdown(Shutdown::Write)
}

fn delay(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, in_transit) = mpsc::channel();
    let (recycle, spare) = mpsc::channel();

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
}
