//! A connection of the attacker.

use std::{
    collections::BTreeMap,
    io,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{
        TcpStream,
        tcp::{OwnedReadHalf, OwnedWriteHalf},
    },
    task::JoinHandle,
    time::{Instant, sleep_until, timeout_at},
};

use crate::{
    attacks::Target,
    frames::{HELLO, HELLO_BYTES, ResponseReader},
};

/// The interval between two batches of a flood.
///
/// Without a pause the attacker would use a whole core. On a small machine with two cores, this would distort the measurements.
pub(crate) const BATCH_INTERVAL: Duration = Duration::from_millis(2);

/// Whether the attacker reads the bytes of the server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ReadMode {
    All,
    Nothing,
}

/// The number of responses of the server, by outcome.
#[derive(Debug, Default, Clone)]
pub(crate) struct ResponseCounts(Arc<Mutex<BTreeMap<&'static str, u64>>>);

impl ResponseCounts {
    fn record(&self, outcome: &'static str) {
        let mut counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        *counts.entry(outcome).or_default() += 1;
    }

    pub(crate) fn to_vec(&self) -> Vec<(String, u64)> {
        let counts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        counts.iter().map(|(outcome, count)| ((*outcome).to_owned(), *count)).collect()
    }
}

/// A connection after the handshake.
pub(crate) struct RawConnection {
    writer: OwnedWriteHalf,
    reader: Reader,
    credits: Credits,
}

/// The total credit that the server has granted, by stream id.
type Credits = Arc<Mutex<BTreeMap<u64, usize>>>;

enum Reader {
    All(JoinHandle<()>),
    /// Keeps the read half, because dropping it would close the connection for reading.
    Nothing {
        _read_half: OwnedReadHalf,
    },
}

impl RawConnection {
    pub(crate) async fn connect(target: &Target, reading: ReadMode) -> io::Result<Self> {
        Self::connect_with_flags(target, reading, 0).await
    }

    /// Connects with these flags in the hello.
    pub(crate) async fn connect_with_flags(
        target: &Target,
        reading: ReadMode,
        flags: u16,
    ) -> io::Result<Self> {
        let mut hello = HELLO;
        hello[6..8].copy_from_slice(&flags.to_le_bytes());

        let mut stream = TcpStream::connect(target.addr).await?;
        stream.write_all(&hello).await?;
        stream.read_exact(&mut [0; HELLO_BYTES - 2]).await?;
        let extension_len = stream.read_u16_le().await?;
        stream.read_exact(&mut vec![0; extension_len.into()]).await?;
        let (reader, writer) = stream.into_split();
        let credits = Credits::default();
        let reader = match reading {
            ReadMode::All => Reader::All(tokio::spawn(read_responses(
                reader,
                target.response_counts.clone(),
                Arc::clone(&credits),
            ))),
            ReadMode::Nothing => Reader::Nothing { _read_half: reader },
        };
        Ok(Self { writer, reader, credits })
    }

    /// Returns the credit that the server has granted to a stream, without its initial window.
    pub(crate) fn granted_credit(&self, id: u64) -> usize {
        self.credits.lock().unwrap_or_else(PoisonError::into_inner).get(&id).copied().unwrap_or(0)
    }

    /// Writes the bytes, but stops at `until`. Returns an error if the server has closed the connection.
    pub(crate) async fn send(&mut self, bytes: &[u8], until: Instant) -> io::Result<()> {
        timeout_at(until, self.writer.write_all(bytes)).await.unwrap_or(Ok(()))
    }

    /// Keeps the connection open until this time, then closes it.
    pub(crate) async fn hold_open(self, until: Instant) {
        sleep_until(until).await;
    }
}

impl Drop for RawConnection {
    fn drop(&mut self) {
        if let Reader::All(task) = &self.reader {
            task.abort();
        }
    }
}

/// Reads until the server closes the connection, and counts the responses and the credit.
async fn read_responses(mut reader: OwnedReadHalf, counts: ResponseCounts, credits: Credits) {
    let (mut buffer, mut responses) = (vec![0; 64 << 10], ResponseReader::default());
    while let Ok(read @ 1..) = reader.read(&mut buffer).await {
        responses.handle_bytes(&buffer[..read], |outcome| counts.record(outcome));

        let mut credits = credits.lock().unwrap_or_else(PoisonError::into_inner);
        for (id, bytes) in responses.credits.drain(..) {
            *credits.entry(id).or_default() += bytes as usize;
        }
    }
}

/// The amount of work that an attacker has done.
#[derive(Debug, Default, Clone, Copy)]
pub(crate) struct AttackProgress {
    /// The number of units sent. Each attack defines its unit.
    pub(crate) sent: u64,
    pub(crate) connections: u64,
}

impl AttackProgress {
    pub(crate) fn combine(self, other: Self) -> Self {
        Self { sent: self.sent + other.sent, connections: self.connections + other.connections }
    }
}

/// Sends one batch after the other until the deadline, and reconnects when the server closes the connection.
///
/// `put_batch` appends the bytes of a batch, given its number on the connection, starting with 0. Each batch contains
/// `batch_units` units of the attack.
pub(crate) async fn flood(
    target: &Target,
    reading: ReadMode,
    batch_units: u64,
    mut put_batch: impl FnMut(u64, &mut Vec<u8>),
) -> io::Result<AttackProgress> {
    let mut progress = AttackProgress::default();
    let mut bytes = Vec::new();
    while Instant::now() < target.deadline {
        let mut connection = RawConnection::connect(target, reading).await?;
        progress.connections += 1;
        for batch in 0.. {
            bytes.clear();
            put_batch(batch, &mut bytes);
            if connection.send(&bytes, target.deadline).await.is_err() {
                break;
            }
            progress.sent += batch_units;
            if Instant::now() >= target.deadline {
                break;
            }
            sleep_until((Instant::now() + BATCH_INTERVAL).min(target.deadline)).await;
        }
    }
    Ok(progress)
}
