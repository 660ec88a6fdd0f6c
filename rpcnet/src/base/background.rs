//! The runtime for the tasks of clients that several tokio runtimes share.
//!
//! A task runs only as long as its runtime, and a runtime with the flavor `current_thread` only inside `block_on`. No caller can
//! know how long the runtime of another one runs. A caller therefore relies only on the tasks of its own runtime, and on those of this
//! one, whose thread never ends.
//!
//! The thread starts when a second runtime uses a client. Programs and simulations with one runtime do not have it.

use std::{
    fmt,
    future::{pending, poll_fn},
    io,
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    pin::{Pin, pin},
    sync::{
        Arc, OnceLock, Weak,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    task::Poll,
    thread,
};

use parking_lot::Mutex;
use tokio::{
    runtime::{self, Builder, Handle},
    task::AbortHandle,
};

use super::{log_limit::warning_due, task};

static RUNTIME: OnceLock<Handle> = OnceLock::new();

/// Returns the background runtime, and starts it if necessary.
pub(crate) fn runtime() -> io::Result<&'static Handle> {
    static STARTING: Mutex<()> = Mutex::new(());

    let _starting = STARTING.lock();
    if let Some(runtime) = RUNTIME.get() {
        return Ok(runtime);
    }

    let started = start_thread().map_err(|error| {
        let message =
            format!("cannot start the thread for clients that several tokio runtimes share: {error}");
        io::Error::new(error.kind(), message)
    })?;
    Ok(RUNTIME.get_or_init(|| started))
}

fn start_thread() -> io::Result<Handle> {
    let (sender, started) = mpsc::channel();

    // The thread builds the runtime. If it could not start, dropping a runtime in the caller's task would panic.
    thread::Builder::new().name("rpcnet-shared".to_owned()).spawn(
        move || match Builder::new_current_thread().enable_all().build() {
            Ok(runtime) => {
                drop(sender.send(Ok(runtime.handle().clone())));
                runtime.block_on(pending::<()>());
            }
            Err(error) => drop(sender.send(Err(error))),
        },
    )?;
    started.recv().map_err(io::Error::other)?
}

/// Returns whether the caller can rely on the tasks of this runtime. A caller without a runtime has no other choice.
///
/// tokio's documentation permits a later runtime to get the id of one that has ended. As an implementation detail, it takes the ids from
/// a counter. With a reused id, a [`SharedTask`] would not move, and would stay stopped.
#[inline]
pub(crate) fn can_rely_on(runtime: runtime::Id) -> bool {
    let is_other = Handle::try_current().is_ok_and(|current| current.id() != runtime);
    !is_other || is_background(runtime)
}

/// Returns whether this is the id of the background runtime.
pub(crate) fn is_background(runtime: runtime::Id) -> bool {
    RUNTIME.get().is_some_and(|background| background.id() == runtime)
}

/// The state of a [`SharedTask`].
pub trait Movable: Send + 'static {
    /// Does the work of the task. Must be cancel-safe: after a move, a new future continues with the same state.
    fn run(&mut self) -> impl Future<Output = ()> + Send;

    /// Replaces the parts of the state that belong to the previous runtime. Called in the new one, before `run`.
    fn handle_moved(&mut self) {}
}

/// A task that starts in the current runtime, and moves to the background when a caller of another runtime needs it.
///
/// Dropping this value does not end the task.
pub struct SharedTask {
    first_runtime: runtime::Id,
    has_moved: AtomicBool,
    /// The future in the first runtime. An abort would not drop it while that runtime is paused.
    first_run: Weak<Mutex<Option<Run>>>,
    /// The task in the first runtime, and the future that replaces it in the background. `None` after the move.
    pending_move: Mutex<Option<(AbortHandle, Run)>>,
}

type Run = Pin<Box<dyn Future<Output = ()> + Send>>;

impl SharedTask {
    /// Spawns the task in the current runtime.
    pub fn spawn(state: impl Movable) -> Self {
        let state = Arc::new(tokio::sync::Mutex::new(Some(state)));
        let first_run = Arc::new(Mutex::new(Some(run(Arc::clone(&state), false))));
        let weak_first_run = Arc::downgrade(&first_run);

        let first_task = task::spawn(poll_fn(move |cx| {
            first_run.lock().as_mut().map_or(Poll::Ready(()), |run| run.as_mut().poll(cx))
        }));
        Self {
            first_runtime: Handle::current().id(),
            has_moved: AtomicBool::new(false),
            first_run: weak_first_run,
            pending_move: Mutex::new(Some((first_task.abort_handle(), run(state, true)))),
        }
    }

    /// Moves the task to the background, unless the caller can rely on its runtime.
    #[inline]
    pub fn keep_running(&self) {
        if !self.has_moved.load(Ordering::Relaxed) && !can_rely_on(self.first_runtime) {
            self.move_to_background();
        }
    }

    #[cold]
    fn move_to_background(&self) {
        let background = match runtime() {
            Ok(background) => background,
            Err(error) => {
                if let Some(suppressed) = warning_due("background thread", "") {
                    tracing::warn!(%error, suppressed, "a client still depends on the runtime of its first caller");
                }
                return;
            }
        };

        self.has_moved.store(true, Ordering::Relaxed);
        let Some((first_task, second_run)) = self.pending_move.lock().take() else { return };
        drop(self.first_run.upgrade().and_then(|first_run| first_run.lock().take()));
        first_task.abort();

        let _entered = background.enter();
        task::spawn(second_run);
    }
}

/// Runs the task as soon as an earlier future has released the state, and drops the state when it ends or panics.
fn run(state: Arc<tokio::sync::Mutex<Option<impl Movable>>>, has_moved: bool) -> Run {
    Box::pin(async move {
        let mut locked = state.lock().await;
        let Some(state) = &mut *locked else { return };

        if has_moved {
            state.handle_moved();
        }
        let result = catch_panic(state.run()).await;

        // The future for the background would keep the state alive, and the receivers of its channels would wait forever.
        *locked = None;
        if let Err(panic) = result {
            resume_unwind(panic);
        }
    })
}

async fn catch_panic(future: impl Future<Output = ()>) -> thread::Result<()> {
    let mut future = pin!(future);
    poll_fn(|cx| match catch_unwind(AssertUnwindSafe(|| future.as_mut().poll(cx))) {
        Ok(poll) => poll.map(Ok),
        Err(panic) => Poll::Ready(Err(panic)),
    })
    .await
}

impl fmt::Debug for SharedTask {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedTask").field("has_moved", &self.has_moved).finish_non_exhaustive()
    }
}
