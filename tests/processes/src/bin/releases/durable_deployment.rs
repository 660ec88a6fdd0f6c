//! Shops with a durable checkout, whose other apps run a release. All use the same tables of PostgreSQL.
//!
//! Each shop ends in the same way: the web tier stops, and the workers must finish the open orders without a caller.

use std::{
    collections::BTreeMap,
    fs,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use rpcnet::Result;
use rpcnet_postgres::test_server::TestPostgres;
use uuid::Uuid;

use crate::{
    app::DURABLE,
    apps::{Apps, CHECKOUTS, WEB},
    history::History,
};

/// No claim expires, also on a busy machine. A runner that finds a valid claim waits for one lease, so it is not longer.
const STORE_SETTINGS: &str = "lease=10s&timeout=30s";

/// Twice the longest pause between two runs of an order.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// The number of orders that one checkout opens at once.
const BATCH: usize = 3;

/// Upgrades a durable checkout and rolls it back. Each version must finish the open orders of the other.
pub(crate) fn roll_forward_and_back(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "roll", "1h", |shop| shop.roll_forward_and_back())
}

/// Stops all workers of checkout, until workers of the release have removed each record that is not pinned.
pub(crate) fn outlast_the_window(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "downtime", "3s", |shop| shop.outlast_the_window())
}

/// Makes checkout durable on one worker, rolls it back, and then upgrades both workers.
pub(crate) fn gain_the_attribute(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "attribute", "1h", |shop| shop.gain_the_attribute())
}

fn run_shop(
    release: &str,
    released_program: &Path,
    name: &str,
    window: &str,
    scenario: fn(&mut Shop<'_>) -> Result<String>,
) -> Result<()> {
    let postgres = TestPostgres::spawn();
    let url = format!("{}&window={window}&may_lose_writes=true&{STORE_SETTINGS}", postgres.url());

    let mut apps = Apps::new(release, released_program, &url)?;
    apps.start("payment-1", release)?;
    apps.start("shipping-1", release)?;

    let mut shop = Shop { release, postgres: &postgres, apps, held_orders: Vec::new() };
    let summary = scenario(&mut shop).map_err(|error| format!("durable {name} with {release}: {error}"))?;

    println!("summary: release={release} durable={name} {summary}");
    Ok(())
}

struct Shop<'a> {
    release: &'a str,
    postgres: &'a TestPostgres,
    apps: Apps<'a>,
    /// The orders that shipping refuses, from the oldest on.
    held_orders: Vec<Uuid>,
}

impl Shop<'_> {
    fn roll_forward_and_back(&mut self) -> Result<String> {
        let (released, [first, second]) = (&format!("{DURABLE}-{}", self.release), CHECKOUTS);
        self.apps.start(first, released)?;
        self.apps.start(WEB, self.release)?;
        self.open_orders(first)?;

        // Workers that do not follow the upgrade page stall the rollout, and the old one keeps serving.
        self.apps.check_refusal(second, DURABLE, "", "RPCNET_CLUSTER=NAME")?;
        self.apps.check_refusal(second, DURABLE, "shop", "the cluster \"rpcnet\" has opened it last")?;

        self.apps.start(second, DURABLE)?;
        self.open_orders(second)?;
        self.apps.stop(first)?;

        let upgraded = Vec::from_iter(self.held_orders.drain(..BATCH));
        for order in &upgraded {
            fs::remove_file(self.apps.ledger.hold_file(*order))?;
        }
        self.wait_until(&format!("(SELECT count(*) FROM rpcnet.open_requests) = {BATCH}"))?;

        self.apps.start(first, released)?;
        self.apps.stop(second)?;
        self.apps.stop(WEB)?;
        self.check_open()?;
        self.end_holds()?;

        let rolled_back = self.held_orders.clone();
        self.held_orders.extend(&upgraded);
        let histories = self.finish_without_caller()?;

        for (orders, versions) in [(upgraded, [released, DURABLE]), (rolled_back, [DURABLE, released])] {
            for history in orders.iter().map(|order| &histories[order]) {
                if [history.versions().next(), history.versions().last()] != versions.map(Some) {
                    return Err(format!("an order must pass through {versions:?}: {history:?}").into());
                }
            }
        }
        Ok(format!("orders={} open_at_upgrade={BATCH} open_at_rollback={BATCH}", histories.len()))
    }

    fn outlast_the_window(&mut self) -> Result<String> {
        let [checkout, _] = CHECKOUTS;
        self.apps.start(checkout, DURABLE)?;
        self.apps.start(WEB, self.release)?;
        self.open_orders(checkout)?;

        self.apps.stop(WEB)?;
        self.apps.stop(checkout)?;
        self.check_open()?;

        // This includes payment's records of the charges, so only the journals have them now.
        self.wait_until(
            "NOT EXISTS (SELECT FROM rpcnet.records WHERE state <> 'journal' AND check_at < now() + '1h') \
             AND (SELECT forgotten FROM rpcnet.record_store) > (SELECT max(opened_at) FROM rpcnet.open_requests)",
        )?;

        self.end_holds()?;
        self.apps.start(checkout, DURABLE)?;
        let histories = self.finish_without_caller()?;
        Ok(format!("orders={} open_during_downtime={}", histories.len(), self.held_orders.len()))
    }

    fn gain_the_attribute(&mut self) -> Result<String> {
        let (release, [first, second]) = (self.release, CHECKOUTS);
        for label in [first, second, WEB] {
            self.apps.start(label, release)?;
        }
        self.open_orders(first)?;

        self.replace(first, DURABLE)?;
        self.serve_together(first, second)?;

        // Without a durable worker, only a retry finishes an order.
        self.replace(first, release)?;
        self.open_orders(first)?;
        self.retry_and_finish_one(first)?;

        self.replace(second, DURABLE)?;
        self.serve_together(second, first)?;
        self.replace(first, DURABLE)?;

        self.apps.stop(WEB)?;
        self.check_open()?;
        self.end_holds()?;
        let histories = self.finish_without_caller()?;

        let held = self.held_orders.iter().map(|order| &histories[order]);
        let rewritten = held.filter(|history| self.has_returned_to_durable(history)).count();
        let summary = format!(
            "orders={} open_at_end={} rewritten={rewritten}",
            histories.len(),
            self.held_orders.len()
        );

        if rewritten == 0 {
            return Err(format!("the release must run open orders of the durable checkout: {summary}").into());
        }
        Ok(summary)
    }

    fn replace(&mut self, checkout: &'static str, version: &str) -> Result<()> {
        self.apps.stop(checkout)?;
        self.apps.start(checkout, version)
    }

    /// Opens orders at both checkouts, and lets each of them run the orders of the other.
    fn serve_together(&mut self, durable: &str, released: &str) -> Result<()> {
        self.open_orders(durable)?;
        self.open_orders(released)?;

        // An order of the release becomes durable with its next retry. The retry of a durable one would wait for its next run.
        let histories = History::read_all(&self.apps.ledger)?;
        let is_durable = |order: &&Uuid| histories[order].versions().any(|version| version == DURABLE);
        let retries = self.held_orders.iter().filter(|order| !is_durable(order));
        self.apps.call(&Vec::from_iter(retries.map(|order| (*order, durable))))?;

        self.retry_and_finish_one(released)
    }

    fn open_orders(&mut self, checkout: &str) -> Result<()> {
        let orders = [(); BATCH].map(|()| Uuid::new_v4());
        for order in orders {
            fs::write(self.apps.ledger.hold_file(order), "")?;
        }

        self.held_orders.extend(orders);
        self.apps.call(&orders.map(|order| (order, checkout)))?;
        self.check_open()
    }

    /// Retries all open orders at a checkout of the release, which writes to their journals. Shipping accepts the oldest one.
    fn retry_and_finish_one(&mut self, checkout: &str) -> Result<()> {
        let calls = Vec::from_iter(self.held_orders.iter().map(|order| (*order, checkout)));
        fs::remove_file(self.apps.ledger.hold_file(self.held_orders.remove(0)))?;

        self.apps.call(&calls)?;
        self.check_open()
    }

    fn check_open(&self) -> Result<()> {
        let histories = History::read_all(&self.apps.ledger)?;

        match self.held_orders.iter().find(|order| !histories.get(order).is_some_and(History::is_open)) {
            Some(order) => Err(format!("order {order} must be open: {:?}", histories.get(order)).into()),
            None => Ok(()),
        }
    }

    fn end_holds(&self) -> Result<()> {
        for order in &self.held_orders {
            fs::remove_file(self.apps.ledger.hold_file(*order))?;
        }
        Ok(())
    }

    /// Waits until the workers have finished the orders, fetches their results, and stops the shop. Returns the history of each order.
    fn finish_without_caller(&mut self) -> Result<BTreeMap<Uuid, History>> {
        self.wait_until("NOT EXISTS (TABLE rpcnet.requests)")?;

        let histories = History::read_all(&self.apps.ledger)?;
        if let Some(order) = self.held_orders.iter().find(|order| histories[order].is_open()) {
            return Err(format!("no worker has finished order {order}: {:?}", histories[order]).into());
        }

        self.apps.start(WEB, self.release)?;
        self.apps.call(&Vec::from_iter(self.held_orders.iter().map(|order| (*order, CHECKOUTS[0]))))?;
        self.apps.stop_all()?;
        self.apps.finished_orders()
    }

    /// Returns whether the release has run the order between two runs of the durable checkout.
    fn has_returned_to_durable(&self, history: &History) -> bool {
        let mut versions = history.versions();
        [DURABLE, self.release, DURABLE].into_iter().all(|next| versions.any(|version| version == next))
    }

    fn wait_until(&self, condition: &str) -> Result<()> {
        let deadline = Instant::now() + WAIT_MAX;

        while self.postgres.sql(&format!("SELECT {condition}")) != "t" {
            if Instant::now() > deadline {
                let open = self.postgres.sql("SELECT request_id, step, error FROM rpcnet.open_requests");
                return Err(format!("never true: {condition}; the open orders are:\n{open}").into());
            }
            thread::sleep(Duration::from_millis(250));
        }
        Ok(())
    }
}
