//! The errors of keys and keyrings.

use std::io;
use std::path::PathBuf;

use thiserror::Error;

use super::KeyId;
use super::key_set::KEYS_MAX;

/// An error of a [`Key`](crate::Key) or a [`Keyring`](crate::Keyring).
///
/// The keyring is not changed. The messages contain key ids, but no keys.
///
/// ```
/// use rpcnet_cluster::{Key, KeyError};
///
/// assert!(matches!("secret".parse::<Key>(), Err(KeyError::InvalidKey)));
/// ```
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum KeyError {
    /// The text is not a key.
    #[error(
        "invalid key: a key is 32 random bytes, as 64 hexadecimal digits or in base64 (create one with \
         `openssl rand -hex 32`)"
    )]
    InvalidKey,
    /// A line of a key list is not a key.
    #[error(
        "invalid key on line {line}: a key is 32 random bytes, as 64 hexadecimal digits or in base64 (create one with \
         `openssl rand -hex 32`)"
    )]
    InvalidLine {
        /// The line number, starting at 1.
        line: usize,
    },
    /// A key list contains no key.
    #[error("the key list is empty: write one key per line, with the primary key first")]
    Empty,
    /// A key file cannot be read or is invalid.
    #[error("cannot read the keys in {}: {cause}", path.display())]
    InvalidFile {
        /// The path of the key file.
        path: PathBuf,
        /// The system's error or the error in the key list, which the message includes.
        cause: io::Error,
    },
    /// The keyring already contains the maximum number of keys.
    #[error("the keyring is full: it contains {} keys; remove the keys that are no longer used", KEYS_MAX)]
    Full,
    /// The keyring contains another key with the same id. This happens by chance once in four billion keys.
    #[error("the keyring contains another key with the id {id}: generate a new key")]
    DuplicateId {
        /// The id of both keys.
        id: KeyId,
    },
    /// The keyring does not contain the key.
    #[error("the keyring does not contain the key {id}: add it first, on every node")]
    Unknown {
        /// The id of the missing key.
        id: KeyId,
    },
    /// The primary key cannot be removed.
    #[error("cannot remove the primary key {id}: make another key the primary key first")]
    IsPrimary {
        /// The id of the primary key.
        id: KeyId,
    },
    /// The operating system cannot provide random bytes.
    #[error("the operating system cannot provide random bytes: {cause}")]
    NoRandomness {
        /// The system's error, which the message includes.
        cause: io::Error,
    },
    /// A key list is in the format of a later release of RpcNet.
    #[error(
        "the key list has format version {version}, but this release of RpcNet reads up to version {supported}; upgrade \
         RpcNet, or write the list in the older format"
    )]
    #[non_exhaustive]
    NewerVersion {
        /// The version of the list.
        version: u32,
        /// The newest version that this release reads.
        supported: u32,
    },
}
