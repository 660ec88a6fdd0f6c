//! Runs a computation on a thread that can be abandoned. A program with `panic = "abort"` has no other way to leave the code of serde.

use std::{
    cell::Cell,
    collections::BTreeMap,
    fmt::Display,
    sync::mpsc::{self, Sender},
    thread,
};

use parking_lot::Mutex;
use tracing::warn;

/// The number of abandoned threads, by the name of the decoded type.
static ABANDONED: Mutex<BTreeMap<&str, u32>> = Mutex::new(BTreeMap::new());

thread_local! {
    /// Present on the thread of a trial.
    static CALLER: Cell<Option<Sender<Result<bool, String>>>> = const { Cell::new(None) };
}

/// Returns the number of trials for this type that were abandoned. Each keeps its thread and its memory.
pub(crate) fn abandoned(type_name: &str) -> u32 {
    ABANDONED.lock().get(type_name).copied().unwrap_or(0)
}

/// Returns the result of `work`, or false if no thread can start. The error is the reason for which it was abandoned.
pub(crate) fn run(
    type_name: &'static str,
    work: impl FnOnce() -> bool + Send + 'static,
) -> Result<bool, String> {
    let (sender, receiver) = mpsc::channel();
    let _ = thread::Builder::new().name("rpcnet-trial".to_owned()).spawn(move || {
        CALLER.set(Some(sender.clone()));
        let _ = sender.send(Ok(work()));
    });

    receiver.recv().unwrap_or(Ok(false)).inspect_err(|reason| {
        let count = *ABANDONED.lock().entry(type_name).and_modify(|count| *count += 1).or_insert(1);
        warn!(
            r#type = type_name,
            count, reason, "a message has blocked a thread for good; build with `panic = \"unwind\"`"
        );
    })
}

/// Stops this thread forever if it runs a trial.
pub(crate) fn abandon(reason: &dyn Display) {
    let Some(caller) = CALLER.take() else { return };
    let _ = caller.send(Err(reason.to_string()));

    loop {
        thread::park();
    }
}
