//! The revocation lists that a process applies: those of its files, and the earlier ones that these do not replace.

use std::sync::{Arc, OnceLock};

use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::SubjectPublicKeyInfoDer};

use super::{pem::PemOrigin, problem::TlsProblem, revocation_list::RevocationList};

/// The number of earlier lists that a process remembers. One list can stay unreadable for good, while other ones change each hour.
const EARLIER_LISTS_MAX: usize = 32;

/// A list from a file, or the reason why it is unreadable.
pub(super) type GivenList = (PemOrigin, Result<RevocationList, String>);

/// A root, or an intermediate authority in a verified chain. Two of them can have the same name and the same serial numbers.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Authority {
    pub(super) name: Vec<u8>,
    pub(super) key: SubjectPublicKeyInfoDer<'static>,
}

#[derive(Debug)]
struct List {
    content: RevocationList,
    origin: PemOrigin,
    /// Unknown for the list of an intermediate authority until a chain has presented it.
    signer: OnceLock<Authority>,
}

impl List {
    fn is_from(&self, authority: &Authority, algorithms: WebPkiSupportedAlgorithms) -> bool {
        let is_signer = self.content.issuer == authority.name
            && (self.signer.get() == Some(authority)
                || self.content.is_signed_by(&authority.key, algorithms));

        if is_signer {
            self.signer.get_or_init(|| authority.clone());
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
    /// An unreadable list is not an error, because it must not block the other lists, or the renewal of a certificate.
    pub(super) fn new(
        given: Vec<GivenList>,
        roots: &[Authority],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let (mut current, mut unreadable) = (Vec::new(), Vec::new());
        for (origin, list) in given {
            match list {
                Ok(content) => current.push(Arc::new(List { content, origin, signer: OnceLock::new() })),
                Err(cause) => unreadable.push(TlsProblem::unreadable_list(&origin, cause)),
            }
        }

        let lists = Self { current, kept: Vec::new(), removed: Vec::new(), unreadable, algorithms };
        roots.iter().for_each(|root| lists.find_lists_of(root));
        lists
    }

    /// Takes over the revocations of `previous` that the new files lack, except those of the `removed_roots`.
    pub(super) fn continue_from(&mut self, previous: &Self, removed_roots: &[Authority]) {
        for signer in previous.applied().filter_map(|list| list.signer.get()) {
            self.find_lists_of(signer);
        }

        let is_missing = |list: &&Arc<List>| {
            !list.signer.get().is_some_and(|signer| removed_roots.contains(signer)) && !self.replace(list)
        };
        let has_substitute =
            |list: &Arc<List>| !self.unreadable.is_empty() || self.namesakes(list).next().is_some();
        let (mut kept, mut removed): (Vec<_>, Vec<_>) =
            previous.applied().filter(is_missing).cloned().partition(has_substitute);
        removed.extend(previous.removed.iter().filter(is_missing).cloned());

        kept.truncate(EARLIER_LISTS_MAX);
        removed.truncate(EARLIER_LISTS_MAX);
        (self.kept, self.removed) = (kept, removed);
    }

    /// Returns whether the current lists make an earlier one unnecessary.
    fn replace(&self, earlier: &List) -> bool {
        let successors =
            Vec::from_iter(self.namesakes(earlier).filter(|list| list.signer.get() == earlier.signer.get()));
        let is_listed =
            |serial: &Vec<u8>| successors.iter().any(|list| list.content.revoked.contains_key(serial));
        if earlier.content.revoked.keys().all(is_listed) {
            return true;
        }

        // An authority drops expired certificates from its later lists.
        let has_later_edition = successors.iter().any(|list| list.content.follows(&earlier.content));
        let was_mistake = earlier.signer.get().is_none() && successors.is_empty();
        self.unreadable.is_empty() && (has_later_edition || was_mistake)
    }

    /// Returns the current lists whose issuer has the same name as that of `other`.
    fn namesakes<'a>(&'a self, other: &'a List) -> impl Iterator<Item = &'a Arc<List>> {
        self.current.iter().filter(|list| list.content.issuer == other.content.issuer)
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

    /// Returns whether `authority` has revoked its certificate with this serial number.
    pub(super) fn revoke(&self, authority: &Authority, serial: &[u8]) -> bool {
        self.applied()
            .any(|list| list.content.revoked.contains_key(serial) && list.is_from(authority, self.algorithms))
    }

    /// Returns the known authorities that have signed a list.
    pub(super) fn signers(&self) -> impl Iterator<Item = &Authority> {
        self.applied().filter_map(|list| list.signer.get())
    }

    pub(super) fn problems(&self) -> Vec<TlsProblem> {
        let unsigned = self.current.iter().filter(|list| list.signer.get().is_none());

        let mut problems = self.unreadable.clone();
        problems.extend(unsigned.map(|list| TlsProblem::unknown_signer(&list.origin)));
        problems.extend(self.kept.iter().map(|list| TlsProblem::outdated_list(&list.origin)));
        problems.extend(self.removed.iter().map(|list| TlsProblem::removed_list(&list.origin)));
        problems
    }
}
