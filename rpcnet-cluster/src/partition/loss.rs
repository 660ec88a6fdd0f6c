//! Classifies the loss of members: single crashes, a mass crash, or a network partition.

use std::time::Instant;

use super::baseline::{BURST_WINDOW, Baseline, LostMember};

/// The classification of the missing baseline members.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Loss {
    #[default]
    None,
    /// Fewer silent members than the threshold, and less than half of the baseline.
    BelowThreshold,
    /// Many members that stopped responding one after another.
    Gradual,
    /// Many members, and for more than half of them there is evidence that the process has ended.
    MassCrash,
    /// Many members that stopped responding at the same time.
    NetworkPartition,
}

/// Classifies the missing members of the baseline. `threshold` is a share of the baseline.
pub(crate) fn classify_loss(baseline: &Baseline, threshold: f64) -> Loss {
    let (lost, total) = (baseline.lost.len(), baseline.member_count());
    if lost == 0 {
        return Loss::None;
    }
    if !is_large(lost, total, threshold) {
        return Loss::BelowThreshold;
    }
    let crashed = baseline.lost.values().filter(|member| member.crashed).count();
    if crashed * 2 > lost {
        return Loss::MassCrash;
    }
    // An ended process does not indicate a partition. The loss of the majority is always reported.
    if lost * 2 < total && !is_large(lost - crashed, total, threshold) {
        return Loss::BelowThreshold;
    }
    if is_burst(baseline.lost.values()) { Loss::NetworkPartition } else { Loss::Gradual }
}

/// Returns whether at least two members and the threshold's share are lost, or the remaining members are not a majority.
fn is_large(lost: usize, total: usize, threshold: f64) -> bool {
    let share = (threshold * total as f64).ceil() as usize;
    lost >= share.max(2) || (total - lost) * 2 <= total
}

/// Returns whether at least 80 % of the members stopped responding within [`BURST_WINDOW`].
fn is_burst<'a>(lost: impl Iterator<Item = &'a LostMember>) -> bool {
    let mut silent_since: Vec<Instant> = lost.map(|member| member.silent_since).collect();
    silent_since.sort_unstable();
    let needed = (silent_since.len() * 4).div_ceil(5).max(1);
    silent_since
        .windows(needed)
        .any(|window| window[needed - 1].saturating_duration_since(window[0]) <= BURST_WINDOW)
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_loss_is_large_from_two_members_and_a_tenth_or_from_half_of_the_baseline() {
        let table = [
            // (lost, total, is large)
            (1, 10, false),
            (2, 10, true),
            (1, 3, false),
            (1, 2, true),
            (2, 3, true),
            (9, 100, false),
            (10, 100, true),
            (2, 5, true),
        ];
        for (lost, total, expected) in table {
            assert_eq!(is_large(lost, total, 0.1), expected, "{lost} of {total}");
        }
    }

    #[test]
    fn a_burst_allows_for_a_fifth_of_the_members_outside_of_the_window() {
        let start = Instant::now();
        let lost_after = |secs: u64| LostMember {
            is_leaving: false,
            silent_since: start + Duration::from_secs(secs),
            failed_at: start,
            crashed: false,
            counts_for_quorum: true,
            addr: std::net::SocketAddr::from(([10, 0, 0, 1], 1)),
        };
        let is_burst_at =
            |secs: &[u64]| is_burst(secs.iter().map(|&secs| lost_after(secs)).collect::<Vec<_>>().iter());
        assert!(is_burst_at(&[0, 1, 2, 5, 60]));
        assert!(!is_burst_at(&[0, 1, 2, 59, 60]));
        assert!(!is_burst_at(&[0, 2, 4, 6, 8, 10]));
        assert!(is_burst_at(&[7]));
    }
}
