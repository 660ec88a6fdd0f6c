//! Explanations for failed QUIC connections.

use std::{fmt::Display, io, io::ErrorKind};

use quinn::{ConnectionError, TransportErrorCode};
use rustls::AlertDescription;

use super::stream::CLOSE_REJECTED;
use crate::transport::tls;

/// Converts an error of quinn into one with the peer, the reason and a fix.
pub(super) fn explain(error: ConnectionError, peer: impl Display) -> io::Error {
    let (kind, reason) = describe(error);
    connection_error(kind, peer, reason)
}

/// Converts the error with which the local verifier rejected the server's certificate.
pub(super) fn explain_rejected_certificate(error: &rustls::Error, peer: impl Display) -> io::Error {
    let (kind, reason) = tls::error::describe(error);
    connection_error(kind, peer, reason)
}

pub(super) fn connection_error(kind: ErrorKind, peer: impl Display, reason: impl Display) -> io::Error {
    io::Error::new(kind, format!("QUIC connection with {peer} failed: {reason}"))
}

/// Returns the TLS alert in a QUIC error code. Codes from 0x100 to 0x1ff contain one (RFC 9001, section 4.8).
fn tls_alert(code: TransportErrorCode) -> Option<AlertDescription> {
    let code = u64::from(code).checked_sub(0x100)?;
    u8::try_from(code).ok().map(AlertDescription::from)
}

fn describe(error: ConnectionError) -> (ErrorKind, String) {
    match error {
        // The peer reported the error.
        ConnectionError::ConnectionClosed(close) => match tls_alert(close.error_code) {
            Some(alert) => tls::error::describe(&rustls::Error::AlertReceived(alert)),
            None if close.error_code == TransportErrorCode::CONNECTION_REFUSED => {
                (ErrorKind::ConnectionRefused, "the server does not accept new connections".into())
            }
            None => (ErrorKind::ConnectionAborted, format!("the peer closed the connection: {close}")),
        },
        // This side detected the error.
        ConnectionError::TransportError(error) => match tls_alert(error.code) {
            Some(AlertDescription::NoApplicationProtocol) => {
                tls::error::describe(&rustls::Error::NoApplicationProtocol)
            }
            Some(_) => (ErrorKind::PermissionDenied, error.reason),
            None => (ErrorKind::InvalidData, error.to_string()),
        },
        ConnectionError::ApplicationClosed(close) if close.error_code == CLOSE_REJECTED => {
            (ErrorKind::PermissionDenied, String::from_utf8_lossy(&close.reason).into_owned())
        }
        ConnectionError::ApplicationClosed(close) if close.reason.is_empty() => {
            (ErrorKind::ConnectionAborted, "the peer closed the connection".into())
        }
        ConnectionError::ApplicationClosed(close) => {
            (ErrorKind::ConnectionAborted, String::from_utf8_lossy(&close.reason).into_owned())
        }
        ConnectionError::Reset => (
            ErrorKind::ConnectionReset,
            "the peer does not know the connection: it may have restarted".into(),
        ),
        ConnectionError::TimedOut => (
            ErrorKind::TimedOut,
            "no packet arrived from the peer for the idle timeout (`QuicBuilder::idle_timeout`)".into(),
        ),
        ConnectionError::VersionMismatch => {
            (ErrorKind::InvalidData, "the peer supports no common version of QUIC".into())
        }
        error @ (ConnectionError::LocallyClosed | ConnectionError::CidsExhausted) => {
            (ErrorKind::ConnectionAborted, error.to_string())
        }
    }
}
