//! Finds a step by its id, for a keyed call from a task that the step has spawned.
//!
//! Such a task has no task local. Its call would belong to this worker instead of the step, and would run again for a replica.

use std::{
    collections::{BTreeMap, VecDeque},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
};

use parking_lot::Mutex;
use tokio::runtime::{self, Handle};
use uuid::Uuid;

use super::{
    Context, Request,
    step_call::{CallFuture, SendCall, StepInvoker},
};
use crate::base::{Executed, MethodId, Reason, Status};

/// The number of steps that stay in the index after they have ended without a value, because their tasks can outlive them.
const ENDED_STEPS_MAX: usize = 16_384;

/// Lets the keyed calls of a process without steps skip the lock.
static IS_USED: AtomicBool = AtomicBool::new(false);

static INDEX: Mutex<Index> =
    Mutex::new(Index { running: BTreeMap::new(), ended: BTreeMap::new(), ended_order: VecDeque::new() });

/// The tests of one process can have steps with equal ids, so each entry has its runtime.
type Entry<T> = (Option<runtime::Id>, Arc<T>);

struct Index {
    running: BTreeMap<Uuid, Vec<Entry<dyn StepInvoker>>>,
    ended: BTreeMap<Uuid, Entry<EndedStep>>,
    ended_order: VecDeque<Uuid>,
}

/// A step that has ended without a value, and the method of its keyed call.
struct EndedStep(Option<MethodId>);

pub(crate) fn insert(id: Uuid, step: Arc<dyn StepInvoker>) {
    IS_USED.store(true, Relaxed);
    INDEX.lock().running.entry(id).or_default().push((current_runtime(), step));
}

pub(crate) fn remove(id: Uuid, step: &dyn StepInvoker) {
    let running = &mut INDEX.lock().running;
    let Some(steps) = running.get_mut(&id) else { return };

    steps.retain(|(_, other)| !std::ptr::addr_eq(Arc::as_ptr(other), step));
    if steps.is_empty() {
        running.remove(&id);
    }
}

/// Refuses the later calls of a step that has ended without a value. `method` is that of its keyed call, if it has made one.
pub(crate) fn refuse_late_calls(id: Uuid, method: Option<MethodId>) {
    let Index { ended, ended_order, .. } = &mut *INDEX.lock();

    if ended.insert(id, (current_runtime(), Arc::new(EndedStep(method)))).is_none() {
        ended_order.push_back(id);
    }
    if ended_order.len() > ENDED_STEPS_MAX
        && let Some(oldest) = ended_order.pop_front()
    {
        ended.remove(&oldest);
    }
}

/// Returns the step to which a call of `method` with this request id belongs.
#[inline]
pub(crate) fn find(id: Uuid, method: MethodId) -> Option<Arc<dyn StepInvoker>> {
    // A handler has the id as its own request id, because a step has called it.
    if !IS_USED.load(Relaxed) || Context::current_call().is_some() {
        return None;
    }
    look_up(id).filter(|step| step.owns_call(method))
}

fn look_up(id: Uuid) -> Option<Arc<dyn StepInvoker>> {
    let (runtime, index) = (current_runtime(), INDEX.lock());
    let running = index.running.get(&id).map_or(&[][..], Vec::as_slice);

    if let Some((_, step)) = running.iter().rfind(|(other, _)| *other == runtime) {
        return Some(Arc::clone(step));
    }
    match index.ended.get(&id) {
        Some((other, step)) if *other == runtime => Some(step.clone()),
        _ => running.last().map(|(_, step)| Arc::clone(step)),
    }
}

fn current_runtime() -> Option<runtime::Id> {
    Some(Handle::try_current().ok()?.id())
}

/// Returns the error for a call whose step has ended.
pub(crate) fn step_has_ended() -> Status {
    let message =
        "call rejected: it has the id of a step that has ended; await each task of a step inside that step";
    Status::new(Reason::Unencodable, Executed::No, message)
}

impl StepInvoker for EndedStep {
    fn invoke(self: Arc<Self>, _: Request, _: bool, _: SendCall<'_>) -> CallFuture<'_> {
        Box::pin(std::future::ready(Err(step_has_ended())))
    }

    fn owns_call(&self, method: MethodId) -> bool {
        self.0.is_none_or(|called| called == method)
    }
}
