//! The revocation lists that a process applies: those of its files, and the earlier ones that these do not replace.

use std::{
    collections::VecDeque,
    sync::{Arc, OnceLock},
    time::SystemTime,
};

use parking_lot::Mutex;
use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::CertificateDer};

use super::{
    authority::{Authority, Name},
    certificate,
    pem::PemOrigin,
    problem::TlsProblem,
    revocation_list::RevocationList,
};

/// The number of earlier lists that a process remembers. One list can stay unreadable for good, while other ones change each hour.
const EARLIER_LISTS_MAX: usize = 32;

/// The number of authorities of which a list remembers that they have not signed it.
const NON_SIGNERS_MAX: usize = 64;

/// A list from a file, or the reason why it is unreadable.
pub(super) type GivenList = (PemOrigin, Result<RevocationList, String>);

/// The parts of a certificate that an entry of a list is compared with.
#[derive(Clone, Copy)]
pub(super) struct Issued<'a> {
    pub(super) serial: &'a [u8],
    valid_since: SystemTime,
}

impl<'a> Issued<'a> {
    pub(super) fn new(serial: &'a [u8], certificate: &CertificateDer<'_>) -> Self {
        let validity = certificate::validity(certificate);
        Self { serial, valid_since: validity.map_or(SystemTime::UNIX_EPOCH, |(start, _)| start) }
    }
}

#[derive(Debug)]
struct List {
    content: RevocationList,
    origin: PemOrigin,
    /// Unknown for the list of an intermediate authority until a chain has presented it.
    signer: OnceLock<Authority>,
    /// The check of a signature hashes the whole list, which is too slow for each handshake.
    non_signers: Mutex<VecDeque<Authority>>,
}

impl List {
    fn new(content: RevocationList, origin: PemOrigin) -> Self {
        Self { content, origin, signer: OnceLock::new(), non_signers: Mutex::default() }
    }

    fn is_from(&self, authority: &Authority, algorithms: WebPkiSupportedAlgorithms) -> bool {
        if self.signer.get() == Some(authority) {
            return true;
        }
        if self.non_signers.lock().contains(authority) {
            return false;
        }

        let is_signer = self.content.is_signed_by(authority, algorithms);
        if is_signer {
            self.signer.get_or_init(|| authority.clone());
        } else {
            let mut non_signers = self.non_signers.lock();
            non_signers.truncate(NON_SIGNERS_MAX - 1);
            non_signers.push_front(authority.clone());
        }
        is_signer
    }
}

#[derive(Debug)]
pub(super) struct Lists {
    current: Vec<Arc<List>>,
    /// Earlier lists that still apply, because the files have only older or unreadable ones in their place.
    kept: Vec<Arc<List>>,
    /// Earlier lists that have ended with all lists of their authority. An operator undoes a revocation in this way, but so does an
    /// outdated copy of the roots.
    removed: Vec<Arc<List>>,
    unreadable: Vec<TlsProblem>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Lists {
    /// An unreadable list does not fail a reload, because it must not block the other lists.
    pub(super) fn new(
        given: Vec<GivenList>,
        roots: &[Authority],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let (mut current, mut unreadable) = (Vec::new(), Vec::new());
        for (origin, list) in given {
            match list {
                Ok(content) => current.push(Arc::new(List::new(content, origin))),
                Err(cause) => unreadable.push(TlsProblem::unreadable_list(&origin, cause)),
            }
        }

        let lists = Self { current, kept: Vec::new(), removed: Vec::new(), unreadable, algorithms };
        roots.iter().for_each(|root| lists.find_lists_of(root));
        lists
    }

    /// Takes over the revocations of `previous` that the new files lack, except those of the `removed_roots`.
    pub(super) fn continue_from(&mut self, previous: &Self, removed_roots: &[Authority]) {
        for signer in previous.applied().chain(&previous.removed).filter_map(|list| list.signer.get()) {
            self.find_lists_of(signer);
        }

        let is_missing = |list: &&Arc<List>| {
            !list.signer.get().is_some_and(|signer| removed_roots.contains(signer)) && !self.replace(list)
        };
        let has_substitute =
            |list: &Arc<List>| !self.unreadable.is_empty() || self.relatives(list).next().is_some();
        let (mut kept, mut removed): (Vec<_>, Vec<_>) =
            previous.applied().filter(is_missing).cloned().partition(has_substitute);
        removed.extend(previous.removed.iter().filter(is_missing).cloned());

        kept.truncate(EARLIER_LISTS_MAX);
        removed.truncate(EARLIER_LISTS_MAX);
        (self.kept, self.removed) = (kept, removed);
    }

    /// Returns whether the current lists make an earlier one unnecessary.
    fn replace(&self, earlier: &List) -> bool {
        let has_same_signer = |list: &&Arc<List>| match list.signer.get() {
            Some(signer) => earlier.is_from(signer, self.algorithms),
            None => earlier.signer.get().is_none(),
        };
        let successors =
            Vec::from_iter(self.relatives(earlier).filter(has_same_signer).map(|list| &list.content));

        let is_listed = |serial: &Vec<u8>| successors.iter().any(|list| list.revoked.contains_key(serial));
        if earlier.content.revoked.keys().all(is_listed) {
            return true;
        }

        // An authority drops expired certificates from its later lists.
        let is_later_edition = |list: &&RevocationList| {
            list.follows(&earlier.content) && list.leaves_no_gap(&earlier.content, &successors)
        };
        self.unreadable.is_empty() && successors.iter().any(is_later_edition)
    }

    /// Returns the current lists whose issuer has the name or the key of that of `other`.
    fn relatives<'a>(&'a self, other: &'a List) -> impl Iterator<Item = &'a Arc<List>> {
        let has_same_key = |list: &List| {
            list.signer.get().zip(other.signer.get()).is_some_and(|(one, other)| one.key == other.key)
        };
        self.current
            .iter()
            .filter(move |list| list.content.issuer == other.content.issuer || has_same_key(list))
    }

    /// Returns whether the current lists have each entry of an earlier one under its name, as after a change of the authority's key.
    fn repeat_by_name(&self, earlier: &List) -> bool {
        let namesakes = self.current.iter().filter(|list| list.content.issuer == earlier.content.issuer);
        let has_name_of_signer =
            earlier.signer.get().is_none_or(|signer| signer.name == earlier.content.issuer);

        has_name_of_signer
            && earlier.content.revoked.iter().all(|(serial, revoked_at)| {
                namesakes.clone().any(|list| list.content.revoked.get(serial) >= Some(revoked_at))
            })
    }

    fn applied(&self) -> impl Iterator<Item = &Arc<List>> {
        self.current.iter().chain(&self.kept)
    }

    pub(super) fn count(&self) -> usize {
        self.applied().count()
    }

    /// Records `authority` as the signer of its lists.
    pub(super) fn find_lists_of(&self, authority: &Authority) {
        for list in self.applied().filter(|list| list.signer.get().is_none()) {
            list.is_from(authority, self.algorithms);
        }
    }

    /// Returns whether a list revokes this certificate of `authority`.
    pub(super) fn revoke(&self, authority: &Authority, issued: Issued<'_>) -> bool {
        let is_listed = |list: &&Arc<List>| list.content.revoked.contains_key(issued.serial);

        self.revoke_by_name(&authority.name, issued)
            || self.applied().filter(is_listed).any(|list| list.is_from(authority, self.algorithms))
    }

    /// Returns whether a list of any key with the name of `issuer` can mean this certificate.
    ///
    /// After a change of its key, an authority signs one list for the certificates of both keys. But a new authority of the same name
    /// can also use the serial numbers again, so an entry from before the validity of a certificate means another one.
    pub(super) fn revoke_by_name(&self, issuer: &Name, issued: Issued<'_>) -> bool {
        self.applied().filter(|list| list.content.issuer == *issuer).any(|list| {
            list.content
                .revoked
                .get(issued.serial)
                .is_some_and(|&revoked_at| revoked_at >= issued.valid_since)
        })
    }

    /// Returns the signer of each list with this issuer and this serial number, or `None` if it is unknown.
    pub(super) fn signers_that_list(
        &self,
        issuer: &Name,
        serial: &[u8],
    ) -> impl Iterator<Item = Option<&Authority>> {
        self.applied()
            .filter(move |list| list.content.issuer == *issuer && list.content.revoked.contains_key(serial))
            .map(|list| list.signer.get())
    }

    /// Returns the issuer of each list that has an entry.
    pub(super) fn revoking_names(&self) -> impl Iterator<Item = &Name> {
        self.applied().filter(|list| !list.content.revoked.is_empty()).map(|list| &list.content.issuer)
    }

    pub(super) fn problems(&self) -> Vec<TlsProblem> {
        let unsigned = self.current.iter().filter(|list| list.signer.get().is_none());
        let outdated = self.kept.iter().filter(|list| !self.repeat_by_name(list));

        let mut problems = self.unreadable.clone();
        problems.extend(unsigned.map(|list| TlsProblem::unknown_signer(&list.origin)));
        problems.extend(outdated.map(|list| TlsProblem::outdated_list(&list.origin)));
        problems.extend(self.removed.iter().map(|list| TlsProblem::removed_list(&list.origin)));
        problems
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use rcgen::{
        CertificateParams, CertificateRevocationListParams, Issuer, KeyIdMethod, KeyPair, PublicKeyData,
    };
    use rustls::pki_types::{AlgorithmIdentifier, InvalidSignature, SignatureVerificationAlgorithm, alg_id};

    use super::{super::Pem, *};

    static CHECKS: AtomicUsize = AtomicUsize::new(0);

    /// Counts the signatures that it rejects.
    #[derive(Debug)]
    struct Rejecting;

    impl SignatureVerificationAlgorithm for Rejecting {
        fn verify_signature(&self, _: &[u8], _: &[u8], _: &[u8]) -> Result<(), InvalidSignature> {
            CHECKS.fetch_add(1, Ordering::Relaxed);
            Err(InvalidSignature)
        }

        fn public_key_alg_id(&self) -> AlgorithmIdentifier {
            alg_id::ECDSA_P256
        }

        fn signature_alg_id(&self) -> AlgorithmIdentifier {
            alg_id::ECDSA_SHA256
        }
    }

    #[test]
    fn checks_a_wrong_signature_once_for_all_handshakes() {
        let params = CertificateRevocationListParams {
            this_update: rcgen::date_time_ymd(2020, 1, 1),
            next_update: rcgen::date_time_ymd(2020, 1, 2),
            crl_number: 1_u64.into(),
            issuing_distribution_point: None,
            revoked_certs: Vec::new(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        let issuer = Issuer::new(CertificateParams::default(), KeyPair::generate().unwrap());
        let mut list = RevocationList::parse(params.signed_by(&issuer).unwrap().der()).unwrap();
        list.revoked.insert(vec![7], std::time::UNIX_EPOCH);

        let key = KeyPair::generate().unwrap().subject_public_key_info().into();
        let namesake = Authority { name: list.issuer.clone(), key };
        let algorithms = WebPkiSupportedAlgorithms { all: &[&Rejecting], mapping: &[] };
        let lists = Lists::new(vec![(Pem::from_bytes("").origin(), Ok(list))], &[], algorithms);

        for _ in 0..3 {
            lists.find_lists_of(&namesake);
            assert!(!lists.revoke(&namesake, Issued { serial: &[7], valid_since: SystemTime::now() }));
        }
        assert_eq!(CHECKS.load(Ordering::Relaxed), 1);
    }
}
