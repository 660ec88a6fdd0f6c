//! Sums up the effects of an order.

use crate::orders::{
    checkout::SELLERS,
    history::{Effect, Row},
    order::{Case, Order, PRICE_UNIT},
};

/// The effects that an undo can have.
pub(super) const UNDO_EFFECTS: [Effect; 3] = [Effect::Recall, Effect::Refund, Effect::CreditNote];

const PAYMENTS: [Effect; 3] = [Effect::Charge, Effect::Hold, Effect::Capture];

/// The sum of the right effects of an order.
#[derive(Debug, PartialEq)]
pub enum Balance {
    /// It has each effect of a delivery.
    Delivered,
    /// The customer has neither paid nor kept a parcel.
    Even,
    /// Further steps could deliver or refund it.
    Partial,
}

/// Sums up the rows of an order, or returns the rule that they break. `has_undo` is true if its undo has started.
pub fn balance(order: Order, rows: &[Row], has_undo: bool) -> Result<Balance, &'static str> {
    if rows
        .iter()
        .any(|row| row.cents != rows[0].cents || !(row.cents + order.rebate()).is_multiple_of(PRICE_UNIT))
    {
        return Err("it has a wrong price");
    }
    if rows.iter().any(|row| rows.iter().any(|other| reverses(other.effect, row.effect) && other.at < row.at))
    {
        return Err("it has an effect after its refund or recall");
    }

    let mut effects = Vec::from_iter(rows.iter().map(|row| row.effect));
    effects.sort();
    if effects.windows(2).any(|pair| pair[0] == pair[1]) {
        return Err("it has an effect twice");
    }

    let delivered = effects_of_delivery(order, &effects);
    let is_expected = |effect| delivered.contains(effect) || has_undo && UNDO_EFFECTS.contains(effect);

    if effects.is_empty() || effects == [Effect::Charge, Effect::Refund] {
        Ok(Balance::Even)
    } else if !effects.iter().all(is_expected) {
        Err("its effects contradict each other")
    } else if has_undo {
        balance_after_undo(&effects)
    } else if effects.len() == delivered.len() {
        Ok(Balance::Delivered)
    } else if effects.contains(&Effect::Receipt) {
        Err("it has a receipt, and lacks an effect")
    } else {
        Ok(Balance::Partial)
    }
}

fn effects_of_delivery(order: Order, effects: &[Effect]) -> Vec<Effect> {
    let mut delivered = vec![Effect::Parcel, Effect::Receipt];
    match order.case {
        Case::Authorization if effects.contains(&Effect::Hold) => {
            delivered.extend([Effect::Hold, Effect::Capture]);
        }
        _ => delivered.push(Effect::Charge),
    }
    if order.case == Case::Parallel {
        delivered
            .extend(SELLERS.into_iter().flat_map(|seller| [Effect::Payout(seller), Effect::Booking(seller)]));
    }
    delivered
}

fn balance_after_undo(effects: &[Effect]) -> Result<Balance, &'static str> {
    let has = |effect| effects.contains(&effect);
    let is_paid = PAYMENTS.into_iter().any(has);

    if has(Effect::Receipt) {
        Err("it has a receipt, and its undo has run")
    } else if has(Effect::Refund) && !is_paid || has(Effect::Recall) && !has(Effect::Parcel) {
        Err("its undo has reversed an effect that it lacks")
    } else if is_paid == has(Effect::Refund) && has(Effect::Parcel) == has(Effect::Recall) {
        Ok(Balance::Even)
    } else {
        Ok(Balance::Partial)
    }
}

fn reverses(reversal: Effect, effect: Effect) -> bool {
    match reversal {
        Effect::Refund => PAYMENTS.contains(&effect),
        Effect::Recall => effect == Effect::Parcel,
        _ => false,
    }
}
