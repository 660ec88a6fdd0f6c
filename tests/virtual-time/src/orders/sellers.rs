//! The sellers of an order. For each one, checkout holds the same amount and then captures that hold, in steps with the seller's name.
//!
//! Only their names tell the equal calls of `hold` apart, so each capture must get the hold of its own step.

use std::collections::BTreeSet;

use super::services::Row;

/// The [`tier`](Row::tier) of the row of a hold.
pub(super) const HOLD: &str = "hold";

/// The way in which the runs of an order go through its sellers.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Sellers {
    None,
    /// Every second version of checkout has a further seller in front.
    AddedInFront,
    /// Each run has another order, as from a `HashSet`.
    Shuffled,
    /// The steps of all sellers run at once, and start in another order in each run.
    Parallel,
}

impl Sellers {
    pub(super) fn of_order(order: u32) -> Self {
        match order % 7 {
            1 => Self::AddedInFront,
            2 => Self::Shuffled,
            4 => Self::Parallel,
            _ => Self::None,
        }
    }

    /// Returns the sellers of one run. In virtual time, the generator of the thread has the seed of the shop.
    pub(super) fn draw(self, version: u32) -> Vec<u32> {
        let mut sellers = if version % 2 == 1 { self.possible() } else { self.required() }.to_vec();
        if self != Self::AddedInFront {
            fastrand::shuffle(&mut sellers);
        }
        sellers
    }

    /// Returns the sellers that each version has.
    fn required(self) -> &'static [u32] {
        if self == Self::AddedInFront { &self.possible()[1..] } else { self.possible() }
    }

    fn possible(self) -> &'static [u32] {
        if self == Self::None { &[] } else { &[0, 1, 2] }
    }

    /// Returns whether each seller has at most one hold and one capture, and each capture has taken the hold of its own step.
    pub(super) fn allow(self, rows: &[Row], cents: u32) -> bool {
        let (holds, captures): (Vec<_>, Vec<_>) = rows.iter().partition(|row| row.tier == HOLD);
        let mut open_holds = BTreeSet::from_iter(holds.iter().map(|hold| hold.step));
        let mut unpaid = BTreeSet::from_iter(self.possible().iter().copied().map(capture_tier));

        rows.iter().all(|row| row.charge == row.step && row.cents == cents)
            && holds.len() == open_holds.len()
            && holds.len() <= unpaid.len()
            && captures.iter().all(|capture| unpaid.remove(&capture.tier) && open_holds.remove(&capture.step))
    }

    pub(super) fn are_paid(self, rows: &[Row]) -> bool {
        self.required().iter().all(|seller| rows.iter().any(|row| row.tier == capture_tier(*seller)))
    }
}

/// Returns the [`tier`](Row::tier) of the row of a capture.
pub(super) fn capture_tier(seller: u32) -> String {
    format!("capture {seller}")
}
