//! Calls without streams.

use uuid::Uuid;

use super::*;
use crate::base::{Attachment, Payload};

#[test]
fn transfers_a_call_and_its_response() {
    let mut pair = ConnectionPair::new();
    let request_id = Some(Uuid::from_u128(7));
    let head = CallHead { request_id, ..call_head(Some(Duration::from_secs(3))) };
    let call = TestCall { head, payload: "ping".into() };
    let id = pair.client.connection.open(pair.now, &call).unwrap();
    pair.exchange();
    let [call] = &pair.server.take_calls()[..] else { panic!("one call") };
    assert_eq!((call.id, &call.payload[..]), (id, &b"ping"[..]));
    assert_eq!(call.head.method, MethodId::from_name("echo"));
    assert_eq!((call.head.request_id, call.deadline), (request_id, Some(pair.now + Duration::from_secs(3))));
    pair.respond(call, "pong");
    pair.exchange();
    let [(response_id, result)] = &pair.client.take_responses()[..] else { panic!("one response") };
    assert_eq!((*response_id, result.as_ref().unwrap()), (id, &ok_response("pong")));
}

#[test]
fn preserves_errors_of_the_method_and_of_the_server() {
    let mut pair = ConnectionPair::new();
    let status =
        Status::new(Reason::Overloaded, Executed::No, "busy").with_retry_after(Duration::from_millis(250));
    for sent in [
        Ok((ResponseKind::TypedError, "typed".into(), None)),
        Ok((ResponseKind::AppError, "known".into(), None)),
        Err(status),
    ] {
        pair.open_call("");
        pair.exchange();
        let [call] = &pair.server.take_calls()[..] else { panic!("one call") };
        pair.server.connection.send_response(call.id, sent.clone(), false);
        pair.exchange();
        let (_, received) = pair.client.take_responses().remove(0);
        match (sent, received) {
            (Ok(sent), Ok(received)) => assert_eq!(sent, received),
            (Err(sent), Err(received)) => {
                assert_eq!(sent.to_string(), received.to_string());
                assert_eq!(sent.reason(), received.reason());
                assert_eq!(sent.executed(), received.executed());
                assert_eq!(sent.retry_after(), received.retry_after());
            }
            (sent, received) => panic!("{sent:?} became {received:?}"),
        }
    }
}

#[test]
fn assigns_responses_in_any_order() {
    let mut pair = ConnectionPair::new();
    let ids: Vec<_> = (0..100u8).map(|n| pair.open_call(vec![n])).collect();
    pair.exchange();
    let mut calls = pair.server.take_calls();
    calls.reverse();
    for call in &calls {
        pair.server.connection.send_response(call.id, Ok(ok_response(call.payload.clone())), false);
    }
    pair.exchange();
    let mut responses = pair.client.take_responses();
    responses.sort_by_key(|(id, _)| *id);
    let expected: Vec<_> = ids.iter().zip(0..100u8).map(|(id, n)| (*id, ok_response(vec![n]))).collect();
    assert_eq!(responses.into_iter().map(|(id, result)| (id, result.unwrap())).collect::<Vec<_>>(), expected);
}

#[test]
fn interleaves_a_small_call_with_a_large_one() {
    let mut pair = ConnectionPair::new();
    let large = pair.open_call(vec![1; 8 << 20]);
    let mut sent = BytesMut::new();
    pair.client.connection.poll_transmit_bytes(&mut sent);
    assert!(sent.len() < 1 << 20, "one write contains only a part of the large call");
    let small = pair.open_call("small");
    pair.server.receive(pair.now, &sent.split());
    pair.client.connection.poll_transmit_bytes(&mut sent);
    pair.server.receive(pair.now, &sent);
    assert_eq!(pair.server.take_calls().iter().map(|call| call.id).collect::<Vec<_>>(), [small]);
    pair.exchange();
    let [call] = &pair.server.take_calls()[..] else { panic!("the large call") };
    assert_eq!((call.id, call.payload.len()), (large, 8 << 20));
}

#[test]
fn accepts_a_call_that_arrives_byte_by_byte() {
    let mut pair = ConnectionPair::new();
    pair.open_call(vec![9; 100_000]);
    for byte in pair.client.transmit() {
        pair.server.receive(pair.now, &[byte]);
    }
    assert_eq!(pair.server.take_calls()[0].payload, vec![9; 100_000]);
}

#[test]
fn close_cancels_a_call_in_flight() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    let [call] = &pair.server.take_calls()[..] else { panic!("one call") };
    pair.client.connection.close_call(id);
    pair.exchange();
    assert!(
        matches!(pair.server.drain_outputs()[..], [ConnectionOutput::CallCancelled(cancelled)] if cancelled == id)
    );
    // The handler finishes at the same time. Its response must not reach the next call in this slot.
    pair.respond(call, "too late");
    let next = pair.open_call("");
    assert_eq!(next.slot(), id.slot());
    pair.exchange();
    assert!(pair.client.take_responses().is_empty());
}

#[test]
fn close_sends_nothing_after_the_response() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    let [call] = &pair.server.take_calls()[..] else { panic!("one call") };
    pair.respond(call, "");
    pair.exchange();
    pair.client.connection.close_call(id);
    assert!(pair.client.transmit().is_empty());
}

#[test]
fn close_discards_unsent_arguments() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call(vec![0; 8 << 20]);
    let mut sent = BytesMut::new();
    pair.client.connection.poll_transmit_bytes(&mut sent);
    pair.server.receive(pair.now, &sent);
    pair.client.connection.close_call(id);
    assert!(pair.client.transmit().len() < 100, "only a CANCEL frame");
    assert!(pair.server.drain_outputs().is_empty());
}

#[test]
fn the_deadline_ends_a_call_at_both_ends() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call_with_timeout("", Some(Duration::from_millis(50)));
    pair.exchange();
    assert_eq!(pair.server.take_calls().len(), 1);
    pair.advance_time(Duration::from_millis(49));
    assert!(pair.client.take_responses().is_empty() && pair.server.drain_outputs().is_empty());
    pair.advance_time(Duration::from_millis(1));
    let responses = pair.client.take_responses();
    assert_eq!(
        (responses[0].0, failure_reason(&responses[0].1)),
        (id, (Reason::DeadlineExceeded, Executed::Unknown))
    );
    assert!(
        matches!(pair.server.drain_outputs()[..], [ConnectionOutput::CallCancelled(cancelled)] if cancelled == id)
    );
}

#[test]
fn rejects_a_call_that_arrives_after_its_deadline() {
    let mut pair = ConnectionPair::new();
    pair.open_call_with_timeout("", Some(Duration::ZERO));
    pair.exchange();
    assert!(pair.server.take_calls().is_empty());
    assert_eq!(failure_reason(&pair.client.take_responses()[0].1), (Reason::DeadlineExceeded, Executed::No));
}

#[test]
fn a_call_without_a_deadline_waits_while_the_peer_replies_to_pings() {
    let mut pair = ConnectionPair::new();
    pair.open_call_with_timeout("", None);
    pair.exchange();
    pair.advance_time(Duration::from_secs(3600));
    assert!(pair.client.take_responses().is_empty());
    assert!(pair.client.take_close_reason().is_none());
}

#[test]
fn distinguishes_sent_from_unsent_calls_when_the_connection_is_lost() {
    let mut pair = ConnectionPair::new();
    let sent = pair.open_call("sent");
    pair.exchange();
    let queued = pair.open_call("not sent");
    pair.client.connection.handle_transport_closed(&[], Some("reset".into()));
    let responses = pair.client.take_responses();
    let outcomes: Vec<_> = responses.iter().map(|(id, result)| (*id, failure_reason(result))).collect();
    assert_eq!(
        outcomes,
        [
            (sent, (Reason::ConnectionLost, Executed::Unknown)),
            (queued, (Reason::ConnectionLost, Executed::No))
        ]
    );
}

/// Calls that are reported as not sent can be retried on another connection.
#[test]
fn never_sends_unsent_calls_after_the_connection_failed() {
    let mut pair = ConnectionPair::new();
    pair.open_call("queued");
    pair.client.connection.fail(CloseReason::ShutDown);
    assert_eq!(failure_reason(&pair.client.take_responses()[0].1), (Reason::ConnectionLost, Executed::No));
    assert!(pair.client.transmit().is_empty());
}

#[test]
fn does_not_run_a_call_that_is_cancelled_in_the_same_read() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.client.connection.close_call(id);
    pair.exchange();
    let outputs = pair.server.drain_outputs();
    assert!(
        matches!(&outputs[..], [ConnectionOutput::CallReceived(call), ConnectionOutput::CallCancelled(_)] if call.id == id),
        "{outputs:?}"
    );
    assert!(!pair.server.connection.is_call_running(id));
}

#[test]
fn cancel_stops_a_partially_sent_response() {
    let mut pair = ConnectionPair::new();
    let id = pair.open_call("");
    pair.exchange();
    let calls = pair.server.take_calls();
    pair.respond(&calls[0], vec![0; 8 << 20]);
    let mut sent = BytesMut::new();
    pair.server.connection.poll_transmit_bytes(&mut sent);
    pair.client.connection.close_call(id);
    let cancel = pair.client.transmit();
    pair.server.receive(pair.now, &cancel);
    assert!(pair.server.transmit().is_empty(), "the rest of the response is discarded");
}

#[test]
fn go_away_rejects_new_calls_and_completes_running_ones() {
    let mut pair = ConnectionPair::new();
    let before = pair.open_call("before");
    pair.exchange();
    let calls = pair.server.take_calls();
    let crossing = pair.open_call("crossing");
    pair.server.connection.go_away("shutting down");
    pair.exchange();
    let responses = pair.client.take_responses();
    assert_eq!(
        (responses[0].0, failure_reason(&responses[0].1)),
        (crossing, (Reason::Draining, Executed::No))
    );
    assert!(pair.server.take_calls().is_empty(), "the rejected call does not run");
    let rejected = pair.client.connection.open(pair.now, &new_call("later", None)).unwrap_err();
    assert_eq!((rejected.reason(), rejected.executed()), (Reason::Draining, Executed::No));
    pair.respond(&calls[0], "done");
    pair.exchange();
    assert_eq!(pair.client.take_responses()[0].0, before);
}

#[test]
fn go_away_closes_a_connection_during_the_handshake() {
    let mut server = TestEndpoint::new(Role::Acceptor, Limits::default(), Instant::now());
    server.connection.go_away("shutting down");
    assert_eq!(server.take_close_reason(), Some(CloseReason::ShutDown));
}

#[test]
fn reuses_slots_but_not_ids() {
    let mut pair = ConnectionPair::new();
    let mut last = None;
    for _ in 0..1000 {
        let id = pair.open_call("");
        assert_eq!(id.slot(), 0);
        assert!(last < Some(id));
        last = Some(id);
        pair.exchange();
        let calls = pair.server.take_calls();
        pair.respond(&calls[0], "");
        pair.exchange();
        assert_eq!(pair.client.take_responses().len(), 1);
        pair.client.connection.close_call(id);
    }
}

#[test]
fn attachments_are_sent_in_the_same_frames_as_a_contiguous_message() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut noise = |len_max| Bytes::from_iter((0..random.usize(..len_max)).map(|at| (at % 251) as u8));

    for count in (0..4).cycle().take(24) {
        let copied = noise(if count == 2 { 70_000 } else { 9 });
        let attachment =
            |number| Attachment { position: copied.len() * number / count.max(2), bytes: noise(100_000) };
        let attachments = Vec::from_iter((1..=count).map(attachment));
        let payload = Payload { copied: &copied, attachments: &attachments };

        let [sent, expected] = [payload, Payload::from(&payload.to_contiguous())].map(|payload| {
            let mut pair = ConnectionPair::new();
            // BULK frames differ in their padding.
            pair.client.connection.outbox.uses_bulk = false;
            pair.client.connection.open_call(pair.now, &call_head(None), payload).unwrap();
            pair.client.transmit()
        });
        assert!(sent == expected, "{count} attachments in {} bytes", payload.len());
    }
}
