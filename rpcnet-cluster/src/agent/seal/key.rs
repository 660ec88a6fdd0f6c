//! A secret gossip key and its public id.

use std::fmt;
use std::str::FromStr;

use chacha20poly1305::{AeadInOut, KeyInit, XChaCha20Poly1305};
use data_encoding::{BASE64, BASE64_NOPAD, HEXLOWER_PERMISSIVE};
use zeroize::{Zeroize, Zeroizing};

use super::KeyError;

const KEY_BYTES: usize = 32;
/// The length of an XChaCha20-Poly1305 nonce.
pub(crate) const NONCE_BYTES: usize = 24;
/// The length of the authentication tag.
pub(crate) const TAG_BYTES: usize = 16;
/// The associated data from which the fingerprint of a key is computed, with an all-zero nonce.
///
/// No packet uses this nonce in practice, because the nonces of packets are random.
const KEY_ID_CONTEXT: &[u8] = b"rpcnet-cluster key id";

/// A secret key that encrypts gossip. All nodes of a cluster share it; see [`Keyring`](crate::Keyring).
///
/// `Debug` prints the [`KeyId`] and not the key. The key is erased from memory when it is dropped. Copies of the bytes that
/// your program makes are not erased.
///
/// ```
/// use rpcnet_cluster::Key;
///
/// let key: Key = "000102030405060708090a0b0c0d0e0f101112131415161718191a1b1c1d1e1f".parse()?;
/// assert_eq!(key, "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=".parse()?);
/// assert_eq!(format!("{key:?}"), format!("Key({})", key.id()));
/// # Ok::<(), rpcnet_cluster::KeyError>(())
/// ```
#[derive(Clone)]
pub struct Key {
    /// Contains the key bytes, and erases them when it is dropped.
    cipher: XChaCha20Poly1305,
    /// Identifies the key without revealing it.
    fingerprint: [u8; TAG_BYTES],
}

/// The public id of a key: four bytes that each packet encrypted with the key contains. The key cannot be computed from its
/// id.
///
/// ```
/// use rpcnet_cluster::Key;
///
/// let key: Key = "1f".repeat(32).parse()?;
/// // The id is safe to log, for example to compare the keys of two nodes.
/// println!("{}", key.id());
/// # Ok::<(), rpcnet_cluster::KeyError>(())
/// ```
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct KeyId(u32);

impl Key {
    /// Creates a key from 32 bytes. They must be random: do not use a password.
    pub fn from_bytes(mut bytes: [u8; KEY_BYTES]) -> Self {
        let cipher = XChaCha20Poly1305::new((&bytes).into());
        bytes.zeroize();
        let mut key = Self { cipher, fingerprint: [0; TAG_BYTES] };
        key.fingerprint = key.seal(&[0; NONCE_BYTES], KEY_ID_CONTEXT, &mut []);
        key
    }

    /// Generates a random key.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::NoRandomness`] if the operating system cannot provide random bytes.
    pub fn generate() -> Result<Self, KeyError> {
        let mut bytes = Zeroizing::new([0; KEY_BYTES]);
        getrandom::fill(&mut *bytes).map_err(|error| KeyError::NoRandomness { cause: error.into() })?;
        Ok(Self::from_bytes(*bytes))
    }

    /// Returns the public id of the key.
    pub fn id(&self) -> KeyId {
        let [a, b, c, d, ..] = self.fingerprint;
        KeyId(u32::from_be_bytes([a, b, c, d]))
    }

    /// Encrypts `text` in place, and returns the tag that authenticates `text` and `associated`.
    pub(super) fn seal(
        &self,
        nonce: &[u8; NONCE_BYTES],
        associated: &[u8],
        text: &mut [u8],
    ) -> [u8; TAG_BYTES] {
        let tag = self.cipher.encrypt_inout_detached(nonce.into(), associated, text.into());
        tag.expect("encryption fails only for more than 256 GiB").into()
    }

    /// Decrypts `text` in place. Returns `false` if the text, the tag, the nonce or `associated` was changed.
    #[must_use]
    pub(super) fn open(
        &self,
        nonce: &[u8; NONCE_BYTES],
        associated: &[u8],
        text: &mut [u8],
        tag: &[u8; TAG_BYTES],
    ) -> bool {
        self.cipher.decrypt_inout_detached(nonce.into(), associated, text.into(), tag.into()).is_ok()
    }
}

/// Parses 64 hexadecimal digits, or base64 with or without padding.
impl FromStr for Key {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let text = rpcnet::workspace::text::unquote(text).as_bytes();
        let encoding = match text.len() {
            64 => HEXLOWER_PERMISSIVE,
            44 => BASE64,
            43 => BASE64_NOPAD,
            _ => return Err(KeyError::InvalidKey),
        };
        let bytes = Zeroizing::new(encoding.decode(text).map_err(|_| KeyError::InvalidKey)?);
        let bytes: [u8; KEY_BYTES] = bytes.as_slice().try_into().map_err(|_| KeyError::InvalidKey)?;
        Ok(Self::from_bytes(bytes))
    }
}

impl PartialEq for Key {
    fn eq(&self, other: &Self) -> bool {
        self.fingerprint == other.fingerprint
    }
}

impl Eq for Key {}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Key({})", self.id())
    }
}

impl KeyId {
    pub(super) fn from_bytes(bytes: [u8; 4]) -> Self {
        Self(u32::from_be_bytes(bytes))
    }

    pub(super) fn to_bytes(self) -> [u8; 4] {
        self.0.to_be_bytes()
    }
}

impl fmt::Display for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0)
    }
}

impl fmt::Debug for KeyId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
