//! Attacks with huge announced lengths, deeply nested arguments, and arguments that take more memory than their encoding.

use std::{io, time::Duration};

use super::{Attack, Target, attack, server_limits};
use crate::{
    frames,
    raw_connection::{AttackProgress, BATCH_INTERVAL, RawConnection, ReadMode, flood},
    serve::REQUEST_BYTES_MAX,
};

const BATCH_CALLS: u64 = 100;

/// The nesting depth of the arguments. They fill a frame.
const NESTING_DEPTH: usize = 60_000;

/// The number of elements of a long list. Each is encoded in one byte.
const LIST_ELEMENTS: u32 = 15 << 20;

/// The memory of a decoded value per byte of its message: 32, and twice as much with the spare capacity of its lists.
const DECODED_BYTES_PER_BYTE: usize = 2 * 32;

pub(super) fn attacks() -> Vec<Attack> {
    vec![
        attack!("announced-frame", "headers", announced_frame),
        attack!("announced-lengths", "calls", announced_lengths),
        attack!("announced-messages", "calls", announced_messages)
            .with_memory_bound(REQUEST_BYTES_MAX / 4, "a quarter of `request_bytes_max`"),
        attack!("deep-nesting", "calls", deep_nesting),
        attack!("list-of-enums", "calls", list_of_enums)
            .with_memory_bound(
                DECODED_BYTES_PER_BYTE * LIST_ELEMENTS as usize + server_limits().buffered_bytes_max,
                "64 times a message of 15 MiB, `buffered_bytes_max`",
            )
            // A single connection, whose calls are decoded by each thread of the server at once.
            .with_duration_min(Duration::from_secs(2)),
    ]
}

async fn announced_frame(target: Target) -> io::Result<AttackProgress> {
    flood(&target, ReadMode::All, 1, |_, out| {
        frames::put_header(out, frames::DATA, 0, frames::call_id(1, 0), u32::MAX as usize, 0);
    })
    .await
}

/// Announces 2 GiB in messages of 8 MiB, and sends only the start of each.
async fn announced_messages(target: Target) -> io::Result<AttackProgress> {
    const CONNECTIONS: u64 = 32;
    const CALLS_PER_CONNECTION: u64 = 8;

    let mut bytes = Vec::new();
    for slot in 0..CALLS_PER_CONNECTION {
        let id = frames::call_id(slot + 1, slot);
        frames::put_call_start(&mut bytes, "hold_bytes", id);
        frames::put_bulk(&mut bytes, id, 8 << 20, &[7; 16 << 10]);
    }

    let mut connections = Vec::new();
    for _ in 0..CONNECTIONS {
        let mut connection =
            RawConnection::connect_with_flags(&target, ReadMode::All, frames::HELLO_BULK).await?;
        connection.send(&bytes, target.deadline).await?;
        connections.push(connection);
        tokio::time::sleep(BATCH_INTERVAL).await;
    }

    tokio::time::sleep_until(target.deadline).await;
    Ok(AttackProgress { sent: CONNECTIONS * CALLS_PER_CONNECTION, connections: CONNECTIONS })
}

/// Encodes a length that does not fit into 32 bits as bincode does, with too few bytes after it.
fn encode_announced_length(length: u64) -> Vec<u8> {
    [&[253][..], &length.to_le_bytes(), b"and no more than that"].concat()
}

/// Returns a message of the named codec with a tuple of one argument, and one shared name.
fn named_arguments(argument: &[u8]) -> Vec<u8> {
    let value_len = (argument.len() as u32 + 2).to_le_bytes();
    [rpcnet::Codec::JSON_PREFIX, &[1], &value_len, &[11], argument, &[0], b"\x01\x09Unchanged", &[0]].concat()
}

/// Announces strings and sequences of 4 GiB and of the maximum length. The size of the longest sequence in bytes overflows.
async fn announced_lengths(target: Target) -> io::Result<AttackProgress> {
    let calls = [
        ("Target/echo", encode_announced_length(4 << 30)),
        ("Target/numbers", encode_announced_length(4 << 30)),
        ("Target/echo", encode_announced_length(u64::MAX)),
        ("Target/numbers", encode_announced_length(u64::MAX / 8)),
        // A string and a list of `f64`, each with the length 2⁶².
        ("Target/echo", named_arguments(b"\x09\x80\x80\x80\x80\x80\x80\x80\x80\x40")),
        ("Target/numbers", named_arguments(b"\x0f\x80\x80\x80\x80\x80\x80\x80\x80\x40")),
    ];
    flood(&target, ReadMode::All, BATCH_CALLS, |batch, out| {
        for n in 0..BATCH_CALLS {
            let id = frames::next_call_id(out, batch * BATCH_CALLS + n);
            let (method, arguments) = &calls[n as usize % calls.len()];
            frames::put_call(out, method, 0, id, arguments);
        }
    })
    .await
}

/// Sends deeply nested sequences in each codec.
async fn deep_nesting(target: Target) -> io::Result<AttackProgress> {
    let nested = |arguments: Vec<u8>| {
        flood(&target, ReadMode::All, 1, move |batch, out| {
            let id = frames::next_call_id(out, batch);
            frames::put_call(out, "Target/tree", 0, id, &arguments);
        })
    };
    let json = [rpcnet::Codec::JSON_PREFIX, &b"[".repeat(NESTING_DEPTH / 2), &b"]".repeat(NESTING_DEPTH / 2)]
        .concat();
    let named = named_arguments(&[11; NESTING_DEPTH]);

    let (bincode, json, named) = tokio::join!(nested(vec![1; NESTING_DEPTH]), nested(json), nested(named));
    Ok(bincode?.combine(json?).combine(named?))
}

/// Sends a list of 15 MiB that would take 3 GiB of memory, in bincode and in the named codec.
async fn list_of_enums(target: Target) -> io::Result<AttackProgress> {
    let elements = vec![0; LIST_ELEMENTS as usize];
    let bincode = [&[252][..], &LIST_ELEMENTS.to_le_bytes(), &elements].concat();
    let named = named_arguments(&[&[11][..], &vec![128; elements.len()], &[0]].concat());

    flood(&target, ReadMode::All, 1, |batch, out| {
        let id = frames::next_call_id(out, batch);
        frames::put_long_call(out, "Target/changes", id, if batch % 2 == 0 { &named } else { &bincode });
    })
    .await
}
