//! The metadata with which a client announces that it resumes a stream.

use std::{
    fmt,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use super::{InvalidMetadata, Metadata};

/// Marks a call whose client resumes its stream.
///
/// A server ignores arguments that it does not know, and would send a resumed stream again from its start. So the mark of a
/// continuation names the position, and a server whose method has another one rejects the call.
#[derive(Clone)]
pub struct ResumeMark {
    text: Arc<str>,
    /// Whether an earlier call has opened the stream. Without items, the text does not show this.
    is_repeat: bool,
    /// Shared by the copies of one call, because layers replace its stream, but pass on its options.
    reports: Arc<Reports>,
}

/// The findings of the invokers of a call.
#[derive(Default)]
struct Reports {
    /// The mutex of `std` keeps the options unwind safe.
    move_conditions: Mutex<Vec<Condition>>,
    was_not_executed: AtomicBool,
}

type Condition = Box<dyn Fn() -> bool + Send>;

impl ResumeMark {
    /// The name of the metadata and of the HTTP header.
    pub const NAME: &'static str = "rpcnet-resume";

    const START: &'static str = "*";

    fn new(text: &str) -> Self {
        Self { text: text.into(), is_repeat: text != Self::START, reports: Arc::default() }
    }

    /// Returns the mark of a call with the arguments of the caller.
    pub fn start() -> Self {
        Self::new(Self::START)
    }

    /// Returns the mark of a call whose `parameter` has received items, or their field `cursor`. Metadata is ASCII, so other
    /// characters are escaped.
    pub fn continuation(parameter: &str, cursor: Option<&str>) -> Self {
        let name = cursor.map_or_else(|| parameter.to_owned(), |cursor| format!("{parameter}.{cursor}"));
        Self::new(&name.escape_default().to_string())
    }

    /// Returns the mark in the metadata of a call.
    pub fn of(metadata: &Metadata) -> Option<Self> {
        metadata.get(Self::NAME).map(Self::new)
    }

    /// Returns whether the arguments contain items that the client has received.
    pub fn is_continuation(&self) -> bool {
        self.as_str() != Self::START
    }

    /// Returns the value of the metadata.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Returns the same mark for a further call of the stream.
    pub(crate) fn repeat(&self) -> Self {
        Self { is_repeat: true, ..Self::new(&self.text) }
    }

    /// Returns whether an earlier call has opened the stream.
    pub fn is_repeat(&self) -> bool {
        self.is_repeat
    }

    /// Adds a condition under which the stream of this call should move, although it still works.
    pub fn move_when(&self, condition: impl Fn() -> bool + Send + 'static) {
        self.reports.move_conditions.lock().unwrap_or_else(PoisonError::into_inner).push(Box::new(condition));
    }

    /// Returns whether a condition of [`move_when`](Self::move_when) holds.
    pub fn should_move(&self) -> bool {
        self.reports
            .move_conditions
            .lock()
            .is_ok_and(|conditions| conditions.iter().any(|condition| condition()))
    }

    /// Records that the method has marked its error as not executed. A response does not show this.
    pub(crate) fn handle_not_executed(&self) {
        self.reports.was_not_executed.store(true, Relaxed);
    }

    /// Returns whether this holds for any attempt, so that its server may accept the stream later.
    pub(crate) fn was_not_executed(&self) -> bool {
        self.reports.was_not_executed.load(Relaxed)
    }

    /// Returns `metadata` with this mark.
    pub(crate) fn add_to(&self, metadata: Option<&Metadata>) -> Result<Metadata, InvalidMetadata> {
        metadata.cloned().unwrap_or_default().with(Self::NAME, self.as_str())
    }
}

impl PartialEq for ResumeMark {
    fn eq(&self, other: &Self) -> bool {
        self.text == other.text
    }
}

impl Eq for ResumeMark {}

impl fmt::Debug for ResumeMark {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.text.fmt(f)
    }
}
