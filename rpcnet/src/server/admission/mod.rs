//! Admission control: starts each call of a server when its method has room, and rejects those that cannot finish.
//!
//! `scheduler` decides. This file gives it the time, and wakes the calls that wait.

mod load;
mod refusal;
mod scheduler;
mod slots;

use std::{
    collections::HashMap,
    sync::{
        Arc,
        atomic::{AtomicU64, AtomicUsize},
    },
    time::Duration,
};

use parking_lot::Mutex;
use tokio::{
    sync::{Notify, oneshot},
    time::{Instant, sleep_until},
};

pub use self::load::{MethodLoad, ServerLoad};
use self::scheduler::{Call, Ceilings, Ending, Gate, Refusal, Run, Scheduler, Ticket};
pub(crate) use self::slots::SlotGroup;
use super::{method_limits::LimitKind, router::Router, scheduling::requeue};
use crate::{
    base::{Status, WaitLimit},
    call::{Context, MethodName, Response},
    wire::ServerMemory,
};

/// The time in one poll from which a handler counts as computing.
const COMPUTING_MIN: Duration = Duration::from_micros(500);

/// The admission control of a server.
#[derive(Debug)]
pub(crate) struct Admission {
    pub(crate) memory: Arc<ServerMemory>,
    /// Only for [`ServerLoad::connections`].
    pub(super) connections: AtomicUsize,
    /// The number of connections since the server was created.
    pub(super) connections_opened: AtomicU64,
    state: Mutex<State>,
    /// Wakes the task of the timer.
    timer_changed: Notify,
}

#[derive(Debug)]
struct State {
    scheduler: Scheduler,
    /// By their index in the scheduler.
    methods: Vec<AdmittedMethod>,
    waiters: HashMap<Ticket, oneshot::Sender<Result<Run, Refusal>>>,
    /// `None` without a task for the timer. The inner value is the time for which it waits.
    #[expect(clippy::option_option, reason = "the task also exists while no timer is set")]
    timer: Option<Option<std::time::Instant>>,
}

#[derive(Debug)]
struct AdmittedMethod {
    name: MethodName,
    /// The name of its slots.
    slots: Option<Arc<str>>,
    /// Whether its last handler has kept its thread busy from start to end.
    computes: bool,
}

impl Admission {
    /// `calls_max` is the limit of one connection.
    pub(crate) fn new(
        running_max: usize,
        queued_max: usize,
        calls_max: u32,
        memory: Arc<ServerMemory>,
    ) -> Arc<Self> {
        let running_max = running_max.max(1);
        let ceilings =
            Ceilings { running_max, queued_max, hanging_max: running_max.min(calls_max as usize) / 2 };

        let state = State {
            scheduler: Scheduler::new(ceilings),
            methods: Vec::new(),
            waiters: HashMap::new(),
            timer: None,
        };
        Arc::new(Self {
            memory,
            connections: AtomicUsize::new(0),
            connections_opened: AtomicU64::new(0),
            state: Mutex::new(state),
            timer_changed: Notify::new(),
        })
    }

    /// Gives each method of the program its limit. Those of RpcNet have none, so that a full server can still be examined.
    pub(super) fn add_methods(&self, router: &Router) {
        let State { scheduler, methods, .. } = &mut *self.state.lock();
        let groups: Vec<_> = router.slots.iter().map(|group| scheduler.add_slots(group.count)).collect();

        for route in router.own_routes() {
            route.admission_index.get_or_init(|| {
                let (gate, slots) = match router.limit_kind(route) {
                    LimitKind::Automatic => (Gate::Automatic, None),
                    LimitKind::Slots(group) => (Gate::Slots(groups[group]), Some(&router.slots[group].name)),
                    LimitKind::Off => (Gate::None, None),
                };

                let slots = slots.cloned();
                methods.push(AdmittedMethod { name: route.name.clone(), slots, computes: false });
                scheduler.add_method(gate)
            });
        }
    }

    /// Admits a call to a method if it need not wait.
    #[inline]
    pub(super) fn try_admit(self: &Arc<Self>, method: usize) -> Option<RunPermit> {
        let now = now();
        let mut state = self.state.lock();
        let run = state.scheduler.try_start(now, method)?;
        Some(self.permit(&state, run))
    }

    /// Waits until the call may run. Dropping the future removes it from the queue.
    pub(super) async fn admit(
        self: &Arc<Self>,
        method: usize,
        context: &Context,
        limit: Option<WaitLimit>,
    ) -> Result<RunPermit, Status> {
        let call = Call {
            priority: context.priority(),
            caller: context.caller_key(),
            deadline: context.deadline(),
            wait_max: limit.map(WaitLimit::max),
            waited: limit.map_or(Duration::ZERO, WaitLimit::waited),
        };

        let arrived_at = now();
        let mut waiter = self.enqueue(method, call);
        let decision = (&mut waiter.decision).await.expect("the sender stays until the waiter is dropped");
        let mut permit = {
            let state = self.state.lock();
            let run = decision.map_err(|refusal| state.refusal_status(method, refusal))?;
            self.permit(&state, run)
        };

        // A line of handlers that compute would keep the runtime from reading its sockets, also those of gossip. A timer needs that.
        if permit.computes {
            tokio::time::sleep(Duration::from_nanos(1)).await;
        }
        permit.polled_at = now();
        permit.waited = call.waited + permit.polled_at.saturating_duration_since(arrived_at);
        Ok(permit)
    }

    /// Counts a handler as running without its caller until the guard is dropped.
    pub(super) fn count_abandoned(&self, method: usize) -> impl Drop + use<'_> {
        struct Abandoned<'a>(&'a Admission, usize);

        impl Drop for Abandoned<'_> {
            fn drop(&mut self) {
                let state = &mut *self.0.state.lock();
                state.scheduler.handle_abandoned(now(), self.1, -1);
                self.0.flush(state);
            }
        }

        self.state.lock().scheduler.handle_abandoned(now(), method, 1);
        Abandoned(self, method)
    }

    /// Returns the number of calls that are running or queued.
    pub(crate) fn in_flight(&self) -> usize {
        let state = self.state.lock();
        state.scheduler.running + state.scheduler.queued
    }

    #[inline]
    fn permit(self: &Arc<Self>, state: &State, run: Run) -> RunPermit {
        let method = &state.methods[run.method];
        RunPermit {
            admission: Arc::clone(self),
            run,
            polled_at: run.started_at,
            waited: Duration::ZERO,
            ending: Ending::Unused,
            computes: method.computes,
            took_one_poll: false,
            is_running: true,
            has_slot: method.slots.is_some(),
        }
    }

    fn enqueue(self: &Arc<Self>, method: usize, call: Call) -> Waiter<'_> {
        let (sender, decision) = oneshot::channel();
        let mut state = self.state.lock();

        let ticket = state.scheduler.enqueue(now(), method, call);
        state.waiters.insert(ticket, sender);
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
            let _ = state.waiters.remove(&ticket).map(|sender| sender.send(decision));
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
                let mut state = admission.state.lock();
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
        self.0.iter().for_each(|admission| admission.state.lock().timer = None);
    }
}

/// A call in the queue.
struct Waiter<'a> {
    admission: &'a Admission,
    method: usize,
    ticket: Ticket,
    decision: oneshot::Receiver<Result<Run, Refusal>>,
}

impl Drop for Waiter<'_> {
    fn drop(&mut self) {
        if self.decision.is_terminated() {
            return;
        }

        let (now, state) = (now(), &mut *self.admission.state.lock());
        state.scheduler.handle_cancelled(now, self.method, self.ticket);
        state.waiters.remove(&self.ticket);

        if let Ok(Ok(run)) = self.decision.try_recv() {
            state.scheduler.handle_ended(now, run, Ending::Unused);
            state.scheduler.handle_released(now, run, Ending::Unused);
        }
        self.admission.flush(state);
    }
}

/// Counts a call as running until it is dropped.
#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent of each other")]
pub(crate) struct RunPermit {
    admission: Arc<Admission>,
    run: Run,
    /// When the task of the call got its turn.
    polled_at: std::time::Instant,
    /// The time that the call has spent in queues.
    waited: Duration,
    ending: Ending,
    computes: bool,
    took_one_poll: bool,
    is_running: bool,
    has_slot: bool,
}

impl RunPermit {
    #[inline]
    pub(super) fn computes(&self) -> bool {
        self.computes
    }

    /// Lets the calls that have arrived be admitted first. Those of a handler that never awaits would otherwise wait in the runtime,
    /// where no limit counts them.
    pub(super) async fn let_others_arrive(&mut self) {
        requeue().await;
        self.polled_at = now();
    }

    #[inline]
    pub(super) fn handle_started(&mut self) {
        self.ending = Ending::Finished;
    }

    #[inline]
    pub(super) fn handle_returned_at_once(&mut self) {
        self.took_one_poll = true;
    }

    /// Records that the handler is dropped, with this time left until its deadline.
    pub(super) fn handle_dropped(&mut self, time_left: Duration) {
        let run_time = now().saturating_duration_since(self.run.started_at);

        // The client cancels the call slightly before the deadline of the server.
        if self.ending == Ending::Finished && time_left <= run_time / 16 && run_time >= self.waited {
            self.ending = Ending::TimedOut;
        }
    }

    /// Ends the call, but lets the stream of its response keep the slot.
    pub(super) fn pass_slot_to(mut self, response: &mut Response) {
        let Some(items) = response.items.take_if(|_| self.has_slot) else { return };

        self.end(false);
        response.items = Some(items.try_map(move |item| {
            let _slot = &self;
            Ok(item)
        }));
    }

    #[inline]
    fn end(&mut self, releases_slot: bool) {
        let (now, state) = (now(), &mut *self.admission.state.lock());

        if std::mem::take(&mut self.is_running) {
            if self.ending != Ending::Unused {
                state.methods[self.run.method].computes =
                    self.took_one_poll && now >= self.polled_at + COMPUTING_MIN;
            }
            state.scheduler.handle_ended(now, self.run, self.ending);
        }
        if self.has_slot && releases_slot {
            state.scheduler.handle_released(now, self.run, self.ending);
        }
        self.admission.flush(state);
    }
}

impl Drop for RunPermit {
    #[inline]
    fn drop(&mut self) {
        self.end(true);
    }
}

#[inline]
fn now() -> std::time::Instant {
    Instant::now().into_std()
}
