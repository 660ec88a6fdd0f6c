//! Attacks with calls that are cancelled, never end, or whose responses are never read.

use std::{io, time::Duration};

use tokio::time::Instant;

use super::{Attack, Target, attack, server_limits};
use crate::{
    frames,
    raw_connection::{AttackProgress, BATCH_INTERVAL, RawConnection, ReadMode, flood},
    serve::{REQUEST_BYTES_MAX, REQUEST_IDS_MAX},
};

const BATCH_CALLS: u64 = 100;

/// The memory of the 256 threads that run blocking methods: the used part of their stacks, and their allocator caches.
const BLOCKING_THREADS_BYTES: usize = 256 * (48 << 10);

/// The memory of a running call: its slot, task, permit, handler and arguments, each of a few hundred bytes.
pub(super) const CALL_MEMORY_BYTES: usize = 6 << 10;

/// The memory of a completed request in the idempotency cache.
const RECORD_MEMORY_BYTES: usize = 512;

/// The padding after each argument. It fills the read buffer of the server.
const READ_BYTES: usize = 256 << 10;

/// The size of an argument that arrives in one read together with the padding.
const PADDED_ARGUMENT_BYTES: usize = 16 << 10;

/// The memory of 8 KiB of metadata. Each pair takes two allocations and an entry in a map.
const METADATA_MEMORY_BYTES: usize = 3 * (8 << 10);

pub(super) fn attacks() -> Vec<Attack> {
    let calls_max = server_limits().calls_max as usize;
    let calls = calls_max * CALL_MEMORY_BYTES;
    let requests = REQUEST_IDS_MAX * RECORD_MEMORY_BYTES + calls;
    vec![
        attack!("rapid-reset", "calls", rapid_reset).with_memory_bound(calls, "`calls_max` calls"),
        attack!("ignored-cancel", "calls", ignored_cancel)
            .with_memory_bound(calls, "`calls_max` calls including cancelled ones"),
        attack!("ignored-cancel-blocking", "calls", ignored_cancel_blocking).with_memory_bound(
            calls + BLOCKING_THREADS_BYTES,
            "`calls_max` calls including cancelled ones, and 256 threads",
        ),
        attack!("cancelled-keyed", "calls", cancelled_keyed)
            .with_memory_bound(requests, "`calls_max` calls, `entries_max` requests"),
        attack!("anonymous-request-ids", "calls", anonymous_request_ids)
            .with_memory_bound(requests, "`calls_max` calls, `entries_max` requests"),
        attack!("unknown-methods", "calls", unknown_methods),
        attack!("unanswered", "calls", unanswered).with_memory_bound(calls, "`calls_max` calls"),
        attack!("padded-arguments", "calls", padded_arguments).with_memory_bound(
            calls_max * (PADDED_ARGUMENT_BYTES + CALL_MEMORY_BYTES),
            "`calls_max` calls with 16 KiB",
        ),
        attack!("metadata-bomb", "calls", metadata_bomb).with_memory_bound(
            calls_max * (METADATA_MEMORY_BYTES + CALL_MEMORY_BYTES),
            "`calls_max` calls with 3 times their metadata",
        ),
        attack!("unread-answers", "calls", unread_answers).with_memory_bound(
            server_limits().queued_bytes_max + server_limits().unsent_bytes_max + calls,
            "`queued_bytes_max`, `unsent_bytes_max`, `calls_max` calls",
        ),
        attack!("unread-late-answers", "calls", unread_late_answers)
            .with_memory_bound(
                REQUEST_BYTES_MAX,
                "three quarters of `request_bytes_max`, and a quarter for the allocator",
            )
            // Longer than the delay of the responses, and a single round. glibc keeps freed memory per thread, so the peak of a
            // further round would depend on which threads run it.
            .with_duration_min(Duration::from_secs(2)),
    ]
}

/// Appends a batch of calls, each of which cancels an earlier one.
fn put_next_calls(out: &mut Vec<u8>, method: &str, batch: u64) {
    for n in 0..BATCH_CALLS {
        let id = frames::next_call_id(out, batch * BATCH_CALLS + n);
        frames::put_call(out, method, 0, id, &[]);
    }
}

async fn rapid_reset(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| put_next_calls(out, "Target/hold", batch)).await
}

async fn ignored_cancel(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| {
        put_next_calls(out, "Target/uncancellable", batch);
    })
    .await
}

async fn ignored_cancel_blocking(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| put_next_calls(out, "Target/blocking", batch))
        .await
}

async fn cancelled_keyed(target: Target) -> io::Result<AttackProgress> {
    let mut rng = fastrand::Rng::new();
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| {
        for n in 0..BATCH_CALLS {
            let id = frames::next_call_id(out, batch * BATCH_CALLS + n);
            frames::put_keyed_call(out, "Target/keyed", id, rng.u128(..));
        }
    })
    .await
}

/// Fills the share of the idempotency cache that all anonymous callers have together.
async fn anonymous_request_ids(target: Target) -> io::Result<AttackProgress> {
    let mut rng = fastrand::Rng::new();
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| {
        for n in 0..BATCH_CALLS {
            let id = frames::next_call_id(out, batch * BATCH_CALLS + n);
            frames::put_keyed_call(out, "Target/reserve", id, rng.u128(..));
        }
    })
    .await
}

/// Calls methods that do not exist, to get the names of the others from the error.
async fn unknown_methods(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| put_next_calls(out, "Target/admin", batch)).await
}

/// Exceeds `calls_max`, for which the server closes the connection.
async fn unanswered(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| {
        for n in 0..BATCH_CALLS {
            let number = batch * BATCH_CALLS + n;
            frames::put_call(out, "Target/hold", 0, frames::call_id(number + 1, number), &[]);
        }
    })
    .await
}

async fn padded_arguments(target: Target) -> io::Result<AttackProgress> {
    send_padded_calls(target, "hold_bytes", &[7; PADDED_ARGUMENT_BYTES]).await
}

/// Sends arguments with padding. The server must copy each argument, because a slice of the read buffer would keep the whole
/// buffer in memory.
pub(super) async fn send_padded_calls(
    target: Target,
    method: &str,
    arguments: &[u8],
) -> io::Result<AttackProgress> {
    let mut connection = RawConnection::connect(&target, ReadMode::All).await?;
    let mut bytes = Vec::new();
    let mut calls = 0;
    while calls < u64::from(server_limits().calls_max) && Instant::now() < target.deadline {
        bytes.clear();
        frames::put_call(&mut bytes, method, 0, frames::call_id(calls + 1, calls), arguments);
        frames::put_padding(&mut bytes, READ_BYTES);
        connection.send(&bytes, target.deadline).await?;
        calls += 1;
        tokio::time::sleep(BATCH_INTERVAL).await;
    }
    connection.hold_open(target.deadline).await;
    Ok(AttackProgress { sent: calls, connections: 1 })
}

/// Keeps `calls_max` calls open, each with the maximum size of metadata. Half of them have the maximum number of pairs, and the
/// others have too many.
async fn metadata_bomb(target: Target) -> io::Result<AttackProgress> {
    let calls_max = u64::from(server_limits().calls_max);
    flood(&target, ReadMode::All, 10, |batch, out| {
        for n in 0..10 {
            let number = batch * 10 + n;
            if let Some(previous) = number.checked_sub(calls_max) {
                let id = frames::call_id(previous + 1, previous % calls_max);
                frames::put_empty_frame(out, frames::CANCEL, id);
            }
            let pairs = if number % 2 == 0 { 100 } else { 1024 };
            frames::put_metadata_call(
                out,
                "Target/hold",
                frames::call_id(number + 1, number % calls_max),
                pairs,
            );
        }
    })
    .await
}

async fn unread_answers(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::Nothing, 1, |batch, out| {
        let id = frames::next_call_id(out, batch);
        frames::put_call(out, "Target/blob", 0, id, &[]);
    })
    .await
}

/// Starts calls whose responses are twice `request_bytes_max`, before the server can notice that the client does not read.
async fn unread_late_answers(target: Target) -> io::Result<AttackProgress> {
    const CALLS: u64 = 2 * (REQUEST_BYTES_MAX >> 20) as u64;

    let mut bytes = Vec::new();
    for call in 0..CALLS {
        frames::put_call(&mut bytes, "Target/late_blob", 0, frames::call_id(call + 1, call), &[]);
    }

    let mut connection = RawConnection::connect(&target, ReadMode::Nothing).await?;
    connection.send(&bytes, target.deadline).await?;
    connection.hold_open(target.deadline).await;
    Ok(AttackProgress { sent: CALLS, connections: 1 })
}
