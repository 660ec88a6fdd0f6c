//! Counts received and dropped messages, so that each loss is visible to operators.

use std::sync::atomic::{AtomicU64, Ordering};

use crate::membership::{DecodeError, Membership};
use crate::metrics;

/// The numbers of messages that a node has sent, received and dropped since its start.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder().join().await?;
/// assert_eq!(node.counters().datagram_decode_errors.forged, 0);
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Counters {
    /// All received datagrams, including invalid ones.
    pub datagrams_received: u64,
    /// The size of the received datagrams, without the headers of UDP and IP.
    pub datagram_bytes_received: u64,
    /// All sent datagrams.
    pub datagrams_sent: u64,
    /// The size of the sent datagrams, without the headers of UDP and IP.
    pub datagram_bytes_sent: u64,
    /// Received datagrams that could not be decoded, by reason. They were ignored.
    pub datagram_decode_errors: DecodeErrorCounts,
    /// Datagrams that could not be sent, received or encrypted.
    pub datagram_io_errors: u64,
    /// Datagrams to closed ports, as reported by the receiving hosts (ICMP port unreachable). Only counted on Linux.
    pub ports_unreachable: u64,
    /// Streams, requests and responses that could not be decoded, by reason. They were ignored.
    pub stream_decode_errors: DecodeErrorCounts,
    /// Reports from [`report_failure`](super::ClusterMembership::report_failure) that were dropped because too many were
    /// waiting.
    pub failure_reports_dropped: u64,
    /// New members that were rejected because the member table contains 32 768 members, none of which has failed or left.
    pub records_rejected_by_limit: u64,
    /// Outdated records of members that this node had already forgotten.
    pub records_rejected_by_tombstone: u64,
    /// Records that announced another address for a member that still responds at its known one, or a generation that is out of
    /// range. Two processes use the same id, or a faulty node announces the id of another one.
    pub claims_rejected: u64,
}

/// The numbers of messages that could not be decoded, with one counter for each variant of [`DecodeError`].
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::ClusterMembership;
///
/// let node = ClusterMembership::builder().join().await?;
/// let errors = node.counters().datagram_decode_errors;
/// if errors.unknown_key > 0 {
///     println!("another node encrypts with a key that is not in this node's keyring");
/// }
/// # Ok(()) }
/// ```
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct DecodeErrorCounts {
    /// The message is not encrypted, and this node has a keyring.
    pub plaintext: u64,
    /// The message is encrypted, and this node has no keyring.
    pub sealed: u64,
    /// The message is encrypted with a key that is not in the keyring. Typically a node has missed a step of a key rotation.
    pub unknown_key: u64,
    /// The message names a key of the keyring and cannot be decrypted with it: it was modified or forged.
    pub forged: u64,
    /// The message belongs to a cluster with another name.
    pub other_cluster: u64,
    /// The sender supports no protocol version that this node supports.
    pub unsupported_version: u64,
    /// The message was sent by this node itself.
    pub from_self: u64,
    /// The datagram was received before or is too old. An attacker may have recorded and repeated it.
    pub replayed: u64,
    /// The bytes are not a valid message of the protocol.
    pub malformed: u64,
}

impl DecodeErrorCounts {
    /// Returns the sum of all counters.
    pub fn total(&self) -> u64 {
        let Self {
            plaintext,
            sealed,
            unknown_key,
            forged,
            other_cluster,
            unsupported_version,
            from_self,
            replayed,
            malformed,
        } = self;
        plaintext
            + sealed
            + unknown_key
            + forged
            + other_cluster
            + unsupported_version
            + from_self
            + replayed
            + malformed
    }
}

/// The counters that the driver increments.
#[derive(Debug, Default)]
pub(super) struct AtomicCounters {
    pub(super) datagrams_received: AtomicU64,
    pub(super) datagram_bytes_received: AtomicU64,
    pub(super) datagrams_sent: AtomicU64,
    pub(super) datagram_bytes_sent: AtomicU64,
    pub(super) datagram_decode_errors: AtomicDecodeErrorCounts,
    pub(super) datagram_io_errors: AtomicU64,
    pub(super) ports_unreachable: AtomicU64,
    pub(super) stream_decode_errors: AtomicDecodeErrorCounts,
    pub(super) failure_reports_dropped: AtomicU64,
    pub(super) records_rejected_by_limit: AtomicU64,
    pub(super) records_rejected_by_tombstone: AtomicU64,
    pub(super) claims_rejected: AtomicU64,
}

/// One counter for each reason, at the index from [`counter_index`].
#[derive(Debug, Default)]
pub(super) struct AtomicDecodeErrorCounts([AtomicU64; 9]);

fn counter_index(error: DecodeError) -> usize {
    match error {
        DecodeError::Plaintext => 0,
        DecodeError::Sealed => 1,
        DecodeError::UnknownKey => 2,
        DecodeError::Forged => 3,
        DecodeError::OtherCluster => 4,
        DecodeError::UnsupportedVersion => 5,
        DecodeError::FromSelf => 6,
        DecodeError::Malformed => 7,
        DecodeError::Replayed => 8,
    }
}

impl AtomicDecodeErrorCounts {
    pub(super) fn record(&self, error: DecodeError) {
        increment(&self.0[counter_index(error)]);
    }

    fn snapshot(&self) -> DecodeErrorCounts {
        let read = |error| self.0[counter_index(error)].load(Ordering::Relaxed);
        DecodeErrorCounts {
            plaintext: read(DecodeError::Plaintext),
            sealed: read(DecodeError::Sealed),
            unknown_key: read(DecodeError::UnknownKey),
            forged: read(DecodeError::Forged),
            other_cluster: read(DecodeError::OtherCluster),
            unsupported_version: read(DecodeError::UnsupportedVersion),
            from_self: read(DecodeError::FromSelf),
            replayed: read(DecodeError::Replayed),
            malformed: read(DecodeError::Malformed),
        }
    }
}

impl AtomicCounters {
    pub(super) fn record_received(&self, datagram: &[u8]) {
        increment(&self.datagrams_received);
        self.datagram_bytes_received.fetch_add(datagram.len() as u64, Ordering::Relaxed);
    }

    pub(super) fn record_sent(&self, datagram: &[u8]) {
        increment(&self.datagrams_sent);
        self.datagram_bytes_sent.fetch_add(datagram.len() as u64, Ordering::Relaxed);
    }

    /// Copies the counters that the membership state machine maintains.
    pub(super) fn update_from_membership(&self, membership: &Membership) {
        self.records_rejected_by_limit.store(membership.records_rejected_by_limit(), Ordering::Relaxed);
        self.records_rejected_by_tombstone
            .store(membership.records_rejected_by_tombstone(), Ordering::Relaxed);
        let claims_rejected = membership.claims_rejected();
        let before = self.claims_rejected.swap(claims_rejected, Ordering::Relaxed);
        metrics::record_rejected_claims(claims_rejected - before);
    }

    pub(super) fn snapshot(&self) -> Counters {
        let read = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
        Counters {
            datagrams_received: read(&self.datagrams_received),
            datagram_bytes_received: read(&self.datagram_bytes_received),
            datagrams_sent: read(&self.datagrams_sent),
            datagram_bytes_sent: read(&self.datagram_bytes_sent),
            datagram_decode_errors: self.datagram_decode_errors.snapshot(),
            datagram_io_errors: read(&self.datagram_io_errors),
            ports_unreachable: read(&self.ports_unreachable),
            stream_decode_errors: self.stream_decode_errors.snapshot(),
            failure_reports_dropped: read(&self.failure_reports_dropped),
            records_rejected_by_limit: read(&self.records_rejected_by_limit),
            records_rejected_by_tombstone: read(&self.records_rejected_by_tombstone),
            claims_rejected: read(&self.claims_rejected),
        }
    }
}

pub(super) fn increment(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}
