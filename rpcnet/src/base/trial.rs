//! Runs a computation on a thread that can be abandoned. A program with `panic = "abort"` has no other way to leave the code of serde.

use std::{
    cell::Cell,
    fmt::Display,
    sync::{
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::{self, Sender},
    },
    thread,
};

/// An abandoned thread keeps its memory, so no trial starts after this many.
const ABANDONED_MAX: usize = 8;

static ABANDONED: AtomicUsize = AtomicUsize::new(0);

thread_local! {
    /// Present on the thread of a trial.
    static CALLER: Cell<Option<Sender<String>>> = const { Cell::new(None) };
}

/// Waits until `work` has ended. The error is the reason for which it was abandoned, or `None` if it may not start.
pub(crate) fn run(work: impl FnOnce() + Send + 'static) -> Result<(), Option<String>> {
    if ABANDONED.load(Relaxed) >= ABANDONED_MAX {
        return Err(None);
    }

    // A lack of threads must not refuse a valid message. The sender is then dropped, as at the end of `work`.
    let (sender, receiver) = mpsc::channel();
    let _ = thread::Builder::new().name("rpcnet-trial".to_owned()).spawn(move || {
        CALLER.set(Some(sender));
        work();
        CALLER.set(None);
    });
    receiver.recv().map_or(Ok(()), |reason| Err(Some(reason)))
}

/// Stops this thread forever if it runs a trial.
pub(crate) fn abandon(reason: &dyn Display) {
    let Some(caller) = CALLER.take() else { return };
    ABANDONED.fetch_add(1, Relaxed);
    let _ = caller.send(reason.to_string());

    loop {
        thread::park();
    }
}
