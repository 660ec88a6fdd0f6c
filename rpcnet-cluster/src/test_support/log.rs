//! Records the log of a test that runs on one thread.

use std::cell::RefCell;
use std::fmt::{Debug, Write};
use std::sync::Once;

use tracing::field::Field;
use tracing::level_filters::LevelFilter;
use tracing::{Event, Metadata, Subscriber, span};

thread_local! {
    static LINES: RefCell<Option<Vec<String>>> = const { RefCell::new(None) };
}

/// The messages of the current thread with the level `INFO` or above.
pub(crate) struct TestLog;

impl TestLog {
    /// Starts an empty log.
    pub(crate) fn start() -> Self {
        // A subscriber per thread would miss messages: `tracing` caches for the whole process whether a message is enabled.
        static INSTALL: Once = Once::new();
        INSTALL.call_once(|| tracing::subscriber::set_global_default(Self).expect("the only subscriber"));

        LINES.set(Some(Vec::new()));
        Self
    }

    /// Returns the number of messages that contain all `parts`.
    pub(crate) fn count(&self, parts: &[&str]) -> usize {
        let matches = |line: &&String| parts.iter().all(|part| line.contains(part));
        LINES.with_borrow(|lines| lines.iter().flatten().filter(matches).count())
    }

    #[track_caller]
    pub(crate) fn assert_contains(&self, parts: &[&str]) {
        assert!(self.count(parts) > 0, "no message with {parts:?} in {:#?}", LINES.take());
    }
}

impl Subscriber for TestLog {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        !metadata.is_span()
    }

    fn max_level_hint(&self) -> Option<LevelFilter> {
        Some(LevelFilter::INFO)
    }

    fn event(&self, event: &Event<'_>) {
        LINES.with_borrow_mut(|lines| {
            let Some(lines) = lines else { return };

            let mut line = event.metadata().level().to_string();
            event.record(&mut |field: &Field, value: &dyn Debug| {
                let _ = write!(line, " {field}={value:?}");
            });
            lines.push(line);
        });
    }

    fn new_span(&self, _: &span::Attributes<'_>) -> span::Id {
        span::Id::from_u64(1)
    }

    fn record(&self, _: &span::Id, _: &span::Record<'_>) {}

    fn record_follows_from(&self, _: &span::Id, _: &span::Id) {}

    fn enter(&self, _: &span::Id) {}

    fn exit(&self, _: &span::Id) {}
}
