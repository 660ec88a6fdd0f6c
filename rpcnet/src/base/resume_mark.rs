//! The metadata with which a client announces that it resumes a stream.

use std::sync::Arc;

use super::{InvalidMetadata, Metadata};

/// Marks a call whose client resumes its stream. A draining server hands over only such streams.
///
/// A server ignores arguments that it does not know, and would send a resumed stream again from its start. So the mark of a
/// continuation names the position, and a server whose method has another one rejects the call.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResumeMark(Arc<str>);

impl ResumeMark {
    /// The name of the metadata and of the HTTP header.
    pub const NAME: &'static str = "rpcnet-resume";

    const START: &'static str = "*";

    /// Returns the mark of a call with the arguments of the caller.
    pub fn start() -> Self {
        Self(Self::START.into())
    }

    /// Returns the mark of a call whose `parameter` has received items, or their field `cursor`. Metadata is ASCII, so other
    /// characters are escaped.
    pub fn continuation(parameter: &str, cursor: Option<&str>) -> Self {
        let name = cursor.map_or_else(|| parameter.to_owned(), |cursor| format!("{parameter}.{cursor}"));
        Self(name.escape_default().to_string().into())
    }

    /// Returns the mark in the metadata of a call.
    pub fn of(metadata: &Metadata) -> Option<Self> {
        metadata.get(Self::NAME).map(|text| Self(text.into()))
    }

    /// Returns whether the arguments contain items that the client has received.
    pub fn is_continuation(&self) -> bool {
        self.as_str() != Self::START
    }

    /// Returns the value of the metadata.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns `metadata` with this mark.
    pub(crate) fn add_to(&self, metadata: Option<&Metadata>) -> Result<Metadata, InvalidMetadata> {
        metadata.cloned().unwrap_or_default().with(Self::NAME, self.as_str())
    }
}
