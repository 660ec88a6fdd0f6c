//! The calls and subscriptions of the caller.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use rpcnet::prelude::*;
use rpcnet_cluster::ResilientClient;
use tokio::{task::JoinSet, time::timeout};

use super::{PATIENCE, SLOTS, WORKERS, worker::StudioClient};

pub(super) const PAYERS: usize = 8;
/// Two jobs wait for each slot.
pub(super) const JOBS: usize = 3 * WORKERS * SLOTS;
pub(super) const SUBSCRIPTIONS: usize = 30;

#[derive(Default)]
pub(super) struct Tally {
    pub(super) payments: Vec<Uuid>,
    pub(super) jobs: Vec<Uuid>,
    pub(super) items: usize,
    /// The number of changes of the process, for each subscription that has lasted.
    pub(super) moves: Vec<usize>,
    pub(super) longest_gap: Duration,
    pub(super) errors: Vec<String>,
    is_stopping: bool,
}

/// Tasks that run until they are stopped, or until their first error.
pub(super) struct Traffic {
    tasks: JoinSet<rpcnet::Result<()>>,
    tally: Arc<Mutex<Tally>>,
}

impl Traffic {
    pub(super) fn start(client: ResilientClient) -> Self {
        let caller = Caller { studio: StudioClient::new(client), tally: Arc::default() };

        let mut tasks = JoinSet::new();
        (0..PAYERS).for_each(|_| _ = tasks.spawn(caller.clone().pay()));
        (0..JOBS).for_each(|_| _ = tasks.spawn(caller.clone().render()));
        (0..SUBSCRIPTIONS).for_each(|_| _ = tasks.spawn(caller.clone().follow()));
        Self { tasks, tally: caller.tally }
    }

    /// Waits for the running calls, and for one more item of each subscription.
    pub(super) async fn stop(self) -> Tally {
        self.tally.lock().is_stopping = true;

        let errors = self.tasks.join_all().await.into_iter().filter_map(Result::err);
        Tally {
            errors: errors.map(|error| error.to_string()).collect(),
            ..std::mem::take(&mut self.tally.lock())
        }
    }
}

#[derive(Clone)]
struct Caller {
    studio: StudioClient<ResilientClient>,
    tally: Arc<Mutex<Tally>>,
}

impl Caller {
    async fn pay(self) -> rpcnet::Result<()> {
        while !self.tally.lock().is_stopping {
            let id = Uuid::new_v4();
            self.studio.pay(id).await?;
            self.tally.lock().payments.push(id);
        }
        Ok(())
    }

    async fn render(self) -> rpcnet::Result<()> {
        while !self.tally.lock().is_stopping {
            let id = Uuid::new_v4();
            self.studio.render(id, "x".repeat(20_000)).await?;
            self.tally.lock().jobs.push(id);
        }
        Ok(())
    }

    async fn follow(self) -> rpcnet::Result<()> {
        let mut items = self.studio.follow(None).await?;
        let mut last_process = None;
        let mut moves = 0;

        for expected in 0.. {
            let started_at = Instant::now();
            let item = timeout(PATIENCE, items.next()).await.map_err(|_| "a subscription has stalled")?;
            let (number, process) = item.ok_or("a subscription looks complete")??;
            if number != expected {
                return Err(format!("a subscription has item {number} in place of {expected}").into());
            }
            moves += usize::from(last_process.replace(process).is_some_and(|last| last != process));

            let mut tally = self.tally.lock();
            tally.items += 1;
            tally.longest_gap = tally.longest_gap.max(started_at.elapsed());
            if tally.is_stopping {
                tally.moves.push(moves);
                break;
            }
        }
        Ok(())
    }
}
