//! An immutable member record with its encoding and hash, and a pool that shares such records between nodes.
//!
//! A record is stored once, together with its encoding. A received record that is already known is therefore not decoded.

use std::collections::BTreeMap;
use std::ops::Deref;
use std::sync::{Arc, Mutex, PoisonError};

use super::record::{MemberRecord, MemberUpdate, RecordChanges};
use crate::base::NodeId;
use crate::membership::message::{bucket_of, encode_record, hash};

/// An immutable record with its encoding and hash, which are computed once. Cloning increments a reference count.
#[derive(Clone, Debug)]
pub(crate) struct EncodedRecord(Arc<EncodedRecordInner>);

#[derive(Debug)]
struct EncodedRecordInner {
    record: MemberRecord,
    bytes: Box<[u8]>,
    hash: u64,
    bucket: u8,
}

impl EncodedRecord {
    /// Returns the hash of the encoding. It is the same on all nodes that have the same record.
    pub(crate) fn hash(&self) -> u64 {
        self.0.hash
    }

    /// Returns the encoding as it appears in messages, without the length prefix.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0.bytes
    }

    /// Returns the anti-entropy bucket that the record belongs to.
    pub(crate) fn bucket(&self) -> usize {
        usize::from(self.0.bucket)
    }

    /// Returns the record after a merge, or `None` if the update changes nothing.
    pub(super) fn merged(&self, update: &MemberUpdate) -> Option<(Self, RecordChanges)> {
        match update {
            MemberUpdate::Full(other) if self == other => None,
            MemberUpdate::Full(other) if other.generation > self.generation => {
                Some((other.clone(), RecordChanges::ALL))
            }
            MemberUpdate::Full(other) => {
                let mut record = MemberRecord::clone(self);
                let change = record.merge(other);
                change.any().then(|| (record.into(), change))
            }
            // A status is useless without the profile of the same generation. A sync transfers both.
            MemberUpdate::StatusOnly { generation, .. } if *generation != self.generation => None,
            MemberUpdate::StatusOnly { status, .. } => {
                let mut merged = self.status.clone();
                let change = RecordChanges { status: merged.merge(status), ..RecordChanges::default() };
                let record = || MemberRecord { status: merged, ..MemberRecord::clone(self) };
                change.any().then(|| (record().into(), change))
            }
        }
    }
}

impl From<MemberRecord> for EncodedRecord {
    fn from(record: MemberRecord) -> Self {
        let bytes = encode_record(&record);
        let (hash, bucket) = (hash(0x7265_636f_7264, &bytes), bucket_of(record.id) as u8);
        Self(Arc::new(EncodedRecordInner { record, bytes: bytes.into(), hash, bucket }))
    }
}

impl Deref for EncodedRecord {
    type Target = MemberRecord;

    fn deref(&self) -> &MemberRecord {
        &self.0.record
    }
}

impl PartialEq for EncodedRecord {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.bytes == other.0.bytes
    }
}

impl Eq for EncodedRecord {}

/// The latest record of each member, shared by the nodes of one process.
///
/// It reduces the memory of a simulation: 10 000 nodes hold 10 000 records instead of 100 million. A process with a single
/// node does not need it.
#[derive(Clone, Debug, Default)]
#[cfg_attr(not(feature = "__internals"), expect(unreachable_pub, reason = "public for the simulator only"))]
pub struct RecordPool(Arc<Mutex<BTreeMap<NodeId, EncodedRecord>>>);

impl RecordPool {
    /// Returns the latest record of a member if its encoding equals `bytes`.
    pub(crate) fn find(&self, id: NodeId, bytes: &[u8]) -> Option<EncodedRecord> {
        let records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        records.get(&id).filter(|record| record.as_bytes() == bytes).cloned()
    }

    /// Makes `record` the latest of its member. Returns the pooled instance if an equal record is already there.
    pub(crate) fn intern(&self, record: EncodedRecord) -> EncodedRecord {
        let mut records = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let latest = records.entry(record.id).or_insert_with(|| record.clone());
        if *latest != record {
            *latest = record;
        }
        latest.clone()
    }
}
