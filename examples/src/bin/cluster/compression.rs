//! The service: compresses and hashes chunks of files.

use bytes::Bytes;
use rpcnet::{CallError, rpc_trait};
use serde::{Deserialize, Serialize};
use sha2::{Digest, Sha256};

/// Compresses chunks of files. The gateway has the same interface as the workers, and forwards its calls to them.
#[rpc_trait]
pub(crate) trait Compression {
    /// Compresses and hashes up to [`CHUNK_BYTES_MAX`] bytes.
    ///
    /// The result depends only on the bytes, so a call can be retried on another worker.
    #[rpc(read)]
    async fn compress(&self, chunk: Bytes) -> Result<CompressResponse, CompressError>;
}

/// The maximum size of a chunk in bytes. A worker needs only milliseconds for it.
pub(crate) const CHUNK_BYTES_MAX: usize = 64 * 1024;

/// A compressed chunk, and the worker that compressed it.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct CompressResponse {
    /// The label of the worker.
    pub(crate) worker: String,
    pub(crate) chunk: CompressedChunk,
}

/// The result for one chunk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CompressedChunk {
    /// The SHA-256 hash of the chunk.
    pub(crate) digest: [u8; 32],
    /// The chunk in Deflate format.
    pub(crate) deflated: Bytes,
}

impl CompressedChunk {
    /// The default of zlib and gzip.
    const COMPRESSION_LEVEL: u8 = 6;

    /// Compresses and hashes a chunk. Takes about 20 µs per KiB of text.
    pub(crate) fn from_bytes(chunk: &[u8]) -> Self {
        let deflated = miniz_oxide::deflate::compress_to_vec(chunk, Self::COMPRESSION_LEVEL);
        Self { digest: Sha256::digest(chunk).into(), deflated: deflated.into() }
    }
}

/// A chunk was not compressed.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub(crate) enum CompressError {
    #[error("the chunk has {bytes} bytes (limit: {CHUNK_BYTES_MAX})")]
    TooLarge { bytes: usize },
    /// The gateway got no response from a worker. A retry is safe.
    #[error("no response from a worker: {0}")]
    CallFailed(String),
    /// The worker is shutting down, or its computation panicked.
    #[error("the compression was aborted: {0}")]
    TaskFailed(String),
    /// The example has broken the worker on purpose.
    #[error("the disk of the worker is full")]
    DiskFull,
}

/// Used by the gateway. Forwards an error of the worker unchanged.
impl From<CallError<CompressError>> for CompressError {
    fn from(error: CallError<CompressError>) -> Self {
        match error {
            CallError::App(error) => error,
            error => Self::CallFailed(error.to_string()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_output_can_be_decompressed_and_is_deterministic() {
        let chunk = b"to be or not to be, that is the question".repeat(100);
        let compressed = CompressedChunk::from_bytes(&chunk);
        assert!(compressed.deflated.len() < chunk.len() / 10);
        assert_eq!(miniz_oxide::inflate::decompress_to_vec(&compressed.deflated).unwrap(), chunk);
        assert_eq!(compressed, CompressedChunk::from_bytes(&chunk));
        assert_ne!(compressed, CompressedChunk::from_bytes(&chunk[1..]));
    }
}
