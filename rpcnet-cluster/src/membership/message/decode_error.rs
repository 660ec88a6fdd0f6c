//! The reasons why a message from the network cannot be decoded.

use thiserror::Error;

use super::MessageError;

/// The reason why a message from the network cannot be decoded.
///
/// It helps to find configuration mistakes, such as different keys or cluster names. The sender is not authenticated,
/// so it has one effect only: a starting node does not found a cluster while it cannot decode the responses of a seed.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum DecodeError {
    /// The message is not encrypted, but this node requires encryption.
    #[error("message is not encrypted, but this node has a keyring")]
    Plaintext,
    /// The message is encrypted, but this node has no keyring.
    #[error("message is encrypted, but this node has no keyring")]
    Sealed,
    /// The message is encrypted with a key that this node does not have.
    #[error("message is encrypted with a key that is not in this node's keyring")]
    UnknownKey,
    /// The message names a key of this node but fails authentication: it was changed in transit or forged.
    #[error("message failed authentication: it was changed or forged")]
    Forged,
    /// The message belongs to a cluster with another name.
    #[error("message belongs to a cluster with another name")]
    OtherCluster,
    /// The sender supports no protocol version that this node supports.
    #[error("sender has no protocol version in common with this node")]
    UnsupportedVersion,
    /// The message was sent by this node itself.
    #[error("message was sent by this node itself")]
    FromSelf,
    /// The datagram was received before, or is older than the latest 128 datagrams of its sender. An attacker may have
    /// recorded and repeated it.
    #[error("datagram was received before or is too old")]
    Replayed,
    /// The bytes are not a valid message of the protocol.
    #[error("malformed message")]
    Malformed,
}

impl DecodeError {
    /// Returns whether the sender is probably a node with other keys, another cluster name or another version.
    pub(crate) fn is_configuration_error(self) -> bool {
        matches!(
            self,
            Self::Plaintext | Self::Sealed | Self::UnknownKey | Self::OtherCluster | Self::UnsupportedVersion
        )
    }
}

impl From<MessageError> for DecodeError {
    fn from(error: MessageError) -> Self {
        match error {
            MessageError::OtherCluster => Self::OtherCluster,
            MessageError::UnsupportedVersion => Self::UnsupportedVersion,
            MessageError::FromSelf => Self::FromSelf,
            MessageError::Replayed => Self::Replayed,
            MessageError::Truncated | MessageError::TooLong | MessageError::InvalidField(_) => {
                Self::Malformed
            }
        }
    }
}
