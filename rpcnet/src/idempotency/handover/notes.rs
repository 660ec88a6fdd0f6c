//! The notes of request ids that clients have handed over to other servers. Pure: the time is an argument.

use std::{
    collections::{BTreeMap, BTreeSet},
    ops::Range,
    time::{Duration, Instant},
};

use crate::{
    base::HandoverNote,
    idempotency::{
        request::Turn,
        values::{CacheLimits, CallerId, RecordId},
    },
};

/// The notes of a server. They have the same limits as its records, and only `make_room` removes one before it expires.
#[derive(Debug)]
pub(super) struct NoteTable {
    limits: CacheLimits,
    notes: BTreeMap<RecordId, Note>,
    by_expiry: BTreeSet<(Instant, RecordId)>,
    by_caller: BTreeMap<CallerId, BTreeSet<(Instant, RecordId)>>,
    /// Until when other servers can have the records of requests that have no note here.
    missed_until: Option<Instant>,
    /// The time in which calls can arrive that were sent before the last absence of the node, or during it.
    backlog: Option<Range<Instant>>,
}

#[derive(Debug)]
struct Note {
    caller: CallerId,
    turn: u64,
    queried_at: Instant,
    /// The name of each target, and until when it can have a record.
    targets: Box<[(u64, Instant)]>,
}

/// The move of a request to another server.
#[derive(Debug, Clone, Copy)]
pub(super) struct Move {
    pub(super) record: RecordId,
    pub(super) caller: CallerId,
    pub(super) turn: u64,
    pub(super) target: u64,
    pub(super) expires_at: Instant,
    /// Optional notes fill only half of each limit. After a deployment, one server gets a query for each keyed call of its cluster.
    pub(super) is_optional: bool,
}

/// The limit that keeps a move from being noted.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NoteLimit {
    Notes,
    Targets,
}

impl NoteTable {
    /// The maximum number of expired notes that one call removes. A call adds at most one, so the table still shrinks.
    const EXPIRED_PER_CALL_MAX: usize = 16;
    /// The time after an absence in which the connections deliver the calls that have waited in them.
    const BACKLOG_TIME: Duration = Duration::from_secs(10);

    pub(super) fn new(limits: CacheLimits) -> Self {
        let (notes, by_expiry, by_caller) = Default::default();
        Self { limits, notes, by_expiry, by_caller, missed_until: None, backlog: None }
    }

    /// Notes where a request goes, unless a later turn was accepted.
    pub(super) fn handle_query(&mut self, now: Instant, moved: Move) -> Result<(), NoteLimit> {
        let Move { record, caller, turn, target, expires_at, .. } = moved;
        self.remove_expired(now);

        let mut targets = match self.notes.get(&record).filter(|note| now < note.expires_at()) {
            Some(note) if turn < note.turn => return Ok(()),
            Some(note) => note.current_targets(now).collect(),
            None if self.has_room(&moved) => Vec::new(),
            None => return Err(NoteLimit::Notes),
        };
        match targets.iter().position(|(name, _)| *name == target) {
            Some(index) => targets[index].1 = expires_at.max(targets[index].1),
            None if targets.len() < HandoverNote::TARGETS_MAX => targets.push((target, expires_at)),
            None => return Err(NoteLimit::Targets),
        }

        self.remove(record);
        let note = Note { caller, turn, queried_at: now, targets: targets.into() };
        self.by_expiry.insert((note.expires_at(), record));
        self.by_caller.entry(caller).or_default().insert((note.expires_at(), record));
        self.notes.insert(record, note);
        Ok(())
    }

    /// Makes room for a note by removing the one that expires first: of its own caller, if that has used up its share. Only for
    /// aliases, whose records are removed in the same way. Returns false if there is none.
    pub(super) fn make_room(&mut self, moved: &Move) -> bool {
        let own = self.by_caller.get(&moved.caller).filter(|own| own.len() >= self.share(own.len()));

        let Some(&(_, oldest)) = own.unwrap_or(&self.by_expiry).first() else { return false };
        self.remove(oldest);
        true
    }

    /// Records that requests without a note here can have records on other servers until this time.
    pub(super) fn handle_missed(&mut self, until: Instant) {
        self.missed_until = self.missed_until.max(Some(until));
    }

    /// Records that the node was absent `age` ago.
    pub(super) fn handle_absence(&mut self, now: Instant, age: Duration) {
        let Some(time_left) = Self::BACKLOG_TIME.checked_sub(age) else { return };

        let current = self.backlog.as_ref().filter(|backlog| backlog.contains(&now));
        self.backlog = Some(current.map_or(now, |backlog| backlog.start)..now + time_left);
    }

    /// Returns whether a call can be older than an absence, in which another server has run its request.
    ///
    /// Its client must then send a query, which a client that has given up does not. That query needs a note, so this applies only while
    /// the table has much room: a node can stay cut off from gossip, and must still serve calls.
    fn may_be_stale(&self, now: Instant, record: RecordId) -> bool {
        let Some(backlog) = self.backlog.as_ref().filter(|backlog| backlog.contains(&now)) else {
            return false;
        };

        let has_room = self.notes.len() < self.limits.caller_entries_max(0) / 2;
        has_room && self.notes.get(&record).is_none_or(|note| note.queried_at < backlog.start)
    }

    /// Returns the note of a request. If it has none, the reply has this `turn` and no targets.
    pub(super) fn reply(&self, now: Instant, record: RecordId, turn: u64) -> HandoverNote {
        let note = self.notes.get(&record).filter(|note| now < note.expires_at());
        HandoverNote {
            turn: note.map_or(turn, |note| note.turn),
            has_record: false,
            was_missed: self.missed_until.is_some_and(|until| now < until),
            targets: note.iter().flat_map(|note| note.current_targets(now)).map(|(name, _)| name).collect(),
        }
    }

    /// Returns the note that keeps a call from running its request. `turn` is `None` for a client without handovers.
    pub(super) fn find_blocking(
        &mut self,
        now: Instant,
        record: RecordId,
        turn: Option<Turn>,
    ) -> Option<HandoverNote> {
        self.remove_expired(now);

        let note = self.reply(now, record, turn.map_or(0, |turn| turn.number));
        let is_blocked = match turn {
            Some(turn) => {
                let needs_search = note.was_missed && !turn.has_searched;
                turn.number != note.turn || needs_search || turn.is_remote && self.may_be_stale(now, record)
            }
            None => !note.targets.is_empty(),
        };
        is_blocked.then_some(note)
    }

    fn has_room(&self, moved: &Move) -> bool {
        let divisor = if moved.is_optional { 2 } else { 1 };
        let count = self.by_caller.get(&moved.caller).map_or(0, BTreeSet::len);

        let max = self.limits.entries_max;
        self.notes.len() < max / divisor && count < self.share(count) / divisor
    }

    /// Returns the number of notes that a caller with `held` of them may have.
    fn share(&self, held: usize) -> usize {
        self.limits.caller_entries_max(self.notes.len() - held)
    }

    fn remove_expired(&mut self, now: Instant) {
        for _ in 0..Self::EXPIRED_PER_CALL_MAX {
            match self.by_expiry.first() {
                Some(&(expires_at, record)) if expires_at <= now => self.remove(record),
                _ => return,
            }
        }
    }

    fn remove(&mut self, record: RecordId) {
        let Some(note) = self.notes.remove(&record) else { return };
        self.by_expiry.remove(&(note.expires_at(), record));

        match self.by_caller.get_mut(&note.caller) {
            Some(own) if own.len() > 1 => _ = own.remove(&(note.expires_at(), record)),
            _ => _ = self.by_caller.remove(&note.caller),
        }
    }
}

impl Note {
    fn current_targets(&self, now: Instant) -> impl Iterator<Item = (u64, Instant)> {
        self.targets.iter().copied().filter(move |(_, expires_at)| now < *expires_at)
    }

    fn expires_at(&self) -> Instant {
        self.targets.iter().map(|(_, expires_at)| *expires_at).max().expect("a note has a target")
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    const RECORD: RecordId = RecordId([1, 1]);
    const MINUTE: Duration = Duration::from_secs(60);

    /// Returns a table for 8 notes, 4 of them per caller, and a move that expires in a minute.
    fn start() -> (NoteTable, Instant, Move) {
        let limits = CacheLimits { entries_max: 8, caller_percent: 50, ..CacheLimits::default() };
        let now = Instant::now();

        let (caller, expires_at) = (CallerId(None), now + MINUTE);
        let moved = Move { record: RECORD, caller, turn: 5, target: 100, expires_at, is_optional: false };
        (NoteTable::new(limits), now, moved)
    }

    fn turn(number: u64, has_searched: bool) -> Turn {
        Turn { number, has_searched, is_remote: true }
    }

    #[test]
    fn a_note_keeps_all_targets_and_rejects_earlier_turns() {
        let (mut table, now, moved) = start();
        let mut query = |turn, target| {
            table.handle_query(now, Move { turn, target, ..moved }).unwrap();
            let note = table.reply(now, RECORD, turn);
            (note.turn, note.targets)
        };

        assert_eq!(query(5, 100), (5, vec![100]));
        assert_eq!(query(4, 200), (5, vec![100]));
        assert_eq!(query(6, 300), (6, vec![100, 300]));
        assert_eq!(query(7, 100), (7, vec![100, 300]));
    }

    #[test]
    fn only_the_turn_of_the_note_may_run_the_request() {
        let (mut table, now, moved) = start();
        assert_eq!(table.find_blocking(now, RECORD, None), None);

        table.handle_query(now, moved).unwrap();
        assert_eq!(table.find_blocking(now, RECORD, Some(turn(5, false))), None);
        for turn in [None, Some(turn(4, true)), Some(turn(6, true))] {
            assert!(table.find_blocking(now, RECORD, turn).is_some(), "{turn:?}");
        }
    }

    #[test]
    fn an_absence_blocks_neither_a_local_call_nor_one_whose_query_may_lack_room() {
        let (mut table, now, moved) = start();
        table.handle_absence(now, Duration::ZERO);

        let remote = turn(5, true);
        assert!(table.find_blocking(now, RECORD, Some(remote)).is_some());
        assert_eq!(table.find_blocking(now, RECORD, Some(Turn { is_remote: false, ..remote })), None);

        for number in 2..4 {
            table.handle_query(now, Move { record: RecordId([number, 1]), ..moved }).unwrap();
        }
        assert_eq!(table.find_blocking(now, RECORD, Some(remote)), None);
    }

    #[test]
    fn a_server_that_was_missed_runs_a_request_only_after_a_search() {
        let (mut table, now, _) = start();
        table.handle_missed(now + MINUTE);

        assert!(table.find_blocking(now, RECORD, Some(turn(5, false))).unwrap().was_missed);
        assert_eq!(table.find_blocking(now, RECORD, Some(turn(5, true))), None);
        assert_eq!(table.find_blocking(now, RECORD, None), None);
        assert_eq!(table.find_blocking(now + MINUTE, RECORD, Some(turn(5, false))), None);
    }

    #[test]
    fn each_target_expires_by_itself() {
        let (mut table, now, moved) = start();
        table.handle_query(now, moved).unwrap();
        table.handle_query(now, Move { target: 200, expires_at: now + 2 * MINUTE, ..moved }).unwrap();

        assert_eq!(table.find_blocking(now + MINUTE, RECORD, None).unwrap().targets, [200]);
        assert_eq!(table.find_blocking(now + 2 * MINUTE, RECORD, None), None);
        assert!(table.notes.is_empty() && table.by_expiry.is_empty() && table.by_caller.is_empty());
    }

    #[test]
    fn a_full_table_keeps_its_notes_and_each_caller_has_a_share() {
        let (mut table, now, moved) = start();
        table.handle_query(now, Move { expires_at: now + 60 * MINUTE, ..moved }).unwrap();

        let mut records = (2..).map(|number| RecordId([number, number]));
        let mut accepted = |now, caller, is_optional| {
            let moved = Move { caller: CallerId(caller), is_optional, expires_at: now + MINUTE, ..moved };
            let moves = records.by_ref().take(10).map(|record| Move { record, ..moved });
            moves.filter(|moved| table.handle_query(now, *moved).is_ok()).count()
        };
        assert_eq!([accepted(now, None, true), accepted(now, None, false)], [1, 2]);
        assert_eq!([accepted(now, Some(1), true), accepted(now, Some(1), false)], [0, 4]);
        assert_eq!(accepted(now, Some(2), false), 0);

        // The oldest note outlives the others.
        assert_eq!(accepted(now + MINUTE, Some(2), false), 4);
        assert!(table.find_blocking(now + MINUTE, RECORD, None).is_some());
    }

    #[test]
    fn the_targets_of_a_note_are_limited() {
        let (mut table, now, moved) = start();
        let accepted =
            (0..100).filter(|target| table.handle_query(now, Move { target: *target, ..moved }).is_ok());
        assert_eq!(accepted.count(), HandoverNote::TARGETS_MAX);
    }
}
