//! Applies the revocation lists to the intermediate authorities among the roots.
//!
//! A chain ends at the first authority that is in the roots, and a revoked peer would omit the certificates above it. The result
//! therefore depends only on the files, and not on what peers present.

use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::CertificateDer};

use super::{
    authority::{Authority, Name},
    certificate,
    lists::{Issued, Lists},
    signed::Signed,
};

struct Root<'a> {
    own: &'a Authority,
    issued: Issued<'a>,
    issuer: Name,
    /// `None` if only webpki can read the certificate.
    signed: Option<Signed<'a>>,
    /// The positions of the roots that have issued this one. A renewed authority has several certificates with one name and key.
    parents: Vec<usize>,
}

impl Root<'_> {
    fn is_self_issued(&self) -> bool {
        self.issuer == self.own.name
    }

    /// A root cannot revoke itself: with OpenSSL, it can have the serial number of a certificate that it has issued.
    fn is_issued_by(&self, other: &Authority, algorithms: WebPkiSupportedAlgorithms) -> bool {
        let is_signed = |signed: &Signed<'_>| signed.is_signed_by(&other.key, algorithms).unwrap_or(true);
        other != self.own && other.name == self.issuer && self.signed.as_ref().is_some_and(is_signed)
    }
}

/// The roots, each with its issuers among them.
pub(super) struct RootChains<'a> {
    roots: Vec<Root<'a>>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl<'a> RootChains<'a> {
    /// `authorities` has the names and keys of `certificates`, in the same order.
    pub(super) fn new(
        certificates: &'a [CertificateDer<'static>],
        authorities: &'a [Authority],
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Self {
        let mut roots = Vec::new();
        for (encoded, own) in certificates.iter().zip(authorities) {
            let (serial, issuer) = match certificate::serial_and_issuer(encoded) {
                Ok((serial, issuer)) => (serial, Name::new(issuer)),
                Err(_) => (&[][..], own.name.clone()),
            };
            let issued = Issued::new(serial, encoded);
            let mut root =
                Root { own, issued, issuer, signed: Signed::parse(encoded).ok(), parents: Vec::new() };

            let is_parent = |&index: &usize| root.is_issued_by(&authorities[index], algorithms);
            root.parents = (0..authorities.len()).filter(is_parent).collect();
            roots.push(root);
        }
        Self { roots, algorithms }
    }

    /// Returns each root with the name of its issuer, for [`removed_since`](Self::removed_since).
    pub(super) fn issuers(&self) -> Vec<(Authority, Name)> {
        self.roots.iter().map(|root| (root.own.clone(), root.issuer.clone())).collect()
    }

    /// Returns the `earlier` roots whose lists no longer matter.
    ///
    /// An intermediate can still be trusted through another root, or be above one. Only its siblings rule out both, as after a rotation.
    pub(super) fn removed_since(&self, earlier: &[(Authority, Name)]) -> Vec<Authority> {
        let has_only_siblings =
            |issuer: &Name| self.roots.iter().all(|root| root.issuer == *issuer && !root.is_self_issued());
        let is_removed = |(own, issuer): &&(Authority, Name)| {
            self.roots.iter().all(|root| root.own != own)
                && (*issuer == own.name || has_only_siblings(issuer))
        };

        earlier.iter().filter(is_removed).map(|(own, _)| own.clone()).collect()
    }

    /// Returns for each root whether a list revokes it, or all certificates of its issuer.
    pub(super) fn revoked(&self, lists: &Lists) -> Vec<bool> {
        let mut revoked = Vec::from_iter(self.roots.iter().map(|root| self.is_listed(root, lists)));

        while let Some(index) = self.roots.iter().zip(&revoked).position(|(root, &is_revoked)| {
            !is_revoked && !root.parents.is_empty() && root.parents.iter().all(|&parent| revoked[parent])
        }) {
            revoked[index] = true;
        }
        revoked
    }

    fn is_listed(&self, root: &Root<'_>, lists: &Lists) -> bool {
        if !root.parents.is_empty() {
            return root.parents.iter().any(|&parent| lists.revoke(self.roots[parent].own, root.issued));
        }

        if !root.is_self_issued() && lists.revoke_by_name(&root.issuer, root.issued) {
            return true;
        }

        // Without the key of the issuer, its name decides. The list comes from the operator's own files.
        lists.signers_that_list(&root.issuer, root.issued.serial).any(|signer| match signer {
            Some(signer) => root.is_issued_by(signer, self.algorithms),
            None => !root.is_self_issued(),
        })
    }

    /// Returns whether a list may revoke an authority between two roots, whose serial number is unknown.
    pub(super) fn has_unchecked_issuer(&self, lists: &Lists) -> bool {
        let missing = Vec::from_iter(self.roots.iter().map(|root| self.missing_issuer(root)));

        missing.iter().flatten().any(|&issuer| {
            let below = self.roots.iter().zip(&missing).filter(|(_, other)| **other == Some(issuer));
            let below = Vec::from_iter(below.map(|(root, _)| &root.own.name));

            below.len() < self.roots.len()
                && lists.revoking_names().any(|name| name != issuer && !below.contains(&name))
        })
    }

    /// Returns the name of the first authority above `root` that is not in the roots.
    fn missing_issuer<'r>(&'r self, root: &'r Root<'a>) -> Option<&'r Name> {
        let chain =
            std::iter::successors(Some(root), |root| root.parents.first().map(|&parent| &self.roots[parent]));

        // Authorities that have signed each other form a cycle.
        let top = chain.take(self.roots.len()).find(|root| root.parents.is_empty())?;
        (!top.is_self_issued()).then_some(&top.issuer)
    }
}
