//! Errors of certificates and keys, and explanations for failed TLS connections.

use std::{
    fmt::Display,
    io,
    path::PathBuf,
    time::{Duration, SystemTime},
};

use super::{super::Address, pem::PemOrigin};
use crate::base::Sentence;

/// The reason why certificates could not be loaded or created.
///
/// If loading fails during a reload, the previous certificates stay in use.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {cause}", path.display())]
    Read {
        /// The path of the file. If it has no extension and does not exist, it can be a secret, and ends with a placeholder.
        path: PathBuf,
        /// The error of the system. The message includes it.
        cause: io::Error,
    },
    /// The text is not valid PEM, or its content is not a valid item of the expected kind.
    #[error("{origin} does not contain a valid {what} in PEM format: {why}")]
    InvalidPem {
        /// The source of the text.
        origin: PemOrigin,
        /// The expected kind of item, for example `certificate`.
        what: &'static str,
        /// The reason why it is invalid.
        why: String,
    },
    /// The text contains no PEM item of the expected kind.
    #[error("{origin} holds no {what}: PEM text has it between `-----BEGIN …-----` and `-----END …-----`")]
    NoPemItems {
        /// The source of the text.
        origin: PemOrigin,
        /// The expected kind of item, for example `private key`.
        what: &'static str,
    },
    /// The certificate has X.509 version 1 or 2, which have no fields for host names and identities.
    #[error(
        "the certificate in {origin} has an old X.509 version without host names, which TLS does not accept: {VERSION_3_HINT}"
    )]
    OldCertificateVersion {
        /// The source of the certificate.
        origin: PemOrigin,
    },
    /// The private key does not belong to the certificate. This also happens for a moment when the two files are replaced
    /// one after the other.
    #[error("the key in {key} does not match the certificate in {certificate}")]
    KeyMismatch {
        /// The source of the certificate.
        certificate: PemOrigin,
        /// The source of the key.
        key: PemOrigin,
    },
    /// A certificate in the chain has expired or is not valid yet.
    #[error("the certificate in {origin} {validity}", validity = describe_validity(*since, *until))]
    OutsideValidity {
        /// The source of the certificate.
        origin: PemOrigin,
        /// The start of its validity.
        since: SystemTime,
        /// The end of its validity.
        until: SystemTime,
    },
    /// The certificate has more than one URI, so its identity is ambiguous.
    #[error(
        "the certificate in {origin} has {count} URIs, so its identity is ambiguous: issue it with one URI"
    )]
    AmbiguousIdentity {
        /// The source of the certificate.
        origin: PemOrigin,
        /// The number of URIs.
        count: usize,
    },
    /// Neither a certificate nor roots are set.
    #[error("neither `certificate` nor `roots` is set: a server needs a certificate, a client needs roots")]
    MissingCertificateAndRoots,
    /// `allow_anonymous` is set without roots. A server without roots does not ask its clients for certificates.
    #[error("`allow_anonymous` requires `roots`: without roots, a server accepts every client anyway")]
    AnonymousWithoutRoots,
    /// A development certificate could not be created.
    #[error("cannot create a development certificate: {0}")]
    DevelopmentCertificate(String),
    /// A file cannot be written.
    #[error("cannot write {}: {cause}", path.display())]
    Write {
        /// The path of the file.
        path: PathBuf,
        /// The error of the system. The message includes it.
        cause: io::Error,
    },
    /// A source of [`revocation_lists`](super::TlsBuilder::revocation_lists) has no list or an unreadable one, or a list
    /// among the roots is damaged.
    #[error("cannot use the revocation lists in {origin}: {why}")]
    #[non_exhaustive]
    InvalidRevocationList {
        /// The source of the lists.
        origin: PemOrigin,
        /// The reason why it is invalid.
        why: String,
    },
    /// `revocation_lists` is set without roots. A server without roots does not ask its clients for certificates.
    #[error("`revocation_lists` requires `roots`: without roots, a server accepts every client")]
    RevocationWithoutRoots,
}

/// How to create a certificate that TLS accepts. `openssl x509 -req` creates version 1 if it adds no extensions.
const VERSION_3_HINT: &str = "create version 3; with `openssl x509 -req`, add `-extfile names.txt`, a file with a line such as \
                              `subjectAltName=DNS:orders.internal`";

fn describe_validity(since: SystemTime, until: SystemTime) -> String {
    let now = SystemTime::now();
    match (now.duration_since(until), since.duration_since(now)) {
        (Ok(elapsed), _) => format!("expired {} ago: renew it", format_duration(elapsed)),
        (_, Ok(remaining)) => {
            format!("becomes valid in {}: check the clock of this host", format_duration(remaining))
        }
        // The error may be displayed some time after the check.
        _ => "was not valid when it was loaded, and is valid now: load it again".to_owned(),
    }
}

/// Formats a duration as a whole number of its largest suitable unit.
pub(super) fn format_duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    match seconds {
        0..120 => format!("{seconds} s"),
        120..7_200 => format!("{} min", seconds / 60),
        7_200..172_800 => format!("{} h", seconds / 3_600),
        _ => format!("{} days", seconds / 86_400),
    }
}

/// Adds the peer, the reason and a fix to an error of rustls. Returns every other error unchanged.
pub(super) fn explain(error: io::Error, peer: impl Display) -> io::Error {
    let Some(tls) = error.get_ref().and_then(|error| error.downcast_ref::<rustls::Error>()) else {
        return error;
    };
    let (kind, reason) = describe(tls);
    connection_error(kind, peer, reason)
}

pub(super) fn connection_error(kind: io::ErrorKind, peer: impl Display, reason: impl Display) -> io::Error {
    io::Error::new(kind, format!("TLS connection with {peer} failed: {reason}"))
}

/// Returns the reason for an error of rustls, with a fix where there is one.
///
/// The kind is `PermissionDenied` if one side rejected the other, so that a retry cannot help, and `InvalidData` otherwise.
pub(in crate::transport) fn describe(error: &rustls::Error) -> (io::ErrorKind, String) {
    use rustls::{AlertDescription as Alert, CertificateError as Certificate, Error as Tls};
    let reason = match error {
        Tls::InvalidCertificate(certificate) => match certificate {
            Certificate::UnknownIssuer => {
                "the peer's certificate was not issued by one of the configured `roots`".into()
            }
            Certificate::Revoked => "the peer's certificate is revoked by a list in the configured `roots` or `revocation_lists`".into(),
            Certificate::Expired | Certificate::ExpiredContext { .. } => {
                "the peer's certificate has expired: renew it, or correct the clock of this host".into()
            }
            Certificate::NotValidYet | Certificate::NotValidYetContext { .. } => {
                "the peer's certificate is not valid yet: check the clock of this host".into()
            }
            Certificate::Other(other) if is_old_version_error(other) => {
                format!("the peer's certificate has an old X.509 version without host names: {VERSION_3_HINT}")
            }
            Certificate::Other(other) => format!("the peer's certificate {}", other.0),
            other => format!("the peer's certificate is invalid: {other}"),
        },
        Tls::NoCertificatesPresented => "the client has no certificate, and this server requires one".into(),
        Tls::AlertReceived(alert) => match alert {
            Alert::CertificateRequired => {
                "the server requires a client certificate: set `TlsBuilder::certificate`".into()
            }
            Alert::UnknownCA | Alert::DecryptError => {
                "the peer does not trust the issuer of the local certificate".into()
            }
            Alert::CertificateExpired => {
                "the peer rejected the local certificate as expired or not yet valid: renew it, or compare the clocks"
                    .into()
            }
            Alert::CertificateRevoked => "the peer rejected the local certificate as revoked: issue a new one".into(),
            Alert::AccessDenied | Alert::BadCertificate | Alert::CertificateUnknown => {
                format!("the peer rejected the local certificate ({alert:?})")
            }
            Alert::NoApplicationProtocol => format!("the server {}", Sentence::AlpnRejected),
            other => format!("the peer rejected the connection ({other:?})"),
        },
        Tls::InvalidMessage(_) => return (io::ErrorKind::InvalidData, "the peer does not speak TLS".into()),
        Tls::NoApplicationProtocol => format!("the client {}", Sentence::AlpnRejected),
        Tls::PeerIncompatible(why) => format!("the peer does not support the required TLS 1.3 features ({why:?})"),
        other => return (io::ErrorKind::InvalidData, other.to_string()),
    };
    (io::ErrorKind::PermissionDenied, reason)
}

fn is_old_version_error(error: &rustls::OtherError) -> bool {
    matches!(error.0.downcast_ref(), Some(webpki::Error::UnsupportedCertVersion))
}

pub(super) fn missing_server_name_error(address: &Address) -> io::Error {
    let message = format!(
        "{address} has no host name to check the server's certificate against; set `TlsBuilder::server_name` or \
         `TlsBuilder::server_identity`"
    );
    io::Error::new(io::ErrorKind::InvalidInput, message)
}

pub(super) fn missing_setting_error(setting: &str, role: &str) -> io::Error {
    io::Error::new(
        io::ErrorKind::InvalidInput,
        format!("a {role} needs `TlsBuilder::{setting}`, which is not set"),
    )
}
