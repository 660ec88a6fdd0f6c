//! Lets waiting nodes go first. They poll the store, so a holder that asks again at once would always win.

use std::{collections::BTreeMap, time::Duration};

use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

/// For each lease that was released recently, the time from which it may be requested again.
#[derive(Debug, Default)]
pub(super) struct Turns(Mutex<BTreeMap<String, Instant>>);

/// The time for which a lease is held. It ends at the drop, which also covers a job that is cancelled or panics.
pub(super) struct Turn<'a> {
    turns: &'a Turns,
    name: String,
    yield_time: Duration,
}

impl Turns {
    pub(super) async fn wait(&self, name: &str) {
        let next_at = self.0.lock().get(name).copied();
        if let Some(next_at) = next_at {
            sleep_until(next_at).await;
        }
    }

    pub(super) fn start(&self, name: &str, yield_time: Duration) -> Turn<'_> {
        Turn { turns: self, name: name.to_owned(), yield_time }
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let now = Instant::now();

        let mut turns = self.turns.0.lock();
        turns.retain(|_, next_at| *next_at > now);
        turns.insert(std::mem::take(&mut self.name), now + self.yield_time);
    }
}
