//! One small shop per seed, with an order of each case, an outage, and short faults and deployments of each worker.

use std::{cell::RefCell, ops::Range, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use rpcnet_cluster::ResilientClient;
use rpcnet_simulators::orders::{
    CHECKOUT, Case, Event, History, Operator, Order, PAYMENT, PlacedOrder, Release, TIERS, Version, ask_last,
    place_or_start,
    verdict::{self, End, Verdict},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    plan::{BUSY, Cause, HOUR, LONG_OUTAGE, MINUTE, Outage, Plan, draw_first_fault},
    shop::{Process, Shop},
};
use crate::{Metric, Report, Scenario, discard_logs, in_virtual_time, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "durable-orders",
    description: "random shops finish or undo each durable order, and report its status, through faults, changed handlers and rollbacks",
    run: |seed| Box::pin(async move { run_seeds(seed..seed + SEEDS_DEFAULT) }),
};

const SEEDS_DEFAULT: u64 = 50;

/// The longest fault of a single worker. It exceeds the timeout of a call.
const FAULT_MAX: Duration = Duration::from_secs(15);

/// The longest pause before a query or a cancel, and the longest wait of a query.
const PAUSE_MAX: Duration = Duration::from_secs(2);

/// Runs the seeds on all cores. A single seed also prints its faults and the log of checkout to standard error.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let prints_events = seeds.end - seeds.start == 1;
    let run = |&seed: &u64| {
        let _no_logs = discard_logs();
        in_virtual_time(seed, Box::pin(run_shop(seed, prints_events)))
    };
    let (verdicts, outages): (Vec<_>, Vec<_>) =
        sweep::run_on_all_cores(&Vec::from_iter(seeds), run).into_iter().unzip();
    let outages_from = |least| outages.iter().filter(|outage| **outage >= least).count();

    let verdicts = verdicts.concat();
    let mut metrics = verdict::metrics(&verdicts);
    metrics.extend(verdict::coverage_metrics(&verdicts));
    metrics.extend([
        Metric::informational("outages_5_min", "outages of at least 5 min", outages_from(5 * MINUTE)),
        Metric::informational("outages_hour", "outages of at least an hour", outages_from(HOUR)),
        Metric::informational("outages_day", "outages of at least 23 h", outages_from(LONG_OUTAGE)),
    ]);
    Report {
        setup: format!(
            "{} orders per shop; 3 tiers of 2 apps, which are killed, paused, deployed or rolled back; one outage, without gossip from 15 s on",
            Case::ALL.len()
        ),
        reference: "none published",
        metrics,
    }
}

/// Returns the verdicts, and the duration of the outage.
async fn run_shop(seed: u64, prints_events: bool) -> (Vec<Verdict>, Duration) {
    let mut random = Rng::with_seed(seed);
    let plan = Plan::draw(&mut random);

    let mut shop = Shop::new(seed, plan.has_gossip, plan.window);
    shop.cluster.network().set_latency(plan.latency);
    shop.stores = std::array::from_fn(|tier| shop.stores[plan.store_of(tier)].clone());
    let has_bug = plan.outage.cause == Cause::Bug;
    let (workers, clients) = shop.open(|| Release { version: plan.draw_version(&mut random), has_bug }).await;

    let mut operator = Operator::new(&clients[0]);
    operator.overrides = random.bool();
    // Waiting takes more processor time with gossip.
    operator.retries = plan.has_gossip;
    operator.expects_undo = plan.old_version != Version::WithoutUndo;

    let outage_at = Instant::now() + plan.outage.delay;
    let run = Run { shop, plan, outage_at, interruptions: RefCell::default(), cancels: RefCell::default() };
    let orders = run.draw_orders(&mut random);

    let placed = join_all(orders.iter().map(|order| run.place(&clients, *order, random.fork())));
    let workers = join_all(workers.into_iter().map(|worker| run.disturb(worker, random.fork())));
    let cancels = run.cancel_some(&mut operator, random.fork());
    let (mut placed, mut workers, (), ()) = tokio::join!(placed, workers, cancels, run.inject_outage());

    let stalls_end = orders.iter().map(|order| order.stalls_until).max().unwrap_or_default();
    sleep(stalls_end.saturating_sub(run.shop.now())).await;
    for version in run.plan.deployments {
        for worker in workers.iter_mut().filter(|worker| worker.tier == CHECKOUT) {
            run.deploy(worker, Release { version, has_bug: false }).await;
        }
        operator.settle(version, &placed, async || run.shop.history()).await;
    }

    ask_last(&clients, &mut placed).await;
    operator.review_cancels().await.expect("no fault lasts");

    let history = run.shop.history();
    if prints_events {
        eprintln!("{:?}\ninterruptions by tier: {:?}", run.plan, run.interruptions.borrow());
        eprintln!("cancels: {:?}", run.cancels.borrow());
        for PlacedOrder { order, reply, .. } in &placed {
            eprintln!("{order:?}: {reply:?}");
            history.entries(order.number).iter().for_each(|entry| eprintln!("  {entry:?}"));
        }
    }
    let verdicts = placed.iter().map(|placed| run.judge(seed, placed, &history, &operator));
    (verdicts.collect(), run.plan.outage.duration)
}

struct Run {
    shop: Shop,
    plan: Plan,
    outage_at: Instant,
    /// For each tier, the times of its kills, pauses, aborted drains and stopped stores.
    interruptions: RefCell<[Vec<Range<Duration>>; TIERS.len()]>,
    /// The number of the order and the time of each cancel, which interrupts a run too.
    cancels: RefCell<Vec<(u32, Range<Duration>)>>,
}

impl Run {
    fn draw_orders(&self, random: &mut Rng) -> Vec<Order> {
        let Outage { cause, delay, duration } = self.plan.outage;
        let now = self.shop.now();

        let mut cases = Case::ALL;
        random.shuffle(&mut cases);

        let draw = |(number, case)| {
            let order = Order::draw(number, case, now + BUSY.mul_f64(random.f64()), random);
            if cause == Cause::Stall {
                Order { stalls_until: now + delay + duration, ..order }
            } else {
                order
            }
        };
        (0..).zip(cases).map(draw).collect()
    }

    async fn place(&self, clients: &[ResilientClient], order: Order, mut random: Rng) -> PlacedOrder {
        sleep(order.placed_at.saturating_sub(self.shop.now())).await;

        let patience = if random.u8(..4) == 0 { BUSY.mul_f64(random.f64()) } else { MINUTE };
        let mut placed = place_or_start(clients, order, patience, &mut random).await;
        placed.follow(clients, PAUSE_MAX, &mut random).await;

        if random.u8(..4) == 0 {
            sleep_until(self.outage_at + self.plan.outage.duration).await;
            placed.follow(clients, PAUSE_MAX, &mut random).await;
        }
        placed
    }

    /// Cancels up to four orders while most orders run, and up to two when they continue after the outage.
    async fn cancel_some(&self, operator: &mut Operator, mut random: Rng) {
        for _ in 0..random.u8(..=4) {
            sleep(BUSY.mul_f64(random.f64())).await;
            self.cancel_any(operator, &mut random).await;
        }

        sleep_until(self.outage_at + self.plan.outage.duration).await;
        for _ in 0..random.u8(..=2) {
            sleep(PAUSE_MAX.mul_f64(random.f64())).await;
            self.cancel_any(operator, &mut random).await;
        }
    }

    async fn cancel_any(&self, operator: &mut Operator, random: &mut Rng) {
        let started_at = self.shop.now();
        if let Some(number) = operator.cancel_any(random).await {
            self.cancels.borrow_mut().push((number, started_at..self.shop.now()));
        }
    }

    /// Injects the outage, unless it needs kills or deployments.
    async fn inject_outage(&self) {
        let (shop, Outage { cause, duration, .. }) = (&self.shop, self.plan.outage);
        sleep_until(self.outage_at).await;

        match cause {
            Cause::StoreDown(tier) => {
                let store = self.plan.store_of(tier);
                for tier in (0..TIERS.len()).filter(|tier| self.plan.store_of(*tier) == store) {
                    self.note_interruption(tier, Duration::ZERO);
                }
                shop.stores[tier].stop();
                sleep(duration).await;
                shop.stores[tier].start();
            }
            Cause::Broken(tier) => {
                *shop.books.broken_tier.lock() = Some(tier);
                sleep(duration).await;
                *shop.books.broken_tier.lock() = None;
            }
            Cause::Down(_) | Cause::AllDown | Cause::Stall | Cause::Bug => {}
        }
    }

    /// Gives a worker a fault at the start of the outage, one during it, and one when the orders continue.
    async fn disturb(&self, mut worker: Process, mut random: Rng) -> Process {
        let Outage { cause, duration, .. } = self.plan.outage;

        if cause == Cause::Down(worker.tier) || cause == Cause::AllDown {
            sleep_until(self.outage_at).await;
            let release = Release { version: self.plan.draw_version(&mut random), ..worker.release };
            self.kill(&mut worker, duration, release).await;
        } else {
            sleep(draw_first_fault(&mut random)).await;
            self.inject_fault(&mut worker, &mut random).await;

            // No worker starts without its store.
            if !matches!(cause, Cause::StoreDown(_)) {
                sleep_until(self.outage_at + duration.mul_f64(random.f64())).await;
                self.inject_fault(&mut worker, &mut random).await;
            }
        }

        sleep_until(self.outage_at + duration).await;
        if worker.tier == CHECKOUT {
            let release = Release { has_bug: false, ..worker.release };
            self.deploy(&mut worker, release).await;
        }

        // The runs are up to a minute apart, so a fault at a random time would rarely hit one.
        if timeout(MINUTE, self.shop.books.run_started.notified()).await.is_ok() {
            sleep(Duration::from_millis(random.u64(..200))).await;
            self.inject_fault(&mut worker, &mut random).await;
        }
        worker
    }

    async fn inject_fault(&self, worker: &mut Process, random: &mut Rng) {
        let duration = FAULT_MAX.mul_f64(random.f64());
        let release = Release { version: self.plan.draw_version(random), ..worker.release };

        match random.u8(..8) {
            0 | 1 => self.kill(worker, duration, release).await,
            2 => {
                self.note_interruption(worker.tier, duration);
                worker.app.pause();
                sleep(duration).await;
                worker.app.resume();
            }
            3 | 4 => self.replace(worker, release).await,
            _ => {}
        }
    }

    async fn kill(&self, worker: &mut Process, duration: Duration, next_release: Release) {
        self.note_interruption(worker.tier, Duration::ZERO);
        worker.app.kill();
        sleep(duration).await;
        *worker = self.shop.start(worker.tier, worker.replica, next_release).await;
    }

    async fn replace(&self, worker: &mut Process, release: Release) {
        // A drain that aborts calls returns an error, and the process ends all the same.
        if worker.app.drain().await.is_err() {
            self.note_interruption(worker.tier, Duration::ZERO);
        }
        *worker = self.shop.start(worker.tier, worker.replica, release).await;
    }

    async fn deploy(&self, worker: &mut Process, release: Release) {
        if worker.release != release {
            self.replace(worker, release).await;
        }
    }

    fn note_interruption(&self, tier: usize, duration: Duration) {
        let now = self.shop.now();
        self.interruptions.borrow_mut()[tier].push(now..now + duration);
    }

    fn judge(&self, seed: u64, placed: &PlacedOrder, history: &History, operator: &Operator) -> Verdict {
        let Order { number, case, .. } = placed.order;
        let mut verdict = verdict::judge(placed, history, operator);

        let is_right = !matches!(verdict.end, End::Wrong(_) | End::Unfinished(_));
        if is_right && operator.refused.contains(&number) && !self.may_be_refused(placed.order, history) {
            verdict.end =
                End::Unfinished(format!("order {number} ({case:?}): a step was refused without a reason"));
        }

        if let End::Wrong(text) | End::Unfinished(text) = &mut verdict.end {
            *text = format!("--scenario {} --seeds {seed}..{}: {text}", SCENARIO.name, seed + 1);
        }
        verdict
    }

    /// Returns whether a step was in doubt for a whole window, or during a crash of a service without `rerun`.
    fn may_be_refused(&self, order: Order, history: &History) -> bool {
        let mut interruptions = self.interruptions.borrow().clone();
        for (_, time) in self.cancels.borrow().iter().filter(|(number, _)| *number == order.number) {
            interruptions[CHECKOUT].push(time.clone());
        }
        let in_doubt_since = |faults: &[Range<Duration>]| history.in_doubt_since(order.number, faults);

        if order.case == Case::WithoutRerun
            && let Some(since) = in_doubt_since(&interruptions[CHECKOUT])
            && interruptions[PAYMENT].iter().any(|time| time.end >= since)
        {
            return true;
        }

        // A call also loses its response if its service is killed.
        let Some(since) = in_doubt_since(&interruptions.concat()) else { return false };
        let refused_at = history.times(order.number, Event::WindowExceeded).next();
        refused_at.is_some_and(|time| time >= since + self.plan.window)
    }
}

#[cfg(test)]
mod tests {
    use rpcnet::RequestStatus;
    use rpcnet_cluster::WorkerRegistry;
    use rpcnet_simulators::orders::{
        Effect, Entry, Query, Reply, Row, ShopError,
        verdict::{Balance, balance},
    };

    use super::*;

    fn history(effects: &[Effect], cents: u32, events: &[(u32, Event)]) -> History {
        let rows =
            effects.iter().map(|&effect| Row { order: 1, effect, cents, step: None, at: Duration::ZERO });
        let entry =
            |&(minute, event): &(u32, Event)| Entry { at: MINUTE * minute, process: 0, order: 1, event };
        History::new(rows, events.iter().map(entry))
    }

    /// The verdicts only read its notes, so it makes no call.
    fn idle_operator() -> Operator {
        Operator::new(&ResilientClient::new(WorkerRegistry::static_list(["127.0.0.1:1"]).build()))
    }

    #[tokio::test]
    async fn an_order_needs_one_charge_and_one_parcel_at_its_price_or_neither() {
        use Effect::{Capture, Charge, Hold, Parcel, Receipt, Refund};
        let operator = idle_operator();
        let judge = |case, effects: &[Effect], cents| {
            let placed = PlacedOrder::new(Order::new(1, case, Duration::ZERO), Reply::Left);
            let history = history(effects, cents, &[(0, Event::RunStarted), (0, Event::GaveUp)]);
            verdict::judge(&placed, &history, &operator).end
        };

        assert_eq!(judge(Case::Discount, &[Charge, Parcel, Receipt], 900), End::Shipped);
        assert_eq!(judge(Case::Authorization, &[Hold, Parcel, Capture, Receipt], 1000), End::Shipped);
        assert_eq!(judge(Case::Refund, &[Charge, Refund], 1000), End::Declined);

        let wrong_orders: [(_, &[_]); 6] = [
            (Case::Discount, &[Charge, Parcel, Receipt]),
            (Case::RenamedStep, &[Charge, Charge, Parcel, Receipt]),
            (Case::Authorization, &[Hold, Charge, Parcel, Receipt]),
            (Case::FailingFallback, &[Charge, Parcel, Refund]),
            (Case::CheckInBranch, &[Charge]),
            (Case::Parallel, &[Charge, Parcel, Receipt]),
        ];
        for (case, effects) in wrong_orders {
            assert!(matches!(judge(case, effects, 1000), End::Wrong(_)), "{case:?}");
        }
    }

    #[test]
    fn an_undo_reverses_each_charge_and_parcel_once_and_after_it() {
        use Effect::{Charge, CreditNote, Parcel, Recall, Receipt, Refund};
        let order = Order::new(1, Case::Plain, Duration::ZERO);
        let sum = |effects: &[Effect]| {
            let row = |(&effect, second)| Row::new(order, effect, 1000, None, Duration::from_secs(second));
            balance(order, &Vec::from_iter(effects.iter().zip(0..).map(row)), true)
        };

        assert_eq!(sum(&[Charge, Parcel, Recall, Refund, CreditNote]), Ok(Balance::Even));
        assert_eq!(sum(&[Charge]), Ok(Balance::Partial));
        assert_eq!(sum(&[Charge, Parcel, Refund]), Ok(Balance::Partial));

        let wrong_orders: [&[_]; 4] = [
            &[Refund],
            &[Refund, Charge],
            &[Charge, Refund, Refund],
            &[Charge, Parcel, Receipt, Recall, Refund],
        ];
        for effects in wrong_orders {
            assert!(sum(effects).is_err(), "{effects:?}");
        }
    }

    #[tokio::test]
    async fn a_status_must_follow_the_earlier_ones_and_agree_with_the_effects() {
        use RequestStatus::{Cancelled, Finished, Unknown};
        const OPEN: RequestStatus<Row, ShopError> = RequestStatus::Open { step: None };

        let order = Order::new(1, Case::Plain, Duration::ZERO);
        let receipt = Row::new(order, Effect::Receipt, 1000, None, Duration::ZERO);
        let rows = [Effect::Charge, Effect::Parcel, Effect::Receipt].map(|effect| Row { effect, ..receipt });
        let (history, operator) = (History::new(rows, []), idle_operator());

        let is_right = |reply, statuses: &[RequestStatus<Row, ShopError>], age| {
            let time = Instant::now() + age;
            let query =
                |status: &RequestStatus<_, _>| Query { time: time..time, wait: age, status: status.clone() };
            let mut placed = PlacedOrder::new(order, reply);
            placed.queries.extend(statuses.iter().map(query));
            verdict::judge(&placed, &history, &operator).end == End::Shipped
        };

        assert!(is_right(Reply::Left, &[Unknown, OPEN, Finished(Ok(receipt))], Duration::ZERO));
        assert!(is_right(Reply::Started, &[Unknown], 25 * HOUR));

        let wrong_statuses: [(_, &[_]); 7] = [
            (Reply::Started, &[Unknown]),
            (Reply::Receipt(receipt), &[OPEN]),
            (Reply::Left, &[OPEN, Unknown]),
            (Reply::Left, &[Finished(Ok(receipt)), OPEN]),
            (Reply::Left, &[Finished(Ok(Row { cents: 2000, ..receipt }))]),
            (Reply::Left, &[Finished(Err(ShopError::Refused))]),
            (Reply::Left, &[Cancelled]),
        ];
        for (reply, statuses) in wrong_statuses {
            assert!(!is_right(reply, statuses, Duration::ZERO), "{statuses:?}");
        }
    }

    #[test]
    fn only_a_lost_response_or_an_interrupted_run_leaves_a_step_in_doubt() {
        use Event::{LeftInDoubt, RunEnded, RunStarted};
        let since = |later_events: &[(u32, Event)], fault_minute| {
            let events = [&[(0, RunStarted), (0, RunEnded), (2, RunStarted)], later_events].concat();
            let fault = MINUTE * fault_minute..MINUTE * fault_minute;
            history(&[], 0, &events).in_doubt_since(1, &[fault])
        };

        assert_eq!(since(&[(2, RunEnded)], 1), None);
        assert_eq!(since(&[(2, RunEnded)], 2), Some(2 * MINUTE));
        assert_eq!(since(&[(2, LeftInDoubt), (2, RunEnded)], 1), Some(2 * MINUTE));
        assert_eq!(since(&[], 1), Some(2 * MINUTE));
    }
}
