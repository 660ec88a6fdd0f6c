//! Assigns threads to the shards of shared data, so that they do not all compete for one lock.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

pub(crate) const COUNT: usize = 16;

static NEXT: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    static INDEX: usize = NEXT.fetch_add(1, Relaxed) % COUNT;
}

/// Returns the shard of the current thread.
#[inline]
pub(crate) fn of_thread<T>(shards: &[T; COUNT]) -> &T {
    &shards[INDEX.with(|index| *index)]
}
