//! Applies the revocation lists to the intermediate authorities among the roots.
//!
//! A chain ends at the first authority that is in the roots, and a revoked peer would omit the certificates above it. The result
//! therefore depends only on the files, and not on what peers present.

use rustls::{crypto::WebPkiSupportedAlgorithms, pki_types::CertificateDer};

use super::{
    certificate,
    lists::{Authority, Lists},
    signed::Signed,
};

struct Root<'a> {
    own: &'a Authority,
    serial: &'a [u8],
    issuer: &'a [u8],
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
            let (serial, issuer) =
                certificate::serial_and_issuer(encoded).unwrap_or((&[][..], own.name.as_slice()));
            let mut root =
                Root { own, serial, issuer, signed: Signed::parse(encoded).ok(), parents: Vec::new() };

            let is_parent = |&index: &usize| root.is_issued_by(&authorities[index], algorithms);
            root.parents = (0..authorities.len()).filter(is_parent).collect();
            roots.push(root);
        }
        Self { roots, algorithms }
    }

    /// Returns what a later load must know about each root.
    pub(super) fn lineages(&self) -> Vec<Lineage> {
        let lineage = |root: &Root<'a>| {
            let issued = self.chain(root).filter(|link| !link.is_self_issued());
            Lineage {
                own: root.own.clone(),
                issuers: issued.map(|link| link.issuer.to_vec()).collect(),
                missing_issuer: self.missing_issuer(root).map(<[u8]>::to_vec),
            }
        };
        self.roots.iter().map(lineage).collect()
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
            return root.parents.iter().any(|&parent| lists.revoke(self.roots[parent].own, root.serial));
        }

        // Without the key of the issuer, its name decides. The list comes from the operator's own files.
        lists.signers_that_list(root.issuer, root.serial).any(|signer| match signer {
            Some(signer) => root.is_issued_by(signer, self.algorithms),
            None => !root.is_self_issued(),
        })
    }

    /// Returns whether a list may revoke an authority between two roots, whose serial number is unknown.
    pub(super) fn has_unchecked_issuer(&self, lists: &Lists) -> bool {
        let missing = Vec::from_iter(self.roots.iter().map(|root| self.missing_issuer(root)));

        missing.iter().flatten().any(|&issuer| {
            let below = self.roots.iter().zip(&missing).filter(|(_, other)| **other == Some(issuer));
            let below = Vec::from_iter(below.map(|(root, _)| root.own.name.as_slice()));

            below.len() < self.roots.len()
                && lists.revoking_names().any(|name| name != issuer && !below.contains(&name))
        })
    }

    /// Returns the name of the first authority above `root` that is not in the roots.
    fn missing_issuer(&self, root: &Root<'a>) -> Option<&'a [u8]> {
        let top = self.chain(root).find(|root| root.parents.is_empty())?;
        (!top.is_self_issued()).then_some(top.issuer)
    }

    /// Returns `root`, and its issuers among the roots.
    fn chain<'s>(&'s self, root: &'s Root<'a>) -> impl Iterator<Item = &'s Root<'a>> {
        let parent = |root: &&Root<'a>| root.parents.first().map(|&parent| &self.roots[parent]);

        // Authorities that have signed each other form a cycle.
        std::iter::successors(Some(root), parent).take(self.roots.len())
    }
}

/// A root, and the names of the authorities above it.
#[derive(Debug)]
pub(super) struct Lineage {
    pub(super) own: Authority,
    issuers: Vec<Vec<u8>>,
    /// The last of `issuers`, if the authorities above it are unknown.
    missing_issuer: Option<Vec<u8>>,
}

impl Lineage {
    /// Returns whether a process with these roots may accept the certificates of this authority.
    pub(super) fn may_be_trusted_by(&self, roots: &[Self]) -> bool {
        roots.iter().any(|root| {
            // Each root can be above a missing issuer, unless it is below that issuer too.
            let may_be_above = self.missing_issuer.is_some() && root.missing_issuer != self.missing_issuer;
            root.own == self.own || self.issuers.contains(&root.own.name) || may_be_above
        })
    }
}
