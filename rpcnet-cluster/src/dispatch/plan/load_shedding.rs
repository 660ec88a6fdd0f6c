//! Load shedding: decides whether a worker has room for another call.

/// Returns whether a worker can take another call without using more than `load_max` of its capacity.
///
/// Always true for a worker that advertises no capacity, and for an idle worker. Otherwise a worker with a small capacity
/// would never get a call under a small `load_max`.
pub(crate) fn is_below_max_load(in_flight: u32, capacity: Option<u32>, load_max: f64) -> bool {
    let has_room = |capacity| f64::from(in_flight) + 1.0 <= load_max * f64::from(capacity);
    in_flight == 0 || capacity.is_none_or(has_room)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_worker_gets_calls_up_to_load_max_and_without_a_capacity_there_is_no_limit() {
        let table = [
            (9, Some(10), 1.0, true),
            (10, Some(10), 1.0, false),
            (7, Some(10), 0.8, true),
            (8, Some(10), 0.8, false),
            (0, Some(1), 0.5, true),
            (1, Some(1), 0.5, false),
            (1, Some(1), 2.0, true),
            (1_000_000, None, 0.5, true),
            (0, None, 0.0, true),
            (0, Some(10), 0.0, true),
            (1, Some(10), 0.0, false),
            (u32::MAX, Some(u32::MAX), 1.0, false),
        ];
        for (in_flight, capacity, load_max, expected) in table {
            let below = is_below_max_load(in_flight, capacity, load_max);
            assert_eq!(below, expected, "{in_flight} of {capacity:?} under {load_max}");
        }
    }
}
