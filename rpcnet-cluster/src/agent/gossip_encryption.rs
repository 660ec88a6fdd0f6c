//! Encrypts and decrypts a node's gossip. A node with a keyring accepts only encrypted gossip, a node without one only
//! plain text.

use std::io;
use std::sync::Arc;

use rpcnet::transport::Transport;

use super::gossip_transport::{DecodeErrorCallback, GossipTransport};
use super::keyring::Keyring;
use super::seal::{self, NONCE_BYTES, SALT_BYTES, SealContext, SecureSession};
use crate::membership::DecodeError;

/// The encryption of a node's gossip. Without a keyring, gossip is sent in plain text.
#[derive(Clone, Debug)]
pub(crate) struct GossipEncryption {
    context: SealContext,
    keyring: Option<Keyring>,
}

impl GossipEncryption {
    pub(crate) fn new(cluster_name: &str, keyring: Option<Keyring>) -> Self {
        Self { context: SealContext::new(cluster_name), keyring }
    }

    pub(super) fn has_keyring(&self) -> bool {
        self.keyring.is_some()
    }

    /// Encrypts an outgoing datagram. Fails if the system cannot provide random bytes.
    pub(crate) fn seal_datagram(&self, bytes: Vec<u8>) -> io::Result<Vec<u8>> {
        let Some(keyring) = &self.keyring else { return Ok(bytes) };
        let nonce = random_bytes::<NONCE_BYTES>()?;
        Ok(seal::seal_datagram(&self.context, &keyring.key_set(), &nonce, &bytes))
    }

    /// Decrypts a received datagram.
    pub(crate) fn open_datagram(&self, bytes: Vec<u8>) -> Result<Vec<u8>, DecodeError> {
        match &self.keyring {
            Some(keyring) => seal::open_datagram(&self.context, &keyring.key_set(), &bytes),
            None if seal::is_sealed(&bytes) => Err(DecodeError::Sealed),
            None => Ok(bytes),
        }
    }

    /// Returns a transport that encrypts the streams of `inner`. Decode errors are passed to `on_decode_error`.
    pub(super) fn wrap_transport(
        &self,
        inner: Arc<dyn Transport>,
        on_decode_error: DecodeErrorCallback,
    ) -> GossipTransport {
        GossipTransport::new(self.clone(), inner, on_decode_error)
    }

    /// Creates the session for a stream that this node opens. Returns `None` without a keyring.
    pub(super) fn initiator_session(&self) -> io::Result<Option<(SecureSession, Keyring)>> {
        let Some(keyring) = self.keyring.clone() else { return Ok(None) };
        let session =
            SecureSession::initiator(self.context.clone(), &keyring.key_set(), random_bytes::<SALT_BYTES>()?);
        Ok(Some((session, keyring)))
    }

    /// Creates the session for a stream that this node accepted. Returns `None` without a keyring.
    pub(super) fn responder_session(&self) -> io::Result<Option<(SecureSession, Keyring)>> {
        let Some(keyring) = self.keyring.clone() else { return Ok(None) };
        Ok(Some((SecureSession::responder(self.context.clone(), random_bytes::<SALT_BYTES>()?), keyring)))
    }
}

/// Returns random bytes from the operating system.
///
/// The process keeps no generator state. A virtual machine that is copied while it runs would otherwise repeat nonces.
fn random_bytes<const N: usize>() -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes)?;
    Ok(bytes)
}
