//! Record ids and argument fingerprints: hashes with a secret key, so that callers cannot construct collisions.

use siphasher::sip128::{Hasher128, SipHasher13};
use std::hash::Hasher as _;
use uuid::Uuid;

use crate::{base::MethodId, transport::Identity};

const HTTP_OWNER_PREFIX: &str = "HTTP client ";

/// The owner of the records of all steps. No client has this name, because it has a control character.
const STEP_OWNER: &str = "\0step ";

/// Stands for the arguments of each call of a step in its value fingerprint. A rerun with other arguments is still the same request, and
/// its step needs the recorded response. No message has these bytes.
pub(crate) const STEP_ARGUMENTS: &[u8] = b"\xffJSON step";

/// The parts that identify a request. The same request id from another caller, or for another method, is another
/// request.
#[derive(Debug, Clone, Copy)]
pub(crate) struct RequestKey<'a> {
    /// The authenticated identity of the caller. All callers without one share the same ids.
    pub(crate) caller: Option<&'a Identity>,
    pub(crate) method: MethodId,
    pub(crate) request_id: Uuid,
}

impl RequestKey<'_> {
    pub(crate) fn is_step(&self) -> bool {
        self.caller.is_some_and(|caller| caller.as_str().starts_with(STEP_OWNER))
    }

    /// The request id of a step contains its outer caller, so its record is the same whichever share it counts in.
    fn owner(&self) -> &str {
        if self.is_step() { STEP_OWNER } else { self.caller.map_or("\0", Identity::as_str) }
    }

    /// Returns the request id of a step of this request. Stores and programs keep such ids, so they must never change.
    pub(crate) fn step_id(&self, name: &str) -> Uuid {
        let parts = [&self.method.to_bits().to_le_bytes()[..], self.owner().as_bytes(), name.as_bytes()];
        parts.into_iter().fold(self.request_id, |id, part| Uuid::new_v5(&id, part))
    }
}

/// Returns the owner of a step's record that counts in the share of `caller`. An empty name is that of anonymous callers.
pub(crate) fn step_record_owner(caller: &str) -> Identity {
    Identity::new(format!("{STEP_OWNER}{caller}"))
}

/// A caller has one share for all its records, also for those of its steps and those that it owns as an HTTP client.
pub(crate) fn share_owner(owner: Option<&Identity>) -> Option<&str> {
    let name = Some(owner?.as_str()).filter(|name| *name != STEP_OWNER)?;
    Some(name.strip_prefix(STEP_OWNER).or(name.strip_prefix(HTTP_OWNER_PREFIX)).unwrap_or(name))
}

/// Adds a prefix, so that no gateway reaches the records of an RPC client. Names in certificates contain no space.
pub(crate) fn http_record_owner(client: &Identity) -> Identity {
    Identity::new(format!("{HTTP_OWNER_PREFIX}{client}"))
}

/// The id of a request's record: a 128-bit keyed hash of the caller's identity, the method and the request id.
///
/// With a million records, the probability that any two have the same id is 2⁻⁸⁹. Without the secret key, collisions
/// cannot be searched for.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct RecordId(pub(crate) [u64; 2]);

/// A 128-bit keyed hash of a request's arguments. It reveals an id that is reused with other arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Fingerprint(pub(crate) [u64; 2]);

/// The fingerprints of a request's arguments. Two requests have the same arguments if one of them is equal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Fingerprints {
    /// The hash of the bytes that the client has sent. It recognizes a retry even if it is decoded differently: by another version
    /// of the types, or with a default such as the current time. It also matches the records of earlier releases.
    pub(crate) message: Fingerprint,
    /// The hash of the canonical form of the decoded arguments. It recognizes a map in another order. A store has that of the
    /// portable form, which also recognizes a version of the types with a further `Option`.
    pub(crate) value: Fingerprint,
}

impl Fingerprints {
    pub(crate) fn matches(self, other: Self) -> bool {
        self.message == other.message || self.value == other.value
    }
}

/// The caller of a request, for the limits per caller: a hash of its identity, or `None` without one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct CallerId(pub(crate) Option<u64>);

impl RecordId {
    /// Reverses [`to_bits`](Self::to_bits), for `rpcnet-postgres`.
    #[doc(hidden)]
    pub fn from_bits(bits: u128) -> Self {
        Self([(bits >> 64) as u64, bits as u64])
    }

    /// Returns the id as a number, for use as a key in a store.
    pub fn to_bits(self) -> u128 {
        u128::from(self.0[0]) << 64 | u128::from(self.0[1])
    }
}

impl Fingerprint {
    #[cfg(all(test, feature = "redis", feature = "redb"))]
    pub(crate) fn from_bits(bits: u128) -> Self {
        Self([(bits >> 64) as u64, bits as u64])
    }

    /// Returns the fingerprint as a number.
    pub fn to_bits(self) -> u128 {
        u128::from(self.0[0]) << 64 | u128::from(self.0[1])
    }
}

impl CallerId {
    /// Returns the hash of the caller's identity, or `None` for callers without one.
    pub fn to_bits(self) -> Option<u64> {
        self.0
    }
}

/// The secret key of a server's hashes.
///
/// The hash is SipHash-1-3 with 128 bits: a published keyed function that takes a few nanoseconds for arguments of
/// usual size. It is not secure against an attacker who knows the key, but such an attacker could also read the
/// records.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct HashSecret(u64, u64);

impl HashSecret {
    /// Generates a key from the randomness of the operating system.
    pub(crate) fn random() -> Self {
        // A version 4 UUID has six fixed bits, so two of them are combined.
        let ((a, b), (c, d)) = (Uuid::new_v4().as_u64_pair(), Uuid::new_v4().as_u64_pair());
        Self(a ^ c.rotate_left(32), b ^ d.rotate_left(32))
    }

    /// Returns the key of a store, which stays the same when the process restarts.
    pub(crate) fn from_store(secret: [u8; 16]) -> Self {
        let bits = u128::from_le_bytes(secret);
        Self((bits >> 64) as u64, bits as u64)
    }

    /// Returns an id for the records that use this key. It does not reveal the key.
    pub(crate) fn records_id(self) -> Uuid {
        let [a, b] = finish_hash(&self.hasher(4));
        Uuid::from_u64_pair(a, b)
    }

    pub(crate) fn record_id(self, key: RequestKey<'_>) -> RecordId {
        let mut hasher = self.hasher(1);
        hasher.write(&key.method.to_bits().to_le_bytes());
        hasher.write(key.request_id.as_bytes());
        // The identity comes last because it is the only part of variable length.
        hasher.write(key.owner().as_bytes());
        RecordId(finish_hash(&hasher))
    }

    pub(crate) fn caller_id(self, caller: Option<&Identity>) -> CallerId {
        CallerId(share_owner(caller).map(|name| {
            let mut hasher = self.hasher(2);
            hasher.write(name.as_bytes());
            finish_hash(&hasher)[0]
        }))
    }

    pub(crate) fn fingerprint(self, arguments: &[u8]) -> Fingerprint {
        let mut hasher = self.hasher(3);
        hasher.write(arguments);
        Fingerprint(finish_hash(&hasher))
    }

    /// `canonical` is the canonical form of `message`, if that differs.
    pub(crate) fn fingerprints(self, message: &[u8], canonical: Option<&[u8]>) -> Fingerprints {
        let message = self.fingerprint(message);
        Fingerprints { message, value: canonical.map_or(message, |canonical| self.fingerprint(canonical)) }
    }

    /// Creates a hasher. `purpose` ensures that equal input gives different hashes for ids, callers and fingerprints.
    fn hasher(self, purpose: u8) -> SipHasher13 {
        let mut hasher = SipHasher13::new_with_keys(self.0, self.1);
        hasher.write_u8(purpose);
        hasher
    }
}

fn finish_hash(hasher: &SipHasher13) -> [u64; 2] {
    let hash = hasher.finish128();
    [hash.h1, hash.h2]
}

impl std::fmt::Debug for HashSecret {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("HashSecret")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn key<'a>(caller: Option<&'a Identity>, method: &str, id: u128) -> RequestKey<'a> {
        RequestKey { caller, method: MethodId::from_name(method), request_id: Uuid::from_u128(id) }
    }

    #[test]
    fn caller_method_and_request_id_determine_the_record_id() {
        let (secret, alice, bob) = (HashSecret::random(), Identity::new("alice"), Identity::new("bob"));
        let keys = [
            key(Some(&alice), "Bank/pay", 1),
            key(Some(&bob), "Bank/pay", 1),
            key(None, "Bank/pay", 1),
            key(Some(&alice), "Bank/refund", 1),
            key(Some(&alice), "Bank/pay", 2),
        ];
        let records: std::collections::BTreeSet<_> =
            keys.map(|key| secret.record_id(key)).into_iter().collect();
        assert_eq!(records.len(), keys.len());
        assert_eq!(secret.record_id(keys[0]), secret.record_id(key(Some(&alice), "Bank/pay", 1)));
        assert_ne!(
            HashSecret::random().record_id(keys[0]),
            secret.record_id(keys[0]),
            "servers have different secrets"
        );
    }

    /// The values are the output of this test in release 0.2.0. Stores contain such hashes, so they must never change.
    #[test]
    fn hashes_equal_those_of_92f950c() {
        let secret = HashSecret::from_store(*b"0123456789abcdef");
        let shop = Identity::new("shop");
        let hashes = [
            secret.record_id(key(None, "Bank/pay", 7)).to_bits(),
            secret.record_id(key(Some(&shop), "Bank/pay", 7)).to_bits(),
            secret.caller_id(Some(&shop)).to_bits().unwrap().into(),
            secret.fingerprint(b"").to_bits(),
            secret.fingerprint(b"\x03Ann\x06").to_bits(),
            secret.records_id().as_u128(),
        ];
        let expected = [
            "79f520b01d09c561161ba532de375cd8",
            "eac3bb90c135a00380cc2aaa3f385f3c",
            "d175d70186c31ed",
            "e3fadb46836d02baf6b6ae2c1195a0c5",
            "cae053fe272ff402c8282519627a60b",
            "1abb9819f3e2c4d194b17bebc7226b55",
        ];
        assert_eq!(hashes.map(|hash| format!("{hash:x}")), expected);
    }

    #[test]
    fn an_http_client_has_its_own_records_in_the_share_of_its_identity() {
        let (secret, shop) = (HashSecret::random(), Identity::new("shop"));
        let over_http = http_record_owner(&shop);
        assert_eq!(over_http.as_str(), "HTTP client shop", "the ids of stored records depend on it");

        let record = |owner| secret.record_id(key(Some(owner), "Bank/pay", 7));
        assert_ne!(record(&over_http), record(&shop));
        assert_eq!(secret.caller_id(Some(&over_http)), secret.caller_id(Some(&shop)));
    }

    /// The ids come from `uuid.uuid5` of Python.
    #[test]
    fn the_ids_and_the_owner_of_steps_are_fixed() {
        let (shop, step) = (Identity::new("shop"), step_record_owner("shop"));
        let ids = [None, Some(&shop), Some(&step)].map(|caller| {
            let key = RequestKey { caller, method: MethodId::from_bits(1), request_id: Uuid::from_u128(7) };
            key.step_id("charge").to_string()
        });
        assert_eq!(
            ids,
            [
                "45ab1c7f-8b16-5840-87c4-2733980edb73",
                "d4318688-4486-591b-8acf-ce650880bfcc",
                "22e397c4-a651-5322-8ede-52a57cb87ec3"
            ]
        );
    }

    #[test]
    fn a_step_has_one_record_and_counts_in_the_share_of_its_outer_caller() {
        let (secret, shop) = (HashSecret::random(), Identity::new("shop"));
        let [of_shop, of_anonymous] = ["shop", ""].map(step_record_owner);

        let record = |owner| secret.record_id(key(owner, "Bank/pay", 7));
        assert_eq!(record(Some(&of_shop)), record(Some(&of_anonymous)));
        assert!(![record(Some(&shop)), record(None)].contains(&record(Some(&of_shop))));
        assert_eq!(secret.caller_id(Some(&of_shop)), secret.caller_id(Some(&shop)));
        assert_eq!(secret.caller_id(Some(&of_anonymous)), secret.caller_id(None));
    }

    #[test]
    fn fingerprint_depends_on_every_argument_byte() {
        let secret = HashSecret::random();
        let arguments = [1, 2, 3];
        let fingerprint = secret.fingerprint(&arguments);
        assert_eq!(fingerprint, secret.fingerprint(&[1, 2, 3]));
        for other in [&[1, 2][..], &[1, 2, 4], &[1, 2, 3, 0]] {
            assert_ne!(fingerprint, secret.fingerprint(other));
        }
    }
}
