//! The settings without which a process does not start.

use std::fmt;

/// The settings that a process lacks for a safe start. The message lists each line to add, with its reason.
///
/// `Debug` prints the message too, so that `main` can return this error.
#[derive(Clone, PartialEq, Eq)]
pub struct MissingSettings {
    settings: Vec<MissingSetting>,
}

/// A line to add to the environment, the URL of the store or the code.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingSetting {
    /// The text to add, such as `RPCNET_CLUSTER=NAME`.
    pub line: String,
    /// The harm that the line prevents, and how to choose its value.
    pub reason: String,
}

impl MissingSetting {
    /// Creates an entry of the list.
    pub fn new(line: impl Into<String>, reason: impl Into<String>) -> Self {
        Self { line: line.into(), reason: reason.into() }
    }
}

impl MissingSettings {
    /// Returns an error unless `settings` is empty.
    #[doc(hidden)]
    pub fn check(settings: Vec<MissingSetting>) -> Result<(), Self> {
        if settings.is_empty() { Ok(()) } else { Err(Self { settings }) }
    }

    /// Returns the lines to add, such as `RPCNET_CLUSTER=NAME`.
    pub fn lines(&self) -> impl Iterator<Item = &str> {
        self.settings.iter().map(|setting| &*setting.line)
    }
}

impl fmt::Display for MissingSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("this process lacks settings for a safe start; add:")?;
        for MissingSetting { line, reason } in &self.settings {
            write!(f, "\n\n  {line}\n      {reason}")?;
        }
        Ok(())
    }
}

impl fmt::Debug for MissingSettings {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl std::error::Error for MissingSettings {}
