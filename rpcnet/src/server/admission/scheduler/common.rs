//! The common limit of methods that are overloaded at the same time, as they are if they use one pool.
//!
//! Their own limits cannot find such a bottleneck: if one method runs fewer calls, the others take its share, and its cut seems
//! useless. The common limit is three times the number of calls that are *served* at once. By Little's law, that is the sum of the usual
//! times of the calls that end per second. The limit ends when this number falls: either the load is over, or the limit does harm.
//!
//! A method whose calls are delayed differently waits for something else. It leaves, and can form another common limit.

use std::time::{Duration, Instant};

use super::{
    RECENT_CALLS, Scheduler,
    control::Change,
    curve::SECONDS_MIN,
    limit::{Congestion, PAUSE_MIN},
    method::Method,
    times::Times,
};

#[derive(Debug)]
pub(super) struct CommonLimit {
    pub(super) limit: usize,
    pub(super) running: usize,
    member_count: usize,
    /// The lowest number of running calls while `round` is `None`.
    running_min: usize,
    /// The number of calls that are served at once.
    served: f64,
    /// `None` until the calls beyond the limit have ended.
    round: Option<Round>,
    /// Whether a round has shown that the limit keeps the throughput.
    is_tested: bool,
    /// The number of rounds since a call has reached the limit.
    calm_rounds: u32,
    progress_at: Instant,
    /// Whether the last round has lowered the limit by much.
    was_cut: bool,
    /// The limit per served call. It rises if the usual times have turned out too short.
    calls_per_served: f64,
}

/// A method under the common limit.
#[derive(Debug, Clone, Copy)]
pub(super) struct Member {
    /// The index of the common limit.
    pub(super) group: usize,
    /// Its lowest usual time, in seconds. The estimate of its own limit rises while other methods fill the pool.
    usual: f64,
    /// The calls that have started under the common limit.
    recent: Times,
    /// The number of calls that it ran when it joined. 0 once the limit has passed its test.
    demand: usize,
}

#[derive(Debug, Clone, Copy)]
struct Round {
    started_at: Instant,
    /// The start of the first round with these members.
    settled_at: Instant,
    /// The usual times of the calls that have ended.
    usual: Times,
    was_full: bool,
}

impl CommonLimit {
    /// The number of pools that can be overloaded at the same time, each by several methods.
    pub(super) const COUNT_MAX: usize = 4;

    /// The usual times are the lowest of many estimates, so the number of served calls is too low.
    const CALLS_PER_SERVED: f64 = 3.0;

    /// The first round is short, so that a wrong limit ends quickly.
    const FIRST_ROUND_CALLS: f64 = 32.0;
    const ROUND_CALLS: f64 = 96.0;
    /// The share of the served calls below which the limit ends. The first cut keeps at most 0.55 of the running calls.
    const SERVED_MIN: f64 = 0.65;
    /// The share of the served calls below which a later cut is taken back.
    const KEPT_MIN: f64 = 0.75;
    const CALM_ROUNDS_MAX: u32 = 64;

    fn new(now: Instant) -> Self {
        Self {
            limit: 0,
            running: 0,
            member_count: 0,
            running_min: usize::MAX,
            served: 0.0,
            round: None,
            is_tested: false,
            calm_rounds: 0,
            progress_at: now,
            was_cut: false,
            calls_per_served: Self::CALLS_PER_SERVED,
        }
    }

    pub(super) fn is_full(&self) -> bool {
        self.running >= self.limit
    }

    fn add(&mut self, group: usize, congestion: Congestion, running: usize) -> Member {
        let usual = congestion.usual.max(SECONDS_MIN);

        self.running += running;
        self.limit += congestion.limit;
        self.served += if self.is_tested { 0.0 } else { congestion.throughput * usual };
        self.member_count += 1;
        (self.round, self.running_min) = (None, usize::MAX);
        Member { group, usual, recent: Times::default(), demand: running }
    }

    /// The next round measures anew what the remaining members serve.
    fn remove(&mut self, running: usize) {
        self.running -= running;
        self.member_count -= 1;
        (self.served, self.is_tested) = (0.0, false);
        (self.was_cut, self.calls_per_served) = (false, Self::CALLS_PER_SERVED);
        (self.round, self.running_min) = (None, usize::MAX);
    }

    /// Records the end of a call. `started_at` is `None` if its handler has not run.
    fn handle_ended(&mut self, now: Instant, member: &mut Member, started_at: Option<Instant>) {
        let was_full = self.is_full();
        self.running -= 1;

        // Above the limit, only a falling number of running calls counts as progress. One method can hang while another one ends calls.
        if self.round.is_some() || self.running < self.running_min {
            (self.progress_at, self.running_min) = (now, self.running);
        }

        match (&mut self.round, started_at) {
            (Some(round), Some(started_at)) => {
                round.was_full |= was_full;
                round.usual.add(member.usual, f64::INFINITY);
                if started_at >= round.settled_at {
                    member.recent.add(now.saturating_duration_since(started_at).as_secs_f64(), RECENT_CALLS);
                }
            }
            (None, _) if self.running < self.limit.max(self.member_count) => {
                self.round = Some(Round::new(now, now));
            }
            _ => {}
        }
    }

    /// Sets the limit if a round is complete. Returns false if the limit is over.
    fn adjust(&mut self, now: Instant) -> bool {
        let calls = if self.is_tested { Self::ROUND_CALLS } else { Self::FIRST_ROUND_CALLS };
        let is_complete = |round: &Round| {
            let calls = (calls * round.usual.calls_per_sample()).max(2.0 * self.running as f64);
            round.usual.count >= calls && now > round.started_at
        };
        let Some(round) = self.round.filter(is_complete) else { return true };

        let served = round.usual.count * round.usual.mean / (now - round.started_at).as_secs_f64();
        if self.was_cut && round.was_full && served < Self::KEPT_MIN * self.served {
            // No call waits inside its handler now, so the throughput is proportional to the limit.
            self.calls_per_served = self.calls_per_served.max(2.0 * self.limit as f64 / served);
        } else if served < Self::SERVED_MIN * self.served {
            return false;
        }

        let before = self.limit;
        let target = ((self.calls_per_served * served).ceil() as usize).max(2);
        self.limit = if round.was_full || self.running > target {
            target.max(self.limit / 2)
        } else {
            self.limit.clamp(target, 2 * target)
        };

        self.served =
            if self.is_tested { self.served + (served - self.served).max(0.0) / 4.0 } else { served };
        self.is_tested = true;
        self.was_cut = 4 * self.limit <= 3 * before;
        self.calm_rounds = if round.was_full { 0 } else { self.calm_rounds + 1 };
        self.round = Some(Round::new(now, round.settled_at));
        self.calm_rounds < Self::CALM_ROUNDS_MAX
    }
}

impl Round {
    fn new(now: Instant, settled_at: Instant) -> Self {
        Self { started_at: now, settled_at, usual: Times::default(), was_full: false }
    }
}

impl Member {
    /// Returns the seconds for which its calls wait inside their handlers.
    fn delay(self) -> f64 {
        self.recent.mean - self.usual
    }
}

impl Scheduler {
    /// Puts the methods with slow calls under a common limit. A new one needs at least two of them.
    #[cold]
    pub(super) fn start_common_limit(&mut self, now: Instant) {
        // Methods try the existing limits first.
        let mut groups: [_; CommonLimit::COUNT_MAX] = std::array::from_fn(|group| group);
        groups.sort_by_key(|group| self.commons[*group].is_none());

        for group in groups {
            let candidates = self.methods.iter().filter_map(|method| method.congestion(now, group));
            if self.commons[group].is_none() && candidates.count() < 2 {
                return;
            }

            let common = self.commons[group].get_or_insert_with(|| CommonLimit::new(now));
            for method in &mut self.methods {
                if let Some(congestion) = method.congestion(now, group) {
                    method.member = Some(common.add(group, congestion, method.counts.running));
                }
            }
        }
    }

    /// Records the end of a call under a common limit. `started_at` is `None` if its handler has not run.
    #[cold]
    pub(super) fn handle_common_ended(&mut self, now: Instant, index: usize, started_at: Option<Instant>) {
        let Some(member) = &mut self.methods[index].member else { return };
        let group = member.group;
        let Some(common) = &mut self.commons[group] else { return };
        common.handle_ended(now, member, started_at);

        let was_tested = common.is_tested;
        let goes_on = common.adjust(now);
        if common.is_tested && !was_tested {
            let members = self.methods.iter_mut().flat_map(|method| &mut method.member);
            members.filter(|member| member.group == group).for_each(|member| member.demand = 0);
        }

        if !goes_on {
            let delays = self.methods.iter().filter_map(|method| delay_of(method, group));
            let delay_max = delays.fold(0.0, f64::max);
            for index in 0..self.methods.len() {
                if is_still_slow(&self.methods[index], group, delay_max) {
                    self.remove_member(now, index, true);
                }
            }
            self.end_common_limit(group);
        } else if self.is_unrelated(index) {
            // A limit of its own has its own test.
            let is_slower = self.methods[index].limit.found().is_none();
            self.remove_member(now, index, is_slower);
            if self.commons[group].as_ref().is_some_and(|common| common.member_count < 2) {
                self.end_common_limit(group);
            }
        }
    }

    /// Returns when a common limit ends unless a call ends before. Its handlers can wait for further calls.
    pub(super) fn common_timeout(&self, group: usize) -> Option<Instant> {
        let common = self.commons[group].as_ref().filter(|common| common.is_full())?;
        let waiting = self.waiting.iter().map(|index| &self.methods[*index]);
        let members = waiting.filter(|method| method.member_of(group).is_some());
        let longest = members.map(|method| method.recent.mean).reduce(f64::max)?;

        Some(common.progress_at + Duration::from_secs_f64(3.0 * longest).max(PAUSE_MIN))
    }

    pub(super) fn end_common_limit(&mut self, group: usize) {
        self.commons[group] = None;

        for method in &mut self.methods {
            method.member.take_if(|member| member.group == group);
            method.has_left[group] = false;
        }
    }

    /// Returns whether a method is slow for another reason than the others. One line delays all of its calls equally.
    fn is_unrelated(&self, index: usize) -> bool {
        let method = &self.methods[index];
        let Some(member) = method.member else { return false };

        let others = self.methods.iter().enumerate().filter(|(other, _)| *other != index);
        let others = others.filter_map(|(_, other)| other.member_of(member.group));
        let (calls, delays) = others.fold((0.0, 0.0), |(calls, delays), other| {
            (calls + other.recent.count, delays + other.recent.count * other.delay())
        });
        if member.recent.count < 4.0 || calls < 8.0 {
            return false;
        }

        let delay = delays / calls;
        let error = 2.0 * member.recent.mean * member.recent.spread().max(0.15) / member.recent.count.sqrt();
        (member.delay() - delay).abs() > error + 0.75 * (delay.max(0.0) + member.usual)
    }

    /// Removes a method from its common limit. With `is_slower`, its current durations become the usual ones.
    fn remove_member(&mut self, now: Instant, index: usize, is_slower: bool) {
        let method = &mut self.methods[index];
        let Some(member) = method.member.take() else { return };
        let Some(common) = &mut self.commons[member.group] else { return };

        common.remove(method.counts.running);
        method.has_left[member.group] = true;
        if is_slower {
            method.accept_slowdown(now, Change::Slower, member.demand);
        }
    }
}

/// Returns the delay of a member, also before enough of its calls have ended under the common limit.
fn delay_of(method: &Method, group: usize) -> Option<f64> {
    let member = method.member_of(group)?;
    Some(if member.recent.count >= 4.0 { member.delay() } else { method.recent.mean - member.usual })
}

/// Returns whether a member is among the slowest under the common limit. Under its own limit, its calls take twice their usual time.
fn is_still_slow(method: &Method, group: usize, delay_max: f64) -> bool {
    let normal = if method.limit.found().is_some() { 1.25 } else { 0.5 };
    let is_slow = |(member, delay): (Member, f64)| delay > (normal * member.usual).max(delay_max / 4.0);
    method.member.zip(delay_of(method, group)).is_some_and(is_slow)
}
