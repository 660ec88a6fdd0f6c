//! Stream messages: joining, anti-entropy, and probes for networks that block datagrams.

use std::net::SocketAddr;

use super::super::Generation;
use super::super::limits::{KNOWN_ADDRS_MAX, STREAM_BYTES_MAX, STREAM_UPDATES_MAX};
use super::super::table::MemberUpdate;
use super::update::{RecordLookup, decode_update, encode_update};
use super::{Envelope, FieldReader, FieldWriter, MessageError};

/// The number of buckets into which records are divided for comparison.
pub(crate) const BUCKET_COUNT: usize = 256;

/// A request. Each one gets one response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerRequest {
    /// Joins the cluster with the sender's own record. The response is a page with all records, or a rejection.
    ///
    /// With `known_addrs`, the receiver first checks that it belongs to the sender's cluster: see `lifecycle/join.rs`.
    Join { record: Box<MemberUpdate>, known_addrs: Vec<SocketAddr> },
    /// Requests the records that differ, by the hashes of the sender's buckets. The response is a page.
    Sync { bucket_hashes: Box<[u64; BUCKET_COUNT]> },
    /// Sends records that the receiver lacks. The response is `Done`.
    Push { updates: Vec<MemberUpdate> },
    /// A probe. The response is `Done`.
    Ping,
}

/// A response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerResponse {
    Page(RecordPage),
    Done,
    JoinRejected(JoinRejection),
}

/// The reason why a node may not join.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum JoinRejection {
    /// A member with the same id has another address.
    IdInUse {
        /// The address of the member.
        addr: SocketAddr,
        /// The generation of the member. The joining process needs a higher one to replace it.
        generation: Generation,
        /// The member has responded at its address since the node tried to join. Otherwise this is still being checked.
        confirmed: bool,
    },
    /// The node announces a loopback address, which leads other hosts to themselves.
    LoopbackAddr,
    /// The receiver has seeds that the known addresses of the request lack.
    OtherSeeds,
}

/// The records of complete buckets, as many as fit into a message. Further syncs transfer the rest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RecordPage {
    /// One bit per bucket that is included.
    pub(crate) covered_buckets: [u8; BUCKET_COUNT / 8],
    pub(crate) updates: Vec<MemberUpdate>,
}

impl RecordPage {
    pub(crate) fn covers_bucket(&self, bucket: usize) -> bool {
        self.covered_buckets[bucket / 8] >> (bucket % 8) & 1 == 1
    }

    pub(crate) fn add_bucket(&mut self, bucket: usize) {
        self.covered_buckets[bucket / 8] |= 1 << (bucket % 8);
    }
}

const JOIN: u8 = 16;
const SYNC: u8 = 17;
const PUSH: u8 = 18;
const STREAM_PING: u8 = 19;
const PAGE: u8 = 32;
const DONE: u8 = 33;
const JOIN_REJECTED: u8 = 34;

pub(crate) fn encode_request(envelope: &Envelope, request: &PeerRequest) -> Vec<u8> {
    let mut body = FieldWriter::default();
    let kind = match request {
        PeerRequest::Join { record, known_addrs } => {
            body.bytes(&encode_update(record));
            known_addrs.iter().for_each(|&addr| body.addr(Some(addr)));
            JOIN
        }
        PeerRequest::Sync { bucket_hashes } => {
            bucket_hashes.iter().for_each(|&bucket| body.u64(bucket));
            SYNC
        }
        PeerRequest::Push { updates } => {
            encode_updates(updates, &mut body);
            PUSH
        }
        PeerRequest::Ping => STREAM_PING,
    };
    encode_message(envelope, kind, &body)
}

pub(crate) fn encode_response(envelope: &Envelope, response: &PeerResponse) -> Vec<u8> {
    let mut body = FieldWriter::default();
    let kind = match response {
        PeerResponse::Page(page) => {
            body.append(&page.covered_buckets);
            encode_updates(&page.updates, &mut body);
            PAGE
        }
        PeerResponse::Done => DONE,
        PeerResponse::JoinRejected(rejection) => {
            encode_rejection(*rejection, &mut body);
            JOIN_REJECTED
        }
    };
    encode_message(envelope, kind, &body)
}

pub(crate) fn decode_request(
    cluster: u64,
    bytes: &[u8],
    lookup: RecordLookup<'_>,
) -> Result<(Envelope, PeerRequest), MessageError> {
    let (envelope, kind, mut body) = decode_message(cluster, bytes)?;
    let request = match kind {
        JOIN => {
            let record = decode_update(body.bytes(STREAM_BYTES_MAX, "record")?, lookup)?;
            if record.id() != envelope.from || !matches!(record, MemberUpdate::Full(_)) {
                return Err(MessageError::InvalidField("joiner"));
            }
            let addrs = std::iter::from_fn(|| body.addr().ok().flatten());
            PeerRequest::Join { record: Box::new(record), known_addrs: addrs.take(KNOWN_ADDRS_MAX).collect() }
        }
        SYNC => PeerRequest::Sync { bucket_hashes: decode_buckets(&mut body)? },
        PUSH => PeerRequest::Push { updates: decode_updates(&mut body, lookup)? },
        STREAM_PING => PeerRequest::Ping,
        _ => return Err(MessageError::InvalidField("kind")),
    };
    Ok((envelope, request))
}

pub(crate) fn decode_response(
    cluster: u64,
    bytes: &[u8],
    lookup: RecordLookup<'_>,
) -> Result<(Envelope, PeerResponse), MessageError> {
    let (envelope, kind, mut body) = decode_message(cluster, bytes)?;
    let response = match kind {
        PAGE => {
            let mut covered_buckets = [0; BUCKET_COUNT / 8];
            covered_buckets.copy_from_slice(body.take_bytes(BUCKET_COUNT / 8)?);
            PeerResponse::Page(RecordPage { covered_buckets, updates: decode_updates(&mut body, lookup)? })
        }
        DONE => PeerResponse::Done,
        JOIN_REJECTED => PeerResponse::JoinRejected(decode_rejection(&mut body)?),
        _ => return Err(MessageError::InvalidField("kind")),
    };
    Ok((envelope, response))
}

fn encode_message(envelope: &Envelope, kind: u8, body: &FieldWriter) -> Vec<u8> {
    let mut out = FieldWriter::default();
    envelope.encode(kind, &mut out);
    out.bytes(body.as_bytes());
    out.into_bytes()
}

fn decode_message(cluster: u64, bytes: &[u8]) -> Result<(Envelope, u8, FieldReader<'_>), MessageError> {
    if bytes.len() > STREAM_BYTES_MAX {
        return Err(MessageError::TooLong);
    }
    let mut input = FieldReader::new(bytes);
    let (envelope, kind) = Envelope::decode(cluster, &mut input)?;
    let body = input.bytes(STREAM_BYTES_MAX, "body")?;
    Ok((envelope, kind, FieldReader::new(body)))
}

/// Encodes the address of the member with the same id, or none for another reason. Its number follows, except for a loopback address.
fn encode_rejection(rejection: JoinRejection, out: &mut FieldWriter) {
    match rejection {
        JoinRejection::IdInUse { addr, generation, confirmed } => {
            out.addr(Some(addr));
            out.varint(generation.0);
            out.u8(u8::from(confirmed));
        }
        JoinRejection::LoopbackAddr => out.addr(None),
        JoinRejection::OtherSeeds => {
            out.addr(None);
            out.u8(1);
        }
    }
}

fn decode_rejection(input: &mut FieldReader<'_>) -> Result<JoinRejection, MessageError> {
    let Some(addr) = input.addr()? else {
        return Ok(if input.u8() == Ok(1) { JoinRejection::OtherSeeds } else { JoinRejection::LoopbackAddr });
    };
    Ok(JoinRejection::IdInUse { addr, generation: input.generation()?, confirmed: input.u8()? != 0 })
}

fn encode_updates(updates: &[MemberUpdate], out: &mut FieldWriter) {
    out.varint(updates.len() as u64);
    updates.iter().for_each(|update| out.bytes(&encode_update(update)));
}

fn decode_updates(
    input: &mut FieldReader<'_>,
    lookup: RecordLookup<'_>,
) -> Result<Vec<MemberUpdate>, MessageError> {
    let count = input.varint_max(STREAM_UPDATES_MAX as u64, "updates")?;
    // No reserved capacity: a forged count must not allocate memory.
    let mut updates = Vec::new();
    for _ in 0..count {
        updates.push(decode_update(input.bytes(STREAM_BYTES_MAX, "update")?, lookup)?);
    }
    Ok(updates)
}

fn decode_buckets(input: &mut FieldReader<'_>) -> Result<Box<[u64; BUCKET_COUNT]>, MessageError> {
    let mut bucket_hashes = Box::new([0; BUCKET_COUNT]);
    for bucket in bucket_hashes.iter_mut() {
        *bucket = input.u64()?;
    }
    Ok(bucket_hashes)
}
