//! Tests of the failure detector alone.

use std::time::Duration;

use super::*;
use crate::base::NodeState;
use crate::membership::limits::NACK_DELAY;
use crate::membership::tests::test_table::{TestTable, addr, id};

/// A detector that monitors all peers of its table.
struct TestDetector {
    detector: FailureDetector,
    table: TestTable,
    rng: Rng,
}

impl TestDetector {
    fn with_peers(count: u128) -> Self {
        let table = TestTable::with_peers(count);
        let mut detector = FailureDetector::new(&MembershipConfig::new("test"));
        detector.prober.invalidate_targets();
        detector.update_monitors(table.now, &table).unwrap();
        Self { detector, table, rng: Rng::with_seed(1) }
    }

    /// Runs the timers of the monitors. All peers except `silent` respond to pings. Returns the other decisions.
    fn run_for(&mut self, millis: u64, silent: &[u128]) -> Vec<Decision> {
        let Self { detector, table, rng } = self;
        let mut unanswered = Vec::new();

        for _ in 0..millis / 10 {
            table.now += Duration::from_millis(10);
            for peer in detector.due_monitors(table.now) {
                let responds = silent.iter().all(|&number| id(number) != peer);
                for decision in detector.drive_monitor(table.now, table, peer, rng) {
                    match decision {
                        Decision::Send(Transmit { body: DatagramBody::Ping { nonce }, .. }) if responds => {
                            unanswered.extend(detector.handle_ack(table.now, table, peer, nonce));
                        }
                        other => unanswered.push(other),
                    }
                }
            }
        }
        unanswered
    }

    /// Passes the report of another observer to the table and to the detector.
    fn report(&mut self, suspect: u128, reporter: u128, confirmed_dead: bool) -> Vec<Decision> {
        let transition = self.table.suspect(suspect, reporter, confirmed_dead);
        self.detector.handle_transition(
            self.table.now,
            &self.table,
            &transition,
            UpdateSource::Gossip,
            &mut self.rng,
        )
    }
}

fn suspects(decisions: &[Decision]) -> bool {
    decisions.iter().any(|decision| matches!(decision, Decision::Suspect { .. }))
}

fn probes_by_stream(decisions: &[Decision]) -> bool {
    decisions.iter().any(|decision| matches!(decision, Decision::ProbeByStream { .. }))
}

/// Returns the address of the first helper and the nonce of its request.
fn indirect_probe(decisions: &[Decision]) -> Option<(SocketAddr, u64)> {
    decisions.iter().find_map(|decision| match decision {
        Decision::Send(Transmit { to, body: DatagramBody::PingReq { nonce, .. }, .. }) => Some((*to, *nonce)),
        _ => None,
    })
}

#[test]
fn only_pings_peers_that_respond() {
    assert_eq!(TestDetector::with_peers(3).run_for(5_000, &[]), []);
}

#[test]
fn probes_a_silent_peer_by_stream_and_through_helpers_before_it_suspects_it() {
    let mut node = TestDetector::with_peers(3);

    let checks = node.run_for(2_000, &[1]);
    assert!(probes_by_stream(&checks) && indirect_probe(&checks).is_some() && !suspects(&checks));

    assert!(suspects(&node.run_for(5_000, &[1])));
    assert_eq!(node.table.state(id(1)), Some(NodeState::Alive), "the detector does not change the table");
}

#[test]
fn blames_the_link_if_a_helper_reaches_the_peer() {
    let mut node = TestDetector::with_peers(2);
    let (helper, nonce) = indirect_probe(&node.run_for(600, &[1])).unwrap();
    assert_eq!(helper, addr(2));

    let decisions = node.detector.handle_ack(node.table.now, &node.table, id(2), nonce);

    assert_eq!(decisions, [Decision::Observe(id(1), Observation::LinkDown)]);
    assert!(!suspects(&node.run_for(1_600, &[1])));
}

#[test]
fn suspects_at_once_after_a_refused_stream_but_not_after_a_timeout() {
    let mut node = TestDetector::with_peers(3);
    node.run_for(400, &[1]);
    let mut fail = |failure| {
        node.detector.handle_stream_failure(node.table.now, &node.table, id(1), StreamRequestId(1), failure)
    };

    assert_eq!(fail(StreamFailure::TimedOut), None);
    let Some(Decision::Suspect { report, .. }) = fail(StreamFailure::Refused) else { panic!("no suspicion") };
    assert!(report.status().suspicion_reports.is_confirmed_dead_by(id(0)));
}

#[test]
fn needs_a_second_report_to_mark_a_suspect_as_failed() {
    let mut node = TestDetector::with_peers(3);
    assert_eq!(node.report(1, 2, false), []);

    node.table.now += Duration::from_secs(60);
    assert_eq!(node.detector.due_suspects(node.table.now), [id(1)]);
    assert_eq!(node.detector.judge_suspect(node.table.now, &node.table, id(1)), None);

    node.report(1, 3, false);
    assert_eq!(
        node.detector.judge_suspect(node.table.now, &node.table, id(1)),
        Some(Decision::MarkFailed(id(1)))
    );
}

#[test]
fn verifies_one_report_of_a_dead_process_and_trusts_two() {
    let mut node = TestDetector::with_peers(3);

    assert!(probes_by_stream(&node.report(1, 2, true)));
    assert_eq!(node.report(1, 3, true), [Decision::MarkFailed(id(1))]);
}

#[test]
fn suspects_no_peer_while_this_node_is_isolated() {
    let mut node = TestDetector::with_peers(3);
    for _ in 0..50 {
        assert!(!suspects(&node.run_for(100, &[1, 2, 3])));
        node.detector.check_connectivity(node.table.now, &node.table, std::iter::empty(), &mut node.rng);
    }
    assert!(node.detector.is_isolated());

    node.detector.record_response(node.table.now, &node.table);
    assert!(!node.detector.is_isolated());
}

#[test]
fn reports_a_relayed_probe_without_a_response_to_its_requester() {
    let TestDetector { mut detector, table, mut rng } = TestDetector::with_peers(2);

    let ping = detector.handle_ping_request(table.now, &table, addr(2), 7, id(1), &mut rng);

    assert_eq!(ping.to, addr(1));
    assert_eq!(detector.expire_relayed_probes(table.now), []);
    let nack = Transmit::to_addr(addr(2), DatagramBody::Nack { nonce: 7 });
    assert_eq!(detector.expire_relayed_probes(table.now + NACK_DELAY), [nack]);
}
