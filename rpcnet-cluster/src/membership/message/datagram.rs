//! Datagram messages: probes, their responses, and gossip.

use std::net::SocketAddr;

use super::super::limits::{DATAGRAM_BYTES_MAX, DATAGRAM_UPDATES_MAX, SEAL_BYTES};
use super::super::table::MemberUpdate;
use super::super::{Generation, Incarnation, NodeId, NodeState};
use super::update::{RecordLookup, decode_state, decode_update, encode_state};
use super::{Envelope, FieldReader, FieldWriter, MessageError, hash};

/// A decoded datagram.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Datagram {
    pub(crate) envelope: Envelope,
    /// The number of the datagram among all that its sender has sent.
    pub(crate) sequence: u64,
    pub(crate) body: DatagramBody,
    /// The [`addressee_hash`] of the member for which the updates are meant. A datagram without updates omits it.
    pub(crate) addressee: Option<u32>,
    pub(crate) updates: Vec<MemberUpdate>,
}

pub(crate) fn addressee_hash(id: NodeId) -> u32 {
    hash(0x746f, &id.to_bytes()) as u32
}

/// The purpose of a datagram, with its data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum DatagramBody {
    /// A probe.
    Ping { nonce: u64 },
    /// The response to a probe, or a helper's report that the target responded.
    Ack { nonce: u64 },
    /// A request to probe `target` for the sender.
    PingReq { nonce: u64, target: NodeId },
    /// A helper's report that the target did not respond.
    Nack { nonce: u64 },
    /// A datagram that contains only updates about members.
    Gossip,
    /// The state and version that the sender has for the receiver, which refutes them if they are wrong.
    SuspectNotice(SuspectNotice),
}

/// The state and version of a member, for the member itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct SuspectNotice {
    /// The member. Another node can receive the notice, for example if the member's address is in use by a new node.
    pub(crate) subject: NodeId,
    pub(crate) state: NodeState,
    pub(crate) generation: Generation,
    pub(crate) incarnation: Incarnation,
    /// The member's gossip address, or `None` if the sender has removed the member.
    pub(crate) addr: Option<SocketAddr>,
}

const PING: u8 = 1;
const ACK: u8 = 2;
const PING_REQ: u8 = 3;
const NACK: u8 = 4;
const GOSSIP: u8 = 5;
const SUSPECT_NOTICE: u8 = 6;

impl DatagramBody {
    fn kind(self) -> u8 {
        match self {
            Self::Ping { .. } => PING,
            Self::Ack { .. } => ACK,
            Self::PingReq { .. } => PING_REQ,
            Self::Nack { .. } => NACK,
            Self::Gossip => GOSSIP,
            Self::SuspectNotice(_) => SUSPECT_NOTICE,
        }
    }

    fn encode(self) -> FieldWriter {
        let mut out = FieldWriter::default();
        match self {
            Self::Ping { nonce } | Self::Ack { nonce } | Self::Nack { nonce } => out.u64(nonce),
            Self::PingReq { nonce, target } => {
                out.u64(nonce);
                out.id(target);
            }
            Self::Gossip => {}
            Self::SuspectNotice(notice) => {
                out.id(notice.subject);
                encode_state(notice.state, &mut out);
                out.varint(notice.generation.0);
                out.varint(notice.incarnation.0);
                out.addr(notice.addr);
            }
        }
        out
    }

    fn decode(kind: u8, input: &mut FieldReader<'_>) -> Result<Self, MessageError> {
        Ok(match kind {
            PING => Self::Ping { nonce: input.u64()? },
            ACK => Self::Ack { nonce: input.u64()? },
            PING_REQ => Self::PingReq { nonce: input.u64()?, target: input.id()? },
            NACK => Self::Nack { nonce: input.u64()? },
            GOSSIP => Self::Gossip,
            SUSPECT_NOTICE => Self::SuspectNotice(SuspectNotice {
                subject: input.id()?,
                state: decode_state(input)?,
                generation: input.generation()?,
                incarnation: input.incarnation()?,
                addr: input.addr()?,
            }),
            _ => return Err(MessageError::InvalidField("kind")),
        })
    }
}

impl Datagram {
    /// Decodes a datagram. Returns an error unless it belongs to the cluster with the hash `cluster`.
    pub(crate) fn decode(cluster: u64, bytes: &[u8], lookup: RecordLookup<'_>) -> Result<Self, MessageError> {
        if bytes.len() > DATAGRAM_BYTES_MAX {
            return Err(MessageError::TooLong);
        }
        let mut input = FieldReader::new(bytes);
        let (envelope, kind) = Envelope::decode(cluster, &mut input)?;
        let sequence = input.varint()?;
        let length = usize::from(input.u8()?);
        let mut fields = FieldReader::new(input.take_bytes(length)?);
        let body = DatagramBody::decode(kind, &mut fields)?;
        let addressee = fields.u32().ok();

        let count = if input.is_empty() { 0 } else { usize::from(input.u8()?) };
        if count > DATAGRAM_UPDATES_MAX {
            return Err(MessageError::InvalidField("updates"));
        }
        // No reserved capacity: a forged count must not allocate memory.
        let mut updates = Vec::new();
        for _ in 0..count {
            let length = usize::from(input.u16()?);
            updates.push(decode_update(input.take_bytes(length)?, lookup)?);
        }
        Ok(Self { envelope, sequence, body, addressee, updates })
    }
}

/// Builds a datagram and adds updates while they fit.
#[derive(Debug, Default)]
pub(crate) struct DatagramWriter {
    header: FieldWriter,
    body: FieldWriter,
    addressee: FieldWriter,
    updates: FieldWriter,
    count: u8,
}

impl DatagramWriter {
    pub(crate) fn new(envelope: &Envelope, sequence: u64, body: DatagramBody) -> Self {
        let mut header = FieldWriter::default();
        envelope.encode(body.kind(), &mut header);
        header.varint(sequence);
        Self { header, body: body.encode(), ..Self::default() }
    }

    /// Names the member for which the updates are meant. Call it before adding them.
    pub(crate) fn address_to(&mut self, id: NodeId) {
        self.addressee.append(&addressee_hash(id).to_be_bytes());
    }

    /// Returns the free space for updates and their length fields, in bytes.
    pub(crate) fn remaining_bytes(&self) -> usize {
        if usize::from(self.count) == DATAGRAM_UPDATES_MAX {
            return 0;
        }
        let used = self.header.len() + 1 + self.body.len() + self.addressee.len() + 1 + self.updates.len();
        (DATAGRAM_BYTES_MAX - SEAL_BYTES).saturating_sub(used)
    }

    /// Adds an encoded update. Returns `false` if it does not fit.
    pub(crate) fn push(&mut self, update: &[u8]) -> bool {
        if update.len() + 2 > self.remaining_bytes() {
            return false;
        }
        self.updates.u16(update.len() as u16);
        self.updates.append(update);
        self.count += 1;
        true
    }

    pub(crate) fn finish(mut self) -> Vec<u8> {
        // The addressee and the count are omitted if there are no updates, as in most probes. A node sends twelve messages per second.
        if self.count > 0 {
            self.body.append(self.addressee.as_bytes());
        }
        self.header.u8(self.body.len() as u8);
        self.header.append(self.body.as_bytes());

        if self.count > 0 {
            self.header.u8(self.count);
            self.header.append(self.updates.as_bytes());
        }
        self.header.into_bytes()
    }
}
