//! Limits the lines that each call or connection can cause, for code that has no [`ErrorKinds`] of its own.

use std::{
    collections::BTreeMap,
    fmt::Display,
    sync::{Arc, Weak},
    time::{Duration, Instant},
};

use parking_lot::Mutex;

use super::{MethodId, error_kinds::ErrorKinds, error_text::shorten, lasting::Due, task, wording::Wording};

/// The time in which two parts of a process report the same finding.
const DUPLICATE_INTERVAL: Duration = Duration::from_secs(10);

/// The recent lines of a process. Subjects are hashes.
struct Lines {
    repeated: BTreeMap<&'static str, ErrorKinds<MethodId>>,
    /// See [`is_duplicate`].
    findings: BTreeMap<(&'static str, MethodId), Instant>,
}

impl Lines {
    const fn new() -> Self {
        Self { repeated: BTreeMap::new(), findings: BTreeMap::new() }
    }
}

static OF_PROCESS: Mutex<Lines> = Mutex::new(Lines::new());

/// Each app of a test cluster stands for a process, and has the clock of its test.
static OF_TEST_APPS: Mutex<Vec<(Weak<str>, Lines)>> = Mutex::new(Vec::new());

/// Returns `Some` if this process may log `event` about `subject`, and assumes that it then does. The number is that of the
/// suppressed lines since the last one.
pub fn warning_due(event: &'static str, subject: &str) -> Option<u64> {
    error_due(event, subject, "").map(|due| due.suppressed)
}

/// Like [`warning_due`], for a line with an error. Another error is logged at once.
pub fn error_due(event: &'static str, subject: &str, error: impl Display) -> Option<Due> {
    let text = shorten(error);
    // Without an error, the subject is the cause that a full table compares.
    let wording = Wording::of(if text.is_empty() { subject } else { &text });
    let subject = MethodId::from_name(subject);

    with_lines(|lines, now| lines.repeated.entry(event).or_default().add(now, subject, wording, ""))
}

/// Returns whether another part of this process has just logged this finding. If not, it assumes that the caller does. It does not back
/// off, so the caller must limit its own lines, and no peer may select `subject`.
#[cfg_attr(not(any(test, feature = "tls")), expect(dead_code, reason = "only TLS has such findings"))]
pub(crate) fn is_duplicate(event: &'static str, subject: &str) -> bool {
    let finding = (event, MethodId::from_name(subject));

    with_lines(|lines, now| {
        lines.findings.retain(|_, logged_at| now - *logged_at < DUPLICATE_INTERVAL);
        let is_duplicate = lines.findings.contains_key(&finding);
        lines.findings.entry(finding).or_insert(now);
        is_duplicate
    })
}

fn with_lines<T>(update: impl FnOnce(&mut Lines, Instant) -> T) -> T {
    let Some(label) = task::label() else { return update(&mut OF_PROCESS.lock(), Instant::now()) };
    let label = Arc::downgrade(&label);

    let mut apps = OF_TEST_APPS.lock();
    apps.retain(|(label, _)| label.strong_count() > 0);
    let index = apps.iter().position(|(other, _)| other.ptr_eq(&label)).unwrap_or_else(|| {
        apps.push((label, Lines::new()));
        apps.len() - 1
    });
    update(&mut apps[index].1, tokio::time::Instant::now().into_std())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_finding_is_a_duplicate_only_for_seconds_however_often_it_returns() {
        let deployments = async {
            for _ in 0..10 {
                assert_eq!(["a", "a", "b"].map(|file| is_duplicate("test", file)), [false, true, false]);
                tokio::time::sleep(DUPLICATE_INTERVAL).await;
            }
        };
        task::with_label("web".into(), deployments).await;
    }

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
