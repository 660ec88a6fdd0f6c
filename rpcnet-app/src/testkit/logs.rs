//! The log of a test: warnings, each with its virtual time and the label of its app.

use std::{
    cell::{Cell, RefCell},
    fmt,
    sync::Arc,
};

use rpcnet::workspace::task;
use tokio::time::Instant;
use tracing_subscriber::{
    EnvFilter,
    filter::{LevelFilter, dynamic_filter_fn},
    fmt::{format::Writer, time::FormatTime},
    prelude::*,
};

thread_local! {
    /// The creation of this thread's cluster. All tests share the subscriber, but each has its own thread and clock.
    static CLUSTER_CREATED_AT: Cell<Option<Instant>> = const { Cell::new(None) };

    /// The labels of the killed apps. A restarted app has the same text at another address.
    static KILLED: RefCell<Vec<Arc<str>>> = const { RefCell::new(Vec::new()) };
}

/// Prints logs where the test harness captures them, unless the test has a subscriber.
pub(super) fn install(cluster_created_at: Instant) {
    CLUSTER_CREATED_AT.set(Some(cluster_created_at));
    if tracing::dispatcher::has_been_set() {
        return;
    }

    let filter = EnvFilter::builder().with_default_directive(LevelFilter::WARN.into()).from_env_lossy();
    let logs = tracing_subscriber::fmt().with_env_filter(filter).with_test_writer();
    let logs = logs.with_timer(TimeAndLabel).with_ansi(false).finish();
    let _ = logs.with(dynamic_filter_fn(|_, _| !is_killed())).try_init();
}

/// Drops the further lines of an app. A killed process could not report its aborted calls.
pub(super) fn handle_killed(label: &Arc<str>) {
    KILLED.with_borrow_mut(|killed| {
        killed.retain(|label| Arc::strong_count(label) > 1);
        killed.push(Arc::clone(label));
    });
}

fn is_killed() -> bool {
    let Some(label) = task::label() else { return false };
    KILLED.try_with(|killed| killed.borrow().iter().any(|other| Arc::ptr_eq(other, &label))).unwrap_or(false)
}

struct TimeAndLabel;

impl FormatTime for TimeAndLabel {
    fn format_time(&self, line: &mut Writer<'_>) -> fmt::Result {
        if let Some(created_at) = CLUSTER_CREATED_AT.get() {
            write!(line, "{:8.3} s ", created_at.elapsed().as_secs_f64())?;
        }
        write!(line, "{:12}", task::label().as_deref().unwrap_or("-"))
    }
}
