//! The retry budget: limits the retries of all calls of a method together, so that retries do not amplify an overload.

use std::time::Instant;

use crate::base::SlidingWindow;

/// A retry budget. Each call deposits a part of a retry, each retry withdraws one, and deposits expire after 10 s.
///
/// Retries multiply the load exactly when there is too little capacity, and a system can stay overloaded by its own retries
/// after the cause is gone (Bronson et al., "Metastable Failures in Distributed Systems", HotOS 2021). By default, the
/// budget limits retries to 20 % of the calls. A reserve allows clients with few calls to retry as well.
///
/// The design and the default values are those of Finagle's `RetryBudget`.
#[derive(Debug)]
pub(crate) struct Budget {
    /// The balance of each of the last 10 s, in thousandths of a retry: deposits minus withdrawals.
    balances: SlidingWindow<i64, { Budget::SECONDS }, 1>,
    /// The deposit per call.
    deposit: i64,
    /// The balance that is available without deposits.
    reserve: i64,
}

impl Budget {
    /// The lifetime of a deposit in seconds. It is short, so that unused retries do not accumulate.
    const SECONDS: usize = 10;
    /// The cost of a retry.
    const RETRY_COST: i64 = 1_000;

    /// Creates a budget that allows `ratio` retries per call and, in addition, `retries_per_second_min` retries per second.
    pub(crate) fn new(now: Instant, ratio: f64, retries_per_second_min: u32) -> Self {
        let deposit = (ratio * Self::RETRY_COST as f64) as i64;
        let reserve = i64::from(retries_per_second_min) * Self::SECONDS as i64 * Self::RETRY_COST;
        Self { balances: SlidingWindow::new(now), deposit, reserve }
    }

    /// Records a new call.
    pub(crate) fn deposit(&mut self, now: Instant) {
        *self.balances.current(now) += self.deposit;
    }

    /// Withdraws one retry. Returns `false`, and withdraws nothing, if the balance is too low.
    pub(crate) fn withdraw(&mut self, now: Instant) -> bool {
        let balance: i64 = self.balances.slots(now).iter().sum();

        let is_allowed = balance + self.reserve >= Self::RETRY_COST;
        if is_allowed {
            *self.balances.current(now) -= Self::RETRY_COST;
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use proptest::prelude::*;

    use super::*;

    /// The number of retries that the reserve allows within the lifetime of a deposit.
    const RESERVED_RETRIES: usize = 3 * Budget::SECONDS;

    fn budget(now: Instant) -> Budget {
        Budget::new(now, 0.2, 3)
    }

    #[test]
    fn one_retry_per_five_calls_is_allowed_in_addition_to_the_reserve() {
        let now = Instant::now();
        let mut budget = budget(now);
        (0..1_000).for_each(|_| budget.deposit(now));
        let allowed = (0..1_000).filter(|_| budget.withdraw(now)).count();
        assert_eq!(allowed, 200 + RESERVED_RETRIES);
    }

    #[test]
    fn deposits_and_withdrawals_expire_after_ten_seconds() {
        let start = Instant::now();
        let mut budget = budget(start);
        (0..1_000).for_each(|_| budget.deposit(start));
        let just_before = start + Duration::from_millis(9_999);
        assert!((0..RESERVED_RETRIES + 1).all(|_| budget.withdraw(just_before)));
        let later = start + Duration::from_secs(10);
        assert!(!budget.withdraw(later), "the deposits have expired, the recent withdrawals have not");
        let much_later = later + Duration::from_secs(1_000_000);
        assert_eq!((0..100).filter(|_| budget.withdraw(much_later)).count(), RESERVED_RETRIES);
    }

    proptest! {
        #[test]
        fn retries_never_exceed_the_ratio_and_the_reserve(
            steps in prop::collection::vec((0_u64..1_500, any::<bool>()), 1..400),
        ) {
            let start = Instant::now();
            let (mut budget, mut now) = (budget(start), start);
            let (mut calls, mut retries) = (Vec::new(), Vec::new());
            for (millis, call) in steps {
                now += Duration::from_millis(millis);
                if call {
                    budget.deposit(now);
                    calls.push(now);
                } else if budget.withdraw(now) {
                    retries.push(now);
                    let count_within = |times: &[Instant], seconds| {
                        times.iter().filter(|time| now - **time < Duration::from_secs(seconds)).count()
                    };
                    // The window has whole seconds, so it covers between nine and ten seconds.
                    prop_assert!(count_within(&retries, 9) <= count_within(&calls, 10) / 5 + RESERVED_RETRIES);
                }
            }
        }
    }
}
