//! Attacks with valid calls that make the server keep memory.

use std::{io, time::Duration};

use tokio::time::{Instant, sleep};

use super::{
    Attack, Target, attack,
    calls::{CALL_MEMORY_BYTES, send_padded_calls},
    server_limits,
};
use crate::{
    frames,
    raw_connection::{AttackProgress, BATCH_INTERVAL, RawConnection, ReadMode, flood},
    serve::{REQUEST_BYTES_MAX, WAITING_METHOD},
};

/// The interval between two connections of `idle-after-burst`.
const BURST_INTERVAL: Duration = Duration::from_millis(40);

/// The buffers of the connections of the last 6 s, of 1 MiB each. A connection frees them within 5 s.
const BURST_MEMORY_BYTES: usize = 150 << 20;

pub(super) fn attacks() -> Vec<Attack> {
    let calls = server_limits().calls_max as usize * CALL_MEMORY_BYTES;
    let duration = Duration::from_secs(4);
    vec![
        attack!("large-arguments", "calls", large_arguments::<1>)
            .with_memory_bound(2 * server_limits().buffered_bytes_max, "twice `buffered_bytes_max`")
            .with_duration_min(duration),
        attack!("large-arguments-spread", "calls", large_arguments::<32>)
            .with_memory_bound(REQUEST_BYTES_MAX, "`request_bytes_max`")
            .with_duration_min(duration),
        attack!("decoded-arguments", "calls", decoded_arguments)
            .with_memory_bound(REQUEST_BYTES_MAX, "`request_bytes_max`")
            .with_duration_min(duration),
        attack!("waiting-in-layer", "calls", waiting_in_layer)
            .with_memory_bound(calls, "`calls_max` calls")
            .with_duration_min(2 * duration),
        attack!("idle-after-burst", "connections", idle_after_burst)
            .with_memory_bound(BURST_MEMORY_BYTES, "the buffers of the last 6 s")
            .with_duration_min(6 * duration),
    ]
}

/// Sends up to 150 calls of 8 MiB that never end.
async fn large_arguments<const CONNECTIONS: u64>(target: Target) -> io::Result<AttackProgress> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(RawConnection::connect(&target, ReadMode::All).await?);
    }
    let (arguments, mut bytes, mut sent) = (vec![7; 8 << 20], Vec::new(), 0);
    while sent < 150 && Instant::now() < target.deadline {
        bytes.clear();
        frames::put_long_call(
            &mut bytes,
            "hold_bytes",
            frames::call_id(sent + 1, sent / CONNECTIONS),
            &arguments,
        );
        connections[(sent % CONNECTIONS) as usize].send(&bytes, target.deadline).await?;
        sent += 1;
        sleep(BATCH_INTERVAL).await;
    }
    tokio::time::sleep_until(target.deadline).await;
    Ok(AttackProgress { sent, connections: CONNECTIONS })
}

/// Sends calls of 3 KB that never end, and take 600 KB when they are decoded.
async fn decoded_arguments(target: Target) -> io::Result<AttackProgress> {
    const ELEMENTS: u16 = 3000;
    let arguments = [&[251][..], &ELEMENTS.to_le_bytes(), &[0; ELEMENTS as usize]].concat();
    flood(&target, ReadMode::All, 1, |batch, out| {
        let id = frames::next_call_id(out, batch);
        frames::put_call(out, "Target/hold_changes", 0, id, &arguments);
    })
    .await
}

async fn waiting_in_layer(target: Target) -> io::Result<AttackProgress> {
    send_padded_calls(target, WAITING_METHOD, &[7]).await
}

/// Opens connections that send and receive 1 MiB, and then stay idle.
async fn idle_after_burst(target: Target) -> io::Result<AttackProgress> {
    let (mut connections, mut bytes) = (Vec::new(), Vec::new());
    frames::put_padding(&mut bytes, 1 << 20);
    frames::put_call(&mut bytes, "Target/blob", 0, frames::call_id(1, 0), &[]);
    while Instant::now() < target.deadline {
        let mut connection = RawConnection::connect(&target, ReadMode::All).await?;
        connection.send(&bytes, target.deadline).await?;
        connections.push(connection);
        sleep(BURST_INTERVAL).await;
    }
    let count = connections.len() as u64;
    Ok(AttackProgress { sent: count, connections: count })
}
