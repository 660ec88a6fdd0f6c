//! Decides which certificates are accepted, by the roots and the revocation lists.

use std::sync::Arc;

use rustls::{
    CertificateError, RootCertStore,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, UnixTime},
};
use webpki::{EndEntityCert, KeyUsage, VerifiedPath};

use super::{
    authority::{Authority, Name},
    certificate,
    error::TlsError,
    list_file::FileLists,
    lists::{GivenList, Issued, Lists},
    pem::{PemOrigin, PemText},
    problem::TlsProblem,
    root_chains::RootChains,
};

/// The contents of the files from which a [`Trust`] is made.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct TrustFiles {
    pub(super) roots: PemText,
    /// `Err` has a file that cannot be read, and the reason.
    pub(super) lists: Vec<Result<PemText, (PemOrigin, String)>>,
}

impl TrustFiles {
    fn given_lists(&self) -> Vec<GivenList> {
        let mut lists = with_origin(&self.roots, self.roots.lists());

        for file in &self.lists {
            match file {
                Ok(text) => lists.extend(with_origin(text, text.required_lists())),
                Err((origin, cause)) => lists.push((origin.clone(), Err(cause.clone()))),
            }
        }
        lists
    }
}

/// An invalid file counts as one unreadable list.
fn with_origin(file: &PemText, lists: FileLists) -> Vec<GivenList> {
    let lists = lists.unwrap_or_else(|why| vec![Err(why)]);
    lists.into_iter().map(|list| (file.origin.clone(), list.map_err(str::to_owned))).collect()
}

#[derive(Debug)]
pub(super) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    /// Whether one of the roots was created for development.
    pub(super) is_development: bool,
    pub(super) lists: Lists,
    /// Whether each of `roots` is revoked. Two certificates with one name and key can differ in this.
    revoked_roots: Vec<bool>,
    issuers: Vec<(Authority, Name)>,
    unchecked_issuer: Option<TlsProblem>,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    pub(super) fn parse(
        files: &TrustFiles,
        previous: Option<&Self>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, TlsError> {
        let certificates = files.roots.roots()?;
        let (mut roots, mut is_development) = (RootCertStore::empty(), false);
        for root in &certificates {
            is_development |= certificate::name_contains(root, certificate::DEVELOPMENT_NAME);
            roots
                .add(root.clone())
                .map_err(|error| files.roots.invalid_pem_error("root certificate", error))?;
        }

        let authorities = Vec::from_iter(roots.roots.iter().map(Authority::of_root));
        let chains = RootChains::new(&certificates, &authorities, algorithms);
        let mut lists = Lists::new(files.given_lists(), &authorities, algorithms);
        if let Some(previous) = previous {
            lists.continue_from(&previous.lists, &chains.removed_since(&previous.issuers));
        }

        Ok(Self {
            roots: Arc::new(roots),
            is_development,
            revoked_roots: chains.revoked(&lists),
            issuers: chains.issuers(),
            unchecked_issuer: chains
                .has_unchecked_issuer(&lists)
                .then(|| TlsProblem::unchecked_issuer(&files.roots.origin)),
            lists,
            algorithms,
        })
    }

    pub(super) fn problems(&self) -> Vec<TlsProblem> {
        let mut problems = self.lists.problems();
        problems.extend(self.unchecked_issuer.clone());
        problems
    }

    /// Checks that a chain, which was valid at `time`, leads to a root without a revoked certificate.
    pub(super) fn verify(
        &self,
        certificate: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        usage: KeyUsage,
        time: UnixTime,
    ) -> Result<(), CertificateError> {
        let check_lists = |path: &VerifiedPath<'_>| {
            if self.is_path_revoked(path) { Err(webpki::Error::CertRevoked) } else { Ok(()) }
        };

        let certificate = EndEntityCert::try_from(certificate).map_err(|_| CertificateError::BadEncoding)?;
        let (algorithms, roots) = (self.algorithms.all, &self.roots.roots);
        match certificate.verify_for_usage(
            algorithms,
            roots,
            intermediates,
            time,
            usage,
            None,
            Some(&check_lists),
        ) {
            Ok(_) => Ok(()),
            Err(webpki::Error::CertRevoked) => Err(CertificateError::Revoked),
            Err(_) => Err(CertificateError::UnknownIssuer),
        }
    }

    fn is_path_revoked(&self, path: &VerifiedPath<'_>) -> bool {
        let intermediates = || path.intermediate_certificates();
        let certificates = [&**path.end_entity()].into_iter().chain(intermediates());
        let issuers = intermediates()
            .map(|issuer| Authority {
                name: Name::new(issuer.subject()),
                key: issuer.subject_public_key_info(),
            })
            .chain([Authority::of_root(path.anchor())]);

        let mut is_revoked = false;
        for (certificate, issuer) in certificates.zip(issuers) {
            self.lists.find_lists_of(&issuer);
            is_revoked |= self.lists.revoke(&issuer, Issued::new(certificate.serial(), &certificate.der()));
        }

        let root = self.roots.roots.iter().position(|root| std::ptr::eq(root, path.anchor()));
        is_revoked || root.is_some_and(|root| self.revoked_roots[root])
    }
}
