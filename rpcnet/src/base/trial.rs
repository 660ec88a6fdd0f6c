//! Runs a computation on a thread that can be abandoned. A program with `panic = "abort"` has no other way to leave the code of serde.

use std::{
    cell::Cell,
    collections::BTreeMap,
    sync::mpsc::{self, Sender},
    thread,
};

use parking_lot::Mutex;
use tracing::warn;

/// The number of abandoned threads, by the name of the decoded type.
static ABANDONED: Mutex<BTreeMap<&str, u32>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// Present on the thread of a trial.
    static CALLER: Cell<Option<Sender<Result<bool, Abandoned>>>> = const { Cell::new(None) };
}

/// Why a trial was abandoned.
#[derive(Debug)]
pub(crate) struct Abandoned {
    pub(crate) reason: String,
    /// Whether the same trial can succeed at another time.
    pub(crate) is_temporary: bool,
}

/// Returns the number of trials for this type that were abandoned. Each keeps its thread and its memory.
pub(crate) fn abandoned(type_name: &str) -> u32 {
    ABANDONED.lock().get(type_name).copied().unwrap_or(0)
}

/// Returns the result of `work`, or false if no thread can start.
pub(crate) fn run(
    type_name: &'static str,
    work: impl FnOnce() -> bool + Send + 'static,
) -> Result<bool, Abandoned> {
    let (sender, receiver) = mpsc::channel();
    let _ = thread::Builder::new().name("rpcnet-trial".to_owned()).spawn(move || {
        CALLER.set(Some(sender.clone()));
        let _ = sender.send(Ok(work()));
    });

    receiver.recv().unwrap_or(Ok(false)).inspect_err(|Abandoned { reason, .. }| {
        let count = *ABANDONED.lock().entry(type_name).and_modify(|count| *count += 1).or_insert(1);
        warn!(
            r#type = type_name,
            count, reason, "a message has blocked a thread for good; build with `panic = \"unwind\"`"
        );
    })
}

/// Stops this thread forever if it runs a trial.
pub(crate) fn abandon(cause: impl FnOnce() -> Abandoned) {
    let Some(caller) = CALLER.take() else { return };
    let _ = caller.send(Err(cause()));

    loop {
        thread::park();
    }
}
