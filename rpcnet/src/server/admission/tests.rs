//! Calls that meet at the lock. A test that holds it hangs if a call waits for it.

use std::{
    collections::VecDeque,
    pin::pin,
    sync::atomic::Ordering::SeqCst,
    task::{Context as TaskContext, Waker},
};

use tokio::{task::JoinSet, time::advance};

use super::*;
use crate::{
    Channel, base::MethodId, server::handler::untyped_handler, transport::memory::MemoryNetwork,
    wire::CallHead,
};

const STEP: Duration = Duration::from_millis(10);

/// Returns the admission of a server, a method with an automatic limit, and one with a single slot.
fn admission(ceiling: usize) -> (Arc<Admission>, usize, usize) {
    let mut router = Router::default();
    for name in ["get", "render"] {
        router.add_untyped(name, untyped_handler(|bytes| async { Ok(bytes) })).unwrap();
    }
    SlotGroup::new("gpu", 1, ["render"]).add_to(&mut router).unwrap();

    let admission = Admission::new(ceiling, None, u32::MAX, ServerMemory::new(0));
    admission.add_methods(&router);

    let index = |name| *router.find(MethodId::from_name(name)).unwrap().admission_index.get().unwrap();
    (admission, index("get"), index("render"))
}

fn context(deadline: Option<std::time::Instant>) -> Context {
    Context::new(CallHead::plain("get"), deadline, &Arc::default())
}

/// Returns whether the buffer takes the start of a call.
fn defers_start(admission: &Admission, method: usize) -> bool {
    let run = Run::new(now(), method, Gate::Automatic, None, Duration::ZERO);
    admission.events.try_send(Event::Started { run, counted: Arc::default() })
}

#[tokio::test(start_paused = true)]
#[expect(clippy::await_holding_lock, reason = "the calls must not need it")]
async fn a_call_completes_while_the_lock_is_held() {
    let network = MemoryNetwork::new(1);
    let server = Server::builder().transport(network.host([10, 0, 0, 1]));
    let server = server.register("echo", |bytes| async { Ok(bytes) }).bind("10.0.0.1:80").await.unwrap();
    let load = server.load();
    tokio::spawn(server.serve());
    let channel =
        Channel::builder("10.0.0.1:80").transport(network.host([10, 0, 0, 2])).connect().await.unwrap();

    // Together, the rounds have more events than the buffer takes.
    for _ in 0..3 {
        let state = load.0.lock();
        for _ in 0..50 {
            assert_eq!(channel.call("echo", "hello").await.unwrap(), "hello");
        }
        drop(state);
        assert_eq!(load.running(), 0);
    }
}

#[test]
fn a_drain_sees_a_call_that_has_started_without_the_lock() {
    let (admission, get, _) = admission(100);
    let state = admission.lock();
    let permit = admission.try_admit(get, &context(None));
    drop(state);

    assert_eq!(admission.in_flight(), 1);
    drop(permit);
    assert_eq!(admission.in_flight(), 0);
}

#[test]
fn starts_without_the_lock_do_not_exceed_the_ceiling() {
    for (ceiling, running) in (1..40).flat_map(|ceiling| (0..=ceiling).map(move |running| (ceiling, running)))
    {
        let (admission, get, _) = admission(ceiling);
        let _permits =
            Vec::from_iter((0..running).map(|_| admission.try_admit(get, &context(None)).unwrap()));

        for _ in 0..5 {
            while defers_start(&admission, get) {}
            assert!(admission.in_flight() <= ceiling, "{running} of {ceiling} at first");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_call_gets_the_slot_that_is_freed_while_it_enters_the_queue() {
    let (admission, _, render) = admission(100);
    let permit = admission.try_admit(render, &context(None)).unwrap();
    let call = Call {
        priority: crate::Priority::default(),
        is_continuation: false,
        caller: 0,
        deadline: None,
        wait_max: None,
        waited: Duration::ZERO,
    };
    let (sender, mut decision) = oneshot::channel();

    let state = &mut *admission.lock();
    let ticket = state.scheduler.enqueue(now(), render, call);
    state.waiters.insert(ticket, (sender, (0, crate::MethodId::from_bits(0))));
    drop(permit);
    admission.flush(state);

    assert!(matches!(decision.try_recv(), Ok(Ok(_))));
}

#[tokio::test(start_paused = true)]
async fn the_buffer_is_closed_while_a_call_waits() {
    let (admission, get, render) = admission(100);
    let context = context(None);
    let permit = admission.try_admit(render, &context).unwrap();

    let mut waiting = pin!(admission.admit(render, &context, None));
    assert!(waiting.as_mut().poll(&mut TaskContext::from_waker(Waker::noop())).is_pending());
    assert!(!defers_start(&admission, get));

    drop(permit);
    assert!(defers_start(&admission, get));
    assert!(waiting.await.is_ok());
}

#[test]
fn slots_and_hanging_methods_need_the_lock() {
    let (admission, get, render) = admission(100);
    let are_unlimited = || [get, render].map(|index| admission.method(index).is_unlimited.load(Relaxed));

    let abandoned = Vec::from_iter((0..64).map(|_| admission.count_abandoned(get)));
    assert_eq!(are_unlimited(), [false, false]);
    drop(abandoned);
    assert_eq!(are_unlimited(), [true, false]);
}

#[tokio::test(start_paused = true)]
async fn calls_without_the_lock_lead_to_the_same_limit() {
    let mut servers = [false, true].map(|is_contended| (admission(10_000), VecDeque::new(), is_contended));

    for arrivals in [[1; 200], [4; 200]].concat() {
        let context = context(Some(now() + 400 * STEP));
        let [alone, contended] = servers.each_mut().map(|((admission, get, _), line, is_contended)| {
            let state = is_contended.then(|| admission.lock());
            line.pop_front().iter_mut().for_each(RunPermit::handle_started);
            drop(state);

            let state = Some(admission.lock())
                .filter(|_| *is_contended && admission.method(*get).is_unlimited.load(Relaxed));
            line.extend((0..arrivals).filter_map(|_| admission.try_admit(*get, &context)));
            drop(state);
            format!("{:?}", admission.lock().scheduler)
        });

        assert_eq!(alone, contended);
        advance(STEP).await;
    }

    let [_, ((admission, get, _), ..)] = &servers;
    assert!(!admission.lock().scheduler.has_place(*get));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_can_go_elsewhere_does_not_enter_a_proven_line() {
    let (admission, get, _) = admission(10_000);
    let deadline = || Some(now() + 4_000 * STEP);

    let mut line = VecDeque::new();
    for arrivals in [[1; 100], [2; 100]].concat() {
        line.pop_front().iter_mut().for_each(RunPermit::handle_started);
        line.extend((0..arrivals).map(|_| admission.try_admit(get, &context(deadline())).unwrap()));
        advance(STEP).await;
    }

    let starts = |wait_max| {
        let mut head = CallHead::plain("get");
        head.queue.wait = Some(WaitLimit::new(wait_max, Duration::ZERO));
        admission.try_admit(get, &Context::new(head, deadline(), &Arc::default())).is_some()
    };
    assert_eq!([Duration::ZERO, STEP].map(starts), [false, true]);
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
