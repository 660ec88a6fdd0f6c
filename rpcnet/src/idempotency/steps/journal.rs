//! The steps of a request, and their stored form. Pure.
//!
//! Each write is an *entry* in JSON, with the steps that have changed. For each step, the entry with the highest sequence number counts.
//! A run reuses the indexes of the entries that no longer count, so an hour of retries does not grow a journal. It writes each index
//! once, so a delayed write cannot replace a later one.
//!
//! Later releases must read these entries, and can add fields.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::clock::UnixTime;
use crate::codec::{Codec, CodecError};

#[derive(Debug, Default)]
pub(super) struct Journal {
    pub(super) header: Header,
    /// In the order in which the runs have first reached them.
    steps: Vec<Step>,
    by_name: BTreeMap<String, usize>,
    /// The sequence number of the last entry of each step that has one.
    written_in: BTreeMap<String, u64>,
    /// The steps that the next entry must have.
    changed: BTreeSet<usize>,
    free_indexes: Vec<u16>,
    entry_count: usize,
}

#[derive(Debug, Default, Clone, Copy, Serialize, Deserialize)]
pub(super) struct Header {
    /// The number of writes.
    pub(super) sequence: u64,
    pub(super) written_at: UnixTime,
    pub(super) first_run_at: Option<UnixTime>,
    /// From this time on, steps may have run without a write to the journal.
    pub(super) gap_since: Option<UnixTime>,
    /// Whether the store may have lost entries. The journal then has a gap.
    #[serde(default)]
    pub(super) has_loss: bool,
    /// The sum of `Journal::written_in`. The stored entries give a lower one if the last entry of a step is lost, even if an older
    /// entry still has its index. The entries of release 0.2.4 lack it.
    #[serde(default)]
    sequence_sum: Option<u64>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Step {
    pub(super) name: String,
    position: usize,
    /// The position of the step before it, in the run that has first reached it.
    follows: Option<usize>,
    /// Nothing uses this field and the next, but release 0.2.5 cannot read an entry without them.
    first_run: u64,
    is_distinct: bool,
    pub(super) calls: Vec<Call>,
    /// The id that an operator has given to the step, instead of the one that follows from its name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) new_id: Option<Uuid>,
    /// Whether the last refusal of its keyed call has come from a record of its server, so that no permission helps with the same id.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) needs_new_id: bool,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Call {
    pub(super) id: CallId,
    /// The request id that the function of the step has given to a keyed call. The entries of release 0.2.4 lack it.
    #[serde(default)]
    pub(super) given_id: Option<Uuid>,
    /// Whether its step has finished without another call of the method. Only then do other arguments still mean this call.
    pub(super) is_unique: bool,
    /// `Some` if the call may have taken effect.
    pub(super) sent_at: Option<UnixTime>,
    /// The last time at which its method has rejected it as not executed.
    pub(super) rejected_at: Option<UnixTime>,
    /// The arguments of a keyed call without a response. Its server replays it only for the same ones.
    pub(super) message: Option<Message>,
    /// In the form of `StoredResponse::to_bytes`.
    pub(super) response: Option<Bytes>,
}

/// Equal for calls with the same method and arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct CallId {
    pub(super) kind: CallKind,
    pub(super) method: u64,
    pub(super) arguments: Uuid,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum CallKind {
    Read,
    Idempotent,
    Keyed,
    /// The future of `Context::record_step`.
    Future,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Message {
    /// The version of the method that has encoded it.
    pub(super) fingerprint: u32,
    pub(super) bytes: Bytes,
    /// The same arguments for another version, if `bytes` has no names. The entries of release 0.2.4 lack it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) json: Option<Bytes>,
}

/// The place of a call in its journal. It is valid for one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct CallIndex {
    pub(super) step: usize,
    call: usize,
}

#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Entry {
    pub(super) index: u16,
    header: Header,
    steps: Vec<Step>,
}

impl Journal {
    pub(super) fn decode(stored: &[impl AsRef<[u8]>]) -> Result<Self, CodecError> {
        let entries = stored.iter().map(|bytes| Codec::Json.decode::<Entry>(bytes.as_ref()));
        let mut entries = entries.collect::<Result<Vec<_>, _>>()?;
        let has_all = entries.iter().enumerate().all(|(index, entry)| usize::from(entry.index) == index);
        entries.sort_by_key(|entry| std::cmp::Reverse(entry.header.sequence));

        let mut journal = Self::default();
        let mut steps = BTreeMap::new();
        for (age, entry) in entries.into_iter().enumerate() {
            let count = steps.len();
            for step in entry.steps {
                journal.written_in.entry(step.name.clone()).or_insert(entry.header.sequence);
                steps.entry(step.name.clone()).or_insert(step);
            }

            journal.entry_count = journal.entry_count.max(usize::from(entry.index) + 1);
            if age == 0 {
                journal.header = entry.header;
            } else if steps.len() == count {
                journal.free_indexes.push(entry.index);
            }
        }

        journal.steps = steps.into_values().collect();
        journal.steps.sort_by_key(|step| step.position);
        journal.by_name = journal.steps.iter().map(|step| step.name.clone()).zip(0..).collect();

        let found_sum = journal.written_in.values().copied().fold(0, u64::wrapping_add);
        let written_sum = journal.header.sequence_sum.replace(found_sum);
        if !has_all || written_sum.is_some_and(|sum| sum != found_sum) {
            journal.add_loss(journal.header.first_run_at.unwrap_or(UnixTime::BEFORE_ALL_RECORDS));
        }
        Ok(journal)
    }

    /// Returns whether a run has written the journal, or has tried to.
    pub(super) fn exists(&self) -> bool {
        self.header.sequence > 0
    }

    pub(super) fn add_gap(&mut self, since: UnixTime) {
        for time in [&mut self.header.gap_since, &mut self.header.first_run_at] {
            *time = Some(time.map_or(since, |earlier| earlier.min(since)));
        }
    }

    /// Notes that entries from this time on may be lost.
    pub(super) fn add_loss(&mut self, since: UnixTime) {
        self.header.has_loss = true;
        self.add_gap(since);
    }

    /// Moves each rejection to `latest`, if it has a later time.
    pub(super) fn limit_rejections(&mut self, latest: UnixTime) {
        for (position, step) in self.steps.iter_mut().enumerate() {
            for call in step.calls.iter_mut().filter(|call| call.rejected_at > Some(latest)) {
                call.rejected_at = Some(latest);
                self.changed.insert(position);
            }
        }
    }

    pub(super) fn steps(&self) -> &[Step] {
        &self.steps
    }

    pub(super) fn find_or_add_step(&mut self, name: &str, follows: Option<usize>) -> usize {
        *self.by_name.entry(name.to_owned()).or_insert_with(|| {
            let position = self.steps.len();
            self.steps.push(Step {
                name: name.to_owned(),
                position,
                follows,
                first_run: 0,
                is_distinct: true,
                calls: Vec::new(),
                new_id: None,
                needs_new_id: false,
            });
            self.changed.insert(position);
            position
        })
    }

    /// Returns the steps in the order of the handler. A step that new code has added stands directly after the one that it follows.
    pub(super) fn order(&self) -> Vec<usize> {
        let mut next = BTreeMap::new();
        for (index, step) in self.steps.iter().enumerate() {
            if let Some(displaced) = next.insert(step.follows.filter(|earlier| *earlier < index), index) {
                next.insert(Some(index), displaced);
            }
        }
        std::iter::successors(next.get(&None), |step| next.get(&Some(**step))).copied().collect()
    }

    /// Puts a step into the next entry, also if it has not changed.
    pub(super) fn rewrite_step(&mut self, step: usize) {
        self.changed.insert(step);
    }

    /// Lets the unanswered keyed call of a step run, because an operator has found that it has not taken effect. Returns false if there
    /// is no such call.
    pub(super) fn allow_step(&mut self, now: UnixTime, name: &str, new_id: Option<Uuid>) -> bool {
        let Some(&index) = self.by_name.get(name) else { return false };
        let Some(call) = self.steps[index].calls.iter().position(Call::is_unanswered_keyed) else {
            return false;
        };

        let step = self.step_mut(index);
        if new_id.is_some() {
            (step.new_id, step.needs_new_id) = (new_id, false);
            step.calls.remove(call);
        } else {
            // As after a rejection by its method, the records of its server need to cover only later attempts.
            step.calls[call].rejected_at = Some(now);
        }
        true
    }

    pub(super) fn set_needs_new_id(&mut self, step: usize, needs_new_id: bool) {
        self.step_mut(step).needs_new_id = needs_new_id;
    }

    fn step_mut(&mut self, step: usize) -> &mut Step {
        self.changed.insert(step);
        &mut self.steps[step]
    }

    /// Returns the calls of a step that have a response, or may have taken effect.
    pub(super) fn calls_of(&self, step: usize) -> impl Iterator<Item = (CallIndex, &Call)> {
        let calls = self.steps[step].calls.iter().enumerate().filter(|(_, call)| call.is_recorded());
        calls.map(move |(index, call)| (CallIndex { step, call: index }, call))
    }

    pub(super) fn add_call(&mut self, step: usize, id: CallId, given_id: Option<Uuid>) -> CallIndex {
        let calls = &mut self.steps[step].calls;
        calls.push(Call {
            id,
            given_id,
            is_unique: false,
            sent_at: None,
            rejected_at: None,
            message: None,
            response: None,
        });
        CallIndex { step, call: calls.len() - 1 }
    }

    pub(super) fn call(&self, index: CallIndex) -> &Call {
        &self.steps[index.step].calls[index.call]
    }

    pub(super) fn call_mut(&mut self, index: CallIndex) -> &mut Call {
        &mut self.step_mut(index.step).calls[index.call]
    }

    pub(super) fn has_changed(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Returns the next entry, or `None` if all indexes are used. `unconfirmed` is the last one, if its write may have failed.
    pub(super) fn next_entry(&mut self, now: UnixTime, unconfirmed: Option<Entry>) -> Option<Entry> {
        let index = match unconfirmed {
            Some(entry) => {
                self.changed.extend(entry.steps.iter().map(|step| self.by_name[&step.name]));
                entry.index
            }
            None => self.free_indexes.pop().or_else(|| self.new_index(now))?,
        };

        let changed = std::mem::take(&mut self.changed);
        Some(self.entry_with(now, index, changed))
    }

    /// Returns the whole journal as one entry.
    pub(super) fn single_entry(&mut self, now: UnixTime) -> Entry {
        self.entry_with(now, 0, 0..self.steps.len())
    }

    fn new_index(&mut self, now: UnixTime) -> Option<u16> {
        let index = u16::try_from(self.entry_count).ok()?;
        self.entry_count += 1;
        if index == u16::MAX {
            self.add_gap(now);
        }
        Some(index)
    }

    fn entry_with(&mut self, now: UnixTime, index: u16, steps: impl IntoIterator<Item = usize>) -> Entry {
        self.header.sequence += 1;
        self.header.written_at = now;
        self.header.first_run_at.get_or_insert(now);

        let mut steps = Vec::from_iter(steps.into_iter().map(|step| self.steps[step].clone()));
        let sum = self.header.sequence_sum.get_or_insert(0);
        for step in &mut steps {
            step.calls.retain(Call::is_recorded);

            let previous = self.written_in.insert(step.name.clone(), self.header.sequence).unwrap_or(0);
            *sum = sum.wrapping_add(self.header.sequence).wrapping_sub(previous);
        }
        Entry { index, header: self.header, steps }
    }
}

impl Entry {
    pub(super) fn encode(&self) -> Vec<u8> {
        Codec::Json.encode(self).expect("JSON supports the types of an entry").into()
    }
}

impl Step {
    pub(super) fn may_have_effect(&self) -> bool {
        self.calls.iter().any(|call| call.sent_at.is_some())
    }

    pub(super) fn has_keyed_effect(&self) -> bool {
        self.calls.iter().any(|call| call.sent_at.is_some() && call.id.kind == CallKind::Keyed)
    }
}

impl Call {
    pub(super) fn is_unanswered_keyed(&self) -> bool {
        self.id.kind == CallKind::Keyed && self.sent_at.is_some() && self.response.is_none()
    }

    fn is_recorded(&self) -> bool {
        self.sent_at.is_some() || self.response.is_some()
    }
}

impl CallIndex {
    pub(super) fn all_of(step: usize) -> std::ops::Range<Self> {
        Self { step, call: 0 }..Self { step: step + 1, call: 0 }
    }
}

impl CallId {
    pub(super) const FUTURE: Self = Self { kind: CallKind::Future, method: 0, arguments: Uuid::nil() };
}

#[cfg(test)]
mod tests {
    use super::*;

    const ENTRY: &str = r#"{"index":0,"header":{"sequence":1,"written_at":9,"first_run_at":5,"gap_since":null},"steps":[{"name":"charge",
        "position":0,"follows":null,"first_run":0,"is_distinct":false,"calls":[{"id":{"kind":"Keyed","method":7,"arguments":
        "00000000-0000-0000-0000-000000000008"},"is_unique":false,"sent_at":5,"rejected_at":6,"message":{"fingerprint":3,"bytes":{"$bytes":"AQ=="}},
        "response":{"$bytes":"AAI="}}]}]}"#;

    fn stored(json: &str) -> Vec<u8> {
        [Codec::JSON_PREFIX, json.replace([' ', '\n'], "").as_bytes()].concat()
    }

    #[test]
    fn the_format_of_an_entry_is_fixed_and_can_get_further_fields() {
        let mut journal =
            Journal::decode(&[stored(&ENTRY.replace(r#""sent_at""#, r#""later":[1],"sent_at""#))]).unwrap();

        journal.header.sequence = 0;
        let further_fields = r#""gap_since":null,"has_loss":false,"sequence_sum":1"#;
        let expected = ENTRY
            .replace(r#""gap_since":null"#, further_fields)
            .replace(r#""is_unique""#, r#""given_id":null,"is_unique""#);
        assert_eq!(journal.single_entry(UnixTime(9)).encode(), stored(&expected));
    }

    #[test]
    fn an_entry_keeps_the_id_from_an_operator_and_the_arguments_in_json() {
        let entry = ENTRY
            .replace(
                r#""calls":"#,
                r#""new_id":"00000000-0000-0000-0000-000000000009","needs_new_id":true,"calls":"#,
            )
            .replace(r#""fingerprint":3"#, r#""fingerprint":3,"json":{"$bytes":"Ag=="}"#);
        let written = Journal::decode(&[stored(&entry)]).unwrap().single_entry(UnixTime(9)).encode();

        let step = Journal::decode(&[written]).unwrap().steps.remove(0);
        assert_eq!((step.new_id, step.needs_new_id), (Some(Uuid::from_u128(9)), true));
        assert_eq!(step.calls[0].message.as_ref().unwrap().json.as_deref(), Some(&[2][..]));
    }

    /// Writes an entry with the step `name`, and returns it.
    fn write_step(journal: &mut Journal, name: &str) -> Entry {
        let step = journal.find_or_add_step(name, None);
        journal.step_mut(step);
        journal.next_entry(UnixTime(5), None).unwrap()
    }

    #[test]
    fn a_lost_write_is_found_although_an_older_entry_has_its_index() {
        let mut journal = Journal::default();
        let first_run = ["charge"; 3].map(|name| write_step(&mut journal, name).encode());

        let mut journal = Journal::decode(&first_run).unwrap();
        let [ship, mail] = ["ship", "mail"].map(|name| write_step(&mut journal, name));
        let has_loss = |arrived: &[&Entry]| {
            let mut stored = first_run.clone();
            for entry in arrived {
                stored[usize::from(entry.index)] = entry.encode();
            }
            Journal::decode(&stored).unwrap().header.has_loss
        };

        assert!(!has_loss(&[&ship, &mail]));
        assert!(has_loss(&[&mail]));
    }

    #[test]
    fn a_missing_entry_is_a_gap_since_the_first_run() {
        let journal = Journal::decode(&[stored(&ENTRY.replace(r#""index":0"#, r#""index":1"#))]).unwrap();
        assert_eq!(journal.header.gap_since, Some(UnixTime(5)));
    }

    #[test]
    fn the_last_index_starts_a_gap() {
        let mut journal = Journal { entry_count: u16::MAX.into(), ..Journal::default() };
        assert_eq!(journal.next_entry(UnixTime(4), None).unwrap().header.gap_since, Some(UnixTime(4)));
        assert!(journal.next_entry(UnixTime(5), None).is_none());
    }
}
