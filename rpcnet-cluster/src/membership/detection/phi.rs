//! φ(y) = −log10(½·erfc(y/√2)), the suspicion level of the phi accrual failure detector (Hayashibara et al., SRDS
//! 2004).
//!
//! `y` is the distance from the mean in standard deviations. The tail probability is computed with `erfc`: computed as
//! `1 − cdf`, it is zero and φ infinite from y = 8.3 on. From y = 30 on, where even `erfc` approaches the smallest
//! `f64`, an asymptotic formula is used. φ has no upper bound, so that every threshold can be reached.

use std::f64::consts::{LOG10_E, PI, SQRT_2};

/// The `y` from which the asymptotic formula is used. Its relative error there is below 10⁻⁵.
const ASYMPTOTIC_FROM: f64 = 30.0;

/// Returns the suspicion level at `y` standard deviations after the mean: 0.301 at the mean, 8 at y = 5.612.
pub(super) fn phi(y: f64) -> f64 {
    if y < ASYMPTOTIC_FROM {
        // For y ≪ 0 the probability is 1 and the expression −0. Adding 0 makes it +0.
        -(0.5 * libm::erfc(y / SQRT_2)).log10() + 0.0
    } else {
        y * y / 2.0 * LOG10_E + (y * (2.0 * PI).sqrt()).log10()
    }
}

/// Returns the `y` at which φ reaches `threshold`. Bisection works because φ is strictly increasing where it is
/// positive.
pub(super) fn inverse_phi(threshold: f64) -> f64 {
    let (mut low, mut high) = (-8.0, 64.0);
    for _ in 0..80 {
        let middle = (low + high) / 2.0;
        if phi(middle) < threshold { low = middle } else { high = middle }
    }
    high
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn matches_tabulated_values() {
        assert!((inverse_phi(8.0) - 5.612).abs() < 0.001, "{}", inverse_phi(8.0));
        assert!((phi(0.0) - std::f64::consts::LOG10_2).abs() < 1e-5);
        assert!((phi(3.0) - 2.8697).abs() < 1e-3, "{}", phi(3.0));
    }

    #[test]
    fn phi_is_unbounded_and_continuous() {
        let mut previous = phi(-10.0);
        for step in -99..20_000 {
            let current = phi(f64::from(step) / 10.0);
            assert!(current.is_finite() && current >= previous, "at {step}: {previous} then {current}");
            previous = current;
        }
        assert!(previous > 800_000.0);
        let (before, after) = (phi(ASYMPTOTIC_FROM - 1e-9), phi(ASYMPTOTIC_FROM));
        assert!((after - before).abs() < 0.001, "{before} then {after}");
    }

    #[test]
    fn phi_is_zero_long_before_the_mean() {
        assert!(phi(-15.0) < 1e-12);
        assert!(phi(-15.0).is_sign_positive());
    }
}
