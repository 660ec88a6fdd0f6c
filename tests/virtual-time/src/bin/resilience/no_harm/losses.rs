//! Judges rule 18, "never worse than plain", on the sum over the seeds.
//!
//! One pair of runs differs by chance, even with the same settings: each selects other workers, and so meets other faults.

use std::collections::BTreeMap;

use crate::Metric;

/// The share of the calls that the defaults may lose in the systems whose plain run loses none.
const LOSS_SHARE_MAX: f64 = 0.001;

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

/// Returns two sums, so that the gains in overloaded systems cannot hide losses in healthy ones.
pub(super) fn sum_metrics(seeds: &[(u64, Losses)]) -> [Metric; 2] {
    let (healthy, troubled): (Vec<_>, Vec<_>) =
        seeds.iter().map(|(_, losses)| losses).partition(|losses| losses.plain == 0);
    let sum =
        |systems: &[&Losses], count: fn(&Losses) -> usize| systems.iter().copied().map(count).sum::<usize>();

    let calls = sum(&healthy, |losses| losses.calls);
    let lost = sum(&healthy, |losses| losses.defaults);
    let description =
        format!("rule 18: lost calls in the {} systems where plain loses none of {calls}", healthy.len());
    let is_met = lost as f64 <= LOSS_SHARE_MAX * calls as f64;
    let of_healthy = Metric::with_goal("lost_alone", description, lost, "at most 0.1 %", is_met);

    let plain = sum(&troubled, |losses| losses.plain);
    let lost = sum(&troubled, |losses| losses.defaults);
    let description =
        format!("rule 18: lost calls in the {} systems where plain loses {plain}", troubled.len());
    let of_troubled = Metric::with_goal("lost_too", description, lost, "no more than plain", lost <= plain);

    [of_healthy, of_troubled]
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
        assert!(passes(&[(90, 10), (20, 100)]));
        assert!(!passes(&[(91, 10), (20, 100)]));
    }

    #[test]
    fn gains_in_an_overload_do_not_hide_losses_in_healthy_systems() {
        assert!(passes(&[(2, 0), (0, 0), (0, 900)]));
        assert!(!passes(&[(3, 0), (0, 0), (0, 900)]));
    }

    #[test]
    fn reports_the_seed_that_is_furthest_behind_plain() {
        assert_eq!(worst_seed_metric(&systems(&[(500, 900), (30, 10), (5, 0)])).unwrap().value, "1");
    }
}
