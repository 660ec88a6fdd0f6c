//! The reserve of a limit, for clients that find it filled by other clients. An amount is the bytes of a body, or one connection.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use parking_lot::Mutex;
use rpcnet::workspace::reserve;
use tokio::sync::Notify;

use crate::access::Origin;

#[derive(Debug)]
pub(crate) struct Reserve {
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
    holdings: usize,
    /// The amount of these holdings, within the limit and in the reserve.
    held: usize,
    /// The holdings of a client take turns to wait for the reserve, so that a release does not wake thousands. Each power of two of
    /// their size has its own turn, so that a small holding does not wait behind a large one.
    turns: BTreeMap<Option<u32>, Arc<tokio::sync::Mutex<()>>>,
}

/// Counts a body or a connection towards its client until it is dropped.
#[derive(Debug)]
pub(crate) struct Holding {
    reserve: Arc<Reserve>,
    origin: Origin,
    /// The amount with which it counts, or `None` before it is counted.
    held: Option<usize>,
    /// The part of it that is in the reserve.
    reserved: usize,
}

impl Reserve {
    pub(crate) fn new(amount: usize) -> Self {
        Self { state: Mutex::new(State { free: amount, clients: HashMap::new() }), released: Notify::new() }
    }

    pub(crate) fn free(&self) -> usize {
        self.state.lock().free
    }

    pub(crate) fn holding(self: &Arc<Self>, origin: Origin) -> Holding {
        Holding { reserve: Arc::clone(self), origin, held: None, reserved: 0 }
    }
}

impl Holding {
    pub(crate) fn reserved(&self) -> usize {
        self.reserved
    }

    /// Sets the size of the holding. If it shrinks, it first returns the amount that it has in the reserve.
    pub(crate) fn resize(&mut self, amount: usize) {
        let released = self.held.unwrap_or(0).saturating_sub(amount);
        let unused = released.min(self.reserved);
        self.reserved -= unused;

        let reserve = Arc::clone(&self.reserve);
        let mut state = reserve.state.lock();
        state.free += unused;
        let turns = &self.count(&mut state, amount).turns;
        let has_waiter = turns.values().any(|turn| Arc::strong_count(turn) > 1);
        drop(state);

        // A client that holds less can get room in the reserve even if none was returned.
        if unused > 0 || released > 0 && has_waiter {
            self.reserve.released.notify_waiters();
        }
    }

    /// Waits until a holding that has `amount` gets `needed` more from the reserve.
    pub(crate) async fn take(&mut self, amount: usize, needed: usize) {
        let reserve = Arc::clone(&self.reserve);
        let size = needed.checked_ilog2();
        let turn = Arc::clone(self.count(&mut reserve.state.lock(), amount).turns.entry(size).or_default());

        // The holding that has the turn can be up to twice as large.
        if self.try_take(amount, needed) {
            return;
        }

        let _turn = turn.lock().await;
        loop {
            let released = reserve.released.notified();
            if self.try_take(amount, needed) {
                return;
            }
            released.await;
        }
    }

    fn try_take(&mut self, amount: usize, needed: usize) -> bool {
        let reserve = Arc::clone(&self.reserve);
        let mut state = reserve.state.lock();
        let held = self.count(&mut state, amount).held;

        let is_admitted = reserve::admits(held, needed, state.free);
        if is_admitted {
            state.free -= needed;
            self.reserved += needed;
            self.count(&mut state, amount + needed);
        }
        is_admitted
    }

    /// Counts the holding with `amount`, and returns its client.
    fn count<'s>(&mut self, state: &'s mut State, amount: usize) -> &'s mut Client {
        let client = state.clients.entry(self.origin.clone()).or_default();
        match self.held.replace(amount) {
            Some(before) => client.held -= before,
            None => client.holdings += 1,
        }
        client.held += amount;
        client
    }
}

impl Drop for Holding {
    fn drop(&mut self) {
        if self.held.is_none() {
            return;
        }
        self.resize(0);

        let reserve = Arc::clone(&self.reserve);
        let mut state = reserve.state.lock();
        let client = self.count(&mut state, 0);
        client.holdings -= 1;
        if client.holdings == 0 {
            state.clients.remove(&self.origin);
        }
    }
}
