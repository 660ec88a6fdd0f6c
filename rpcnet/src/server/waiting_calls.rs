//! Calls whose handlers wait, and that continue in the task of their connection.
//!
//! A task for each call costs more than a short handler, mostly because the scheduler wakes other threads for it. In the
//! connection's task, all calls that can continue run one after the other, and their responses leave in one write.
//!
//! Nothing else happens on the connection meanwhile. A call therefore gets its own task until its method has shown that it
//! runs only briefly after waiting, and again as soon as that changes.

use std::{
    collections::VecDeque,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context as TaskContext, Poll, Wake, Waker},
};

use parking_lot::Mutex;
use tokio::time::Instant;

use super::{
    execution::{log_panic, panicked_status},
    handler::HandlerFuture,
    router::Route,
};
use crate::{
    base::Status,
    call::{Context, Response},
    wire::StreamId,
};

/// A call without a response yet. Dropping it cancels the call, and can take the lock of the connection.
pub(super) struct WaitingCall {
    pub(super) id: StreamId,
    pub(super) context: Context,
    pub(super) response: HandlerFuture,
    /// The method, or `None` if the call needs a task in any case.
    pub(super) route: Option<Arc<Route>>,
}

impl WaitingCall {
    /// Returns whether the task of the connection should poll the call.
    pub(super) fn is_cheap(&self) -> bool {
        self.route.as_ref().is_some_and(|route| route.resume_cost.is_cheap())
    }

    /// Polls the call, and records how long that took.
    pub(super) fn poll(&mut self, cx: &mut TaskContext<'_>) -> Poll<Result<Response, Status>> {
        let started_at = self.route.is_some().then(Instant::now);
        let poll = catch_unwind(AssertUnwindSafe(|| self.response.as_mut().poll(cx)));
        let poll = poll.unwrap_or_else(|panic| Poll::Ready(Err(panicked_status(self.method(), panic))));

        // Releases the permits of the call before its response lets the client send the next one.
        if poll.is_ready() {
            self.drop_handler();
        }
        if let (Some(route), Some(started_at)) = (&self.route, started_at) {
            route.resume_cost.record(started_at.elapsed());
        }
        poll
    }

    /// Runs the destructors of the handler. If they panic, the other calls of the connection continue.
    fn drop_handler(&mut self) {
        let handler = std::mem::replace(&mut self.response, Box::pin(std::future::pending()));
        if let Err(panic) = catch_unwind(AssertUnwindSafe(|| drop(handler))) {
            log_panic(self.method(), "handler panicked", panic);
        }
    }

    fn method(&self) -> &str {
        self.route.as_ref().map_or("", |route| &route.name)
    }
}

impl Drop for WaitingCall {
    fn drop(&mut self) {
        self.drop_handler();
    }
}

/// The calls that wait in the task of a connection, by the slot of their stream id.
#[derive(Default)]
pub(super) struct WaitingCalls {
    slots: Vec<Slot>,
    count: usize,
}

struct Slot {
    call: Option<WaitingCall>,
    /// Shared by the successive calls of the slot. A late wake-up from an earlier one only causes a needless poll.
    state: Arc<SlotWaker>,
    /// `state` as a waker.
    waker: Waker,
}

#[derive(Default)]
struct WokenSlots {
    queue: VecDeque<usize>,
    /// The waker of the connection's task. Present while that task is waiting.
    task: Option<Waker>,
}

struct SlotWaker {
    slot: usize,
    /// Keeps the slot from being in the queue twice.
    is_queued: AtomicBool,
    woken: Arc<Mutex<WokenSlots>>,
}

impl Wake for SlotWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if self.is_queued.swap(true, Ordering::AcqRel) {
            return;
        }

        let mut woken = self.woken.lock();
        woken.queue.push_back(self.slot);
        let task = woken.task.take();
        drop(woken);

        task.into_iter().for_each(Waker::wake);
    }
}

impl WaitingCalls {
    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Returns the waker with which the call `id` must be polled before it is inserted.
    pub(super) fn waker(&mut self, id: StreamId) -> &Waker {
        &self.slot(id).waker
    }

    pub(super) fn insert(&mut self, call: WaitingCall) {
        let previous = self.slot(call.id).call.replace(call);
        self.count += usize::from(previous.is_none());
    }

    /// Returns the queue that all slots share. An idle connection has no slots, and needs no memory for it.
    fn woken(&self) -> Option<&Arc<Mutex<WokenSlots>>> {
        self.slots.first().map(|slot| &slot.state.woken)
    }

    fn slot(&mut self, id: StreamId) -> &mut Slot {
        for slot in self.slots.len()..=id.slot() {
            let woken = self.woken().cloned().unwrap_or_default();
            let state = Arc::new(SlotWaker { slot, is_queued: AtomicBool::new(false), woken });
            self.slots.push(Slot { call: None, waker: Arc::clone(&state).into(), state });
        }
        &mut self.slots[id.slot()]
    }

    pub(super) fn remove(&mut self, id: StreamId) -> Option<WaitingCall> {
        self.slots.get_mut(id.slot())?.call.take_if(|call| call.id == id).inspect(|_| self.count -= 1)
    }

    pub(super) fn remove_all(&mut self) -> impl Iterator<Item = WaitingCall> {
        self.count = 0;
        self.slots.iter_mut().filter_map(|slot| slot.call.take())
    }

    /// Returns the number of wake-ups so far. Further ones do not wake the task until it calls [`Self::register`].
    pub(super) fn start_resuming(&self) -> usize {
        let Some(woken) = self.woken() else { return 0 };
        let mut woken = woken.lock();
        woken.task = None;
        woken.queue.len()
    }

    /// Takes the oldest wake-up, and removes its call. Returns `None` if that call has ended.
    pub(super) fn take_woken(&mut self) -> Option<WaitingCall> {
        let index = self.woken()?.lock().queue.pop_front()?;
        let slot = self.slots.get_mut(index)?;
        // A swap, so that the next poll sees what happened before a wake-up that found the slot queued.
        slot.state.is_queued.swap(false, Ordering::AcqRel);
        slot.call.take().inspect(|_| self.count -= 1)
    }

    /// Wakes `task` as soon as a call can continue.
    pub(super) fn register(&self, task: &Waker) {
        let Some(woken) = self.woken() else { return };
        let mut woken = woken.lock();
        if woken.queue.is_empty() {
            woken.task = Some(task.clone());
        } else {
            drop(woken);
            task.wake_by_ref();
        }
    }

    /// Frees the unused memory.
    pub(super) fn release_buffers(&mut self) {
        while self.slots.pop_if(|slot| slot.call.is_none()).is_some() {}
        self.slots.shrink_to_fit();
        self.woken().into_iter().for_each(|woken| woken.lock().queue.shrink_to_fit());
    }
}
