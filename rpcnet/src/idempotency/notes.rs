//! The notes of request ids that clients have handed over to other servers. Pure: the time is an argument.

use std::{
    collections::{BTreeMap, VecDeque},
    time::Instant,
};

use super::key::RecordId;
use crate::base::HandoverNote;

/// The notes of a server.
///
/// A full table drops its oldest note. Rejecting the query would instead fail the keyed calls of a whole cluster during a deployment,
/// in which one worker gets a query for each of them.
#[derive(Debug)]
pub(super) struct NoteTable {
    notes: BTreeMap<RecordId, Note>,
    /// The keys of `notes`, from the oldest to the newest.
    order: VecDeque<RecordId>,
    notes_max: usize,
}

#[derive(Debug, Default)]
struct Note {
    turn: u64,
    /// The name of each target, and until when it can have a record.
    targets: Box<[(u64, Instant)]>,
}

impl NoteTable {
    /// The maximum number of expired notes that one call removes. A call adds at most one, so the table still shrinks.
    const EXPIRED_PER_CALL_MAX: usize = 16;

    pub(super) fn new(notes_max: usize) -> Self {
        Self { notes: BTreeMap::new(), order: VecDeque::new(), notes_max }
    }

    /// Notes that a request goes to `target`, unless a later turn was accepted. Returns the note, or `None` if it has no room for
    /// another target.
    pub(super) fn handle_query(
        &mut self,
        now: Instant,
        record: RecordId,
        turn: u64,
        (target, expires_at): (u64, Instant),
    ) -> Option<HandoverNote> {
        self.remove_expired(now);
        if !self.notes.contains_key(&record) {
            self.add_empty(record);
        }

        let note = self.notes.get_mut(&record)?;
        if turn >= note.turn {
            let mut targets: Vec<_> = note.current_targets(now).collect();
            match targets.iter().position(|(name, _)| *name == target) {
                Some(index) => targets[index].1 = expires_at.max(targets[index].1),
                None if targets.len() < HandoverNote::TARGETS_MAX => targets.push((target, expires_at)),
                None => return None,
            }
            *note = Note { turn, targets: targets.into() };
        }
        Some(note.to_reply(now))
    }

    /// Returns the note that keeps a call of this turn from running its request.
    pub(super) fn find_blocking(
        &mut self,
        now: Instant,
        record: RecordId,
        turn: Option<u64>,
    ) -> Option<HandoverNote> {
        self.remove_expired(now);

        let note = self.notes.get(&record).filter(|note| Some(note.turn) != turn && !note.is_expired(now))?;
        Some(note.to_reply(now))
    }

    fn add_empty(&mut self, record: RecordId) {
        if self.order.len() >= self.notes_max {
            self.remove_oldest();
        }
        self.order.push_back(record);
        self.notes.insert(record, Note::default());
    }

    fn remove_expired(&mut self, now: Instant) {
        for _ in 0..Self::EXPIRED_PER_CALL_MAX {
            match self.order.front().and_then(|oldest| self.notes.get(oldest)) {
                Some(oldest) if oldest.is_expired(now) => self.remove_oldest(),
                Some(_) => return,
                None => return self.order.shrink_to_fit(),
            }
        }
    }

    fn remove_oldest(&mut self) {
        if let Some(oldest) = self.order.pop_front() {
            self.notes.remove(&oldest);
        }
    }
}

impl Note {
    fn current_targets(&self, now: Instant) -> impl Iterator<Item = (u64, Instant)> {
        self.targets.iter().copied().filter(move |(_, expires_at)| now < *expires_at)
    }

    fn is_expired(&self, now: Instant) -> bool {
        self.current_targets(now).next().is_none()
    }

    fn to_reply(&self, now: Instant) -> HandoverNote {
        let targets = self.current_targets(now).map(|(name, _)| name).collect();
        HandoverNote { turn: self.turn, has_record: false, targets }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const RECORD: RecordId = RecordId([1, 1]);
    const MINUTE: Duration = Duration::from_secs(60);

    #[test]
    fn a_note_keeps_all_targets_and_rejects_earlier_turns() {
        let (mut table, now) = (NoteTable::new(10), Instant::now());
        let mut query = |turn, target| {
            let note = table.handle_query(now, RECORD, turn, (target, now + MINUTE)).unwrap();
            (note.turn, note.targets)
        };

        assert_eq!(query(5, 100), (5, vec![100]));
        assert_eq!(query(4, 200), (5, vec![100]));
        assert_eq!(query(6, 300), (6, vec![100, 300]));
        assert_eq!(query(7, 100), (7, vec![100, 300]));
    }

    #[test]
    fn only_the_turn_of_the_note_may_run_the_request() {
        let (mut table, now) = (NoteTable::new(10), Instant::now());
        assert_eq!(table.find_blocking(now, RECORD, None), None);

        table.handle_query(now, RECORD, 5, (100, now + MINUTE));
        assert_eq!(table.find_blocking(now, RECORD, Some(5)), None);
        for turn in [None, Some(4), Some(6)] {
            assert!(table.find_blocking(now, RECORD, turn).is_some(), "{turn:?}");
        }
    }

    #[test]
    fn each_target_expires_by_itself() {
        let (mut table, now) = (NoteTable::new(10), Instant::now());
        table.handle_query(now, RECORD, 1, (100, now + MINUTE));
        table.handle_query(now, RECORD, 2, (200, now + 2 * MINUTE));

        assert_eq!(table.find_blocking(now + MINUTE, RECORD, None).unwrap().targets, [200]);
        assert_eq!(table.find_blocking(now + 2 * MINUTE, RECORD, None), None);
        assert!(table.notes.is_empty() && table.order.is_empty());
    }

    #[test]
    fn notes_and_their_targets_are_limited() {
        let (mut table, now) = (NoteTable::new(2), Instant::now());
        for number in 1..=3 {
            table.handle_query(now, RecordId([number, number]), 1, (100, now + MINUTE));
        }
        assert_eq!((table.notes.len(), table.find_blocking(now, RECORD, None)), (2, None));

        let accepted =
            (0..100).filter(|name| table.handle_query(now, RECORD, 1, (*name, now + MINUTE)).is_some());
        assert_eq!(accepted.count(), HandoverNote::TARGETS_MAX);
    }
}
