//! The caller for which a client makes a call.

use std::sync::Arc;

/// The name of that caller, before a server has verified that the client may use it.
///
/// It has the size of one pointer, because the head of each call has room for it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct OnBehalfOf(Arc<String>);

impl OnBehalfOf {
    /// The limit of SPIFFE for an id. The head of a call has room for it beside the largest metadata.
    pub(crate) const BYTES_MAX: usize = 2048;

    pub(crate) fn new(name: &str) -> Self {
        Self(Arc::new(name.into()))
    }

    pub(crate) fn name(&self) -> &str {
        &self.0
    }

    /// Logs and errors contain identities, so a name must have no control characters.
    pub(crate) fn is_valid(&self) -> bool {
        (1..=Self::BYTES_MAX).contains(&self.0.len()) && !self.0.contains(char::is_control)
    }
}
