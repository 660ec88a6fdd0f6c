//! The admission of calls from their contexts, and on many threads.

use std::{collections::VecDeque, sync::atomic::Ordering::SeqCst};

use tokio::{task::JoinSet, time::advance};

use super::*;
use crate::wire::CallHead;

const STEP: Duration = Duration::from_millis(10);

/// Returns the admission of a server, a method with an automatic limit, and one with a single slot.
fn admission(ceiling: usize) -> (Arc<Admission>, usize, usize) {
    let admission = Admission::new(ceiling, None, u32::MAX, ServerMemory::new(0));

    let get = (MethodName::Static("get"), LimitKind::Automatic);
    let render = (MethodName::Static("render"), LimitKind::Slots(0));
    admission.add_methods(&[get, render], &[("gpu".into(), 1)]);
    (admission, 0, 1)
}

fn context(deadline: Option<std::time::Instant>) -> Context {
    Context::new(CallHead::plain("get"), deadline, &Arc::default())
}

#[tokio::test(start_paused = true)]
async fn only_a_call_that_has_waited_elsewhere_avoids_a_proven_line() {
    let (admission, get, _) = admission(10_000);
    let deadline = || Some(now() + 4_000 * STEP);

    let mut line = VecDeque::new();
    for arrivals in [[1; 100], [2; 100]].concat() {
        line.pop_front().iter_mut().for_each(RunPermit::handle_started);
        line.extend((0..arrivals).map(|_| admission.try_admit(get, &context(deadline())).unwrap()));
        advance(STEP).await;
    }

    let starts = |waited| {
        let mut head = CallHead::plain("get");
        head.queue.wait = Some(WaitLimit::new(Duration::ZERO, waited));
        admission.try_admit(get, &Context::new(head, deadline(), &Arc::default())).is_some()
    };
    assert_eq!([Duration::ZERO, STEP].map(starts), [true, false]);
}

/// The calls have no deadline, so a lost wake-up leaves one in the queue at the end of a round.
#[tokio::test(flavor = "multi_thread", worker_threads = 8)]
async fn many_threads_keep_the_ceiling_and_the_slots_and_wake_each_call() {
    const CEILING: usize = 8;
    let (admission, get, render) = admission(CEILING);
    let running = Arc::new([AtomicUsize::new(0), AtomicUsize::new(0)]);

    for round in 0..100 {
        let mut callers = JoinSet::new();
        for caller in 0..2 + round % 12 {
            let (admission, running) = (Arc::clone(&admission), Arc::clone(&running));
            let mut rng = fastrand::Rng::with_seed(100 * round + caller);

            callers.spawn(async move {
                let context = context(None);
                for _ in 0..50 {
                    let method = if rng.u8(..8) == 0 { render } else { get };
                    let _permit = match admission.try_admit(method, &context) {
                        Some(permit) => permit,
                        None => admission.admit(method, &context, None).await.unwrap(),
                    };

                    let ([all, in_slots], slots) = (&*running, usize::from(method == render));
                    assert!(all.fetch_add(1, SeqCst) < CEILING);
                    assert!(in_slots.fetch_add(slots, SeqCst) + slots <= 1);
                    tokio::task::yield_now().await;
                    all.fetch_sub(1, SeqCst);
                    in_slots.fetch_sub(slots, SeqCst);
                }
            });
        }

        tokio::time::timeout(Duration::from_secs(60), callers.join_all()).await.expect("each call is woken");
        assert_eq!(admission.in_flight(), 0);
    }
}
