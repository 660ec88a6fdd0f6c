//! Judges rule 18, "never worse than plain", on the sum over the seeds.
//!
//! One pair of runs differs by chance, even with the same settings: each selects other workers, and so meets other faults.

use std::collections::BTreeMap;

use crate::Metric;

/// The share of the calls that the defaults may lose in the systems whose plain run loses none.
const LOSS_SHARE_MAX: f64 = 0.001;
/// A system whose plain run loses more than this share of the calls has a major fault or overload.
const MINOR_LOSS_SHARE: f64 = 0.05;

/// The failed calls of one system, with the default settings and with the plain ones.
#[derive(Debug, Clone, Default)]
pub(super) struct Losses {
    pub(super) calls: usize,
    pub(super) defaults: usize,
    pub(super) plain: usize,
    /// The losses of the defaults, by their reason.
    pub(super) symptoms: BTreeMap<String, usize>,
}

impl Losses {
    /// Returns the share of the calls that the defaults lose beyond the plain run.
    fn excess(&self) -> f64 {
        (self.defaults as f64 - self.plain as f64) / self.calls.max(1) as f64
    }
}

/// Returns a sum for each size of the plain losses, so that the gains in overloaded systems cannot hide losses in the others.
pub(super) fn sum_metrics(seeds: &[(u64, Losses)]) -> [Metric; 3] {
    let [mut healthy, mut minor, mut major] = <[Losses; 3]>::default();
    for (_, losses) in seeds {
        let sum = match losses.plain {
            0 => &mut healthy,
            plain if plain as f64 <= MINOR_LOSS_SHARE * losses.calls as f64 => &mut minor,
            _ => &mut major,
        };
        sum.calls += losses.calls;
        sum.defaults += losses.defaults;
        sum.plain += losses.plain;
    }

    let metric = |key, sum: &Losses, goal, bound| {
        let description =
            format!("rule 18: lost calls in the systems where plain loses {} of {}", sum.plain, sum.calls);
        Metric::with_goal(key, description, sum.defaults, goal, sum.defaults <= bound)
    };
    [
        metric(
            "lost_when_healthy",
            &healthy,
            "at most 0.1 %",
            (LOSS_SHARE_MAX * healthy.calls as f64) as usize,
        ),
        metric("lost_in_minor_faults", &minor, "no more than plain", minor.plain),
        metric("lost_in_major_faults", &major, "no more than plain", major.plain),
    ]
}

/// Returns the seed in which the defaults lose the largest share of the calls beyond the plain run.
pub(super) fn worst_seed_metric(seeds: &[(u64, Losses)]) -> Option<Metric> {
    let (seed, losses) =
        seeds.iter().max_by(|(_, one), (_, other)| one.excess().total_cmp(&other.excess()))?;

    let Losses { calls, defaults, plain, symptoms } = losses;
    let description =
        format!("rule 18: the worst seed loses {defaults} of {calls} calls {symptoms:?}, and plain {plain}");
    Some(Metric::informational("worst_seed", description, seed))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns systems of 1000 calls, from the losses of the defaults and of the plain run.
    fn systems(losses: &[(usize, usize)]) -> Vec<(u64, Losses)> {
        let system = |&(defaults, plain)| Losses { calls: 1_000, defaults, plain, ..Losses::default() };
        (0..).zip(losses.iter().map(system)).collect()
    }

    fn passes(losses: &[(usize, usize)]) -> bool {
        sum_metrics(&systems(losses)).iter().all(|metric| metric.is_met)
    }

    #[test]
    fn one_seed_may_be_worse_than_plain_but_not_the_sum() {
        assert!(passes(&[(280, 100), (20, 200)]));
        assert!(!passes(&[(281, 100), (20, 200)]));
    }

    #[test]
    fn gains_in_an_overload_do_not_hide_losses_in_other_systems() {
        assert!(passes(&[(2, 0), (0, 0), (0, 900)]));
        assert!(!passes(&[(3, 0), (0, 0), (0, 900)]));
        assert!(!passes(&[(30, 1), (0, 900)]));
    }

    #[test]
    fn reports_the_seed_that_is_furthest_behind_plain() {
        assert_eq!(worst_seed_metric(&systems(&[(500, 900), (30, 10), (5, 0)])).unwrap().value, "1");
    }
}
