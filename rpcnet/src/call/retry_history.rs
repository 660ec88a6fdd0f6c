//! Converts the retry information in a call header to the clock of this process. Pure.

use std::time::Instant;

use crate::wire::RetryHead;

/// The client's clock can be slower than this one by a thousandth: NTP changes the rate of each by up to 500 ppm. An age
/// that is too short by a few milliseconds can hide that the record of the request has expired.
const CLOCK_DRIFT_DIVISOR: u32 = 1000;

/// Information about the earlier attempts of a call.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct RetryHistory {
    /// When the first attempt was sent, by this process's clock. Can be earlier than the actual time, but not later.
    pub(crate) first_attempt_at: Instant,
    /// Whether an earlier attempt may have reached another process.
    pub(crate) may_have_run_elsewhere: bool,
    /// Whether the first attempt is older than this process's clock can represent.
    pub(crate) is_older_than_clock: bool,
}

impl RetryHistory {
    /// Converts the header of a call that was received at `now`, on a connection that was accepted at `accepted`.
    ///
    /// Subtracting the age of the first attempt from `now` would make the attempt look younger by the time that the
    /// call was in transit. So the time is measured from the start of the connection: the client counts from when it
    /// saw the connection open, which is after `accepted`, and the result is never too late. If the two clocks drift
    /// apart on a long connection, `now` can be the better reference. The earlier of both results is used.
    pub(crate) fn from_header(head: RetryHead, accepted: Instant, now: Instant) -> Self {
        let RetryHead { first_attempt_age: age, connection_age, may_have_run_elsewhere } = head;
        // Since the start of the connection, the two references below cover a slower and a faster clock.
        let age = age.saturating_add(age.saturating_sub(connection_age) / CLOCK_DRIFT_DIVISOR);
        let Some(by_arrival) = now.checked_sub(age) else {
            // An attempt before the start of the clock is older than this process.
            return Self {
                first_attempt_at: accepted,
                may_have_run_elsewhere: true,
                is_older_than_clock: true,
            };
        };
        let by_connection = match connection_age.checked_sub(age) {
            Some(after) => accepted.checked_add(after),
            None => accepted.checked_sub(age - connection_age),
        };
        let first_attempt_at = by_connection.map_or(by_arrival, |time| time.min(by_arrival));
        Self { first_attempt_at, may_have_run_elsewhere, is_older_than_clock: false }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    /// Simulates a retry that is sent 60 seconds after the client saw the connection open and is in transit for `delay`
    /// seconds. The first attempt was sent `first` seconds after the connection opened.
    fn retry_after_delay(first: i32, delay: u32) -> (RetryHistory, Instant, Instant) {
        let accepted = Instant::now() + 1000 * SECOND;
        let opened = accepted + SECOND;
        let age = if first < 0 {
            60 * SECOND + first.unsigned_abs() * SECOND
        } else {
            (60 - first as u32) * SECOND
        };
        let sent_at = opened + 60 * SECOND - age;
        let head =
            RetryHead { first_attempt_age: age, connection_age: 60 * SECOND, may_have_run_elsewhere: false };
        (RetryHistory::from_header(head, accepted, opened + (60 + delay) * SECOND), accepted, sent_at)
    }

    #[test]
    fn transit_time_does_not_make_a_retry_look_younger() {
        for first in [-100, -1, 0, 1, 30, 59] {
            for delay in [0, 1, 30] {
                let (retry, _, sent_at) = retry_after_delay(first, delay);
                assert!(
                    retry.first_attempt_at <= sent_at,
                    "first attempt at {first} s, {delay} s in transit"
                );
                assert!(
                    sent_at - retry.first_attempt_at
                        <= SECOND + first.min(0).unsigned_abs() * SECOND / CLOCK_DRIFT_DIVISOR,
                    "only the duration of the handshake and the possible drift before it are added"
                );
            }
        }
    }

    #[test]
    fn attempt_on_this_connection_is_not_older_than_the_connection() {
        let (retry, accepted, _) = retry_after_delay(0, 30);
        assert_eq!(
            retry,
            RetryHistory {
                first_attempt_at: accepted,
                may_have_run_elsewhere: false,
                is_older_than_clock: false
            }
        );
    }

    #[test]
    fn attempt_older_than_the_clock_may_have_run_elsewhere() {
        let now = Instant::now();
        let head = RetryHead {
            first_attempt_age: Duration::MAX,
            connection_age: Duration::ZERO,
            may_have_run_elsewhere: false,
        };
        assert!(RetryHistory::from_header(head, now, now).may_have_run_elsewhere);
        let head = RetryHead {
            first_attempt_age: SECOND,
            connection_age: Duration::MAX,
            may_have_run_elsewhere: false,
        };
        assert_eq!(
            RetryHistory::from_header(head, now, now).first_attempt_at,
            now - SECOND,
            "an impossible connection age does not make the attempt younger"
        );
    }

    #[test]
    fn slow_clock_of_the_client_does_not_make_a_retry_look_younger() {
        let sent_at = Instant::now() + 1000 * SECOND;
        let now = sent_at + 3600 * SECOND;
        let head = RetryHead {
            first_attempt_age: 3599 * SECOND,
            connection_age: Duration::ZERO,
            may_have_run_elsewhere: false,
        };
        assert!(RetryHistory::from_header(head, now, now).first_attempt_at <= sent_at);
    }
}
