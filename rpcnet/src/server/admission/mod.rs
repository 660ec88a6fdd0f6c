//! Admission control: starts each call of a server when its method has room, and rejects those that cannot finish.
//!
//! `scheduler` decides. This file gives it the time, and wakes the calls that wait.

mod drain;
mod load;
mod permit;
mod refusal;
mod resources;
mod scheduler;
mod stream;
#[cfg(test)]
mod tests;

use std::{
    collections::{BTreeMap, HashMap},
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, AtomicU64, AtomicUsize},
    },
    time::Duration,
};

use parking_lot::{Mutex, MutexGuard};
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until},
};

pub use self::load::{MethodLoad, ServerLoad};
pub(crate) use self::{permit::RunPermit, resources::Resource};
use self::{
    scheduler::{Call, Ceilings, Ending, Gate, Refusal, Run, Scheduler, Ticket},
    stream::SlotStreams,
};
use super::defaults;
use crate::{
    base::{MethodId, ResumeMark, Status, WaitLimit},
    call::{Context, MethodName},
    wire::ServerMemory,
};

/// The admission control of a server.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) memory: Arc<ServerMemory>,
    /// Only for [`ServerLoad::connections`].
    pub(super) connections: AtomicUsize,
    /// The number of connections since the server was created.
    pub(super) connections_opened: AtomicU64,
    /// By their index in the scheduler. Set when the server starts to serve.
    methods: OnceLock<Vec<AdmittedMethod>>,
    state: Mutex<State>,
    slot_streams: SlotStreams,
    /// Wakes the task of the timer.
    timer_changed: Notify,
}

#[derive(Debug)]
struct State {
    scheduler: Scheduler,
    waiters: HashMap<Ticket, (DecisionSender, CallSource)>,
    /// The last rejection of a call that needs slots, by their name.
    slots_rejected_at: BTreeMap<Arc<str>, std::time::Instant>,
    /// `None` without a task for the timer. The inner value is the time for which it waits.
    #[expect(clippy::option_option, reason = "the task also exists while no timer is set")]
    timer: Option<Option<std::time::Instant>>,
}

type DecisionSender = oneshot::Sender<Result<Run, Refusal>>;

/// The number of the connection of a call, and the method in its head.
type CallSource = (u64, MethodId);

/// The kind of limit of a method.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum LimitKind {
    Automatic,
    /// The group of slots with this index.
    Slots(usize),
    Off,
}

/// The data of a method that calls read without the lock.
#[derive(Debug)]
struct AdmittedMethod {
    name: MethodName,
    gate: Gate,
    /// The name of its slots.
    slots: Option<Arc<str>>,
    /// Whether its last handler has kept its thread busy from start to end.
    computes: AtomicBool,
}

impl Admission {
    /// `calls_max` is the limit of one connection.
    pub(crate) fn new(
        running_max: usize,
        queued_max: Option<usize>,
        calls_max: u32,
        memory: Arc<ServerMemory>,
    ) -> Arc<Self> {
        let running_max = running_max.max(1);
        let ceilings = Ceilings {
            running_max,
            queued_max: queued_max.unwrap_or(defaults::QUEUED_CALLS_MAX),
            is_queue_elastic: queued_max.is_none(),
            // The other methods keep as much room as a hanging one has.
            hanging_max: running_max.min(calls_max as usize) / 2,
        };

        let state = State {
            scheduler: Scheduler::new(ceilings),
            waiters: HashMap::new(),
            slots_rejected_at: BTreeMap::new(),
            timer: None,
        };
        Arc::new(Self {
            memory,
            connections: AtomicUsize::new(0),
            connections_opened: AtomicU64::new(0),
            methods: OnceLock::new(),
            state: Mutex::new(state),
            slot_streams: SlotStreams::default(),
            timer_changed: Notify::new(),
        })
    }

    /// Adds the methods that have a limit, and the groups of slots with their sizes. The index of a method is its position in `methods`.
    pub(super) fn add_methods(&self, methods: &[(MethodName, LimitKind)], slots: &[(Arc<str>, usize)]) {
        let scheduler = &mut self.lock().scheduler;
        let groups: Vec<_> = slots.iter().map(|(_, count)| scheduler.add_slots(*count)).collect();

        let methods = methods.iter().map(|(name, kind)| {
            let (gate, slots) = match *kind {
                LimitKind::Automatic => (Gate::Automatic, None),
                LimitKind::Slots(group) => (Gate::Slots(groups[group]), Some(Arc::clone(&slots[group].0))),
                LimitKind::Off => (Gate::None, None),
            };

            scheduler.add_method(gate);
            AdmittedMethod { name: name.clone(), gate, slots, computes: false.into() }
        });
        self.methods.get_or_init(|| methods.collect());
    }

    #[inline]
    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock()
    }

    #[inline]
    fn method(&self, index: usize) -> &AdmittedMethod {
        &self.methods.get().expect("the index is from `add_methods`")[index]
    }

    /// Admits a call to a method if it need not wait.
    #[inline]
    pub(super) fn try_admit(self: &Arc<Self>, method: usize, context: &Context) -> Option<RunPermit> {
        let now = now();
        let deadline = context.deadline();
        let waited = context.waited();

        // A client balances calls by their latency, but sends a keyed one to the worker of its request id, and one that has waited to
        // any worker with room. If all calls avoided lines, workers that share one would get too uneven a load to find their limits.
        let avoids_lines = context.request_id().is_some() || !waited.is_zero();

        let mut state = self.lock();
        if avoids_lines && state.scheduler.wait_in_line(now, method).is_some() {
            return None;
        }

        let run = state.scheduler.try_start(now, method, deadline, waited)?;
        drop(state);
        Some(RunPermit::new(self, run))
    }

    /// Waits until the call may run. Dropping the future removes it from the queue.
    pub(super) async fn admit(
        self: &Arc<Self>,
        method: usize,
        context: &Context,
        limit: Option<WaitLimit>,
    ) -> Result<RunPermit, Status> {
        let mut call = Call {
            priority: context.priority(),
            is_continuation: ResumeMark::of(context.sent_metadata())
                .is_some_and(|mark| mark.is_continuation()),
            caller: context.caller_key(),
            deadline: context.deadline(),
            wait_max: limit.map(WaitLimit::max),
            waited: limit.map_or(Duration::ZERO, WaitLimit::waited),
        };

        let rejection_time = call.rejection_time(now());

        let decision = loop {
            let mut waiter = self.enqueue(method, call, (context.connection_number(), context.head().method));
            let ticket = waiter.ticket;

            let decision = tokio::select! {
                biased;
                status = self.too_late_in_drain(method, context) => return Err(status),
                decision = waiter.decided(rejection_time) => decision,
                never = self.reclaim_slot(method, ticket, call) => match never {},
            };

            match (decision, call.wait_max) {
                (Err(refusal), Some(wait))
                    if !wait.is_zero() && self.stays_in_drain(method, context, refusal) =>
                {
                    call.waited += wait;
                }
                _ => break decision,
            }
        };

        let run = decision.map_err(|refusal| self.refusal_status(method, refusal))?;
        let mut permit = RunPermit::new(self, run);
        permit.let_runtime_read().await;
        Ok(permit)
    }

    /// Counts a handler as running without its caller until the guard is dropped.
    pub(super) fn count_abandoned(&self, method: usize) -> impl Drop + use<'_> {
        struct Abandoned<'a>(&'a Admission, usize);

        impl Drop for Abandoned<'_> {
            fn drop(&mut self) {
                let state = &mut *self.0.lock();
                state.scheduler.handle_abandoned(now(), self.1, -1);
                self.0.flush(state);
            }
        }

        self.lock().scheduler.handle_abandoned(now(), method, 1);
        Abandoned(self, method)
    }

    /// Returns the number of calls that are running or queued.
    pub(crate) fn in_flight(&self) -> usize {
        let state = self.lock();
        state.scheduler.running + state.scheduler.queued
    }

    fn enqueue(self: &Arc<Self>, method: usize, call: Call, source: CallSource) -> Waiter<'_> {
        let (sender, decision) = oneshot::channel();
        let mut state = self.lock();

        let ticket = state.scheduler.enqueue(now(), method, call);
        state.waiters.insert(ticket, (sender, source));
        self.flush(&mut state);

        if state.scheduler.queued > 0 && state.timer.is_none() {
            state.timer = Some(None);
            drop(state);
            tokio::spawn(Timer(Some(Arc::clone(self))).run());
        }
        Waiter { admission: self, method, ticket, decision }
    }

    /// Passes the decisions of the scheduler to their calls, and moves the timer.
    #[inline]
    fn flush(&self, state: &mut State) {
        while let Some((ticket, decision)) = state.scheduler.poll_output() {
            // This cannot fail: a waiter removes its sender before its receiver is dropped.
            let _ = state.waiters.remove(&ticket).map(|(sender, _)| sender.send(decision));
        }

        let Some(set) = state.timer else { return };
        let needed = if state.scheduler.queued == 0 && set.is_none() {
            Some(now())
        } else {
            state.scheduler.next_timeout()
        };
        if needed.is_some_and(|needed| set.is_none_or(|set| needed < set)) {
            state.timer = Some(needed);
            self.timer_changed.notify_one();
        }
    }
}

/// The task that calls the scheduler at its timeouts, while calls wait.
struct Timer(Option<Arc<Admission>>);

impl Timer {
    async fn run(mut self) {
        while let Some(admission) = self.0.clone() {
            let timeout = {
                let mut state = admission.lock();
                state.scheduler.handle_timeout(now());

                state.timer = None;
                admission.flush(&mut state);
                if state.scheduler.queued == 0 {
                    self.0 = None;
                    return;
                }
                let timeout = state.scheduler.next_timeout();
                state.timer = Some(timeout);
                timeout
            };

            tokio::select! {
                biased;
                () = admission.timer_changed.notified() => {}
                () = sleep_until(timeout.unwrap_or_else(now).into()), if timeout.is_some() => {}
            }
        }
    }
}

impl Drop for Timer {
    /// A channel in the same process can be used again in another runtime.
    fn drop(&mut self) {
        self.0.iter().for_each(|admission| admission.lock().timer = None);
    }
}

/// A call in the queue.
struct Waiter<'a> {
    admission: &'a Admission,
    method: usize,
    ticket: Ticket,
    decision: oneshot::Receiver<Result<Run, Refusal>>,
}

impl Waiter<'_> {
    async fn decided(&mut self, rejection_time: Option<std::time::Instant>) -> Result<Run, Refusal> {
        let decision = (&mut self.decision).await.expect("the sender stays until the waiter is dropped");
        if let (Err(Refusal::Postponed), Some(at)) = (decision, rejection_time) {
            sleep_until(at.into()).await;
        }
        decision
    }
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.decision.is_terminated() {
            return;
        }

        let (now, state) = (now(), &mut *self.admission.lock());
        state.scheduler.handle_cancelled(now, self.method, self.ticket);
        state.waiters.remove(&self.ticket);

        if let Ok(Ok(run)) = self.decision.try_recv() {
            state.scheduler.handle_ended(now, run);
            state.scheduler.handle_released(now, run, Ending::Unused);
        }
        self.admission.flush(state);
    }
}

#[inline]
fn now() -> std::time::Instant {
    Instant::now().into_std()
}
