//! A simulated network in memory for tests, with hosts, streams, datagrams and network faults.
//!
//! It uses tokio's clock. If the clock is paused (`tokio::time::pause`), waiting takes no real time. The same seed loses
//! the same datagrams.

mod datagram;
mod faults;
mod host;
mod stream;
#[cfg(test)]
mod tests;

use std::{
    collections::BTreeMap,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    time::Duration,
};

use parking_lot::Mutex;
use tokio::sync::{Notify, mpsc};

use self::{
    datagram::Datagram,
    faults::Faults,
    host::OpenListener,
    stream::{Pipe, PipeCloseReason},
};
pub use self::{datagram::MemorySocket, host::MemoryHost};

/// A simulated network of hosts in one process.
///
/// ```
/// # #[tokio::main(flavor = "current_thread", start_paused = true)] async fn main() {
/// use rpcnet::transport::memory::MemoryNetwork;
///
/// let network = MemoryNetwork::new(7);
/// let (a, b) = (network.host([10, 0, 0, 1]), network.host([10, 0, 0, 2]));
/// network.disconnect(a.ip(), b.ip());    // streams stall and datagrams are lost
/// network.heal();
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct MemoryNetwork {
    shared: Arc<SharedNetwork>,
}

#[derive(Debug)]
struct SharedNetwork {
    state: Mutex<NetworkState>,
    /// Notified when links are healed, and when a host is resumed or killed.
    connectivity_changed: Notify,
}

#[derive(Debug)]
struct NetworkState {
    rng: fastrand::Rng,
    faults: Faults,
    listeners: BTreeMap<SocketAddr, OpenListener>,
    sockets: BTreeMap<SocketAddr, mpsc::Sender<Datagram>>,
    /// The number of times that each host was killed. Hosts and sockets with a lower number belong to a killed process and
    /// return errors.
    epochs: BTreeMap<IpAddr, u64>,
    pipes: BTreeMap<u64, Pipe>,
    /// The maximum number of unread bytes per pipe, which stands for the buffers of real sockets. A writer waits above it.
    stream_buffer_bytes: usize,
    last_pipe_id: u64,
    last_port: u16,
}

/// The first port for automatic assignment: the start of the dynamic range of RFC 6335.
const EPHEMERAL_PORT_MIN: u16 = 49152;

impl MemoryNetwork {
    /// Creates a network with a one-way latency of 0.5 ms and without loss.
    pub fn new(seed: u64) -> Self {
        let net = NetworkState {
            rng: fastrand::Rng::with_seed(seed),
            faults: Faults::none(),
            listeners: BTreeMap::new(),
            sockets: BTreeMap::new(),
            epochs: BTreeMap::new(),
            pipes: BTreeMap::new(),
            stream_buffer_bytes: 256 << 10,
            last_pipe_id: 0,
            last_port: EPHEMERAL_PORT_MIN - 1,
        };
        Self {
            shared: Arc::new(SharedNetwork { state: Mutex::new(net), connectivity_changed: Notify::new() }),
        }
    }

    /// Returns the host with this IP address. Hosts do not have to be created first.
    ///
    /// The value stands for one process on that host. After a [`kill`](Self::kill), call this function again to start the
    /// next one.
    pub fn host(&self, ip: impl Into<IpAddr>) -> MemoryHost {
        let ip = ip.into();
        let epoch = self.shared.state.lock().epoch(ip);
        MemoryHost::new(self.clone(), ip, epoch)
    }

    /// Sets the one-way latency. It does not change packets that are in flight.
    pub fn set_latency(&self, latency: Duration) {
        self.shared.state.lock().faults.latency = latency;
    }

    /// Sets the number of bytes per stream and direction that can be in flight or unread: 256 KiB by default, and at least 1. A
    /// stream transfers at most this amount per one-way latency.
    pub fn set_stream_buffer(&self, bytes: usize) {
        self.shared.state.lock().stream_buffer_bytes = bytes.max(1);
    }

    /// Sets the probability that a datagram is lost, from 0 to 1. Streams are reliable.
    pub fn set_loss(&self, loss: f64) {
        self.shared.state.lock().faults.loss = loss;
    }

    /// Breaks the link between two hosts in both directions. Datagrams are lost, streams stall, and new connections wait
    /// until the link is healed.
    pub fn disconnect(&self, a: IpAddr, b: IpAddr) {
        self.disconnect_one_way(a, b);
        self.disconnect_one_way(b, a);
    }

    /// Breaks the link in one direction: data from `from` does not reach `to`. New connections need both directions.
    pub fn disconnect_one_way(&self, from: IpAddr, to: IpAddr) {
        self.shared.state.lock().faults.disconnect(from, to);
    }

    /// Breaks all links between the hosts in `one` and the hosts in `other`.
    pub fn partition(&self, one: &[IpAddr], other: &[IpAddr]) {
        one.iter().for_each(|a| other.iter().for_each(|b| self.disconnect(*a, *b)));
    }

    /// Breaks all links of a host, also those to hosts that start later.
    pub fn cut_off(&self, ip: IpAddr) {
        self.shared.state.lock().faults.cut_off.insert(ip);
    }

    /// Repairs all broken links. Data that was written to streams in the meantime arrives.
    pub fn heal(&self) {
        self.update_faults(Faults::heal);
    }

    /// Adds `extra` to the latency of every packet to or from a host. Zero removes it.
    pub fn set_extra_latency(&self, ip: IpAddr, extra: Duration) {
        self.shared.state.lock().faults.set_extra_latency(ip, extra);
    }

    /// Pauses a host. To the other hosts, this looks like a process that was stopped with SIGSTOP: it sends nothing, and
    /// data for it waits until [`resume`](Self::resume). Datagrams wait only while there is space in the buffer of their
    /// socket.
    ///
    /// Only its network is paused. The code on the host continues to run and gets no responses.
    pub fn pause(&self, ip: IpAddr) {
        self.shared.state.lock().faults.pause(ip);
    }

    /// Resumes a paused host.
    pub fn resume(&self, ip: IpAddr) {
        self.update_faults(|faults| faults.resume(ip));
    }

    /// Removes faults, and wakes everything that waited for their end.
    fn update_faults(&self, update: impl FnOnce(&mut Faults)) {
        let mut net = self.shared.state.lock();
        update(&mut net.faults);
        net.pipes.values_mut().for_each(Pipe::wake_reader);
        drop(net);
        self.shared.connectivity_changed.notify_waiters();
    }

    /// Kills the process on a host, as SIGKILL does: its connections are reset and its ports are closed. The host itself
    /// keeps running and refuses new connections.
    ///
    /// Existing [`MemoryHost`] and [`MemorySocket`] values of this host return errors from now on. [`host`](Self::host)
    /// returns a working one.
    pub fn kill(&self, ip: IpAddr) {
        let mut net = self.shared.state.lock();
        *net.epochs.entry(ip).or_default() += 1;
        net.listeners.retain(|addr, _| addr.ip() != ip);
        net.sockets.retain(|addr, _| addr.ip() != ip);
        for pipe in net.pipes.values_mut().filter(|pipe| pipe.from == ip || pipe.to == ip) {
            pipe.close(PipeCloseReason::Reset);
        }
        drop(net);
        self.shared.connectivity_changed.notify_waiters();
    }
}

impl NetworkState {
    fn epoch(&self, ip: IpAddr) -> u64 {
        self.epochs.get(&ip).copied().unwrap_or_default()
    }

    /// Returns an error if the process was killed.
    fn check_alive(&self, ip: IpAddr, epoch: u64) -> io::Result<()> {
        if self.epoch(ip) == epoch {
            return Ok(());
        }
        Err(io::Error::new(io::ErrorKind::ConnectionAborted, format!("the process at {ip} was killed")))
    }

    fn allocate_port(&mut self, ip: IpAddr) -> u16 {
        loop {
            self.last_port = self.last_port.checked_add(1).unwrap_or(EPHEMERAL_PORT_MIN);
            let addr = SocketAddr::new(ip, self.last_port);
            if !self.listeners.contains_key(&addr) && !self.sockets.contains_key(&addr) {
                return self.last_port;
            }
        }
    }

    fn create_pipe(&mut self, from: IpAddr, to: IpAddr) -> u64 {
        self.last_pipe_id += 1;
        self.pipes.insert(self.last_pipe_id, Pipe::new(from, to));
        self.last_pipe_id
    }
}
