//! Notices whether the function of `Context::run_call` waits for anything besides its keyed call, such as a provider or a fallback.
//!
//! Such work can run beside that call, as in `join!`, so `Poll::Pending` alone does not show it. But each future that waits keeps or wakes
//! its waker. The function therefore gets a waker of its own, and only the keyed call gets that of the task.

use std::{
    future::poll_fn,
    pin::Pin,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    task::{Context, Poll, Wake, Waker},
};

use parking_lot::Mutex;

#[derive(Debug, Default)]
pub(super) struct OtherWork {
    is_seen: AtomicBool,
    /// `None` between two polls of the function.
    wakers: Mutex<Option<Wakers>>,
}

#[derive(Debug)]
struct Wakers {
    of_function: Waker,
    of_task: Waker,
}

struct Probe {
    task: Waker,
    is_woken: AtomicBool,
}

impl Wake for Probe {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Relaxed);
        self.task.wake_by_ref();
    }
}

impl OtherWork {
    pub(super) fn is_seen(&self) -> bool {
        self.is_seen.load(Relaxed)
    }

    /// Polls the function of the step.
    pub(super) fn watch<T>(
        &self,
        cx: &mut Context<'_>,
        poll: impl FnOnce(&mut Context<'_>) -> Poll<T>,
    ) -> Poll<T> {
        if self.is_seen() {
            return poll(cx);
        }

        let probe = Arc::new(Probe { task: cx.waker().clone(), is_woken: AtomicBool::new(false) });
        let waker = Waker::from(Arc::clone(&probe));
        *self.wakers.lock() = Some(Wakers { of_function: waker.clone(), of_task: cx.waker().clone() });

        let result = poll(&mut Context::from_waker(&waker));
        *self.wakers.lock() = None;
        drop(waker);

        self.is_seen.store(Arc::into_inner(probe).is_none_or(|probe| probe.is_woken.into_inner()), Relaxed);
        result
    }

    /// Awaits the keyed call. In another task, or in a combinator with its own wakers, it counts as other work.
    pub(super) fn exempt<F: Future>(&self, mut call: Pin<&mut F>) -> impl Future<Output = F::Output> {
        poll_fn(move |cx| {
            // `will_wake` may return false for equal wakers.
            let of_task = match &*self.wakers.lock() {
                Some(wakers) if wakers.of_function.data() == cx.waker().data() => {
                    Some(wakers.of_task.clone())
                }
                _ => None,
            };
            call.as_mut().poll(&mut Context::from_waker(of_task.as_ref().unwrap_or(cx.waker())))
        })
    }
}
