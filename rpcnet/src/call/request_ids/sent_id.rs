//! The attempts of one request id.

use std::time::Instant;

use super::table::{IdState, Retention};

/// The earlier attempts of a keyed call. Sent with a retry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PriorAttempt {
    /// When the first attempt was sent. Can be earlier than the actual time, but not later.
    pub first_sent_at: Instant,
    /// Whether an attempt may have reached another process than the target of this attempt, which then cannot know whether the
    /// call ran.
    pub sent_to_other_target: bool,
}

impl PriorAttempt {
    /// Combines what two clients know about the earlier attempts of a call.
    pub(crate) fn merge(a: Option<Self>, b: Option<Self>) -> Option<Self> {
        let (Some(a), Some(b)) = (a, b) else { return a.or(b) };
        Some(Self {
            first_sent_at: a.first_sent_at.min(b.first_sent_at),
            sent_to_other_target: a.sent_to_other_target || b.sent_to_other_target,
        })
    }
}

/// The place of one attempt among those of its request id.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum SentAttempt {
    First,
    AtFirstTarget,
    AtOtherTarget,
}

/// The attempts at targets of the type `T`. [`RequestIdTracker`](crate::RequestIdTracker) describes the methods.
#[derive(Debug)]
pub(super) struct SentId<T>(Option<Attempts<T>>);

#[derive(Debug)]
struct Attempts<T> {
    first_sent_at: Instant,
    /// The target of the first attempt that this client made.
    first_target: T,
    /// The number of attempts at other targets, except those that were [withdrawn](SentId::withdraw).
    at_other_targets: u32,
    /// Whether another client has made an attempt, whose target is not known.
    has_foreign_attempt: bool,
    /// Whether more than one attempt was made.
    retried: bool,
    /// The number of attempts that are running or may have run.
    possible_runs: u32,
    /// Whether a call has returned the result of the method.
    has_response: bool,
}

impl<T: Copy + PartialEq> SentId<T> {
    pub(super) fn record_attempt(
        &mut self,
        now: Instant,
        target: T,
        first_sent_at: Option<Instant>,
    ) -> Option<PriorAttempt> {
        // An attempt that is older than the first one here was made by another client.
        let is_foreign = |time: &Instant| self.0.as_ref().is_none_or(|own| *time < own.first_sent_at);
        self.record_attempt_after(now, target, first_sent_at.filter(is_foreign))
    }

    /// Records an attempt. `foreign_at` is the time of an earlier attempt whose target is not known.
    pub(super) fn record_attempt_after(
        &mut self,
        now: Instant,
        target: T,
        foreign_at: Option<Instant>,
    ) -> Option<PriorAttempt> {
        let is_retry = self.0.is_some();
        let attempts = self.0.get_or_insert(Attempts {
            first_sent_at: foreign_at.unwrap_or(now),
            first_target: target,
            at_other_targets: 0,
            has_foreign_attempt: false,
            retried: false,
            possible_runs: 0,
            has_response: false,
        });

        attempts.retried = is_retry;
        attempts.possible_runs = attempts.possible_runs.saturating_add(1 + u32::from(foreign_at.is_some()));
        attempts.at_other_targets =
            attempts.at_other_targets.saturating_add((attempts.first_target != target).into());
        attempts.has_foreign_attempt |= foreign_at.is_some();
        attempts.first_sent_at = foreign_at.into_iter().fold(attempts.first_sent_at, Instant::min);

        let first_sent_at = attempts.first_sent_at;
        let sent_to_other_target = attempts.at_other_targets > 0 || attempts.has_foreign_attempt;
        (is_retry || foreign_at.is_some()).then_some(PriorAttempt { first_sent_at, sent_to_other_target })
    }

    /// Like [`record_attempt`](Self::record_attempt), and also returns the value that can [`withdraw`](Self::withdraw) it.
    pub(super) fn record_sent(&mut self, now: Instant, target: T) -> (Option<PriorAttempt>, SentAttempt) {
        let attempt = match self.first_target() {
            None => SentAttempt::First,
            Some(first) if first == target => SentAttempt::AtFirstTarget,
            Some(_) => SentAttempt::AtOtherTarget,
        };
        (self.record_attempt(now, target, None), attempt)
    }

    /// Records that an attempt has certainly not run. If a worker of another service has rejected a retry, the first target must still
    /// accept the next one.
    pub(super) fn withdraw(&mut self, attempt: SentAttempt) {
        if let (Some(attempts), SentAttempt::AtOtherTarget) = (&mut self.0, attempt) {
            attempts.at_other_targets = attempts.at_other_targets.saturating_sub(1);
        }
        self.record_rejection(attempt == SentAttempt::First);
    }

    pub(super) fn first_target(&self) -> Option<T> {
        self.0.as_ref().map(|attempts| attempts.first_target)
    }
}

impl<T> SentId<T> {
    /// `is_first` is true if the rejected attempt had no earlier ones.
    pub(super) fn record_rejection(&mut self, is_first: bool) {
        if let Some(attempts) = &mut self.0 {
            attempts.possible_runs = attempts.possible_runs.saturating_sub(1);
        }
        if is_first {
            self.forget();
        }
    }

    pub(super) fn forget(&mut self) {
        self.0.take_if(|attempts| !attempts.retried);
    }

    pub(super) fn record_response(&mut self) {
        self.0.iter_mut().for_each(|attempts| attempts.has_response = true);
    }

    pub(super) fn has_response(&self) -> Option<bool> {
        self.0.as_ref().filter(|attempts| attempts.possible_runs > 0).map(|attempts| attempts.has_response)
    }
}

impl<T> Default for SentId<T> {
    fn default() -> Self {
        Self(None)
    }
}

impl<T> IdState for SentId<T> {
    fn retention(&self) -> Retention {
        if self.0.is_some() { Retention::Recent } else { Retention::None }
    }
}
