//! Random operations on both ends of a connection.

mod streams;

use std::collections::BTreeMap;

use proptest::prelude::*;

use super::*;
use crate::wire::ConnectionUsage;

#[derive(Debug, Clone)]
enum Operation {
    Open { bytes: usize, timeout_ms: Option<u16> },
    Close(prop::sample::Index),
    Respond { which: prop::sample::Index, bytes: usize },
    Transmit { from_client: bool, at_most: usize },
    AdvanceTime { millis: u16 },
    GoAway,
}

fn operations() -> impl Strategy<Value = Vec<Operation>> {
    let bytes = prop_oneof![4 => 0..200usize, 1 => 0..300_000usize];
    let operation = prop_oneof![
        8 => (bytes.clone(), prop::option::of(1..2000u16))
            .prop_map(|(bytes, timeout_ms)| Operation::Open { bytes, timeout_ms }),
        2 => any::<prop::sample::Index>().prop_map(Operation::Close),
        6 => (any::<prop::sample::Index>(), bytes).prop_map(|(which, bytes)| Operation::Respond { which, bytes }),
        8 => (any::<bool>(), 1..100_000usize)
            .prop_map(|(from_client, at_most)| Operation::Transmit { from_client, at_most }),
        2 => (1..500u16).prop_map(|millis| Operation::AdvanceTime { millis }),
        1 => Just(Operation::GoAway),
    ];
    prop::collection::vec(operation, 1..80)
}

/// The expected state of all calls.
#[derive(Default)]
struct CallModel {
    open_calls: BTreeMap<StreamId, ()>,
    pending_calls: Vec<IncomingCall>,
    response_lengths: BTreeMap<StreamId, usize>,
    undelivered_bytes: [BytesMut; 2],
}

impl CallModel {
    fn check_outputs(&mut self, pair: &mut ConnectionPair) {
        for (id, result) in pair.client.take_responses() {
            assert!(
                self.open_calls.remove(&id).is_some(),
                "{id:?} has two results, or a result after `close_call`"
            );
            match result {
                Ok(response) => {
                    assert_eq!(
                        response,
                        ok_response(vec![3; self.response_lengths[&id]]),
                        "the response belongs to this call"
                    );
                }
                Err(status) => {
                    assert!(
                        matches!(status.reason(), Reason::DeadlineExceeded | Reason::Draining),
                        "{status}"
                    );
                }
            }
            pair.client.connection.close_call(id);
        }
        for output in pair.server.drain_outputs() {
            match output {
                ConnectionOutput::CallReceived(call) => self.pending_calls.push(call),
                ConnectionOutput::CallCancelled(id) => self.pending_calls.retain(|call| call.id != id),
                ConnectionOutput::Closed(reason) => panic!("the server closed: {reason}"),
                _ => {}
            }
        }
        pair.client.connection.audit();
        pair.server.connection.audit();
    }
}

fn run_operations(operations: Vec<Operation>) {
    let mut pair = ConnectionPair::new();
    let mut model = CallModel::default();
    for operation in operations {
        match operation {
            Operation::Open { bytes, timeout_ms } => {
                let timeout = timeout_ms.map(|ms| Duration::from_millis(ms.into()));
                if let Ok(id) = pair.client.connection.open(pair.now, &new_call(vec![1; bytes], timeout)) {
                    model.open_calls.insert(id, ());
                }
            }
            Operation::Close(which) => {
                if !model.open_calls.is_empty() {
                    let id = *model.open_calls.keys().nth(which.index(model.open_calls.len())).unwrap();
                    model.open_calls.remove(&id);
                    pair.client.connection.close_call(id);
                }
            }
            Operation::Respond { which, bytes } => {
                if !model.pending_calls.is_empty() {
                    let call = model.pending_calls.remove(which.index(model.pending_calls.len()));
                    model.response_lengths.insert(call.id, bytes);
                    pair.respond(&call, vec![3; bytes]);
                }
            }
            Operation::Transmit { from_client, at_most } => {
                let endpoint = if from_client { &mut pair.client } else { &mut pair.server };
                let undelivered = &mut model.undelivered_bytes[usize::from(from_client)];
                undelivered.extend_from_slice(&endpoint.transmit());
                let part = undelivered.split_to(undelivered.len().min(at_most));
                let to = if from_client { &mut pair.server } else { &mut pair.client };
                to.receive(pair.now, &part);
            }
            Operation::AdvanceTime { millis } => {
                pair.now += Duration::from_millis(millis.into());
                pair.client.connection.handle_timeout(pair.now);
                pair.server.connection.handle_timeout(pair.now);
                pair.client.connection.release_buffers();
                pair.server.connection.release_buffers();
            }
            Operation::GoAway => pair.server.connection.go_away("test"),
        }
        model.check_outputs(&mut pair);
    }
    finish_all_calls(pair, model);
}

/// Transfers all data and responds to all calls. Then neither end may have calls or resources left.
fn finish_all_calls(mut pair: ConnectionPair, mut model: CallModel) {
    for _ in 0..4 {
        let to_server = [model.undelivered_bytes[1].split(), pair.client.transmit()].concat();
        pair.server.receive(pair.now, &to_server);
        model.check_outputs(&mut pair);
        for call in std::mem::take(&mut model.pending_calls) {
            model.response_lengths.insert(call.id, 5);
            pair.respond(&call, vec![3; 5]);
        }
        let to_client = [model.undelivered_bytes[0].split(), pair.server.transmit()].concat();
        pair.client.receive(pair.now, &to_client);
        model.check_outputs(&mut pair);
    }
    assert!(model.open_calls.is_empty(), "calls without a result: {:?}", model.open_calls.keys());
    assert!(pair.client.connection.is_idle() && pair.server.connection.is_idle());
    assert_eq!(pair.client.connection.audit(), ConnectionUsage::default(), "the client uses no resources");
    assert_eq!(pair.server.connection.audit(), ConnectionUsage::default(), "the server uses no resources");
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn each_call_ends_once_and_releases_its_resources(operations in operations()) {
        run_operations(operations);
    }

    #[test]
    fn random_bytes_never_panic(bytes in prop::collection::vec(any::<u8>(), 0..600), is_client in any::<bool>()) {
        let mut pair = ConnectionPair::new();
        pair.open_call("in flight");
        let endpoint = if is_client { &mut pair.client } else { &mut pair.server };
        endpoint.receive(pair.now, &bytes);
        endpoint.connection.handle_timeout(pair.now + Duration::from_secs(60));
        endpoint.collect_outputs();
    }

    #[test]
    fn a_corrupted_byte_never_panics(at in any::<prop::sample::Index>(), value in any::<u8>()) {
        let mut pair = ConnectionPair::new();
        for n in 0..5 {
            pair.open_call(vec![n; 40]);
        }
        let mut sent = pair.client.transmit();
        let at = at.index(sent.len());
        sent[at] = value;
        pair.server.receive(pair.now, &sent);
        for call in pair.server.take_calls() {
            pair.respond(&call, "fine");
        }
        let to_client = pair.server.transmit();
        pair.client.receive(pair.now, &to_client);
    }
}
