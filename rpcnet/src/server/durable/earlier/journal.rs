//! The journal of a request, as releases 0.2.4 and 0.2.5 have written it. Pure.
//!
//! Each write is an *entry* in JSON, with the steps that have changed. For each step, the entry with the highest sequence number counts.

use std::{cmp::Reverse, collections::BTreeMap};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::codec::{Codec, CodecError};

/// Unix microseconds.
pub(super) type UnixTime = u64;

#[derive(Debug, Default)]
pub(super) struct Journal {
    /// `None` if the journal has no entries.
    pub(super) first_run_at: Option<UnixTime>,
    /// Whether steps may have run without an entry.
    pub(super) has_gap: bool,
    /// In the order in which the runs have first reached them.
    pub(super) steps: Vec<Step>,
}

#[derive(Debug, Deserialize)]
struct Entry {
    index: usize,
    header: Header,
    steps: Vec<Step>,
}

#[derive(Debug, Clone, Copy, Deserialize)]
struct Header {
    sequence: u64,
    first_run_at: Option<UnixTime>,
    gap_since: Option<UnixTime>,
    /// The sum of the sequence numbers of the last entry of each step. Release 0.2.4 lacks it.
    #[serde(default)]
    sequence_sum: Option<u64>,
}

#[derive(Debug, Deserialize)]
pub(super) struct Step {
    pub(super) name: String,
    position: usize,
    pub(super) calls: Vec<Call>,
    /// The id that an operator has given to the step.
    #[serde(default)]
    pub(super) new_id: Option<Uuid>,
    #[serde(default)]
    pub(super) needs_new_id: bool,
}

#[derive(Debug, Deserialize)]
pub(super) struct Call {
    pub(super) id: CallId,
    /// Whether its step has finished without another call of the method. Only then do other arguments still mean this call.
    pub(super) is_unique: bool,
    /// `Some` if the call may have taken effect.
    pub(super) sent_at: Option<UnixTime>,
    /// The last time at which its method or an operator has found that it had not.
    pub(super) rejected_at: Option<UnixTime>,
    pub(super) message: Option<Message>,
    /// In the form of `StoredResponse::to_bytes`.
    pub(super) response: Option<Bytes>,
}

#[derive(Debug, Deserialize)]
pub(super) struct CallId {
    pub(super) kind: CallKind,
    pub(super) method: u64,
    /// A hash of the arguments.
    pub(super) arguments: Uuid,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
pub(super) enum CallKind {
    Read,
    Idempotent,
    Keyed,
    /// The function of the step, whose response is its value.
    Future,
}

/// The arguments of a keyed call without a response.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Message {
    /// The version of the method that has encoded it.
    pub(super) fingerprint: u32,
    pub(super) bytes: Bytes,
    /// The same arguments for another version, if `bytes` has no names. Release 0.2.4 lacks it.
    #[serde(default)]
    pub(super) json: Option<Bytes>,
}

impl Journal {
    pub(super) fn decode(stored: &[Vec<u8>]) -> Result<Self, CodecError> {
        let entries = stored.iter().map(|bytes| Codec::Json.decode::<Entry>(bytes));
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;

        let has_all_indexes = entries.iter().enumerate().all(|(index, entry)| entry.index == index);
        entries.sort_by_key(|entry| Reverse(entry.header.sequence));
        let Some(last) = entries.first().map(|entry| entry.header) else { return Ok(Self::default()) };

        let mut steps = BTreeMap::new();
        for entry in entries {
            for step in entry.steps {
                steps.entry(step.name.clone()).or_insert((entry.header.sequence, step));
            }
        }

        // A run reuses indexes, so an older entry can stand in the place of a lost one.
        let found_sum = steps.values().map(|(sequence, _)| *sequence).fold(0, u64::wrapping_add);
        let has_all = has_all_indexes && last.sequence_sum.is_none_or(|sum| sum == found_sum);

        let mut steps = Vec::from_iter(steps.into_values().map(|(_, step)| step));
        steps.sort_by_key(|step| step.position);
        Ok(Self {
            first_run_at: Some(last.first_run_at.into_iter().chain(last.gap_since).min().unwrap_or_default()),
            has_gap: !has_all || last.gap_since.is_some(),
            steps,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn entry(index: usize, sequence: u64, sum: u64, name: &str) -> Vec<u8> {
        let header = format!(
            r#"{{"sequence":{sequence},"written_at":9,"first_run_at":5,"gap_since":null,"has_loss":false,"sequence_sum":{sum}}}"#
        );
        let step = format!(
            r#"{{"name":"{name}","position":{sequence},"follows":null,"first_run":0,"is_distinct":true,"calls":[]}}"#
        );
        [Codec::JSON_PREFIX, format!(r#"{{"index":{index},"header":{header},"steps":[{step}]}}"#).as_bytes()]
            .concat()
    }

    #[test]
    fn a_missing_index_is_a_gap() {
        assert!(!Journal::decode(&[entry(0, 1, 1, "charge")]).unwrap().has_gap);
        assert!(Journal::decode(&[entry(1, 1, 1, "charge")]).unwrap().has_gap);
    }

    #[test]
    fn a_lost_write_is_a_gap_although_an_older_entry_has_its_index() {
        let has_gap = |first| {
            Journal::decode(&[first, entry(1, 2, 2, "charge"), entry(2, 4, 9, "mail")]).unwrap().has_gap
        };

        assert!(!has_gap(entry(0, 3, 5, "ship")));
        assert!(has_gap(entry(0, 1, 1, "charge")));
    }
}
