//! The rows of one order, and the rules that they must follow.

use std::fmt;

use super::{
    sellers::Sellers,
    services::{Row, TIERS},
};

pub(super) struct OrderRows {
    number: u32,
    /// Sorted by their tiers.
    of_tiers: Vec<Row>,
    of_sellers: Vec<Row>,
}

impl OrderRows {
    /// Takes the rows of the order `number` from `rows`.
    pub(super) fn select(number: u32, rows: &[Row]) -> Self {
        let rows = rows.iter().filter(|row| row.order == number).cloned();
        let (mut of_tiers, of_sellers): (Vec<_>, Vec<_>) = rows.partition(|row| TIERS.contains(&&*row.tier));
        of_tiers.sort();
        Self { number, of_tiers, of_sellers }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.of_tiers.is_empty() && self.of_sellers.is_empty()
    }

    /// Returns whether no row is repeated, belongs to another charge, or has another price.
    pub(super) fn can_finish(&self) -> bool {
        let cents = self.of_tiers.first().map_or(0, |row| row.cents);
        let is_expected = |row: &Row| (row.charge, row.cents, row.step) == (self.number, cents, 0);

        self.of_tiers.is_sorted_by(|first, second| first.tier < second.tier)
            && self.of_tiers.iter().all(is_expected)
            && Sellers::of_order(self.number).allow(&self.of_sellers, cents)
    }

    /// Returns the row of checkout if the order has one right row per tier, and its sellers are paid.
    pub(super) fn receipt(&self) -> Option<&Row> {
        let is_complete = self.can_finish()
            && self.of_tiers.len() == TIERS.len()
            && Sellers::of_order(self.number).are_paid(&self.of_sellers);
        is_complete.then(|| &self.of_tiers[0])
    }
}

impl fmt::Display for OrderRows {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(&self.of_tiers).entries(&self.of_sellers).finish()
    }
}
