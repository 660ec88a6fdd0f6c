//! One small shop per seed, with an outage and short faults of each worker. No customer sends an order twice.

use std::{cell::RefCell, ops::Range, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use rpcnet_simulators::orders::{
    durable::{
        checkout::{PlacedOrder, Release, place_once},
        events::{Entry, Event},
        history::{self, Verdict},
    },
    services::{CHECKOUT, TIERS},
};
use tokio::time::{Instant, sleep, sleep_until, timeout};

use super::{
    lost_answer::{self, Faults, LostAnswer},
    plan::{BUSY, Cause, HOUR, MINUTE, Outage, Plan, draw_first_fault},
    shop::{Process, Shop},
};
use crate::{Metric, Report, Scenario, discard_logs, in_virtual_time, sweep};

pub(crate) const SCENARIO: Scenario = Scenario {
    name: "durable-orders",
    description: "random shops finish each durable order without a retry of its customer",
    run: |seed| Box::pin(async move { run_seeds(seed..seed + SEEDS_DEFAULT) }),
};

const SEEDS_DEFAULT: u64 = 50;
const ORDERS: u32 = 12;

/// The longest fault of a single worker. It exceeds the timeout of a call.
const FAULT_MAX: Duration = Duration::from_secs(15);

/// The time after the last fault in which the workers must finish all orders: two of the longest delays between runs.
const RECOVERY: Duration = MINUTE.saturating_mul(2);

/// The end of one shop.
#[derive(Default)]
struct Outcome {
    /// Of the orders that need no operator.
    verdicts: Vec<Verdict>,
    /// Of the other orders.
    lost_answers: Vec<LostAnswer>,
    /// The number of orders that [`is_declined_before_a_begun_step`].
    declined_early: usize,
    outage: Duration,
}

/// Runs the seeds on all cores. A single seed also prints its faults and the log of checkout to standard error.
pub(crate) fn run_seeds(seeds: Range<u64>) -> Report {
    let prints_events = seeds.end - seeds.start == 1;
    let run = |&seed: &u64| {
        let _no_logs = discard_logs();
        in_virtual_time(seed, run_shop(seed, prints_events))
    };
    let outcomes = sweep::run_on_all_cores(&Vec::from_iter(seeds), run);

    let verdicts = Vec::from_iter(outcomes.iter().flat_map(|outcome| outcome.verdicts.clone()));
    let lost_answers = Vec::from_iter(outcomes.iter().flat_map(|outcome| outcome.lost_answers.clone()));
    let outages_from = |least| outcomes.iter().filter(|outcome| outcome.outage >= least).count();

    let mut metrics = history::metrics(&verdicts);
    metrics.extend([
        Metric::informational(
            "operator_orders",
            "orders whose unanswered step has outlasted the window",
            lost_answers.len(),
        ),
        Metric::informational(
            "operator_effects",
            "of these, with an effect of that step",
            lost_answers.iter().filter(|lost| lost.has_effect).count(),
        ),
        Metric::informational(
            "operator_declined_early",
            "orders that a new release declines before a step that an earlier one began",
            outcomes.iter().map(|outcome| outcome.declined_early).sum::<usize>(),
        ),
        Metric::informational("outages_5_min", "outages of at least 5 min", outages_from(5 * MINUTE)),
        Metric::informational("outages_hour", "outages of at least an hour", outages_from(HOUR)),
        Metric::informational("outages_day", "outages of a day", outages_from(24 * HOUR)),
    ]);
    Report {
        setup: format!(
            "{ORDERS} orders per shop; 3 tiers of 2 apps, which are killed, paused or deployed; one outage of a tier, a store, a query or a release, without gossip from 15 s on"
        ),
        reference: "none published",
        metrics,
    }
}

async fn run_shop(seed: u64, prints_events: bool) -> Outcome {
    let mut random = Rng::with_seed(seed);
    let plan = Plan::draw(&mut random);

    let mut shop = Shop::new(seed, plan.has_gossip());
    shop.cluster.network().set_latency(plan.latency);
    shop.release.set(plan.first_release);
    shop.stores = std::array::from_fn(|tier| shop.stores[plan.store_of(tier)].clone());
    shop.stores.iter().for_each(|store| store.set_window(plan.window));
    let (workers, clients) = shop.open().await;

    let run = Run { shop, outage_at: Instant::now() + plan.outage.delay, plan, faults: RefCell::default() };
    let place = async |number, mut random: Rng| {
        sleep(BUSY.mul_f64(random.f64())).await;
        let patience = if random.u8(..4) == 0 { BUSY.mul_f64(random.f64()) } else { MINUTE };
        place_once(&clients, number, patience).await
    };
    let orders = join_all((0..ORDERS).map(|number| place(number, random.fork())));
    let workers = join_all(workers.into_iter().map(|worker| run.disturb(worker, random.fork())));
    let (orders, workers, ()) = tokio::join!(orders, workers, run.inject_outage());

    for mut worker in workers {
        run.complete_deployment(&mut worker).await;
    }
    let outcome = run.judge(seed, &orders).await;

    if prints_events {
        eprintln!("{:?}\n{:?}", run.plan, run.faults.borrow());
        let history = run.shop.history();
        (0..ORDERS).flat_map(|order| history.entries(order)).for_each(|entry| eprintln!("{entry:?}"));
    }
    outcome
}

/// Returns whether the card is declined, and a release with the fraud check has begun that step but not the charge.
///
/// The journal then looks like that of a paid order whose new release adds a check before the charge. `final_error` must not end such one.
fn is_declined_before_a_begun_step(entries: &[Entry], last_release: Release) -> bool {
    let first = |is_wanted: fn(&Event) -> bool| entries.iter().position(|entry| is_wanted(&entry.event));
    let Some(check) = first(|event| *event == Event::FraudChecked) else { return false };
    let Some(charge) = first(|event| matches!(event, Event::CallStarted(_))) else { return false };

    let is_in_later_run =
        entries[check.min(charge)..charge].iter().any(|entry| entry.event == Event::RunStarted);
    is_in_later_run && !last_release.checks_fraud() && first(|event| *event == Event::Declined).is_some()
}

struct Run {
    shop: Shop,
    plan: Plan,
    outage_at: Instant,
    faults: RefCell<Faults>,
}

impl Run {
    fn outage_ends_at(&self) -> Instant {
        self.outage_at + self.plan.outage.duration
    }

    /// Injects the outage, except for the kills of [`Cause::Down`].
    async fn inject_outage(&self) {
        let (shop, Outage { cause, duration, .. }) = (&self.shop, self.plan.outage);
        sleep_until(self.outage_at).await;

        self.faults.borrow_mut().outage = shop.now()..shop.now() + duration;
        if let Cause::Down(tier) | Cause::Broken(tier) = cause {
            self.faults.borrow_mut().failing_tier = Some(tier);
        }

        match cause {
            Cause::Down(_) => {}
            Cause::StoreDown(tier) => {
                let tiers =
                    (0..TIERS.len()).filter(|other| self.plan.store_of(*other) == self.plan.store_of(tier));
                for tier in tiers {
                    self.note_interruption(tier, Duration::ZERO);
                }
                shop.stores[tier].stop();
                sleep(duration).await;
                shop.stores[tier].start();
            }
            Cause::Broken(tier) => {
                shop.set_broken(tier, true);
                sleep(duration).await;
                shop.set_broken(tier, false);
            }
            Cause::FailingQuery => {
                shop.fail_queries_below(ORDERS);
                sleep(duration).await;
                shop.fail_queries_below(0);
            }
            Cause::Bug => {
                sleep(duration).await;
                shop.release.set(Release { has_bug: false, ..shop.release.get() });
            }
        }
    }

    /// Gives a worker a fault at the start of the outage, one during it, and one when the orders continue.
    async fn disturb(&self, mut worker: Process, mut random: Rng) -> Process {
        let Outage { cause, duration, .. } = self.plan.outage;

        if cause == Cause::Down(worker.tier) {
            sleep_until(self.outage_at).await;
            self.kill(&mut worker, duration).await;
        } else {
            sleep(draw_first_fault(&mut random)).await;
            self.inject_fault(&mut worker, &mut random).await;

            // No worker starts without its store.
            if !matches!(cause, Cause::StoreDown(_)) {
                sleep_until(self.outage_at + duration.mul_f64(random.f64())).await;
                self.inject_fault(&mut worker, &mut random).await;
            }
        }

        sleep_until(self.outage_ends_at()).await;
        if cause == Cause::Bug {
            self.complete_deployment(&mut worker).await;
        }

        // The runs are up to a minute apart, so a fault at a random time would rarely hit one.
        if self.shop.open_requests() > 0
            && timeout(MINUTE, self.shop.state.call_started.notified()).await.is_ok()
        {
            sleep(Duration::from_millis(random.u64(..200))).await;
            self.inject_fault(&mut worker, &mut random).await;
        }
        worker
    }

    async fn inject_fault(&self, worker: &mut Process, random: &mut Rng) {
        let duration = FAULT_MAX.mul_f64(random.f64());
        match random.u8(..8) {
            0 | 1 => self.kill(worker, duration).await,
            2 => {
                self.note_interruption(worker.tier, duration);
                worker.app.pause();
                sleep(duration).await;
                worker.app.resume();
            }
            3 | 4 => {
                if worker.tier == CHECKOUT {
                    let release = self.shop.release.get();
                    self.shop.release.set(Release { version: release.version + 1, ..release });
                }
                self.replace(worker).await;
            }
            _ => {}
        }
    }

    async fn kill(&self, worker: &mut Process, duration: Duration) {
        self.note_interruption(worker.tier, Duration::ZERO);
        worker.app.kill();
        sleep(duration).await;
        *worker = self.shop.start(worker.tier, worker.replica).await;
    }

    async fn replace(&self, worker: &mut Process) {
        // A drain that aborts calls returns an error, and the process ends all the same.
        let _ = worker.app.drain().await;
        *worker = self.shop.start(worker.tier, worker.replica).await;
    }

    /// Replaces a checkout that has an earlier release.
    async fn complete_deployment(&self, worker: &mut Process) {
        if worker.tier == CHECKOUT && worker.release != self.shop.release.get() {
            self.replace(worker).await;
        }
    }

    fn note_interruption(&self, tier: usize, duration: Duration) {
        let now = self.shop.now();
        self.faults.borrow_mut().interruptions.push((tier, now..now + duration));
    }

    /// Waits for the workers, and judges each order. An open one shows by its further runs.
    async fn judge(&self, seed: u64, orders: &[PlacedOrder]) -> Outcome {
        let shop = &self.shop;
        sleep(BUSY).await;
        shop.wait_for_open_requests(RECOVERY).await;
        let recovered_at = shop.now();
        shop.wait_for_open_requests(RECOVERY).await;

        let (history, commits) = (shop.history(), shop.state.commits.lock());
        let context = format!("--scenario {} --seeds {seed}..{}", SCENARIO.name, seed + 1);
        let mut outcome = Outcome { outage: self.plan.outage.duration, ..Outcome::default() };
        let mut open_orders = 0;

        for order in orders {
            let is_open = history.runs(order.number).any(|start| start > recovered_at);
            open_orders += usize::from(is_open);

            let entries = history.entries(order.number);
            let proof = || lost_answer::prove(entries, &commits, &self.faults.borrow(), self.plan.window);
            let verdict = match history.judge(order) {
                Verdict::Wrong(text) => Verdict::Wrong(format!("{context}: {text}")),
                _ if is_open && is_declined_before_a_begun_step(entries, shop.release.get()) => {
                    outcome.declined_early += 1;
                    continue;
                }
                verdict if is_open => match proof() {
                    Ok(lost) => {
                        outcome.lost_answers.push(lost);
                        continue;
                    }
                    Err(lack) => Verdict::Unfinished(format!(
                        "{context}: order {} is open, and {lack}: {verdict:?}",
                        order.number
                    )),
                },
                Verdict::Unfinished(text) => {
                    Verdict::Unfinished(format!("{context}: no worker runs it: {text}"))
                }
                verdict => verdict,
            };
            outcome.verdicts.push(verdict);
        }

        if shop.open_requests() > open_orders {
            let text =
                format!("{context}: {} requests are open, and {open_orders} run", shop.open_requests());
            outcome.verdicts.push(Verdict::Unfinished(text));
        }
        outcome
    }
}
