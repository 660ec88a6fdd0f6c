//! The name of a server's cluster, at the end of its hello.

use std::sync::Arc;

use bytes::{Buf, BufMut};

use super::{head::truncate_text, output::CloseReason};
use crate::base::MethodId;

/// The name of a cluster as a server announces it.
///
/// The hello of a server with 1000 methods has room for only 17 bytes of text. Clients therefore compare the hash, and use the text
/// only for their error.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct ClusterName {
    hash: u64,
    text: Arc<[u8]>,
}

impl ClusterName {
    /// The size of the hash and of the length of the text.
    const FIXED_BYTES: usize = 9;

    pub(crate) fn new(name: &str) -> Self {
        Self { hash: hash(name), text: truncate_text(name, u8::MAX.into()).as_bytes().into() }
    }

    /// Returns an error unless this is the cluster of a client with the name `ours`.
    pub(super) fn check(&self, ours: &str) -> Result<(), CloseReason> {
        if self.hash == hash(ours) {
            return Ok(());
        }

        let theirs = String::from_utf8_lossy(&self.text).into_owned();
        Err(CloseReason::OtherCluster { theirs, ours: ours.to_owned() })
    }

    /// Appends at most `room` bytes, and shortens the text for that.
    pub(super) fn encode(&self, room: usize, out: &mut impl BufMut) {
        let length = self.text.len().min(room.saturating_sub(Self::FIXED_BYTES));

        out.put_u64_le(self.hash);
        out.put_u8(length as u8);
        out.put_slice(&self.text[..length]);
    }

    /// Returns `None` if the name is missing or truncated.
    pub(super) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let hash = bytes.try_get_u64_le().ok()?;
        let length = bytes.try_get_u8().ok()?;
        Some(Self { hash, text: bytes.get(..length.into())?.into() })
    }
}

fn hash(name: &str) -> u64 {
    MethodId::from_name(name).to_bits()
}
