//! The settings and the outage that a seed draws for its shop.

use std::time::Duration;

use fastrand::Rng;
use rpcnet_simulators::orders::{CHECKOUT, PAYMENT, TIERS, Version};

pub(super) const MINUTE: Duration = Duration::from_secs(60);
pub(super) const HOUR: Duration = Duration::from_secs(3600);

/// The default window of a store.
const DAY: Duration = HOUR.saturating_mul(24);
/// A window that a cheap outage can exceed.
pub(super) const SHORT_WINDOW: Duration = MINUTE.saturating_mul(5);
/// The longest outage after which the default window must suffice.
pub(super) const LONG_OUTAGE: Duration = HOUR.saturating_mul(23);

/// The orders start within this time.
pub(super) const BUSY: Duration = Duration::from_millis(400);

#[derive(Debug)]
pub(super) struct Plan {
    pub(super) latency: Duration,
    /// The window of all stores.
    pub(super) window: Duration,
    has_one_store: bool,
    pub(super) has_gossip: bool,
    pub(super) outage: Outage,
    /// The version before the new one, with or without the undo.
    pub(super) old_version: Version,
    /// The versions that all workers of checkout get after the faults, one after the other.
    pub(super) deployments: [Version; 3],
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
    /// All workers are killed.
    AllDown,
    /// The store of this tier is stopped.
    StoreDown(usize),
    /// The handlers of this tier reject each write.
    Broken(usize),
    /// Each order stalls until the end of the outage.
    Stall,
    /// The first releases of checkout panic, until a deployment mends them.
    Bug,
}

/// Returns a time at which most orders have started, and few have ended.
pub(super) fn draw_first_fault(random: &mut Rng) -> Duration {
    BUSY / 2 + BUSY.mul_f64(random.f64())
}

impl Plan {
    pub(super) fn draw(random: &mut Rng) -> Self {
        let cause = match random.u8(..9) {
            0..=2 => Cause::Down(random.usize(CHECKOUT..TIERS.len())),
            3 | 4 => Cause::StoreDown(random.usize(CHECKOUT..TIERS.len())),
            5 => Cause::Broken(random.usize(PAYMENT..TIERS.len())),
            6 => Cause::Stall,
            7 => Cause::Bug,
            _ => Cause::AllDown,
        };

        // The processor time of a shop grows with the virtual time of its workers, so most long outages have none.
        let duration = match random.u8(..200) {
            0..50 if cause == Cause::AllDown => 2 * DAY,
            _ if cause == Cause::AllDown => LONG_OUTAGE,
            0 => LONG_OUTAGE,
            1 | 2 => HOUR + (LONG_OUTAGE - HOUR).mul_f64(random.f64().powi(3)),
            3..=62 => MINUTE + (HOUR - MINUTE).mul_f64(random.f64().powi(3)),
            _ => MINUTE.mul_f64(random.f64()),
        };

        let is_old_first = random.bool();
        let latency = Duration::from_millis(random.u64(0..5));
        let window = if random.u8(..3) == 0 { SHORT_WINDOW } else { DAY };
        let has_one_store = random.bool();
        let outage = Outage { cause, delay: draw_first_fault(random), duration };

        let old_version = if random.u8(..3) == 0 { Version::WithoutUndo } else { Version::Old };
        let (first, second) =
            if is_old_first { (old_version, Version::New) } else { (Version::New, old_version) };
        Self {
            latency,
            window,
            has_one_store,
            // Gossip would take most of the processor time of a longer outage.
            has_gossip: duration < MINUTE / 4,
            outage,
            old_version,
            deployments: [first, second, Version::Mended],
        }
    }

    pub(super) fn draw_version(&self, random: &mut Rng) -> Version {
        if random.bool() { self.old_version } else { Version::New }
    }

    /// Returns the first tier that has the same store.
    ///
    /// With a static list, a call can reach a worker of another service. If that one stops, only a common store shows that it has not run.
    pub(super) fn store_of(&self, tier: usize) -> usize {
        match (self.has_one_store, self.has_gossip) {
            (true, _) => CHECKOUT,
            (false, true) => tier,
            (false, false) => tier.min(PAYMENT),
        }
    }
}
