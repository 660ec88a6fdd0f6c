//! An attack with compressed calls that are much larger than their frames.

use std::io;

use tokio::time::{Instant, sleep};

use super::{Attack, Target, attack, server_limits};
use crate::{
    frames::{self, CANCEL, COMPRESSED, DATA},
    raw_connection::{AttackProgress, BATCH_INTERVAL, RawConnection, ReadMode},
};

/// The original size of each payload, and the smallest size that the protocol allows for its compressed form.
const PAYLOAD_BYTES: usize = 64 << 10;
const COMPRESSED_BYTES: usize = PAYLOAD_BYTES / 32;

const BATCH_FRAMES: u64 = 8;

/// The batches of one call: 20 MiB.
const CALL_BATCHES: u64 = 40;

pub(super) fn attacks() -> Vec<Attack> {
    let message = server_limits().message_bytes_max as usize;
    vec![
        attack!("compression-bomb", "frames", compression_bomb)
            .with_memory_bound(2 * message, "twice `message_bytes_max`"),
    ]
}

/// Returns the compressed form of [`PAYLOAD_BYTES`] zeros: a literal, one long match, and five literals.
fn compressed_zeros() -> Vec<u8> {
    let match_rest = PAYLOAD_BYTES - 1 - 19 - 5;
    let match_len = [vec![255; match_rest / 255], vec![(match_rest % 255) as u8]].concat();
    let block = [&[0x1f, 0, 1, 0][..], &match_len, &[0x50, 0, 0, 0, 0, 0]].concat();

    let lengths = [PAYLOAD_BYTES, block.len()].map(|length| (length as u32).to_le_bytes());
    let mut payload = [lengths.as_flattened(), &block].concat();
    payload.resize(COMPRESSED_BYTES, 0);
    payload
}

/// Sends calls that exceed `message_bytes_max` when they are decompressed. The attack fails if the server closes the connection.
async fn compression_bomb(target: Target) -> io::Result<AttackProgress> {
    let mut connection = RawConnection::connect_with_flags(&target, ReadMode::All, frames::HELLO_LZ4).await?;
    let payload = compressed_zeros();

    let (mut bytes, mut batch) = (Vec::new(), 0);
    while Instant::now() < target.deadline {
        let call = batch / CALL_BATCHES;
        let id = frames::call_id(call + 1, 0);

        bytes.clear();
        if batch % CALL_BATCHES == 0 {
            frames::put_empty_frame(&mut bytes, CANCEL, frames::call_id(call, 0));
            frames::put_call_start(&mut bytes, "hold_bytes", id);
        }
        (0..BATCH_FRAMES).for_each(|_| frames::put_frame(&mut bytes, DATA, COMPRESSED, id, &[], &payload));

        connection.send(&bytes, target.deadline).await?;
        batch += 1;
        sleep(BATCH_INTERVAL).await;
    }
    Ok(AttackProgress { sent: batch * BATCH_FRAMES, connections: 1 })
}
