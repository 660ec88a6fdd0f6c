//! The reserve of `all_bodies_bytes_max`, for clients whose bodies find it full of those of other clients.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use rpcnet::private::reserve;
use tokio::sync::Notify;

use crate::access::Origin;

#[derive(Debug)]
pub(super) struct Reserve {
    state: Mutex<State>,
    released: Notify,
}

#[derive(Debug)]
struct State {
    free: usize,
    clients: HashMap<Origin, Client>,
}

#[derive(Debug, Default)]
struct Client {
    bodies: usize,
    /// The bytes of these bodies, within the limit and in the reserve.
    held: usize,
    /// The bodies of a client take turns to wait for the reserve, so that a release does not wake thousands. Each power of two of
    /// their size has its own turn, so that a small body does not wait behind a large one.
    turns: BTreeMap<Option<u32>, Arc<tokio::sync::Mutex<()>>>,
}

/// Counts one body towards its client until it is dropped.
pub(super) struct Holding<'r> {
    reserve: &'r Reserve,
    origin: Origin,
    /// The bytes with which the body counts, or `None` before it is counted.
    held: Option<usize>,
    /// The part of them that is in the reserve.
    reserved: usize,
}

impl Reserve {
    pub(super) fn new(bytes: usize) -> Self {
        Self { state: Mutex::new(State { free: bytes, clients: HashMap::new() }), released: Notify::new() }
    }

    pub(super) fn holding(&self, origin: Origin) -> Holding<'_> {
        Holding { reserve: self, origin, held: None, reserved: 0 }
    }
}

impl Holding<'_> {
    pub(super) fn reserved(&self) -> usize {
        self.reserved
    }

    /// Sets the size of the body. If it shrinks, it first returns the bytes that it has in the reserve.
    pub(super) fn resize(&mut self, bytes: usize) {
        let released = self.held.unwrap_or(0).saturating_sub(bytes);
        let unused = released.min(self.reserved);
        self.reserved -= unused;

        let mut state = self.reserve.state.lock();
        state.free += unused;
        let turns = &self.count(&mut state, bytes).turns;
        let has_waiting_body = turns.values().any(|turn| Arc::strong_count(turn) > 1);
        drop(state);

        // A client that holds less can get room in the reserve even if none was returned.
        if unused > 0 || released > 0 && has_waiting_body {
            self.reserve.released.notify_waiters();
        }
    }

    /// Waits until a body that has `bytes` gets `needed` further ones from the reserve.
    pub(super) async fn take(&mut self, bytes: usize, needed: usize) {
        let reserve = self.reserve;
        let size = needed.checked_ilog2();
        let turn = Arc::clone(self.count(&mut reserve.state.lock(), bytes).turns.entry(size).or_default());

        // The body that has the turn can be up to twice as large.
        if self.try_take(bytes, needed) {
            return;
        }

        let _turn = turn.lock().await;
        loop {
            let released = reserve.released.notified();
            if self.try_take(bytes, needed) {
                return;
            }
            released.await;
        }
    }

    fn try_take(&mut self, bytes: usize, needed: usize) -> bool {
        let mut state = self.reserve.state.lock();
        let held = self.count(&mut state, bytes).held;

        let is_admitted = reserve::admits(held, needed, state.free);
        if is_admitted {
            state.free -= needed;
            self.reserved += needed;
            self.count(&mut state, bytes + needed);
        }
        is_admitted
    }

    /// Counts the body with `bytes`, and returns its client.
    fn count<'s>(&mut self, state: &'s mut State, bytes: usize) -> &'s mut Client {
        let client = state.clients.entry(self.origin.clone()).or_default();
        match self.held.replace(bytes) {
            Some(before) => client.held -= before,
            None => client.bodies += 1,
        }
        client.held += bytes;
        client
    }
}

impl Drop for Holding<'_> {
    fn drop(&mut self) {
        if self.held.is_none() {
            return;
        }
        self.resize(0);

        let mut state = self.reserve.state.lock();
        let client = self.count(&mut state, 0);
        client.bodies -= 1;
        if client.bodies == 0 {
            state.clients.remove(&self.origin);
        }
    }
}
