//! Named workloads on systems of `App`s: `ordinary` traffic, and the `overload` of eight kinds of bottleneck.

mod bottleneck;
mod ordinary;
mod overload;
mod system;
mod trace;

use std::{env, fmt};

use self::{
    bottleneck::{Bottleneck, POOL},
    ordinary::Ordinary,
    system::{Call, Limit, System},
};
use super::goal::{Goal, Measurements};
use crate::in_virtual_time;

const ONE_POOL: System = System {
    workers: 1,
    bottleneck: Bottleneck::Pool(POOL),
    limit: Limit::Automatic,
    timeout: 10.0,
    widths: [None; 2],
    stall: (0.0, 0.0),
};

#[derive(Debug, Clone, Copy)]
pub(super) enum Workload {
    Ordinary(Ordinary),
    /// The load is this percentage of the capacity.
    Overload(Bottleneck, u32),
}

impl Workload {
    pub(super) fn all() -> impl Iterator<Item = Self> {
        let overloads =
            overload::BOTTLENECKS.map(|bottleneck| [150, 300].map(|load| Self::Overload(bottleneck, load)));
        Ordinary::ALL.map(Self::Ordinary).into_iter().chain(overloads.into_iter().flatten())
    }

    pub(super) fn measure(self, seed: u64) -> Measurements {
        match self {
            Self::Ordinary(traffic) => traffic.measure(seed),
            Self::Overload(bottleneck, load) => {
                vec![(Goal::IdealWork, overload::measure(bottleneck, f64::from(load) / 100.0, seed))]
            }
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Ordinary(traffic) => write!(f, "Ordinary: {traffic:?}"),
            Self::Overload(bottleneck, load) => write!(f, "Bottleneck: {bottleneck:?}, {load} %"),
        }
    }
}

/// Returns whether a variable changes the workloads, so that the bounds of the fixed cells do not apply.
pub(super) fn is_customized() -> bool {
    trace::is_replayed() || env::var_os("RPCNET_LOAD_LIMIT").is_some()
}

fn run(system: System, seed: u64, calls: &[Call]) -> Vec<Call> {
    // Otherwise each app would print its logs.
    let _no_logs = tracing::dispatcher::set_default(&tracing::Dispatch::none());
    in_virtual_time(seed, system.run(seed, calls))
}

/// Returns an index with these probabilities.
fn draw_index(rng: &mut fastrand::Rng, shares: &[f64]) -> usize {
    let mut rest = rng.f64();
    let is_drawn = |share: &f64| {
        rest -= share;
        rest < 0.0
    };
    shares.iter().position(is_drawn).unwrap_or(0)
}
