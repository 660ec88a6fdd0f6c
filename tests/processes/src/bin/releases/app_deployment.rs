//! The shop whose apps are replaced one by one while orders are open. Its checkout has no steps, and makes keyed calls.
//!
//! Each *phase* replaces half of the workers. The deployment then finishes orders of each earlier phase, opens orders for each later
//! one, and repeats finished ones.

use std::{collections::BTreeMap, fs, path::Path};

use rpcnet::Result;
use rpcnet_postgres::test_server::TestPostgres;
use rpcnet_tests::process::ChildProcess;
use tempfile::TempDir;
use uuid::Uuid;

use crate::{
    app::ledger::Hold,
    apps::{Apps, CHECKOUTS, CURRENT, WEB},
    history::History,
};

/// Checkout changes before its services in one half, and after them in the other.
const HALVES: [&[&str]; 2] =
    [&[CHECKOUTS[0], "payment-1", "shipping-1"], &["payment-2", "shipping-2", WEB, CHECKOUTS[1]]];

/// Phase 0 is the start. Two phases lead to the current code, and two lead back.
const LAST_PHASE: usize = 4;

/// The number of finished orders per version that each checkout replays in a phase.
const REPLAYS: usize = 8;

/// No record and no claim expires during the run, also on a busy machine.
const STORE_SETTINGS: &str = "window=1h&lease=30s&timeout=30s&may_lose_writes=true";

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn roll_with_redis(release: &str, released_program: &Path) -> Result<()> {
    let folder = TempDir::new()?;
    let _redis = ChildProcess::spawn_redis(folder.path()).await?;

    let url = format!("redis+unix://{}?{STORE_SETTINGS}", folder.path().join("redis").display());
    roll_forward_and_back(release, released_program, "redis", &url)
}

pub(crate) fn roll_with_postgres(release: &str, released_program: &Path) -> Result<()> {
    let postgres = TestPostgres::spawn();

    let url = format!("{}&{STORE_SETTINGS}", postgres.url());
    roll_forward_and_back(release, released_program, "postgres", &url)
}

fn roll_forward_and_back(release: &str, released_program: &Path, store: &str, store_url: &str) -> Result<()> {
    let apps = Apps::new(release, released_program, store_url)?;

    let mut deployment = AppDeployment { release, apps, held_orders: Vec::new(), replays: 0 };
    let summary = deployment.roll().and_then(|()| deployment.check_all_orders());
    let summary = summary.map_err(|error| format!("apps of {release} with {store}: {error}"))?;

    println!("summary: release={release} store={store} {summary}");
    Ok(())
}

struct AppDeployment<'a> {
    release: &'a str,
    apps: Apps<'a>,
    held_orders: Vec<HeldOrder>,
    replays: usize,
}

/// An order that shipping refuses until a later phase.
struct HeldOrder {
    id: Uuid,
    due_phase: usize,
    /// The checkout that gets its retries. The other one has opened it.
    checkout: &'static str,
    /// Whether it is also retried in the phases before, so that both versions repeat its calls.
    is_retried_early: bool,
}

impl AppDeployment<'_> {
    fn roll(&mut self) -> Result<()> {
        for label in HALVES.concat() {
            self.apps.start(label, self.release)?;
        }
        self.place_orders(0)?;

        for phase in 1..=LAST_PHASE {
            let version = if phase <= HALVES.len() { CURRENT } else { self.release };
            for label in HALVES[(phase - 1) % HALVES.len()] {
                self.apps.stop(label)?;
                self.apps.start(label, version)?;
            }
            self.place_orders(phase)?;
        }
        self.apps.stop_all()
    }

    fn place_orders(&mut self, phase: usize) -> Result<()> {
        let calls = [self.prepare_retries(phase)?, self.hold_new_orders(phase)?].concat();
        self.apps.call(&calls)?;

        let histories = History::read_all(&self.apps.ledger)?;
        for HeldOrder { id, due_phase, .. } in &self.held_orders {
            let history = histories.get(id).ok_or_else(|| format!("order {id} has not run"))?;
            let (expected, is_correct) = if *due_phase > phase {
                ("open", history.is_open_at(Hold::Shipping))
            } else {
                ("finished", history.is_finished())
            };

            if !is_correct {
                return Err(format!("order {id} must be {expected} in phase {phase}: {history:?}").into());
            }
        }
        self.replay(&histories)
    }

    /// Ends the holds that are due, and returns the retries of this phase.
    fn prepare_retries(&self, phase: usize) -> Result<Vec<(Uuid, &'static str)>> {
        let mut calls = Vec::new();
        for order in &self.held_orders {
            if order.due_phase == phase {
                fs::remove_file(self.apps.ledger.hold_file(order.id, Hold::Shipping))?;
            }
            if order.due_phase <= phase || order.is_retried_early {
                calls.push((order.id, order.checkout));
            }
        }
        Ok(calls)
    }

    /// Adds an order per checkout and later phase, and returns their first calls.
    fn hold_new_orders(&mut self, phase: usize) -> Result<Vec<(Uuid, &'static str)>> {
        let [first, second] = CHECKOUTS;
        let mut calls = Vec::new();

        for due_phase in phase + 1..=LAST_PHASE {
            for (opened_at, checkout, is_retried_early) in [(first, second, true), (second, first, false)] {
                let id = Uuid::new_v4();
                fs::write(self.apps.ledger.hold_file(id, Hold::Shipping), "")?;

                self.held_orders.push(HeldOrder { id, due_phase, checkout, is_retried_early });
                calls.push((id, opened_at));
            }
        }
        Ok(calls)
    }

    /// Repeats orders that each version has finished, at each checkout.
    fn replay(&mut self, histories: &BTreeMap<Uuid, History>) -> Result<()> {
        for version in [self.release, CURRENT] {
            let finished = histories
                .iter()
                .filter(|(_, history)| history.is_finished() && history.versions().last() == Some(version));

            for checkout in CHECKOUTS {
                let calls = Vec::from_iter(finished.clone().take(REPLAYS).map(|(id, _)| (*id, checkout)));
                self.apps.call(&calls)?;
                self.replays += calls.len();
            }
        }
        Ok(())
    }

    /// Returns the numbers of the run, or an error unless each order has finished once.
    fn check_all_orders(&self) -> Result<String> {
        let histories = self.apps.finished_orders()?;
        let orders = histories.len();

        let upgraded = self.count_held_orders(&histories, self.release, CURRENT);
        let rolled_back = self.count_held_orders(&histories, CURRENT, self.release);
        let summary = format!(
            "orders={orders} open_at_upgrade={upgraded} open_at_rollback={rolled_back} replays={}",
            self.replays
        );

        if upgraded == 0 || rolled_back == 0 {
            return Err(format!("open orders must change their version in both directions: {summary}").into());
        }
        Ok(summary)
    }

    fn count_held_orders(
        &self,
        histories: &BTreeMap<Uuid, History>,
        opened_by: &str,
        finished_by: &str,
    ) -> usize {
        let held = self.held_orders.iter().map(|order| &histories[&order.id]);
        held.filter(|history| history.versions().next() == Some(opened_by))
            .filter(|history| history.versions().last() == Some(finished_by))
            .count()
    }
}
