//! Tests of the table: one per rule, and a comparison with a simple reference model for random operations.

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::{base::ResponseKind, call::Response, idempotency::values::Fingerprint};

const WINDOW: Duration = Duration::from_secs(60);
const ALICE: CallerId = CallerId(Some(1));
const BOB: CallerId = CallerId(Some(2));
const ANONYMOUS: CallerId = CallerId(None);

fn limits(entries_max: usize, bytes_max: usize) -> CacheLimits {
    let (response_bytes_max, caller_percent, when_full) = (60, 100, WhenFull::Strict);
    CacheLimits {
        window: WINDOW,
        entries_max,
        bytes_max,
        response_bytes_max,
        caller_percent,
        when_full,
        ..CacheLimits::default()
    }
}

/// Returns limits of which each caller may use half.
fn limits_with_shares(entries_max: usize, bytes_max: usize) -> CacheLimits {
    CacheLimits { caller_percent: 50, ..limits(entries_max, bytes_max) }
}

fn fingerprints(arguments: u64) -> Fingerprints {
    Fingerprints { message: Fingerprint([arguments, 0]), value: Fingerprint([arguments, 1]) }
}

fn lookup(n: u64) -> KeyedLookup {
    let record = RecordId([n.wrapping_mul(0x9e37_79b9_7f4a_7c15), n]);
    KeyedLookup {
        record,
        caller: ANONYMOUS,
        fingerprints: fingerprints(5),
        first_attempt_at: None,
        rerun_on_unknown: false,
    }
}

fn lookup_by(caller: CallerId, n: u64) -> KeyedLookup {
    KeyedLookup { caller, ..lookup(n) }
}

fn responded(bytes: usize) -> RequestOutcome {
    RequestOutcome::Responded(StoredResponse::new(&Response::new(ResponseKind::Ok, vec![7; bytes])))
}

/// A table with a manual clock.
struct TestTable {
    table: RecordTable,
    now: Instant,
}

impl TestTable {
    fn new(limits: CacheLimits) -> Self {
        let now = Instant::now();
        Self { table: RecordTable::new(limits, now), now }
    }

    fn begin(&mut self, lookup: &KeyedLookup) -> ClaimResult {
        self.table.begin(self.now, lookup)
    }

    fn finish(&mut self, n: u64, outcome: RequestOutcome) {
        self.table.finish(self.now, lookup(n).record, outcome);
    }

    /// Begins a new request and finishes it with `outcome`.
    fn run_to_end(&mut self, lookup: &KeyedLookup, outcome: RequestOutcome) {
        assert_eq!(self.begin(lookup), NEW);
        self.table.finish(self.now, lookup.record, outcome);
    }

    fn advance(&mut self, seconds: u64) {
        self.now += Duration::from_secs(seconds);
    }
}

#[test]
fn response_is_replayed_until_the_window_has_passed() {
    let mut table = TestTable::new(limits(3, 100));
    assert_eq!(table.begin(&lookup(1)), NEW);
    assert_eq!(table.begin(&lookup(1)), IN_FLIGHT);
    table.finish(1, responded(4));
    table.now += WINDOW - Duration::from_nanos(1);
    assert!(matches!(table.begin(&lookup(1)), ClaimResult::Responded(response) if response.len() == 4));
    table.now += Duration::from_nanos(1);
    assert_eq!(table.begin(&lookup(1)), NEW);
}

#[test]
fn different_arguments_are_rejected_in_every_state() {
    let other = KeyedLookup { fingerprints: fingerprints(6), rerun_on_unknown: true, ..lookup(1) };
    for outcome in [responded(4), responded(61), RequestOutcome::Unknown] {
        let mut table = TestTable::new(limits(3, 100));
        assert_eq!(table.begin(&lookup(1)), NEW);
        assert_eq!(table.begin(&other), ClaimResult::ArgumentsMismatch, "in flight");
        table.finish(1, outcome);
        assert_eq!(table.begin(&other), ClaimResult::ArgumentsMismatch);
    }
}

#[test]
fn request_runs_again_only_if_it_did_not_run_before() {
    let mut table = TestTable::new(limits(3, 100));
    table.run_to_end(&lookup(1), RequestOutcome::Unknown);
    assert_eq!(table.begin(&lookup(1)), ClaimResult::OutcomeUnknown);
    table.run_to_end(&lookup(2), RequestOutcome::NotExecuted);
    assert_eq!(table.begin(&lookup(2)), NEW);
    assert_eq!(table.table.len(), 2);
}

#[test]
fn rerun_of_an_unknown_outcome_is_marked_as_rerun() {
    let mut table = TestTable::new(limits(5, 100));
    let rerun = KeyedLookup { rerun_on_unknown: true, ..lookup(1) };
    for n in [2, 1, 3] {
        table.run_to_end(&lookup(n), RequestOutcome::Unknown);
    }
    assert_eq!(table.begin(&rerun), RERUN, "from the middle of the list");
    assert_eq!(table.begin(&rerun), IN_FLIGHT);
    table.finish(1, responded(4));
    assert!(matches!(table.begin(&rerun), ClaimResult::Responded(_)));
    table.advance(60);
    assert_eq!(table.begin(&lookup(9)), NEW);
    assert_eq!((table.table.len(), table.table.response_bytes), (1, 0), "the expired records were removed");
}

#[test]
fn finish_is_ignored_for_requests_that_are_not_running() {
    let mut table = TestTable::new(limits(3, 100));
    table.finish(1, responded(4));
    table.run_to_end(&lookup(1), responded(5));
    table.finish(1, RequestOutcome::NotExecuted);
    assert!(matches!(table.begin(&lookup(1)), ClaimResult::Responded(response) if response.len() == 5));
}

#[test]
fn response_above_the_size_limit_is_not_recorded() {
    let mut table = TestTable::new(limits(3, 100));
    table.run_to_end(&lookup(1), responded(61));
    table.run_to_end(&lookup(2), responded(60));
    assert_eq!(table.begin(&lookup(1)), ClaimResult::ResponseDiscarded);
    assert!(matches!(table.begin(&lookup(2)), ClaimResult::Responded(_)));
}

#[test]
fn oldest_responses_are_discarded_and_their_records_stay() {
    let mut table = TestTable::new(limits(10, 100));
    for n in 1..=4 {
        table.run_to_end(&lookup(n), responded(40));
    }
    for (n, response) in [(1, false), (2, false), (3, true), (4, true)] {
        assert_eq!(matches!(table.begin(&lookup(n)), ClaimResult::Responded(_)), response, "{n}");
    }
    assert_eq!(table.begin(&lookup(1)), ClaimResult::ResponseDiscarded);
    assert_eq!((table.table.len(), table.table.response_bytes), (4, 80));
}

#[test]
fn caller_above_its_byte_share_loses_only_its_own_responses() {
    let mut table = TestTable::new(limits_with_shares(100, 100));
    table.run_to_end(&lookup_by(ALICE, 1), responded(30));
    for n in 2..=9 {
        table.run_to_end(&lookup_by(BOB, n), responded(30));
    }
    assert!(
        matches!(table.begin(&lookup_by(ALICE, 1)), ClaimResult::Responded(_)),
        "only BOB's responses were discarded"
    );
    assert!(matches!(table.begin(&lookup_by(BOB, 9)), ClaimResult::Responded(_)));
    assert_eq!(
        table.begin(&lookup_by(BOB, 8)),
        ClaimResult::ResponseDiscarded,
        "a caller may use half of the bytes"
    );
}

#[test]
fn caller_with_the_most_bytes_loses_responses_first() {
    let mut table = TestTable::new(limits(100, 100));
    for n in 1..=3 {
        table.run_to_end(&lookup(n), responded(30));
    }
    table.run_to_end(&lookup_by(ALICE, 4), responded(20));
    assert_eq!(table.begin(&lookup(1)), ClaimResult::ResponseDiscarded);
    assert!(matches!(table.begin(&lookup_by(ALICE, 4)), ClaimResult::Responded(_)));
}

#[test]
fn caller_above_its_record_share_does_not_block_others() {
    let mut table = TestTable::new(limits_with_shares(4, 100));
    for n in 1..=2 {
        table.run_to_end(&lookup_by(ALICE, n), responded(1));
    }
    assert!(matches!(
        table.begin(&lookup_by(ALICE, 3)),
        ClaimResult::Full { caller_limit_reached: true, .. }
    ));
    assert_eq!(table.begin(&lookup_by(BOB, 4)), NEW);
    assert!(
        matches!(table.begin(&lookup_by(ALICE, 1)), ClaimResult::Responded(_)),
        "recorded requests still get their response"
    );
}

#[test]
fn anonymous_callers_together_have_the_share_of_one_caller() {
    let mut table = TestTable::new(limits_with_shares(4, 100));
    for n in 1..=2 {
        table.run_to_end(&lookup_by(ANONYMOUS, n), responded(30));
    }
    assert!(matches!(
        table.begin(&lookup_by(ANONYMOUS, 3)),
        ClaimResult::Full { caller_limit_reached: true, .. }
    ));
    assert_eq!(table.begin(&lookup_by(ALICE, 4)), NEW, "there is room for authenticated callers");
    assert_eq!(table.begin(&lookup(1)), ClaimResult::ResponseDiscarded, "this also applies to the bytes");
}

#[test]
fn full_strict_table_returns_when_to_retry() {
    let mut table = TestTable::new(limits(3, 100));
    for n in 1..=3 {
        table.run_to_end(&lookup(n), responded(1));
    }
    table.advance(10);
    let ClaimResult::Full { retry_after, caller_limit_reached: false } = table.begin(&lookup(4)) else {
        panic!("expected Full")
    };
    assert_eq!(retry_after, Duration::from_secs(50));
    table.now += retry_after;
    assert_eq!(table.begin(&lookup(4)), NEW);
}

#[test]
fn full_best_effort_table_removes_the_oldest_record_and_shortens_the_effective_window() {
    let mut table = TestTable::new(CacheLimits { when_full: WhenFull::BestEffort, ..limits(3, 100) });
    table.begin(&lookup(1));
    for n in 2..=3 {
        table.advance(10);
        table.run_to_end(&lookup(n), responded(1));
    }
    table.advance(5);
    assert_eq!(table.begin(&lookup(4)), NEW, "the record of 2 was removed, because 1 is running");
    assert_eq!(table.table.stats(table.now).effective_window, Duration::from_secs(15));
    let ago = |seconds| Some(table.now - Duration::from_secs(seconds));
    let (older, newer) = (
        KeyedLookup { first_attempt_at: ago(16), ..lookup(2) },
        KeyedLookup { first_attempt_at: ago(14), ..lookup(9) },
    );
    assert_eq!(table.begin(&older), ClaimResult::MaybeForgotten, "it ran before");
    assert_eq!(table.begin(&lookup(1)), IN_FLIGHT);
    assert_eq!(table.begin(&newer), NEW, "it started after all requests with removed records had ended");
    assert!(
        matches!(table.begin(&lookup(8)), ClaimResult::Full { .. }),
        "records of running requests are never removed"
    );
}

#[test]
fn retry_older_than_the_table_is_rejected_unless_the_method_reruns() {
    let mut table = TestTable::new(limits(3, 100));
    let before = Some(table.now - Duration::from_secs(1));
    table.advance(5);
    assert_eq!(
        table.begin(&KeyedLookup { first_attempt_at: before, ..lookup(1) }),
        ClaimResult::MaybeForgotten
    );
    assert_eq!(
        table.begin(&KeyedLookup { first_attempt_at: before, rerun_on_unknown: true, ..lookup(2) }),
        RERUN
    );
    let since = Some(table.now - Duration::from_secs(1));
    assert_eq!(table.begin(&KeyedLookup { first_attempt_at: since, ..lookup(3) }), NEW);
}

#[test]
fn retry_after_the_window_is_rejected() {
    let mut table = TestTable::new(limits(3, 100));
    table.advance(1);
    let first_attempt_at = Some(table.now);
    table.run_to_end(&lookup(1), responded(4));
    table.advance(61);
    assert_eq!(table.begin(&KeyedLookup { first_attempt_at, ..lookup(1) }), ClaimResult::MaybeForgotten);
    assert_eq!(table.begin(&lookup(1)), NEW, "a repeat that is not marked as a retry");
}

/// Two threads can read the clock in one order and lock the table in the other.
#[test]
fn earlier_time_than_in_the_last_call_removes_nothing() {
    let mut table = TestTable::new(limits(3, 100));
    table.advance(30);
    table.run_to_end(&lookup(1), responded(4));
    table.now -= Duration::from_secs(31);
    assert!(
        matches!(table.begin(&lookup(1)), ClaimResult::Responded(_)),
        "even before the table was created"
    );
    table.run_to_end(&lookup(2), responded(4));
    table.advance(60);
    assert!(matches!(table.begin(&lookup(1)), ClaimResult::Responded(_)));
}

/// The expected results of a table without limits.
#[derive(Default)]
struct ReferenceModel {
    requests: BTreeMap<u64, (Fingerprints, Option<(Instant, RequestOutcome)>)>,
}

impl ReferenceModel {
    fn expected(&mut self, now: Instant, n: u64, lookup: &KeyedLookup) -> ClaimResult {
        self.requests.retain(|_, (_, ended)| ended.as_ref().is_none_or(|(at, _)| now < *at + WINDOW));
        match self.requests.get(&n) {
            None => NEW,
            Some((fingerprints, _)) if *fingerprints != lookup.fingerprints => ClaimResult::ArgumentsMismatch,
            Some((_, None)) => IN_FLIGHT,
            Some((_, Some((_, RequestOutcome::Unknown)))) if lookup.rerun_on_unknown => RERUN,
            Some((_, Some((_, RequestOutcome::Unknown)))) => ClaimResult::OutcomeUnknown,
            Some((_, Some((_, RequestOutcome::Responded(response))))) if response.len() <= 60 => {
                ClaimResult::Responded(response.clone())
            }
            Some((_, Some(_))) => ClaimResult::ResponseDiscarded,
        }
    }
}

#[derive(Debug, Clone)]
enum TestStep {
    Begin { n: u64, arguments: u64, caller: u64, reruns: bool },
    End { n: u64, outcome: u8 },
    Advance { seconds: u64 },
}

fn steps() -> impl Strategy<Value = Vec<TestStep>> {
    let begin = (0..12_u64, 0..20_u64, 0..3_u64, prop::bool::weighted(0.1)).prop_map(
        |(n, arguments, caller, reruns)| TestStep::Begin {
            n,
            arguments: u64::from(arguments == 0),
            caller,
            reruns,
        },
    );
    let end = (0..12_u64, 0..5_u8).prop_map(|(n, outcome)| TestStep::End { n, outcome });
    let pass = (0..25_u64).prop_map(|seconds| TestStep::Advance { seconds });
    prop::collection::vec(prop_oneof![4 => begin, 3 => end, 1 => pass], 1..150)
}

fn outcome(n: u8) -> RequestOutcome {
    match n {
        0 => RequestOutcome::NotExecuted,
        1 => RequestOutcome::Unknown,
        // Larger than `response_bytes_max`.
        2 => responded(61),
        3 => responded(3),
        _ => responded(50),
    }
}

/// Runs the steps on a table and on the reference model. If `may_hit_limits` is set, the table may also reject new
/// requests and discard responses.
fn check_against_reference(
    limits: CacheLimits,
    steps: &[TestStep],
    may_hit_limits: bool,
) -> Result<(), TestCaseError> {
    let (mut table, mut reference) = (TestTable::new(limits), ReferenceModel::default());
    for step in steps {
        match *step {
            TestStep::Begin { n, arguments, caller, reruns } => {
                let caller = CallerId((caller > 0).then_some(caller));
                let lookup = KeyedLookup {
                    caller,
                    fingerprints: fingerprints(arguments),
                    rerun_on_unknown: reruns,
                    ..lookup(n)
                };
                let (found, expected) = (table.begin(&lookup), reference.expected(table.now, n, &lookup));
                match (&found, &expected) {
                    (ClaimResult::Full { .. }, &NEW) if may_hit_limits => {}
                    (ClaimResult::ResponseDiscarded, ClaimResult::Responded(_)) if may_hit_limits => {}
                    _ => prop_assert_eq!(&found, &expected),
                }
                if matches!(found, NEW | RERUN) {
                    reference.requests.insert(n, (lookup.fingerprints, None));
                }
            }
            TestStep::End { n, outcome: kind } => {
                let outcome = outcome(kind);
                table.finish(n, outcome.clone());
                if let Some((_, ended @ None)) = reference.requests.get_mut(&n) {
                    *ended = Some((table.now, outcome.clone()));
                    if outcome == RequestOutcome::NotExecuted {
                        reference.requests.remove(&n);
                    }
                }
            }
            TestStep::Advance { seconds } => table.advance(seconds),
        }
        prop_assert!(
            table.table.len() <= limits.entries_max && table.table.response_bytes <= limits.bytes_max
        );
    }
    Ok(())
}

proptest! {
    #[test]
    fn table_without_reached_limits_matches_the_reference_model(steps in steps()) {
        check_against_reference(limits(100, 10_000), &steps, false)?;
    }

    #[test]
    fn full_table_never_runs_a_request_twice(steps in steps()) {
        check_against_reference(limits_with_shares(6, 120), &steps, true)?;
    }
}
