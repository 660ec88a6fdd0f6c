//! Hides the logs of a dependency with a temporary `tracing` subscriber, and tells that one apart from the program's own.

use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use tracing::{
    dispatcher::{get_default, has_been_set},
    subscriber::{NoSubscriber, with_default},
};

/// Whether [`without_logs`] has set the first subscriber of the process. `has_been_set` stays true after that.
static IS_FIRST_TEMPORARY: AtomicBool = AtomicBool::new(false);

/// Discards the events that `run` logs on this thread.
pub fn without_logs<T>(run: impl FnOnce() -> T) -> T {
    IS_FIRST_TEMPORARY.fetch_or(!has_been_set(), Relaxed);
    with_default(NoSubscriber::new(), run)
}

/// Returns whether the program has set a subscriber.
pub fn has_subscriber() -> bool {
    if IS_FIRST_TEMPORARY.load(Relaxed) {
        return get_default(|current| !current.is::<NoSubscriber>());
    }
    has_been_set()
}
