//! Lets the calls of an unloaded server start and end while another thread holds the lock of the scheduler.
//!
//! Such a call leaves an event, which the next holder of the lock applies first, as with the write buffer of Caffeine. The scheduler
//! thus counts and measures each call. The buffer is closed while an end could start a waiting call, or its starts could exceed the ceiling.
//! An automatic limit can therefore begin up to one buffer late.

use std::{
    sync::{
        Arc, OnceLock,
        atomic::{AtomicUsize, Ordering::Relaxed},
        mpsc::{Receiver, Sender},
    },
    time::Instant,
};

use parking_lot::MutexGuard;

use super::{Admission, State, permit::Progress, scheduler::Run};

/// Bounds the work that one call does for the other ones, to some tens of microseconds.
const EVENTS_MAX: usize = 256;

#[derive(Debug)]
pub(super) enum Event {
    /// `counted` gets the run with the numbers that only the scheduler has.
    Started {
        run: Run,
        counted: Arc<OnceLock<Run>>,
    },
    Ended {
        now: Instant,
        call: Progress,
        releases_place: bool,
    },
}

/// The end of the buffer that needs no lock.
#[derive(Debug)]
pub(super) struct EventSender {
    sender: Sender<Event>,
    /// The events that are sent or about to be sent, plus `capacity` while the buffer is closed.
    reserved: AtomicUsize,
    capacity: usize,
}

#[derive(Debug)]
pub(super) struct EventReceiver {
    receiver: Receiver<Event>,
    is_open: bool,
    /// The number of running calls from which the buffer is closed.
    running_max: usize,
}

/// Creates the buffer for a server with this ceiling.
pub(super) fn buffer(ceiling: usize) -> (EventSender, EventReceiver) {
    let (sender, receiver) = std::sync::mpsc::channel();
    let capacity = EVENTS_MAX.min(ceiling / 4);

    // The buffer can fill again between the moment at which its starts are applied and that at which it closes.
    let running_max = ceiling - 2 * capacity;
    (
        EventSender { sender, reserved: AtomicUsize::new(0), capacity },
        EventReceiver { receiver, is_open: true, running_max },
    )
}

impl EventSender {
    /// Returns false if the buffer is full or closed.
    #[cold]
    pub(super) fn try_send(&self, event: Event) -> bool {
        let reserve = |reserved| (reserved < self.capacity).then_some(reserved + 1);
        self.reserved.fetch_update(Relaxed, Relaxed, reserve).is_ok() && self.sender.send(event).is_ok()
    }
}

impl Admission {
    /// Returns the state with all calls that have started or ended so far.
    pub(super) fn lock(&self) -> MutexGuard<'_, State> {
        self.catch_up(self.state.lock())
    }

    #[inline]
    pub(super) fn try_lock(&self) -> Option<MutexGuard<'_, State>> {
        self.state.try_lock().map(|state| self.catch_up(state))
    }

    #[inline]
    fn catch_up<'a>(&self, mut state: MutexGuard<'a, State>) -> MutexGuard<'a, State> {
        let reserved = self.events.reserved.load(Relaxed);
        if reserved > 0 && state.events.is_open {
            self.apply_events(&mut state, reserved);
            self.open_or_close_buffer(&mut state);
        }
        state
    }

    /// Must follow each change that adds a running or a waiting call.
    #[inline]
    pub(super) fn open_or_close_buffer(&self, state: &mut State) {
        let is_unloaded = state.scheduler.queued == 0 && state.scheduler.running < state.events.running_max;
        if is_unloaded == state.events.is_open {
            return;
        }

        state.events.is_open = is_unloaded;
        if is_unloaded {
            self.events.reserved.fetch_sub(self.events.capacity, Relaxed);
        } else {
            self.apply_events(state, self.events.reserved.fetch_add(self.events.capacity, Relaxed));
        }
    }

    #[cold]
    fn apply_events(&self, state: &mut State, reserved: usize) {
        let mut applied = 0;

        while applied < reserved {
            // A closed buffer must be empty, so it waits for a thread that is in the middle of `try_send`.
            let EventReceiver { receiver, is_open, .. } = &state.events;
            let event = if *is_open { receiver.try_recv().ok() } else { receiver.recv().ok() };

            match event {
                Some(Event::Started { run, counted }) => _ = counted.set(state.scheduler.handle_started(run)),
                Some(Event::Ended { now, mut call, releases_place }) => {
                    call.report_end(now, state, self.method(call.run.method), releases_place);
                }
                None => break,
            }
            applied += 1;
        }
        self.events.reserved.fetch_sub(applied, Relaxed);
    }
}
