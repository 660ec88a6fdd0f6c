//! The state of one method in the scheduler.

use std::time::{Duration, Instant};

use super::{
    Gate, RECENT_CALLS, Run,
    common::{CommonLimit, Member},
    control::Change,
    curve::EndedCall,
    limit::{Congestion, Limit},
    queue::Queue,
    times::Times,
};

#[derive(Debug)]
pub(super) struct Method {
    pub(super) gate: Gate,
    pub(super) limit: Limit,
    /// `Some` while the common limit of several methods applies too.
    pub(super) member: Option<Member>,
    /// The common limits that it has left, because its calls wait for something else.
    pub(super) has_left: [bool; CommonLimit::COUNT_MAX],
    pub(super) queue: Queue,
    pub(super) counts: Counts,
    /// The slots that its handlers and response streams hold.
    pub(super) held_slots: usize,
    /// The running handlers whose callers have given up.
    pub(super) abandoned: usize,
    /// The handlers that have ended. Recorded responses do not count, because they would raise the measured throughput.
    pub(super) ended: usize,
    /// The time for which recent calls have kept others waiting. With slots, this includes their streams.
    pub(super) recent: Times,
    /// When a waiting call last started.
    pub(super) served_at: Option<Instant>,
}

/// The numbers of one method.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) running: usize,
    pub(crate) shed: u64,
    /// The calls that have started after a wait, and the sum of their waits.
    pub(crate) waits: u64,
    pub(crate) wait_time: Duration,
}

impl Method {
    pub(super) fn new(gate: Gate) -> Self {
        Self {
            gate,
            limit: Limit::new(),
            member: None,
            has_left: Default::default(),
            queue: Queue::default(),
            counts: Counts::default(),
            held_slots: 0,
            abandoned: 0,
            ended: 0,
            recent: Times::default(),
            served_at: None,
        }
    }

    /// Records the duration of a handler without slots. Returns whether a cut of the limit is being tested.
    #[inline]
    pub(super) fn measure(&mut self, now: Instant, run: Run, has_timed_out: bool) -> bool {
        let seconds = now.saturating_duration_since(run.started_at).as_secs_f64();
        self.recent.add(seconds, RECENT_CALLS);
        if self.gate != Gate::Automatic {
            return false;
        }

        let Run { concurrency, started_at, ended_before, .. } = run;
        let ended_meanwhile = self.ended.wrapping_sub(ended_before);
        let call = EndedCall { concurrency, seconds, has_timed_out, started_at, ended_meanwhile };

        let change = self.limit.handle_ended(now, call, self.counts.running);
        if change != Change::None {
            self.accept_slowdown(now, change, 0);
        }
        self.limit.is_testing()
    }

    /// Takes the current durations as usual. `demand` is the number of calls that ran before the common limit.
    #[cold]
    pub(super) fn accept_slowdown(&mut self, now: Instant, change: Change, demand: usize) {
        let shed_timeout = self.queue.shed_timeout().filter(|_| change == Change::Slower);
        self.limit.accept_slowdown(now, change, self.recent, (self.counts.running, demand), shed_timeout);

        if self.queue.len() > 0 {
            self.limit.handle_held(now, self.queue.time_left(now));
        }
    }

    /// Returns its state under this common limit.
    pub(super) fn member_of(&self, group: usize) -> Option<Member> {
        self.member.filter(|member| member.group == group)
    }

    /// Returns its measurements if it needs a common limit, and can join this one.
    pub(super) fn congestion(&self, now: Instant, group: usize) -> Option<Congestion> {
        let can_join = self.member.is_none() && !self.has_left[group];
        can_join.then(|| self.limit.congestion(now, self.recent, self.counts.running))?
    }

    /// Returns the expected duration of a call that starts after a wait.
    pub(super) fn call_time(&self) -> Duration {
        Duration::from_secs_f64(self.recent.mean.min(self.limit.seconds_max()))
    }

    pub(super) fn limit_timeout(&self) -> Option<Instant> {
        let is_reached = self.counts.running >= self.limit.value();
        is_reached.then(|| self.limit.next_timeout(self.recent))?
    }
}
