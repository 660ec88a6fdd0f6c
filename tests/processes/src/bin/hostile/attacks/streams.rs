//! Attacks with streams that are never read, and with invalid flow control.

use std::{io, time::Duration};

use tokio::time::Instant;

use super::{Attack, Target, attack, server_limits};
use crate::{
    frames::{self, CREDIT, DATA, END, ITEMS, STREAMING},
    raw_connection::{AttackProgress, BATCH_INTERVAL, RawConnection, ReadMode, flood},
    serve::REQUEST_BYTES_MAX,
};

/// The bytes of the stream window that each frame uses in addition to its payload.
const FRAME_WINDOW_BYTES: usize = 16;

/// The number of bytes per write when all stream windows are filled.
const WRITE_BYTES: usize = 256 << 10;

const BATCH_ITEMS: u64 = 20;

/// The connections of an attack on a total of the server.
const CONNECTIONS: u64 = 8;

/// The uploads per connection of `fake-round-trip`, and the round trip that it pretends to have.
const UPLOADS: u64 = 8;
const FAKE_ROUND_TRIP: Duration = Duration::from_millis(250);

pub(super) fn attacks() -> Vec<Attack> {
    let limits = server_limits();
    let windows = limits.streams_max as usize * limits.stream_window as usize;
    let initial_windows = (CONNECTIONS * UPLOADS) as usize * limits.stream_window as usize;
    vec![
        attack!("credit-overflow", "credits", credit_overflow),
        attack!("past-the-credit", "items", past_the_credit),
        attack!("unread-source", "streams", unread_source)
            .with_memory_bound(windows, "`streams_max` x `stream_window`"),
        attack!("unread-sink", "items", unread_sink)
            .with_memory_bound(2 * windows, "twice `streams_max` x `stream_window`"),
        attack!("empty-items", "items", empty_items)
            .with_memory_bound(2 * windows, "twice `streams_max` x `stream_window`"),
        attack!("padded-items", "items", padded_items)
            .with_memory_bound(2 * windows, "twice `streams_max` x `stream_window`"),
        attack!("too-many-streams", "streams", too_many_streams)
            .with_memory_bound(windows, "`streams_max` x `stream_window`"),
        attack!("fake-round-trip", "items", fake_round_trip)
            .with_memory_bound(
                initial_windows + REQUEST_BYTES_MAX / 4,
                "the windows and a quarter of `request_bytes_max`",
            )
            .with_duration_min(Duration::from_secs(12)),
        attack!("unread-sources-spread", "streams", unread_sources_spread)
            .with_memory_bound(
                REQUEST_BYTES_MAX + REQUEST_BYTES_MAX / 4,
                "`request_bytes_max`, and a quarter for the allocator",
            )
            .with_duration_min(Duration::from_secs(6)),
    ]
}

fn streams_max() -> u64 {
    server_limits().streams_max.into()
}

fn put_sink_call(out: &mut Vec<u8>, stream: u64) {
    frames::put_call(out, "Target/sink", STREAMING | ITEMS, frames::call_id(stream + 1, stream), &[]);
}

fn put_source_call(out: &mut Vec<u8>, stream: u64) {
    frames::put_call(out, "Target/source", STREAMING, frames::call_id(stream + 1, stream), &[]);
}

fn put_credit(out: &mut Vec<u8>, stream: u64, bytes: u32) {
    frames::put_frame(out, CREDIT, 0, frames::call_id(stream + 1, stream), &bytes.to_le_bytes(), &[]);
}

fn put_item(out: &mut Vec<u8>, stream: u64, bytes: &[u8]) {
    frames::put_frame(out, DATA, END, frames::call_id(stream + 1, stream), &[], bytes);
}

async fn past_the_credit(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_ITEMS, |batch, out| {
        if batch == 0 {
            put_sink_call(out, 0);
        }
        (0..BATCH_ITEMS).for_each(|_| put_item(out, 0, &[0; 60_000]));
    })
    .await
}

async fn credit_overflow(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, 1, |batch, out| {
        if batch == 0 {
            put_source_call(out, 0);
        }
        put_credit(out, 0, u32::MAX);
    })
    .await
}

/// Opens `streams_max` streams, grants much credit, and never reads from the socket.
async fn unread_source(target: Target) -> io::Result<AttackProgress> {
    let mut connection = RawConnection::connect(&target, ReadMode::Nothing).await?;
    let mut bytes = Vec::new();
    (0..streams_max()).for_each(|stream| put_source_call(&mut bytes, stream));
    connection.send(&bytes, target.deadline).await?;
    // The server ignores credit for a stream that has not started, so the credit is sent repeatedly.
    while Instant::now() < target.deadline {
        bytes.clear();
        (0..streams_max()).for_each(|stream| put_credit(&mut bytes, stream, 1 << 20));
        connection.send(&bytes, target.deadline).await?;
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    Ok(AttackProgress { sent: streams_max(), connections: 1 })
}

/// Opens streams of large items on several connections, and grants no credit.
async fn unread_sources_spread(target: Target) -> io::Result<AttackProgress> {
    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push(RawConnection::connect(&target, ReadMode::Nothing).await?);
    }

    let mut sent = 0;
    while sent < CONNECTIONS * streams_max() && Instant::now() < target.deadline {
        let (stream, mut bytes) = (sent / CONNECTIONS, Vec::new());
        frames::put_call(
            &mut bytes,
            "Target/blob_source",
            STREAMING,
            frames::call_id(stream + 1, stream),
            &[],
        );
        connections[(sent % CONNECTIONS) as usize].send(&bytes, target.deadline).await?;
        sent += 1;
        if sent % 2 == 0 {
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }

    tokio::time::sleep_until(target.deadline).await;
    Ok(AttackProgress { sent, connections: CONNECTIONS })
}

/// Delays the first calls and replies to no ping, so that the server grows its windows. Fills them when the handlers stop reading.
async fn fake_round_trip(target: Target) -> io::Result<AttackProgress> {
    const ITEM_BYTES: usize = 60_000;

    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        connections.push((RawConnection::connect(&target, ReadMode::All).await?, [0; UPLOADS as usize]));
    }
    tokio::time::sleep(FAKE_ROUND_TRIP).await;

    // A length before the bytes makes the item valid, so that the handler continues to read.
    let item = [&[251][..], &(ITEM_BYTES as u16).to_le_bytes(), &[7; ITEM_BYTES]].concat();
    let cost = item.len() + FRAME_WINDOW_BYTES;
    let window = server_limits().stream_window as usize;
    let (mut bytes, mut sent) = (Vec::new(), 0);

    while Instant::now() < target.deadline {
        for (connection, used_credits) in &mut connections {
            bytes.clear();
            for (stream, used) in (0..).zip(used_credits) {
                let id = frames::call_id(stream + 1, stream);
                if *used == 0 {
                    frames::put_call(&mut bytes, "Target/stalling_sink", STREAMING | ITEMS, id, &[]);
                }
                if *used + cost <= window + connection.granted_credit(id) {
                    put_item(&mut bytes, stream, &item);
                    *used += cost;
                    sent += 1;
                }
            }
            connection.send(&bytes, target.deadline).await?;
            tokio::time::sleep(BATCH_INTERVAL / 2).await;
        }
    }
    Ok(AttackProgress { sent, connections: CONNECTIONS })
}

/// Opens `streams_max` streams to the server and fills their windows with items of `length` bytes. Each item is followed by
/// `padding` bytes that the server skips.
async fn fill_sinks(target: &Target, length: usize, padding: usize) -> io::Result<AttackProgress> {
    let mut connection = RawConnection::connect(target, ReadMode::All).await?;
    let mut bytes = Vec::new();
    (0..streams_max()).for_each(|stream| put_sink_call(&mut bytes, stream));
    connection.send(&bytes, target.deadline).await?;
    let payload = vec![7; length];
    let mut progress = AttackProgress { sent: 0, connections: 1 };
    let window = server_limits().stream_window as usize;
    let streams = (0..window / (length + FRAME_WINDOW_BYTES)).flat_map(|_| 0..streams_max());
    bytes.clear();
    for stream in streams {
        put_item(&mut bytes, stream, &payload);
        frames::put_padding(&mut bytes, padding);
        progress.sent += 1;
        if bytes.len() >= WRITE_BYTES {
            connection.send(&bytes, target.deadline).await?;
            bytes.clear();
            if Instant::now() >= target.deadline {
                break;
            }
            tokio::time::sleep(BATCH_INTERVAL).await;
        }
    }
    connection.hold_open(target.deadline).await;
    Ok(progress)
}

async fn unread_sink(target: Target) -> io::Result<AttackProgress> {
    fill_sinks(&target, 1000, 0).await
}

async fn empty_items(target: Target) -> io::Result<AttackProgress> {
    fill_sinks(&target, 0, 0).await
}

/// Sends items with padding. The server must copy each item, because a slice of the read buffer would keep the whole buffer in
/// memory.
async fn padded_items(target: Target) -> io::Result<AttackProgress> {
    fill_sinks(&target, 16 << 10, 240 << 10).await
}

async fn too_many_streams(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, BATCH_ITEMS, |batch, out| {
        for n in 0..BATCH_ITEMS {
            let stream = batch * BATCH_ITEMS + n;
            put_sink_call(out, stream);
            put_item(out, stream, b"an item of a stream that the server may have rejected");
        }
    })
    .await
}
