//! The roots and the revocation lists, which share one file.
//!
//! With `with_crls`, rustls would read only the first list of each authority, and one list with a wrong signature would lock out all of its
//! certificates. Each list therefore goes to the verifier alone, and only for a certificate whose serial number it contains.

use std::sync::Arc;

use rustls::{
    CertificateError, RootCertStore,
    crypto::WebPkiSupportedAlgorithms,
    pki_types::{CertificateDer, CertificateRevocationListDer, UnixTime},
};
use webpki::{
    CertRevocationList, EndEntityCert, KeyUsage, OwnedCertRevocationList, RevocationOptionsBuilder,
    UnknownStatusPolicy, VerifiedPath,
};

use super::{
    certificate,
    error::TlsError,
    pem::{PemOrigin, PemText},
};
use crate::base::log_limit::warning_due;

/// The number of earlier lists that stay in use beside an unreadable one. It can stay for good, while other lists change each hour.
const KEPT_LISTS_MAX: usize = 32;

#[derive(Debug)]
struct List {
    encoded: CertificateRevocationListDer<'static>,
    parsed: CertRevocationList<'static>,
}

/// Decides which certificates are accepted.
#[derive(Debug)]
pub(super) struct Trust {
    pub(super) roots: Arc<RootCertStore>,
    /// Whether one of the roots was created for development.
    pub(super) is_development: bool,
    /// They also apply after their `nextUpdate`, because a revocation does not end.
    lists: Vec<Arc<List>>,
    /// The number of a list in the file, and its fault.
    unreadable_list: Option<(usize, webpki::Error)>,
    algorithms: WebPkiSupportedAlgorithms,
    origin: PemOrigin,
}

impl Trust {
    /// An unreadable list is not an error, because it must neither stop the program nor block the renewal of its certificate.
    pub(super) fn parse(
        text: &PemText,
        previous: Option<&Self>,
        algorithms: WebPkiSupportedAlgorithms,
    ) -> Result<Self, TlsError> {
        let (mut roots, mut is_development) = (RootCertStore::empty(), false);
        for root in text.certificates()? {
            is_development |= certificate::name_contains(&root, certificate::DEVELOPMENT_NAME);
            roots.add(root).map_err(|error| text.invalid_pem_error("root certificate", error))?;
        }

        let (mut lists, mut unreadable_list) = (Vec::new(), None);
        for (number, encoded) in (1..).zip(text.revocation_lists()?) {
            match OwnedCertRevocationList::from_der(&encoded) {
                Ok(list) => lists.push(Arc::new(List { parsed: list.into(), encoded })),
                Err(error) => unreadable_list = Some((number, error)),
            }
        }

        // The unreadable list may have replaced one whose certificates must stay revoked.
        if let Some(previous) = previous.filter(|_| unreadable_list.is_some()) {
            let missing =
                previous.lists.iter().filter(|old| lists.iter().all(|new| new.encoded != old.encoded));
            let kept = Vec::from_iter(missing.take(KEPT_LISTS_MAX).cloned());
            lists.extend(kept);
        }

        let origin = text.origin.clone();
        Ok(Self { roots: Arc::new(roots), is_development, lists, unreadable_list, algorithms, origin })
    }

    pub(super) fn log_unreadable_list(&self) {
        if let Some((number, error)) = &self.unreadable_list
            && warning_due("unreadable revocation list", &self.origin.to_string()).is_some()
        {
            tracing::error!(
                file = %self.origin,
                number,
                %error,
                "a revocation list is unreadable, so it revokes nothing; it must be a complete list of version 2, which OpenSSL \
                 writes if its configuration has `crlnumber`"
            );
        }
    }

    pub(super) fn list_count(&self) -> usize {
        self.lists.len()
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
            let is_revoked = self.lists.iter().any(|list| self.revokes(&list.parsed, path, usage, time));
            if is_revoked { Err(webpki::Error::CertRevoked) } else { Ok(()) }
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

    fn revokes(
        &self,
        list: &CertRevocationList<'_>,
        path: &VerifiedPath<'_>,
        usage: KeyUsage,
        time: UnixTime,
    ) -> bool {
        let is_listed = |certificate: &webpki::Cert<'_>| {
            certificate.issuer() == list.issuer()
                && matches!(list.find_serial(certificate.serial()), Ok(Some(_)))
        };
        if !is_listed(path.end_entity()) && !path.intermediate_certificates().any(is_listed) {
            return false;
        }

        // Only the certificates of the path. With further ones, the peer could select the error.
        let intermediates = Vec::from_iter(path.intermediate_certificates().map(webpki::Cert::der));
        let (lists, root) = ([list], std::slice::from_ref(path.anchor()));
        let options = RevocationOptionsBuilder::new(&lists).expect("there is a list");
        let options = Some(options.with_status_policy(UnknownStatusPolicy::Allow).build());

        match path.end_entity().verify_for_usage(
            self.algorithms.all,
            root,
            &intermediates,
            time,
            usage,
            options,
            None,
        ) {
            Ok(_) => false,
            // Two authorities can have the same name and the same serial numbers.
            Err(
                webpki::Error::InvalidCrlSignatureForPublicKey
                | webpki::Error::UnsupportedCrlSignatureAlgorithmForPublicKeyContext(_),
            ) => {
                if let Some(suppressed) = warning_due("foreign revocation list", "") {
                    tracing::warn!(
                        file = %self.origin,
                        suppressed,
                        "a listed certificate is accepted, because its authority has not signed the revocation list"
                    );
                }
                false
            }
            // This includes an intermediate authority without `cRLSign`.
            Err(_) => true,
        }
    }
}
