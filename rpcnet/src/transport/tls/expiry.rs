//! Decides when a certificate is overdue for renewal, for the log, the alert and `rpcnet why`. Also writes the lines of the log.

use std::time::{Duration, Instant, SystemTime};

use super::error::format_duration;
use crate::{
    base::{lasting::LastingFault, log_limit::is_duplicate},
    transport::Identity,
};

/// A renewal is overdue in the last fifth of the lifetime. cert-manager renews when a third is left, and SPIRE at half.
const LIFETIME_PER_WARNING_TIME: u32 = 5;

/// A week leaves time to renew a certificate by hand. One for ten years would otherwise warn for two of them.
const WARNING_TIME_MAX: Duration = Duration::from_secs(7 * 86_400);

/// The end of the validity of one or more certificates. For the other crates of RpcNet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Expiry {
    /// The end itself.
    pub expires_at: SystemTime,
    /// The time from which the renewal is overdue.
    pub renew_by: SystemTime,
}

impl Expiry {
    pub(super) fn new(since: SystemTime, until: SystemTime) -> Self {
        let lifetime = until.duration_since(since).unwrap_or_default();
        Self {
            expires_at: until,
            renew_by: until - (lifetime / LIFETIME_PER_WARNING_TIME).min(WARNING_TIME_MAX),
        }
    }

    /// Combines the times of two certificates.
    #[must_use]
    pub fn earliest(self, other: Self) -> Self {
        Self {
            expires_at: self.expires_at.min(other.expires_at),
            renew_by: self.renew_by.min(other.renew_by),
        }
    }
}

/// The process stays ready with an expired certificate: all workers can share one, and their open connections still work.
#[derive(Default)]
pub(super) struct ExpiryLog {
    overdue: LastingFault,
    expired: LastingFault,
}

impl ExpiryLog {
    pub(super) fn update(
        &mut self,
        now: Instant,
        date: SystemTime,
        expiry: Expiry,
        identity: Option<&Identity>,
    ) {
        if date < expiry.renew_by {
            *self = Self::default();
            return;
        }

        let identity = identity.map_or("none", Identity::as_str);
        let fix = "replace the files of the certificate; the process reloads them without a restart";
        // The RPC port and the HTTP port each load the certificate.
        let is_due = |fault: &mut LastingFault, event| {
            fault.handle_failure(now).is_some() && !is_duplicate(event, identity)
        };

        match expiry.expires_at.duration_since(date) {
            Ok(left) if is_due(&mut self.overdue, "expiring certificate") => {
                tracing::warn!(
                    identity,
                    fix,
                    "this process has a certificate that expires in {}",
                    format_duration(left)
                );
            }
            Err(_) if is_due(&mut self.expired, "expired certificate") => {
                tracing::error!(
                    identity,
                    fix,
                    "this process has an expired certificate, so its new connections fail"
                );
            }
            _ => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renewal_is_overdue_in_the_last_fifth_but_for_at_most_a_week() {
        let at = |hours: u64| SystemTime::UNIX_EPOCH + Duration::from_secs(hours * 3_600);

        for (lifetime, overdue) in [(0, 0), (5, 1), (25, 5), (30 * 24, 6 * 24), (3_650 * 24, 7 * 24)] {
            assert_eq!(Expiry::new(at(0), at(lifetime)).renew_by, at(lifetime - overdue));
        }
    }
}
