//! The time that a handler has spent in its nested calls. Admission control leaves that wait to the servers of these calls.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::Context;

/// The time with at least one open nested call. The sum of parallel calls could hide a line in the handler itself.
#[derive(Debug, Default)]
pub(crate) struct NestedTime(Mutex<Periods>);

#[derive(Debug, Default)]
struct Periods {
    ended: Duration,
    open_calls: usize,
    open_since: Option<Instant>,
}

impl NestedTime {
    #[inline]
    pub(crate) fn get(&self) -> Duration {
        self.0.lock().ended
    }
}

/// Counts a nested call as open until it is dropped.
#[derive(Debug)]
pub(crate) struct NestedCall {
    parent: Context,
}

impl NestedCall {
    /// Returns `None` outside of a handler.
    #[inline]
    pub(crate) fn start() -> Option<Self> {
        let parent = Context::current()?;
        {
            let mut periods = parent.nested_time().0.lock();
            periods.open_calls += 1;
            periods.open_since.get_or_insert_with(Instant::now);
        }
        Some(Self { parent })
    }
}

impl Drop for NestedCall {
    fn drop(&mut self) {
        let Periods { ended, open_calls, open_since } = &mut *self.parent.nested_time().0.lock();

        *open_calls -= 1;
        if let Some(since) = open_since.take_if(|_| *open_calls == 0) {
            *ended += since.elapsed();
        }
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
            let _calls: Vec<_> = (0..width).map(|_| parent.enter(NestedCall::start)).collect();
            tokio::time::sleep(second).await;
        }
        assert_eq!(parent.nested_time().get(), 2 * second);
    }
}
