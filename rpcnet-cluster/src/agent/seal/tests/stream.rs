//! Tests of encrypted streams, including attacks on the bytes between both ends.

use bytes::BytesMut;
use proptest::prelude::*;

use super::super::{FRAME_BYTES_MAX, KeySet, SealContext, SecureSession};
use super::{context, context_with_same_hash, hex, key, key_set};
use crate::membership::DecodeError;
use crate::test_support::environment::sweep_size;

/// One end of a stream.
struct TestPeer {
    session: SecureSession,
    key_set: KeySet,
    /// Received bytes that are not decrypted yet.
    input: BytesMut,
    /// The decrypted text of all received frames.
    received: BytesMut,
}

impl TestPeer {
    fn initiator(salt: u8) -> Self {
        Self::new(SecureSession::initiator(context(), &key_set(7), [salt; 16]), key_set(7))
    }

    fn responder(salt: u8) -> Self {
        Self::new(SecureSession::responder(context(), [salt; 16]), key_set(7))
    }

    fn new(session: SecureSession, key_set: KeySet) -> Self {
        Self { session, key_set, input: BytesMut::new(), received: BytesMut::new() }
    }

    fn send(&mut self, text: &[u8]) -> Vec<u8> {
        self.seal_frame(text, false)
    }

    fn seal_frame(&mut self, text: &[u8], last: bool) -> Vec<u8> {
        let mut out = BytesMut::new();
        self.session.seal_frame(text, last, &mut out);
        out.to_vec()
    }

    /// Receives bytes and decrypts all complete frames.
    fn receive(&mut self, bytes: &[u8]) -> Result<(), DecodeError> {
        self.input.extend_from_slice(bytes);
        while self.session.open_frame(&self.key_set, &mut self.input, &mut self.received)? {}
        Ok(())
    }
}

/// Creates two ends that have exchanged their first frames, and returns them with the bytes of both frames.
fn handshaken_pair(initiator_salt: u8, responder_salt: u8) -> (TestPeer, TestPeer, Vec<u8>, Vec<u8>) {
    let mut initiator = TestPeer::initiator(initiator_salt);
    let mut responder = TestPeer::responder(responder_salt);
    let hello = initiator.send(b"hello");
    responder.receive(&hello).unwrap();
    let welcome = responder.send(b"welcome");
    initiator.receive(&welcome).unwrap();
    assert_eq!((&*initiator.received, &*responder.received), (&b"welcome"[..], &b"hello"[..]));
    (initiator, responder, hello, welcome)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn decrypts_all_frames_regardless_of_how_the_bytes_are_split(
        texts in proptest::collection::vec(proptest::collection::vec(any::<u8>(), 0..300), 0..8),
        chunk_length in 1_usize..50,
    ) {
        let (mut initiator, mut responder, ..) = handshaken_pair(1, 2);
        let mut bytes: Vec<u8> = texts.iter().flat_map(|text| initiator.send(text)).collect();
        bytes.extend(initiator.seal_frame(&[], true));
        responder.received.clear();
        bytes.chunks(chunk_length).try_for_each(|chunk| responder.receive(chunk)).unwrap();
        prop_assert_eq!(&*responder.received, &*texts.concat());
        prop_assert!(responder.session.is_peer_finished());

        let bytes: Vec<u8> = texts.iter().flat_map(|text| responder.send(text)).collect();
        initiator.received.clear();
        bytes.chunks(chunk_length).try_for_each(|chunk| initiator.receive(chunk)).unwrap();
        prop_assert_eq!(&*initiator.received, &*texts.concat());
        prop_assert!(!initiator.session.is_peer_finished(), "the responder has not sent its last frame");
    }

    #[test]
    fn rejects_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200)) {
        for mut peer in [TestPeer::initiator(1), TestPeer::responder(2)] {
            let _ = peer.receive(&bytes);
            prop_assert!(peer.received.is_empty() && !peer.session.is_peer_finished());
        }
    }
}

#[test]
fn a_stream_with_a_changed_bit_is_never_complete_and_contains_no_wrong_text() {
    let (mut initiator, _, hello, _) = handshaken_pair(1, 2);
    let frames = [hello, initiator.send(b"one"), initiator.send(b"two"), initiator.seal_frame(b"", true)];
    let bytes = frames.concat();
    for index in 0..bytes.len() {
        for bit in 0..8 {
            let mut changed = bytes.clone();
            changed[index] ^= 1 << bit;
            let mut responder = TestPeer::responder(2);
            let result = responder.receive(&changed);
            // If the length of a frame was increased, there is no error. The responder waits for more bytes.
            assert!(result.is_err() || !responder.session.is_peer_finished(), "byte {index}, bit {bit}");
            assert!(b"helloonetwo".starts_with(&responder.received), "byte {index}, bit {bit}");
        }
    }
}

#[test]
fn rejects_omitted_repeated_and_reordered_frames() {
    for order in [&[1][..], &[0, 0], &[1, 0], &[0, 2], &[2]] {
        let (mut initiator, mut responder, ..) = handshaken_pair(1, 2);
        let frames = [initiator.send(b"one"), initiator.send(b"two"), initiator.seal_frame(b"", true)];
        let result = order.iter().try_for_each(|&frame: &usize| responder.receive(&frames[frame]));
        assert_eq!(result, Err(DecodeError::Forged), "{order:?}");
        assert!(!responder.session.is_peer_finished());
    }
}

#[test]
fn a_stream_is_complete_after_its_last_frame_and_rejects_further_frames() {
    let (mut initiator, mut responder, ..) = handshaken_pair(1, 2);
    responder.receive(&initiator.send(b"text")).unwrap();
    assert!(!responder.session.is_peer_finished());
    responder.receive(&initiator.seal_frame(b"", true)).unwrap();
    assert!(responder.session.is_peer_finished());
    assert_eq!(responder.receive(&initiator.send(b"more")), Err(DecodeError::Malformed));
}

#[test]
fn rejects_frames_that_are_sent_back_to_their_sender() {
    let mut initiator = TestPeer::initiator(1);
    let hello = initiator.send(b"hello");
    assert_eq!(initiator.receive(&hello), Err(DecodeError::Forged), "first frame to the initiator");
    let (mut initiator, mut responder, _, welcome) = handshaken_pair(1, 2);
    let frame = responder.send(b"more");
    assert_eq!(responder.receive(&frame), Err(DecodeError::Forged), "later frame to the responder");
    let frame = initiator.send(b"more");
    assert_eq!(initiator.receive(&frame), Err(DecodeError::Forged), "later frame to the initiator");
    assert_eq!(TestPeer::responder(3).receive(&welcome), Err(DecodeError::Forged), "to another responder");
}

#[test]
fn only_the_first_frame_of_an_initiator_can_be_replayed() {
    let (mut initiator, _, hello, _) = handshaken_pair(1, 2);
    let request = initiator.send(b"join me");
    let mut other = TestPeer::responder(3);
    other.receive(&hello).unwrap();
    assert_eq!((other.receive(&request), &*other.received), (Err(DecodeError::Forged), &b"hello"[..]));
}

#[test]
fn a_recorded_response_is_rejected_by_other_sessions() {
    let (_, mut responder, _, welcome) = handshaken_pair(1, 2);
    let more = responder.send(b"more");
    let mut other = TestPeer::initiator(3);
    other.send(b"hello");
    assert_eq!(other.receive(&welcome), Err(DecodeError::Forged));
    let (mut third, ..) = handshaken_pair(4, 5);
    assert_eq!(third.receive(&more), Err(DecodeError::Forged));
}

#[test]
fn a_responder_encrypts_nothing_before_it_has_authenticated_the_initiator() {
    let (mut initiator, mut responder) = (TestPeer::initiator(1), TestPeer::responder(2));
    assert!(initiator.session.can_seal() && !responder.session.can_seal());
    let hello = initiator.send(b"hello");
    assert!(!initiator.session.can_seal(), "the second frame needs the preamble of the responder");
    responder.receive(&hello[..hello.len() - 1]).unwrap();
    assert!(!responder.session.can_seal(), "the first frame is not complete");
    responder.receive(&hello[hello.len() - 1..]).unwrap();
    assert!(responder.session.can_seal());
}

#[test]
fn returns_the_reason_for_a_rejected_stream_and_reports_configuration_errors_to_the_initiator() {
    let hello = TestPeer::initiator(1).send(b"hello");
    let reject = |context: SealContext, key_set: KeySet, bytes: &[u8]| {
        let mut responder = TestPeer::new(SecureSession::responder(context, [2; 16]), key_set);
        let error = responder.receive(bytes).unwrap_err();
        let preamble = responder.session.rejection_preamble(&responder.key_set, error);
        (error, preamble.map(|preamble| preamble.to_vec()))
    };
    let (error, preamble) = reject(context(), key_set(8), &hello);
    assert_eq!(error, DecodeError::UnknownKey);
    assert_eq!(TestPeer::initiator(1).receive(&preamble.unwrap()), Err(DecodeError::UnknownKey));
    let (error, preamble) = reject(SealContext::new("other"), key_set(7), &hello);
    assert_eq!(error, DecodeError::OtherCluster);
    assert_eq!(TestPeer::initiator(1).receive(&preamble.unwrap()), Err(DecodeError::OtherCluster));
    let (error, preamble) = reject(context(), key_set(7), b"RpcN");
    assert_eq!((error, preamble.is_some()), (DecodeError::Plaintext, true));
    assert_eq!(
        reject(context_with_same_hash(), key_set(7), &hello),
        (DecodeError::Forged, None),
        "there is no response to a forged frame"
    );
    assert_eq!(reject(context(), key_set(7), b"GET / HTTP/1.1"), (DecodeError::Malformed, None));
    assert_eq!(reject(context(), key_set(7), &[0xf2; 30]).0, DecodeError::UnsupportedVersion);
}

#[test]
fn a_responder_uses_the_key_of_the_initiator_instead_of_its_own_primary_key() {
    let mut both_keys = key_set(8);
    both_keys.add(key(7)).unwrap();
    let mut responder = TestPeer::new(SecureSession::responder(context(), [2; 16]), both_keys);
    let mut initiator = TestPeer::initiator(1);
    responder.receive(&initiator.send(b"hello")).unwrap();
    initiator.receive(&responder.send(b"welcome")).unwrap();
    assert_eq!(&*initiator.received, b"welcome");
}

#[test]
fn rejects_a_frame_that_is_too_long_as_soon_as_its_length_arrives() {
    let (mut initiator, mut responder, ..) = handshaken_pair(1, 2);
    let longest = initiator.send(&vec![0; FRAME_BYTES_MAX]);
    responder.receive(&longest).unwrap();
    let length = (FRAME_BYTES_MAX as u16 + 1).to_be_bytes();
    assert_eq!(responder.receive(&length), Err(DecodeError::Malformed));
}

#[test]
fn the_bytes_of_an_encrypted_stream_do_not_change() {
    // Computed by an independent implementation of RFC 8439 and the XChaCha draft.
    let (mut initiator, mut responder, hello, welcome) = handshaken_pair(1, 2);
    assert_eq!(
        hex(&hello),
        "f111801a58ddb02e010101010101010101010101010101010005ce6cb80b07a4f52983ef54a285a707cb38440d6593"
    );
    assert_eq!(
        hex(&welcome),
        "f111801a58ddb02e0202020202020202020202020202020200078d24694ada9d22e09850389616ed74492b2b7da0fbd1\
         41"
    );
    assert_eq!(hex(&initiator.send(b"ask")), "00035fb617b9c28cb36f060044d296e0b10cb19861");
    assert_eq!(hex(&responder.seal_frame(b"", true)), "8000d612112bae4b954dd9f7ddd7d98737d5");
}
