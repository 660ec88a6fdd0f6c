//! The settings and the outage that a seed draws for its shop.

use std::time::Duration;

use fastrand::Rng;
use rpcnet_simulators::orders::{
    durable::checkout::Release,
    services::{CHECKOUT, PAYMENT, TIERS},
};

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3600);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// Two windows that an outage can exceed, and one that covers each outage.
const WINDOWS: [Duration; 3] = [Duration::from_secs(5 * 60), HOUR, DAY.saturating_mul(2)];

/// The orders start within this time.
pub(super) const BUSY: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) latency: Duration,
    /// The window of all stores.
    pub(super) window: Duration,
    has_one_store: bool,
    pub(super) first_release: Release,
    pub(super) outage: Outage,
}

/// A fault of all replicas at once.
#[derive(Debug, Clone, Copy)]
pub(super) struct Outage {
    pub(super) cause: Cause,
    /// The time from the opening of the shop to the outage.
    pub(super) delay: Duration,
    pub(super) duration: Duration,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Cause {
    /// The workers of this tier are killed.
    Down(usize),
    /// The store of this tier is stopped.
    StoreDown(usize),
    /// The handlers of this tier reject each keyed call.
    Broken(usize),
    /// The query of checkout fails, and its handler returns that error with `?`.
    FailingQuery,
    /// The first release of checkout panics, until a deployment mends it.
    Bug,
}

/// Returns a time at which most orders have started, and few have ended.
pub(super) fn draw_first_fault(random: &mut Rng) -> Duration {
    BUSY / 2 + BUSY.mul_f64(random.f64())
}

impl Plan {
    pub(super) fn draw(random: &mut Rng) -> Self {
        let cause = match random.u8(..8) {
            0..=2 => Cause::Down(random.usize(CHECKOUT..TIERS.len())),
            3 | 4 => Cause::StoreDown(random.usize(CHECKOUT..TIERS.len())),
            5 => Cause::Broken(random.usize(PAYMENT..TIERS.len())),
            6 => Cause::FailingQuery,
            _ => Cause::Bug,
        };

        // The processor time of a shop grows with its virtual time, so few shops have the longest outages.
        let duration = match random.u8(..200) {
            0 => DAY,
            1 | 2 => HOUR + (DAY - HOUR).mul_f64(random.f64().powi(3)),
            3..=62 => MINUTE + (HOUR - MINUTE).mul_f64(random.f64().powi(2)),
            _ => MINUTE.mul_f64(random.f64()),
        };

        Self {
            latency: Duration::from_millis(random.u64(0..5)),
            window: WINDOWS[random.usize(..WINDOWS.len())],
            has_one_store: random.bool(),
            first_release: Release { version: random.u32(..6), has_bug: cause == Cause::Bug },
            outage: Outage { cause, delay: draw_first_fault(random), duration },
        }
    }

    /// Returns the first tier that has the same store.
    ///
    /// With a static list, a call can reach a worker of another service. If that one stops, only a common store shows that it has not run.
    pub(super) fn store_of(&self, tier: usize) -> usize {
        match (self.has_one_store, self.has_gossip()) {
            (true, _) => CHECKOUT,
            (false, true) => tier,
            (false, false) => tier.min(PAYMENT),
        }
    }

    /// Gossip would take most of the processor time of a longer outage.
    pub(super) fn has_gossip(&self) -> bool {
        self.outage.duration < MINUTE / 4
    }
}
