//! Response streams that keep the place of their call, and the end of those that block a slot without being read.

use std::{
    collections::BTreeMap,
    convert::Infallible,
    panic::{AssertUnwindSafe, catch_unwind},
    pin::Pin,
    sync::{
        Arc, Weak,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    task::{Context as TaskContext, Poll},
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures_core::Stream;
use parking_lot::Mutex;
use tokio::time::{sleep, sleep_until};

use super::{
    Admission, RunPermit, now,
    scheduler::{Call, Ending, Ticket, half_of},
};
use crate::{
    base::{Executed, Priority, Reason, Status},
    call::{Context, Response},
    streaming::{ItemSource, PollFill, Streaming},
    wire::flow_control::ItemQueue,
};

/// The pause of a reader after which its stream can lose its slot. It is half of the default timeout, so that a waiting call still runs.
const PAUSE_MAX: Duration = Duration::from_secs(5);

/// The streams that hold slots, by the index of the slots and their own number.
#[derive(Debug, Default)]
pub(super) struct SlotStreams {
    streams: Mutex<BTreeMap<(usize, u64), SlotStream>>,
    count: AtomicU64,
}

#[derive(Debug)]
struct SlotStream {
    caller: u64,
    priority: Priority,
    source: SharedSource,
}

/// `None` after the stream has lost its slot. Its own task cannot end it, because that waits for the reader.
type SharedSource = Arc<Mutex<Option<Source>>>;

#[derive(Debug)]
struct Source {
    /// Declared before `permit`, so that the place is freed after the destructors of the stream have run.
    items: Streaming<Bytes>,
    permit: RunPermit,
    /// Since when the server has not asked for further items. `None` while it waits for the handler.
    paused_at: Option<Instant>,
}

/// The stream that the server sends.
struct AdmittedItems {
    source: SharedSource,
    /// Its entry in [`SlotStreams`].
    entry: Option<(Arc<Admission>, (usize, u64))>,
}

impl RunPermit {
    /// Ends the handler, but lets the stream of its response keep the place.
    pub(crate) fn pass_place_to(mut self, response: &mut Response, context: &Context) {
        let Some(items) = response.items.take_if(|_| self.run.has_place) else { return };
        self.handle_stream_started();

        let admission = Arc::clone(&self.admission);
        let slots = admission.method(self.run.method).gate.slots();
        let source = Arc::new(Mutex::new(Some(Source { items, permit: self, paused_at: Some(now()) })));

        let entry = slots.map(|slots| {
            let key = (slots, admission.slot_streams.count.fetch_add(1, Relaxed));
            let stream = SlotStream {
                caller: context.caller_key(),
                priority: context.priority(),
                source: Arc::clone(&source),
            };
            admission.slot_streams.streams.lock().insert(key, stream);
            (admission, key)
        });
        response.items = Some(Streaming::from_source(AdmittedItems { source, entry }));
    }
}

impl Admission {
    /// Ends a paused stream of another caller and takes its slot, from when a call has waited for half of its time.
    pub(super) async fn reclaim_slot(&self, method: usize, ticket: Ticket, call: Call) -> Infallible {
        let Some(slots) = self.method(method).gate.slots() else {
            return std::future::pending().await;
        };

        let patience = call.timeout(now()).map_or(PAUSE_MAX, half_of);
        sleep(patience.saturating_sub(call.waited)).await;

        loop {
            if let Some(permit) = self.end_paused_stream(method, slots, &call).await {
                self.lock().scheduler.handle_reclaimed(now(), method, ticket);

                // This also passes the decision on.
                drop(permit);
            }
            sleep(PAUSE_MAX).await;
        }
    }

    /// Ends the stream with the longest pause once that is too long, and returns the permit that holds its slot.
    async fn end_paused_stream(&self, method: usize, slots: usize, call: &Call) -> Option<RunPermit> {
        let Source { items, mut permit, .. } = loop {
            let has_place = self.lock().scheduler.has_place(method);
            let paused = if has_place { None } else { self.slot_streams.longest_paused(slots, call) };

            let (paused_at, source) = paused?;
            sleep_until((paused_at + PAUSE_MAX).into()).await;

            let take = |source: SharedSource| {
                source.try_lock()?.take_if(|source| source.paused_at == Some(paused_at))
            };
            if let Some(source) = source.upgrade().and_then(take) {
                break source;
            }
        };

        // As a call time, its pause would make this call seem too late to start.
        permit.ending = Ending::Unused;

        // Its destructors are code of the user, which must neither delay nor fail this call. If this call ends first, the slot stays
        // taken until they have run.
        let destructors = tokio::spawn(async move {
            _ = catch_unwind(AssertUnwindSafe(|| drop(items)));
            permit
        });
        destructors.await.ok()
    }
}

impl SlotStreams {
    /// Returns the stream with the longest pause, among the callers that have more streams in these slots than the caller of `call`.
    fn longest_paused(&self, slots: usize, call: &Call) -> Option<(Instant, Weak<Mutex<Option<Source>>>)> {
        let mut held = BTreeMap::from([(call.caller, 0_usize)]);
        let mut paused = Vec::new();

        let streams = self.streams.lock();
        for (_, stream) in streams.range((slots, 0)..=(slots, u64::MAX)) {
            // A locked stream is being polled.
            if let Some(source) = stream.source.try_lock() {
                let Some(source) = &*source else { continue };
                paused.extend(source.paused_at.map(|at| (at, stream)));
            }
            *held.entry(stream.caller).or_default() += 1;
        }

        paused.retain(|(_, stream)| {
            held[&stream.caller] > held[&call.caller] && stream.priority <= call.priority
        });
        let (paused_at, stream) = paused.into_iter().min_by_key(|(at, _)| *at)?;
        Some((paused_at, Arc::downgrade(&stream.source)))
    }
}

impl Source {
    fn handle_polled(&mut self, has_items: bool, has_ended: bool) {
        self.paused_at = (has_items || has_ended).then(now);
        if has_ended {
            self.permit.ending = Ending::Returned;
        }
    }
}

impl ItemSource<Bytes> for AdmittedItems {
    fn poll_item(self: Pin<&mut Self>, cx: &mut TaskContext<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        let mut source = self.source.lock();
        let source = source.as_mut().ok_or_else(reclaimed_status)?;

        let poll = Pin::new(&mut source.items).poll_next(cx);
        source.handle_polled(poll.is_ready(), matches!(poll, Poll::Ready(None | Some(Err(_)))));
        poll
    }

    fn poll_fill(
        self: Pin<&mut Self>,
        cx: &mut TaskContext<'_>,
        queue: &mut ItemQueue,
        bytes: usize,
    ) -> PollFill {
        let mut source = self.source.lock();
        let source = source.as_mut().ok_or_else(reclaimed_status)?;

        let poll = source.items.poll_fill(cx, queue, bytes);
        source.handle_polled(!queue.is_empty(), matches!(poll, Poll::Ready(Some(_))));

        // The server then asks again as soon as it has sent these items, which ends the pause.
        if poll.is_pending() && !queue.is_empty() { Poll::Ready(None) } else { poll }
    }
}

impl Drop for AdmittedItems {
    fn drop(&mut self) {
        if let Some((admission, key)) = &self.entry {
            admission.slot_streams.streams.lock().remove(key);
        }
    }
}

fn reclaimed_status() -> Status {
    let message = format!(
        "the server has ended the stream: its client made no room for further items for {PAUSE_MAX:?} while another caller was waiting for its slot; \
         read the stream faster, or add slots"
    );
    Status::new(Reason::Overloaded, Executed::Yes, message)
}
