//! A network between a test and its database that can be slow, stall or go silent. Not part of the API.

use std::{
    io::{Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    os::unix::net::UnixStream,
    path::PathBuf,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use parking_lot::RwLock;

/// Forwards a port on loopback to a Unix socket. It has its own threads, so that a test can block.
#[derive(Debug)]
pub struct TestProxy {
    address: SocketAddr,
    state: Arc<State>,
}

#[derive(Debug, Default)]
struct State {
    delay: Duration,
    rewrite: Option<fn(&mut [u8])>,
    /// Connections from before its last increase are silent.
    generation: AtomicU64,
    /// Nothing is forwarded while the write lock is held.
    gate: RwLock<()>,
    is_stopped: AtomicBool,
}

impl TestProxy {
    /// Starts a proxy that delays each message by `delay` in each direction.
    pub fn start(socket: PathBuf, delay: Duration) -> Self {
        Self::listen(([127, 0, 0, 1], 0).into(), socket, State { delay, ..State::default() })
    }

    /// Starts a proxy at `address` that changes the forwarded bytes, for a database that tells clients its own addresses.
    pub fn start_rewriting(address: SocketAddr, socket: PathBuf, rewrite: fn(&mut [u8])) -> Self {
        Self::listen(address, socket, State { rewrite: Some(rewrite), ..State::default() })
    }

    fn listen(address: SocketAddr, socket: PathBuf, state: State) -> Self {
        let listener = TcpListener::bind(address).expect("the port is free");
        let address = listener.local_addr().expect("the listener is bound");
        let state = Arc::new(state);

        let shared = Arc::clone(&state);
        thread::spawn(move || {
            for client in listener.incoming().flatten().take_while(|_| !shared.is_stopped.load(SeqCst)) {
                // If the database is down, the client sees a closed connection.
                let _ = UnixStream::connect(&socket).and_then(|server| serve(client, server, &shared));
            }
        });
        Self { address, state }
    }

    /// Returns the address for clients.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Discards all further bytes of the open connections, as a firewall does that has lost its state.
    pub fn silence_open_connections(&self) {
        self.state.generation.fetch_add(1, SeqCst);
    }

    /// Holds back all bytes while it blocks for this time.
    pub fn stall(&self, duration: Duration) {
        let _closed = self.state.gate.write();
        thread::sleep(duration);
    }
}

impl Drop for TestProxy {
    fn drop(&mut self) {
        self.state.is_stopped.store(true, SeqCst);
        let _ = TcpStream::connect(self.address);
    }
}

fn serve(client: TcpStream, server: UnixStream, state: &Arc<State>) -> std::io::Result<()> {
    client.set_nodelay(true)?;
    let generation = state.generation.load(SeqCst);

    let (from_client, to_server, shared) = (client.try_clone()?, server.try_clone()?, Arc::clone(state));
    thread::spawn(move || {
        forward(&from_client, &to_server, &shared, generation);
        let _ = to_server.shutdown(Shutdown::Write);
    });

    let shared = Arc::clone(state);
    thread::spawn(move || {
        forward(&server, &client, &shared, generation);
        if shared.generation.load(SeqCst) == generation {
            let _ = client.shutdown(Shutdown::Both);
        }
    });
    Ok(())
}

fn forward(mut from: impl Read, mut to: impl Write, state: &State, generation: u64) {
    let mut buffer = vec![0; 1 << 16];

    while let Ok(read @ 1..) = from.read(&mut buffer) {
        thread::sleep(state.delay);
        drop(state.gate.read());

        if let Some(rewrite) = state.rewrite {
            rewrite(&mut buffer[..read]);
        }
        if state.generation.load(SeqCst) == generation && to.write_all(&buffer[..read]).is_err() {
            return;
        }
    }
}
