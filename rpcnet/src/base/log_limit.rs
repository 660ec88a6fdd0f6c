//! Limits the lines that each call or connection can cause, for code that has no [`ErrorKinds`] of its own.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, Weak},
};

use parking_lot::Mutex;

use super::{MethodId, error_kinds::ErrorKinds, error_text::shorten, lasting::Due, task};

/// The lines of each event, by the hash of their subject.
type Events = BTreeMap<&'static str, ErrorKinds<MethodId>>;

static OF_PROCESS: Mutex<Events> = Mutex::new(BTreeMap::new());

/// Each app of a test cluster stands for a process, and has the clock of its test.
static OF_TEST_APPS: Mutex<Vec<(Weak<str>, Events)>> = Mutex::new(Vec::new());

/// Returns `Some` if this process may log `event` about `subject`, and assumes that it then does. The number is that of the
/// suppressed lines since the last one.
pub fn warning_due(event: &'static str, subject: &str) -> Option<u64> {
    error_due(event, subject, "").map(|due| due.suppressed)
}

/// Like [`warning_due`], for a line with an error. Another error is logged at once.
pub fn error_due(event: &'static str, subject: &str, error: impl Display) -> Option<Due> {
    let (subject, text) = (MethodId::from_name(subject), shorten(error));
    let add = |events: &mut Events, now| events.entry(event).or_default().add(now, subject, &text, "");

    let Some(label) = task::label() else { return add(&mut OF_PROCESS.lock(), std::time::Instant::now()) };
    let label = Arc::downgrade(&label);

    let mut apps = OF_TEST_APPS.lock();
    apps.retain(|(label, _)| label.strong_count() > 0);
    let index = apps.iter().position(|(other, _)| other.ptr_eq(&label)).unwrap_or_else(|| {
        apps.push((label, Events::new()));
        apps.len() - 1
    });
    add(&mut apps[index].1, tokio::time::Instant::now().into_std())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_app_counts_its_own_lines_per_subject_and_error() {
        let app = async || {
            let due = |subject, error| error_due("test", subject, error).map(|due| due.suppressed);
            let lines = [due("a", "timeout"), due("a", "timeout"), due("b", "timeout"), due("a", "deadlock")];
            assert_eq!(lines, [Some(0), None, Some(0), Some(0)]);

            tokio::time::sleep(Duration::from_secs(3_600)).await;
            assert_eq!([due("b", "timeout"), due("a", "timeout")], [Some(0), Some(1)]);
        };
        tokio::join!(task::with_label("web".into(), app()), task::with_label("web".into(), app()));
    }
}
