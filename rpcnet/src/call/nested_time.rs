//! The time that a handler has spent in its nested calls. Admission control leaves that wait to the servers of these calls.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Context;
use crate::descriptor::MethodLayout;

/// The time with at least one open nested call. The sum of parallel calls could hide a line in the handler itself.
#[derive(Debug, Default)]
pub(crate) struct NestedTime(Mutex<Times>);

#[derive(Debug, Default)]
struct Times {
    total: Periods,
    /// Explains a timeout in the log.
    by_method: Vec<(&'static MethodLayout, Periods)>,
}

#[derive(Debug, Default)]
struct Periods {
    ended: Duration,
    open_calls: usize,
    open_since: Option<Instant>,
}

impl NestedTime {
    #[inline]
    pub(crate) fn get(&self) -> Duration {
        self.0.lock().total.ended
    }

    /// Returns the method whose calls have taken longest, including the open ones, and their time.
    pub(crate) fn slowest(&self) -> Option<(&'static str, Duration)> {
        let time =
            |periods: &Periods| periods.ended + periods.open_since.map_or(Duration::ZERO, |at| at.elapsed());

        let times = self.0.lock();
        times
            .by_method
            .iter()
            .map(|(method, periods)| (method.descriptor.path, time(periods)))
            .max_by_key(|(_, time)| *time)
    }

    fn update(&self, method: Option<&'static MethodLayout>, change: fn(&mut Periods, Instant)) {
        let now = Instant::now();
        let Times { total, by_method } = &mut *self.0.lock();
        change(total, now);

        let Some(method) = method else { return };
        let index =
            by_method.iter().position(|(known, _)| std::ptr::eq(*known, method)).unwrap_or_else(|| {
                by_method.push((method, Periods::default()));
                by_method.len() - 1
            });
        change(&mut by_method[index].1, now);
    }
}

impl Periods {
    fn open(&mut self, now: Instant) {
        self.open_calls += 1;
        self.open_since.get_or_insert(now);
    }

    fn close(&mut self, now: Instant) {
        self.open_calls -= 1;
        if let Some(since) = self.open_since.take_if(|_| self.open_calls == 0) {
            self.ended += now - since;
        }
    }
}

/// Counts a nested call as open until it is dropped.
#[derive(Debug)]
pub(crate) struct NestedCall {
    parent: Context,
    method: Option<&'static MethodLayout>,
}

impl NestedCall {
    /// Returns `None` outside of a handler.
    #[inline]
    pub(crate) fn start(method: Option<&'static MethodLayout>) -> Option<Self> {
        let parent = Context::current()?;
        parent.nested_time().update(method, Periods::open);
        Some(Self { parent, method })
    }
}

impl Drop for NestedCall {
    fn drop(&mut self) {
        self.parent.nested_time().update(self.method, Periods::close);
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use super::*;
    use crate::wire::CallHead;

    #[tokio::test(start_paused = true)]
    async fn parallel_calls_count_once_and_the_time_between_calls_does_not_count() {
        let second = Duration::from_secs(1);
        let parent = Context::new(CallHead::plain("Orders/list"), None, &Arc::default());

        for width in [20, 0, 1] {
            let _calls: Vec<_> = (0..width).map(|_| parent.enter(|| NestedCall::start(None))).collect();
            tokio::time::sleep(second).await;
        }
        assert_eq!(parent.nested_time().get(), 2 * second);
    }
}
