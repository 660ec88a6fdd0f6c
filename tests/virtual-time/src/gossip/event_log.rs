//! A readable log of a run: every action of the script, view change, partition report and quorum change.

use std::time::Duration;

/// The log lines of one run. Disabled by default, because a long run with many nodes has millions of lines.
#[derive(Debug, Default)]
pub(crate) struct EventLog(Option<Vec<String>>);

impl EventLog {
    pub(crate) fn new(enabled: bool) -> Self {
        Self(enabled.then(Vec::new))
    }

    pub(crate) fn record(&mut self, at: Duration, text: impl FnOnce() -> String) {
        if let Some(lines) = &mut self.0 {
            lines.push(format!("{:9.3} {}", at.as_secs_f64(), text()));
        }
    }

    pub(crate) fn lines(&self) -> &[String] {
        self.0.as_deref().unwrap_or_default()
    }
}
