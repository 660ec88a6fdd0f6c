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
pub(super) enum Balance {
    Delivered,
    /// The customer has neither paid nor kept a parcel.
    Even,
    /// Further steps could deliver or refund it.
    Partial,
}

/// Sums up the rows of an order, or returns the rule that they break. `has_undo` is true if its undo has started.
pub(super) fn balance(order: Order, rows: &[Row], has_undo: bool) -> Result<Balance, &'static str> {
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn an_undo_reverses_each_charge_and_parcel_once_and_after_it() {
        use Effect::{Charge, CreditNote, Parcel, Recall, Receipt, Refund};
        let order = Order::new(1, Case::Plain, Duration::ZERO);
        let sum = |effects: &[Effect]| {
            let row = |(&effect, second)| Row::new(order, effect, 1000, None, Duration::from_secs(second));
            balance(order, &Vec::from_iter(effects.iter().zip(0..).map(row)), true)
        };

        assert_eq!(sum(&[Charge, Parcel, Recall, Refund, CreditNote]), Ok(Balance::Even));
        assert_eq!(sum(&[Charge]), Ok(Balance::Partial));
        assert_eq!(sum(&[Charge, Parcel, Refund]), Ok(Balance::Partial));

        let wrong_orders: [&[_]; 4] = [
            &[Refund],
            &[Refund, Charge],
            &[Charge, Refund, Refund],
            &[Charge, Parcel, Receipt, Recall, Refund],
        ];
        for effects in wrong_orders {
            assert!(sum(effects).is_err(), "{effects:?}");
        }
    }
}
