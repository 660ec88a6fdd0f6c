//! The messages of the membership protocol and their encoding. The decoder checks each length before it allocates
//! memory.
//!
//! ```text
//! envelope  versions u8 (min·16 + max) │ cluster hash u64 │ kind u8 │ sender id 16 │ generation v │ incarnation v
//!           │ root hash u64 │ health u8 │ view hash u16 │ optional: receiver hash u32, failed incarnation v
//! datagram  envelope │ sequence number v │ body length u8, body │ optional: count u8, count × (length u16, update) │ …ignored
//! stream    envelope │ body length v, body │ …ignored
//! update    type u8 │ id 16 │ generation v │ incarnation v │ state u8 │ count u8, count × (reporter id 16, confirmed dead u8)
//!           │ full record only: tag version v │ addr │ rpc addr │ label │ capacity v │ count u8, count × (key, value)
//!           │ optional: joined after v │ …ignored
//! ```
//!
//! `v` is a LEB128 integer of at most ten bytes. Other integers are big-endian. A string is its length `v` and its
//! bytes. An address is the byte 4 or 6 followed by IP and port, or the byte 0 for none. The body of a datagram with updates can end
//! with the hash u32 of its addressee.
//!
//! The highest bit of an update's `state` is set if the member is degraded. The highest bit of `health` is set if the sender
//! is in the minority of a partition, the next one if it is degraded, the next one if it is established, and the next one if
//! the envelope tells the receiver that it was excluded.
//!
//! Bytes after the known fields are ignored, so later versions can add fields.

mod datagram;
mod decode_error;
mod fields;
mod outgoing;
mod stream;
mod update;

use std::hash::Hasher;

use siphasher::sip::SipHasher13;
use thiserror::Error;

pub use decode_error::DecodeError;

pub(crate) use datagram::{Datagram, DatagramBody, DatagramWriter, SuspectNotice, addressee_hash};
pub(crate) use fields::{FieldReader, FieldWriter};
pub(crate) use outgoing::{Piggyback, Request, RequestPurpose, Transmit};
pub(crate) use stream::{
    BUCKET_COUNT, JoinRejection, PeerRequest, PeerResponse, RecordPage, decode_request, decode_response,
    encode_request, encode_response,
};
pub(crate) use update::{encode_record, encode_update};

use super::table::{MemberStatus, MemberUpdate};
use super::{Generation, Incarnation, NodeId};

/// The current protocol version, which is also the oldest supported one.
const VERSION: u8 = 1;
const VERSION_MIN: u8 = 1;
/// Both versions as encoded in each message.
pub(crate) const VERSION_RANGE: u8 = VERSION_MIN << 4 | VERSION;

/// The reason why a message was rejected. Nothing has changed; the caller counts the error.
///
/// Any packet can arrive on an open port, so an error does not imply a faulty node.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum MessageError {
    /// The message ends within a field.
    #[error("message is truncated")]
    Truncated,
    /// The message exceeds the maximum size.
    #[error("message exceeds the maximum size")]
    TooLong,
    /// The sender supports no protocol version that this node supports.
    #[error("sender has no protocol version in common with this node")]
    UnsupportedVersion,
    /// The message belongs to a cluster with another name.
    #[error("message belongs to a cluster with another name")]
    OtherCluster,
    /// The message was sent by this node itself.
    #[error("message was sent by this node itself")]
    FromSelf,
    /// The datagram was received before, or is older than the latest 128 datagrams of its sender.
    #[error("datagram was received before or is too old")]
    Replayed,
    /// A field has an invalid value.
    #[error("invalid value in field `{0}`")]
    InvalidField(&'static str),
}

/// The data about its sender that each message contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Envelope {
    pub(crate) cluster_hash: u64,
    pub(crate) from: NodeId,
    pub(crate) generation: Generation,
    pub(crate) incarnation: Incarnation,
    /// The hash of all records of the sender. Nodes with equal hashes need no sync.
    pub(crate) root_hash: u64,
    /// The local health score.
    pub(crate) health: u8,
    /// The hash of the members that the sender sees. It is equal on one side of a partition.
    pub(crate) view_hash: u16,
    /// The sender is in the minority of a partition, or is starting and cannot join a seed that responds.
    pub(crate) in_minority: bool,
    /// The sender has declared itself degraded. Included so that the first message after a refutation is complete.
    pub(crate) degraded: bool,
    /// The sender has belonged to a stable cluster for several seconds, so a node that contacts it now is a joining one.
    pub(crate) is_established: bool,
    /// Part of each message to an excluded member, so that it cannot regain contact with the cluster without learning this.
    pub(crate) exclusion: Option<ExclusionNotice>,
}

/// Tells a live member that the sender marked it as failed while the sender held the quorum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExclusionNotice {
    /// A hash of the excluded process. Another process may have its address now, or may get a replayed message.
    process_hash: u32,
    /// The last incarnation that the sender marked as failed.
    pub(crate) incarnation: Incarnation,
}

impl ExclusionNotice {
    pub(crate) fn new(id: NodeId, generation: Generation, incarnation: Incarnation) -> Self {
        Self { process_hash: hash(generation.0, &id.to_bytes()) as u32, incarnation }
    }
}

/// Flags in the `health` byte. The score needs only four bits.
const MINORITY_FLAG: u8 = 0x80;
const DEGRADED_FLAG: u8 = 0x40;
const ESTABLISHED_FLAG: u8 = 0x20;
const EXCLUDED_FLAG: u8 = 0x10;
const HEALTH_MASK: u8 = 0x0f;

impl Envelope {
    pub(crate) fn version(&self) -> (Generation, Incarnation) {
        (self.generation, self.incarnation)
    }

    /// Returns the status of the sender, which is alive because it has sent this envelope.
    pub(crate) fn to_update(self) -> MemberUpdate {
        let status = MemberStatus { degraded: self.degraded, ..MemberStatus::alive(self.incarnation) };
        MemberUpdate::StatusOnly { id: self.from, generation: self.generation, status }
    }

    fn encode(&self, kind: u8, out: &mut FieldWriter) {
        out.append(&message_prefix(self.cluster_hash));
        out.u8(kind);
        out.id(self.from);
        out.varint(self.generation.0);
        out.varint(self.incarnation.0);
        out.u64(self.root_hash);
        let flags = [
            (self.in_minority, MINORITY_FLAG),
            (self.degraded, DEGRADED_FLAG),
            (self.is_established, ESTABLISHED_FLAG),
            (self.exclusion.is_some(), EXCLUDED_FLAG),
        ];
        let set_flags = flags.into_iter().filter(|(is_set, _)| *is_set);
        out.u8(set_flags.fold(self.health, |health, (_, flag)| health | flag));
        out.u16(self.view_hash);
        if let Some(exclusion) = self.exclusion {
            out.append(&exclusion.process_hash.to_be_bytes());
            out.varint(exclusion.incarnation.0);
        }
    }

    fn decode(cluster: u64, input: &mut FieldReader<'_>) -> Result<(Self, u8), MessageError> {
        if !is_version_compatible(input.u8()?) {
            return Err(MessageError::UnsupportedVersion);
        }
        if input.u64()? != cluster {
            return Err(MessageError::OtherCluster);
        }
        let kind = input.u8()?;
        let (from, generation, incarnation) = (input.id()?, input.generation()?, input.incarnation()?);
        let (root_hash, health, view_hash) = (input.u64()?, input.u8()?, input.u16()?);
        let has_flag = |flag| health & flag != 0;
        let exclusion = if has_flag(EXCLUDED_FLAG) {
            Some(ExclusionNotice { process_hash: input.u32()?, incarnation: input.incarnation()? })
        } else {
            None
        };
        Ok((
            Self {
                cluster_hash: cluster,
                from,
                generation,
                incarnation,
                root_hash,
                health: health & HEALTH_MASK,
                view_hash,
                in_minority: has_flag(MINORITY_FLAG),
                degraded: has_flag(DEGRADED_FLAG),
                is_established: has_flag(ESTABLISHED_FLAG),
                exclusion,
            },
            kind,
        ))
    }
}

/// Returns whether this node supports one of the versions in `versions`.
pub(crate) fn is_version_compatible(versions: u8) -> bool {
    let (min, max) = (versions >> 4, versions & 0x0f);
    min <= VERSION && max >= VERSION_MIN
}

/// Returns the first bytes of each message of a cluster. Encrypted messages replace them by their own header.
pub(crate) fn message_prefix(cluster: u64) -> [u8; 9] {
    let [a, b, c, d, e, f, g, h] = cluster.to_be_bytes();
    [VERSION_RANGE, a, b, c, d, e, f, g, h]
}

/// Returns the hash of a cluster name, which identifies the cluster in each message.
pub(crate) fn cluster_hash(name: &str) -> u64 {
    hash(0, name.as_bytes())
}

/// Returns the anti-entropy bucket of a member. Uses a hash, because ids that operators choose may have many bytes in
/// common.
pub(crate) fn bucket_of(id: NodeId) -> usize {
    hash(0x6275_636b_6574, &id.to_bytes()) as usize % BUCKET_COUNT
}

/// Returns the SipHash-1-3 with fixed keys, which is the same on all nodes. Each purpose has its own `salt`.
pub(crate) fn hash(salt: u64, bytes: &[u8]) -> u64 {
    let mut hasher = SipHasher13::new_with_keys(0x7270_636e_6574_2d31, salt);
    hasher.write(bytes);
    hasher.finish()
}
