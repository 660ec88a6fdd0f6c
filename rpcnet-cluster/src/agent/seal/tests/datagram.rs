//! Tests of encrypted datagrams.

use proptest::prelude::*;

use super::super::{SEALED_MARKER, SealContext, is_sealed, open_datagram, seal_datagram};
use super::{context, context_with_same_hash, hex, key, key_set, message};
use crate::membership::{DATAGRAM_BYTES_MAX, DecodeError, SEAL_BYTES};
use crate::test_support::environment::sweep_size;

fn sample_datagram() -> Vec<u8> {
    seal_datagram(&context(), &key_set(7), &[9; 24], &message(&context(), b"news of the cluster"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(sweep_size(64, 256)))]

    #[test]
    fn decrypts_with_the_same_key_for_the_same_cluster_only(
        text in proptest::collection::vec(any::<u8>(), 0..1_200),
        nonce: [u8; 24],
        name in ".*",
    ) {
        let context = SealContext::new(&name);
        let message = message(&context, &text);
        let sealed = seal_datagram(&context, &key_set(7), &nonce, &message);
        prop_assert_eq!(sealed.len(), message.len() + SEAL_BYTES);
        prop_assert!(is_sealed(&sealed));
        prop_assert_eq!(open_datagram(&context, &key_set(7), &sealed), Ok(message));
        let other_cluster = SealContext::new(&format!("{name}."));
        let error = open_datagram(&other_cluster, &key_set(7), &sealed).unwrap_err();
        prop_assert!(matches!(error, DecodeError::OtherCluster | DecodeError::Forged));
    }

    #[test]
    fn rejects_random_bytes(bytes in proptest::collection::vec(any::<u8>(), 0..200), has_marker: bool) {
        let mut bytes = bytes;
        if let (true, Some(first)) = (has_marker, bytes.first_mut()) {
            *first = SEALED_MARKER;
        }
        prop_assert!(open_datagram(&context(), &key_set(7), &bytes).is_err());
    }
}

#[test]
fn rejects_datagrams_with_a_changed_bit_and_shorter_or_longer_ones() {
    let sealed = sample_datagram();
    for index in 0..sealed.len() {
        for bit in 0..8 {
            let mut changed = sealed.clone();
            changed[index] ^= 1 << bit;
            assert!(open_datagram(&context(), &key_set(7), &changed).is_err(), "byte {index}, bit {bit}");
        }
    }
    for length in 0..sealed.len() {
        assert!(
            open_datagram(&context(), &key_set(7), &sealed[..length]).is_err(),
            "the first {length} bytes"
        );
    }
    let longer = [&*sealed, &[0]].concat();
    assert_eq!(open_datagram(&context(), &key_set(7), &longer), Err(DecodeError::Forged));
}

#[test]
fn the_decrypted_message_contains_the_version_range_of_its_sender() {
    // The sender supports the versions 1 and 2.
    let mut header = context().header(&key(7));
    header[1] = 0x12;
    let mut text = *b"news";
    let associated = context().associated_data("rpcnet-cluster datagram", &[&header]);
    let tag = key(7).seal(&[9; 24], &associated, &mut text);
    let sealed = [&header[..], &[9; 24], &text, &tag].concat();
    let opened = open_datagram(&context(), &key_set(7), &sealed).unwrap();
    assert_eq!((opened[0], &opened[9..]), (0x12, &b"news"[..]));
}

#[test]
fn returns_the_reason_why_a_datagram_cannot_be_decoded() {
    let sealed = sample_datagram();
    let error_with = |index: usize, byte: u8| {
        let mut changed = sealed.clone();
        changed[index] = byte;
        open_datagram(&context(), &key_set(7), &changed).unwrap_err()
    };
    assert_eq!(open_datagram(&context(), &key_set(8), &sealed), Err(DecodeError::UnknownKey));
    assert_eq!(
        open_datagram(&SealContext::new("other"), &key_set(7), &sealed),
        Err(DecodeError::OtherCluster)
    );
    assert_eq!(
        open_datagram(&context_with_same_hash(), &key_set(7), &sealed),
        Err(DecodeError::Forged),
        "the full cluster name is authenticated"
    );
    assert_eq!(error_with(0, 0xf2), DecodeError::UnsupportedVersion, "another encryption format");
    assert_eq!(error_with(1, 0x99), DecodeError::UnsupportedVersion, "another version of the protocol");
    assert_eq!(error_with(1, 0x12), DecodeError::Forged, "a compatible version range that was changed");
    assert_eq!(error_with(60, 0), DecodeError::Forged);
    assert_eq!(
        open_datagram(&context(), &key_set(7), b"\x11 a message in plain text"),
        Err(DecodeError::Plaintext)
    );
    assert_eq!(open_datagram(&context(), &key_set(7), b"hello"), Err(DecodeError::Malformed));
    assert_eq!(open_datagram(&context(), &key_set(7), b""), Err(DecodeError::Malformed));
}

#[test]
fn encrypts_with_the_primary_key_and_decrypts_with_each_key() {
    let mut both_keys = key_set(7);
    both_keys.add(key(8)).unwrap();
    let message = message(&context(), b"text");
    for primary in [7, 8] {
        both_keys.use_primary(key(primary).id()).unwrap();
        let sealed = seal_datagram(&context(), &both_keys, &[1; 24], &message);
        assert_eq!(open_datagram(&context(), &key_set(primary), &sealed).unwrap(), message);
        assert_eq!(open_datagram(&context(), &key_set(15 - primary), &sealed), Err(DecodeError::UnknownKey));
        for single in [7, 8] {
            let sealed = seal_datagram(&context(), &key_set(single), &[2; 24], &message);
            assert_eq!(open_datagram(&context(), &both_keys, &sealed).unwrap(), message);
        }
    }
}

#[test]
fn the_longest_message_fits_into_a_datagram_when_it_is_encrypted() {
    let mut message = message(&context(), &[]);
    message.resize(DATAGRAM_BYTES_MAX - SEAL_BYTES, 0);
    assert_eq!(seal_datagram(&context(), &key_set(7), &[0; 24], &message).len(), DATAGRAM_BYTES_MAX);
}

#[test]
fn the_bytes_of_an_encrypted_datagram_do_not_change() {
    // Computed by an independent implementation of RFC 8439 and the XChaCha draft.
    let expected = "f111801a58ddb02e090909090909090909090909090909090909090909090909d01795f95cc51f42807a6d1c0b1f7298\
         5e96c5d7fc178b6341f232a106d128a4857975";
    assert_eq!(hex(&sample_datagram()), expected);
}
