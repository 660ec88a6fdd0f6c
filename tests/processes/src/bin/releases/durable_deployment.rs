//! Shops with durable methods, which start on a release and end on the current code. Their apps share the tables of PostgreSQL.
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
    app::{
        DURABLE, JOURNAL,
        ledger::{Event, Hold},
    },
    apps::{Apps, CHECKOUTS, CURRENT, WEB},
    front::Front,
    history::History,
};

/// No claim expires, also on a busy machine. Payment keeps one for as long as a charge is on hold.
const STORE_SETTINGS: &str = "lease=30s&timeout=30s";

/// The time in which the workers reach each state, also on a busy machine.
const WAIT_MAX: Duration = Duration::from_secs(120);

/// Ends the pauses between the runs of open requests, which grow to a minute. A request that waits for an operator keeps waiting.
const END_PAUSES: &str = "UPDATE rpcnet.requests SET run_at = now() WHERE id IN (\
    SELECT id FROM rpcnet.requests WHERE run_at BETWEEN now() + '2 s' AND now() + '2 min' FOR UPDATE SKIP LOCKED)";

const PAYMENTS: [&str; 2] = ["payment-1", "payment-2"];

/// Upgrades a durable checkout, rolls it back, and upgrades it again. The release must not run an order after the current code.
pub(crate) fn roll_forward_back_and_forward(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "roll", "1h", |shop| shop.roll_forward_back_and_forward())
}

/// Stops all workers of checkout, until workers of the release have removed each record that is not pinned.
pub(crate) fn outlast_the_window(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "downtime", "3s", |shop| shop.outlast_the_window())
}

/// Upgrades a checkout that has steps without `durable`, and adds the attribute. The next retry of an order converts its journal.
pub(crate) fn gain_the_attribute(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "attribute", "1h", |shop| shop.gain_the_attribute())
}

/// Makes the payment of the release's templates durable on that release, and then upgrades it. The provider must get the same keys.
pub(crate) fn upgrade_the_template(release: &str, released_program: &Path) -> Result<()> {
    run_shop(release, released_program, "template", "1h", |shop| shop.upgrade_the_template())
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
    apps.start("shipping-1", release)?;

    let mut shop = Shop { release, postgres: &postgres, apps };
    let summary = scenario(&mut shop).map_err(|error| format!("durable {name} with {release}: {error}"))?;

    println!("summary: release={release} durable={name} {summary}");
    Ok(())
}

struct Shop<'a> {
    release: &'a str,
    postgres: &'a TestPostgres,
    apps: Apps<'a>,
}

#[derive(Debug, Clone, Copy)]
struct HeldOrder {
    id: Uuid,
    hold: Hold,
}

impl Shop<'_> {
    fn roll_forward_back_and_forward(&mut self) -> Result<String> {
        let (released, [first, second]) = (&self.on_release(DURABLE), CHECKOUTS);
        self.apps.start(PAYMENTS[0], self.release)?;
        self.apps.start(first, released)?;
        self.apps.start(WEB, self.release)?;
        let upgraded = self.open_orders(first, &Hold::ALL)?;
        let converted = self.open_orders(first, &Hold::ALL)?;

        // Workers that do not follow the upgrade page stall the rollout, and the old one keeps serving.
        self.apps.check_refusal(second, DURABLE, "", "RPCNET_CLUSTER=NAME")?;
        self.apps.check_refusal(second, DURABLE, "shop", "the cluster \"rpcnet\" has opened it last")?;

        let front = self.apps.join_front()?;
        self.check_start_is_refused(&front)?;

        // The first rollout. A call in doubt can now be repeated at either version of payment.
        self.apps.start(second, DURABLE)?;
        self.apps.start(PAYMENTS[1], CURRENT)?;
        let stored = self.open_orders(second, &Hold::ALL)?;
        self.start_orders(front, second)?;
        self.apps.stop(first)?;
        self.finish(&upgraded)?;
        self.wait_for_runs(&converted, DURABLE)?;

        // The rollback. The release finishes its own orders, while those of the current code are due and have no hold.
        self.apps.start(first, released)?;
        self.apps.stop(second)?;
        let waiting = [converted.as_slice(), &stored].concat();
        let rolled_back = self.open_orders(first, &Hold::ALL)?;
        let upgraded_later = self.open_orders(first, &Hold::ALL)?;

        self.retry(&waiting, first)?;
        self.end_holds(&waiting)?;
        self.postgres
            .sql(&format!("UPDATE rpcnet.requests SET run_at = now() WHERE {}", is_one_of(&waiting)));
        self.finish(&rolled_back)?;
        self.check_open(&waiting)?;

        // The second rollout.
        self.apps.start(second, DURABLE)?;
        self.apps.stop(first)?;
        self.apps.stop(WEB)?;
        self.finish(&upgraded_later)?;

        let from_release = [upgraded, converted, upgraded_later].concat();
        let histories = self.close(&[from_release.as_slice(), &stored, &rolled_back].concat(), second)?;
        check_versions(&histories, &from_release, &[released, DURABLE])?;
        check_versions(&histories, &stored, &[DURABLE])?;
        check_versions(&histories, &rolled_back, &[released])?;

        let (orders, upgraded, waited) = (histories.len(), from_release.len(), waiting.len());
        Ok(format!("orders={orders} open_at_upgrades={upgraded} waited_during_rollback={waited}"))
    }

    fn outlast_the_window(&mut self) -> Result<String> {
        // A call in doubt would need an operator, because payment forgets it.
        const HOLDS: [Hold; 2] = [Hold::Mail, Hold::Shipping];

        let (released, [first, second]) = (&self.on_release(DURABLE), CHECKOUTS);
        self.apps.start(PAYMENTS[0], self.release)?;
        self.apps.start(first, DURABLE)?;
        self.apps.start(WEB, self.release)?;
        let stored = self.open_orders(first, &HOLDS)?;

        self.apps.start(second, released)?;
        self.apps.stop(first)?;
        let from_release = self.open_orders(second, &HOLDS)?;
        self.apps.stop(WEB)?;
        self.apps.stop(second)?;

        // This includes payment's records of the charges, so only the steps have them now.
        self.wait_for_sql(
            "NOT EXISTS (SELECT FROM rpcnet.records WHERE state <> 'journal' AND check_at < now() + '1h') \
             AND (SELECT forgotten FROM rpcnet.record_store) > (SELECT max(opened_at) FROM rpcnet.open_requests)",
        )?;

        let orders = [stored.as_slice(), &from_release].concat();
        self.check_open(&orders)?;
        self.apps.start(first, DURABLE)?;
        self.finish(&orders)?;

        let histories = self.close(&orders, first)?;
        check_versions(&histories, &stored, &[DURABLE])?;
        check_versions(&histories, &from_release, &[released, DURABLE])?;
        Ok(format!("orders={} open_during_downtime={}", histories.len(), orders.len()))
    }

    fn gain_the_attribute(&mut self) -> Result<String> {
        let (released, [first, second]) = (&self.on_release(JOURNAL), CHECKOUTS);
        self.apps.start(PAYMENTS[0], self.release)?;
        self.apps.start(first, released)?;
        self.apps.start(WEB, self.release)?;
        let mut orders = self.open_orders(first, &Hold::ALL)?;

        self.apps.start(second, DURABLE)?;
        orders.extend(self.open_orders(first, &Hold::ALL)?);

        // Only the caller has the arguments of these orders. After its retry, the release must not run them.
        self.retry(&orders, second)?;
        self.retry(&orders, first)?;

        self.apps.stop(first)?;
        self.apps.stop(WEB)?;
        self.finish(&orders)?;

        let histories = self.close(&orders, second)?;
        check_versions(&histories, &orders, &[released, DURABLE])?;
        Ok(format!("orders={} converted_journals={}", histories.len(), orders.len()))
    }

    fn upgrade_the_template(&mut self) -> Result<String> {
        const HOLDS: [Hold; 3] = [Hold::Provider; 3];

        let (released, [first, second]) = (&self.on_release(DURABLE), CHECKOUTS);
        self.apps.start(PAYMENTS[0], &self.on_release(JOURNAL))?;
        self.apps.start(first, released)?;
        self.apps.start(WEB, self.release)?;
        let mut orders = self.open_orders(first, &HOLDS)?;

        // The upgrade step. The next run of each order makes its charge a durable request.
        self.apps.start(PAYMENTS[1], released)?;
        self.apps.stop(PAYMENTS[0])?;
        orders.extend(self.open_orders(first, &HOLDS)?);

        let open_charges = "FROM rpcnet.open_requests WHERE method = 'Payment/charge' AND failures > 0";
        self.wait_for_sql(&format!("count(*) = {} {open_charges}", orders.len()))?;

        self.apps.start(PAYMENTS[0], DURABLE)?;
        self.apps.stop(PAYMENTS[1])?;
        self.apps.start(second, DURABLE)?;
        self.apps.stop(first)?;
        self.apps.stop(WEB)?;
        self.check_open(&orders)?;
        self.finish(&orders)?;

        let histories = self.close(&orders, second)?;
        check_versions(&histories, &orders, &[released, DURABLE])?;
        Ok(format!("orders={} open_charges={}", histories.len(), orders.len()))
    }

    /// Returns an error unless the release refuses a `start` and a `status`, and neither runs nor stores their order.
    fn check_start_is_refused(&self, front: &Front) -> Result<()> {
        let order = Uuid::new_v4();
        front.check_refusals(order)?;

        let is_stored = self
            .postgres
            .sql(&format!("SELECT count(*) FROM rpcnet.open_requests WHERE request_id = '{order}'"))
            != "0";
        if is_stored || History::read_all(&self.apps.ledger)?.contains_key(&order) {
            return Err(format!("the release has started order {order}").into());
        }
        Ok(())
    }

    /// Starts orders while only `checkout` has the current code, and adds their results to the ledger.
    fn start_orders(&self, front: Front, checkout: &str) -> Result<()> {
        front.wait_for(checkout)?;

        // The client also tries the worker of the release.
        for _ in 0..8 {
            let order = Uuid::new_v4();
            let (charge, parcel) = front.start_and_wait(order)?;
            self.apps.ledger.append(order, Event::Confirmed { charge, parcel })?;
        }
        front.leave()
    }

    /// Returns the version that runs this variant of a service on the release.
    fn on_release(&self, variant: &str) -> String {
        format!("{variant}-{}", self.release)
    }

    /// Opens one order per hold.
    fn open_orders(&mut self, checkout: &str, holds: &[Hold]) -> Result<Vec<HeldOrder>> {
        let orders = Vec::from_iter(holds.iter().map(|&hold| HeldOrder { id: Uuid::new_v4(), hold }));
        for order in &orders {
            fs::write(self.apps.ledger.hold_file(order.id, order.hold), "")?;
        }

        self.retry(&orders, checkout)?;
        Ok(orders)
    }

    /// Places the orders at `checkout`, and returns an error unless they are open afterwards.
    fn retry(&mut self, orders: &[HeldOrder], checkout: &str) -> Result<()> {
        self.place(orders, checkout)?;
        self.check_open(orders)
    }

    fn place(&mut self, orders: &[HeldOrder], checkout: &str) -> Result<()> {
        self.apps.call(&Vec::from_iter(orders.iter().map(|order| (order.id, checkout))))
    }

    fn check_open(&self, orders: &[HeldOrder]) -> Result<()> {
        let histories = History::read_all(&self.apps.ledger)?;

        for order in orders {
            let history = histories.get(&order.id);
            if !history.is_some_and(|history| history.is_open_at(order.hold)) {
                return Err(format!("{order:?} must be open: {history:?}").into());
            }
        }
        Ok(())
    }

    fn end_holds(&self, orders: &[HeldOrder]) -> Result<()> {
        for order in orders {
            fs::remove_file(self.apps.ledger.hold_file(order.id, order.hold))?;
        }
        Ok(())
    }

    /// Ends the holds, and waits until the workers have finished the orders without a caller.
    fn finish(&self, orders: &[HeldOrder]) -> Result<()> {
        self.end_holds(orders)?;
        self.wait_for_sql(&format!("count(*) = 0 FROM rpcnet.open_requests WHERE {}", is_one_of(orders)))
    }

    /// Waits until no request is open, fetches the results of `orders`, and stops the shop. Returns the history of each order.
    fn close(&mut self, orders: &[HeldOrder], checkout: &str) -> Result<BTreeMap<Uuid, History>> {
        self.wait_for_sql("NOT EXISTS (TABLE rpcnet.open_requests)")?;

        let histories = History::read_all(&self.apps.ledger)?;
        if let Some(order) = orders.iter().find(|order| !histories[&order.id].is_shipped()) {
            return Err(format!("no worker has finished {order:?}: {:?}", histories[&order.id]).into());
        }

        self.apps.start(WEB, self.release)?;
        self.place(orders, checkout)?;
        self.apps.stop_all()?;
        self.apps.finished_orders()
    }

    fn wait_for_runs(&self, orders: &[HeldOrder], version: &str) -> Result<()> {
        self.wait_until(&format!("{version} has run {orders:?}"), || {
            let histories = History::read_all(&self.apps.ledger)?;
            Ok(orders.iter().all(|order| histories[&order.id].versions().any(|other| other == version)))
        })
    }

    fn wait_for_sql(&self, condition: &str) -> Result<()> {
        self.wait_until(condition, || Ok(self.postgres.sql(&format!("SELECT {condition}")) == "t"))
    }

    fn wait_until(&self, condition: &str, is_true: impl Fn() -> Result<bool>) -> Result<()> {
        let deadline = Instant::now() + WAIT_MAX;

        while !is_true()? {
            if Instant::now() > deadline {
                let open =
                    self.postgres.sql("SELECT method, request_id, step, error FROM rpcnet.open_requests");
                return Err(format!("never true: {condition}; the open requests are:\n{open}").into());
            }

            self.postgres.sql(END_PAUSES);
            thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }
}

/// Returns the SQL condition for the requests of these orders.
fn is_one_of(orders: &[HeldOrder]) -> String {
    let ids = Vec::from_iter(orders.iter().map(|order| format!("'{}'", order.id)));
    format!("request_id IN ({})", ids.join(", "))
}

/// Returns an error unless these versions have run each order, in this sequence.
fn check_versions(
    histories: &BTreeMap<Uuid, History>,
    orders: &[HeldOrder],
    expected: &[&str],
) -> Result<()> {
    for order in orders {
        let mut versions = Vec::from_iter(histories[&order.id].versions());
        versions.dedup();

        if versions != expected {
            return Err(format!("{order:?} must pass through {expected:?}, not {versions:?}").into());
        }
    }
    Ok(())
}
