//! Counts received and dropped messages, so that each loss is visible to operators.

use parking_lot::Mutex;

use crate::membership::{DecodeError, Membership};
use crate::metrics;

/// The numbers of messages that a node has sent, received and dropped since its start.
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

    pub(super) fn record(&mut self, error: DecodeError) {
        let count = match error {
            DecodeError::Plaintext => &mut self.plaintext,
            DecodeError::Sealed => &mut self.sealed,
            DecodeError::UnknownKey => &mut self.unknown_key,
            DecodeError::Forged => &mut self.forged,
            DecodeError::OtherCluster => &mut self.other_cluster,
            DecodeError::UnsupportedVersion => &mut self.unsupported_version,
            DecodeError::FromSelf => &mut self.from_self,
            DecodeError::Malformed => &mut self.malformed,
            DecodeError::Replayed => &mut self.replayed,
        };
        *count += 1;
    }
}

/// The counters that the tasks of a node and its handle share.
pub(super) type SharedCounters = Mutex<Counters>;

impl Counters {
    pub(super) fn record_received(&mut self, datagram: &[u8]) {
        self.datagrams_received += 1;
        self.datagram_bytes_received += datagram.len() as u64;
    }

    pub(super) fn record_sent(&mut self, datagram: &[u8]) {
        self.datagrams_sent += 1;
        self.datagram_bytes_sent += datagram.len() as u64;
    }

    /// Copies the counts that the state machine keeps itself.
    pub(super) fn update_from_membership(&mut self, membership: &Membership) {
        self.records_rejected_by_limit = membership.records_rejected_by_limit();
        self.records_rejected_by_tombstone = membership.records_rejected_by_tombstone();

        let before = std::mem::replace(&mut self.claims_rejected, membership.claims_rejected());
        metrics::record_rejected_claims(self.claims_rejected - before);
    }
}
