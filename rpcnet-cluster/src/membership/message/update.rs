//! Encodes and decodes updates about members.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::super::limits::{
    LABEL_BYTES_MAX, SUSPICION_REPORTS_MAX, TAG_VERSION_MAX, TAGS_BYTES_MAX, TAGS_MAX,
};
use super::super::table::{
    EncodedRecord, MemberRecord, MemberStatus, MemberUpdate, NodeProfile, SuspicionReport, SuspicionReports,
    Tags, tags_bytes,
};
use super::super::{Generation, NodeId, NodeState};
use super::{FieldReader, FieldWriter, MessageError};

const STATUS_ONLY: u8 = 0;
const FULL_RECORD: u8 = 1;
/// A flag in the state byte. The state needs only two bits.
const DEGRADED_FLAG: u8 = 0x80;

/// Returns the encoding of an update, without the length that precedes it in a message.
pub(crate) fn encode_update(update: &MemberUpdate) -> Cow<'_, [u8]> {
    match update {
        MemberUpdate::StatusOnly { id, generation, status } => {
            let mut out = FieldWriter::default();
            out.u8(STATUS_ONLY);
            encode_status(*id, *generation, status, &mut out);
            out.into_bytes().into()
        }
        MemberUpdate::Full(record) => record.as_bytes().into(),
    }
}

/// Returns the encoding of an update that contains the whole record.
pub(crate) fn encode_record(record: &MemberRecord) -> Vec<u8> {
    let mut out = FieldWriter::default();
    out.u8(FULL_RECORD);
    encode_status(record.id, record.generation, &record.status, &mut out);
    encode_profile_and_tags(record, &mut out);
    out.into_bytes()
}

fn encode_status(id: NodeId, generation: Generation, status: &MemberStatus, out: &mut FieldWriter) {
    out.id(id);
    out.varint(generation.0);
    out.varint(status.incarnation.0);
    out.u8(state_code(status.state) | if status.degraded { DEGRADED_FLAG } else { 0 });
    out.u8(status.suspicion_reports.len() as u8);
    for report in status.suspicion_reports.iter() {
        out.id(report.reporter);
        out.u8(u8::from(report.confirmed_dead));
    }
}

fn encode_profile_and_tags(record: &MemberRecord, out: &mut FieldWriter) {
    out.varint(record.tags.version);
    out.addr(Some(record.profile.addr));
    out.addr(record.profile.rpc_addr);
    out.bytes(record.profile.label.as_bytes());
    out.varint(u64::from(record.profile.capacity));
    out.u8(record.tags.map.len() as u8);
    for (key, value) in record.tags.map.iter() {
        out.bytes(key.as_bytes());
        out.bytes(value.as_bytes());
    }
    if record.tags.joined_after > 0 {
        out.varint(record.tags.joined_after);
    }
}

/// Finds a known record of a member by its exact encoding. Most records of a page are known and need not be decoded.
pub(crate) type RecordLookup<'a> = &'a dyn Fn(NodeId, &[u8]) -> Option<EncodedRecord>;

/// Decodes an update. Ignores bytes after the known fields.
pub(super) fn decode_update(bytes: &[u8], lookup: RecordLookup<'_>) -> Result<MemberUpdate, MessageError> {
    let mut input = FieldReader::new(bytes);
    let tag = input.u8()?;
    let id = input.id()?;
    if let Some(record) = lookup(id, bytes) {
        return Ok(MemberUpdate::Full(record));
    }
    let generation = input.generation()?;
    let status = decode_status(&mut input)?;
    match tag {
        STATUS_ONLY => Ok(MemberUpdate::StatusOnly { id, generation, status }),
        FULL_RECORD => {
            let (profile, tags) = decode_profile_and_tags(&mut input)?;
            Ok(MemberUpdate::Full(MemberRecord { id, generation, status, profile, tags }.into()))
        }
        _ => Err(MessageError::InvalidField("update")),
    }
}

fn decode_status(input: &mut FieldReader<'_>) -> Result<MemberStatus, MessageError> {
    let incarnation = input.incarnation()?;
    let code = input.u8()?;
    let (state, degraded) = (state_from_code(code & !DEGRADED_FLAG)?, code & DEGRADED_FLAG != 0);
    let count = usize::from(input.u8()?);
    if count > SUSPICION_REPORTS_MAX {
        return Err(MessageError::InvalidField("suspicion reports"));
    }
    let mut reports = SuspicionReports::default();
    for _ in 0..count {
        reports.add(SuspicionReport { reporter: input.id()?, confirmed_dead: input.u8()? != 0 });
    }
    let mut status = MemberStatus { incarnation, state, suspicion_reports: reports, degraded };
    status.clear_obsolete_reports();
    Ok(status)
}

fn decode_profile_and_tags(input: &mut FieldReader<'_>) -> Result<(NodeProfile, Tags), MessageError> {
    let version = input.varint_max(TAG_VERSION_MAX, "tag version")?;
    let profile = NodeProfile {
        addr: input.addr()?.ok_or(MessageError::InvalidField("address"))?,
        rpc_addr: input.addr()?,
        label: input.text(LABEL_BYTES_MAX, "label")?.into(),
        capacity: input.varint_max(u64::from(u32::MAX), "capacity")? as u32,
    };
    let map = Arc::new(decode_tags(input)?);
    let joined_after = if input.is_empty() { 0 } else { input.varint()? };
    Ok((profile, Tags { version, map, joined_after }))
}

fn decode_tags(input: &mut FieldReader<'_>) -> Result<BTreeMap<String, String>, MessageError> {
    let count = usize::from(input.u8()?);
    if count > TAGS_MAX {
        return Err(MessageError::InvalidField("tags"));
    }
    let mut map = BTreeMap::new();
    for _ in 0..count {
        let key = input.text(TAGS_BYTES_MAX, "tag key")?.to_owned();
        map.insert(key, input.text(TAGS_BYTES_MAX, "tag value")?.to_owned());
    }
    if tags_bytes(&map) > TAGS_BYTES_MAX { Err(MessageError::InvalidField("tags")) } else { Ok(map) }
}

pub(super) fn encode_state(state: NodeState, out: &mut FieldWriter) {
    out.u8(state_code(state));
}

pub(super) fn decode_state(input: &mut FieldReader<'_>) -> Result<NodeState, MessageError> {
    state_from_code(input.u8()?)
}

fn state_code(state: NodeState) -> u8 {
    match state {
        NodeState::Alive => 0,
        NodeState::Suspect => 1,
        NodeState::Failed => 2,
        NodeState::Left => 3,
    }
}

fn state_from_code(code: u8) -> Result<NodeState, MessageError> {
    Ok(match code {
        0 => NodeState::Alive,
        1 => NodeState::Suspect,
        2 => NodeState::Failed,
        3 => NodeState::Left,
        _ => return Err(MessageError::InvalidField("state")),
    })
}
