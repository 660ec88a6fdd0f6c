//! The hello: the first message of each end, with protocol versions, codec and limits.
//!
//! ```text
//!  0       4     5     6       7     8             12          16            20              24        26
//! +-------+-----+-----+-------+-----+-------------+-----------+-------------+---------------+---------+-----------+
//! | magic | min | max | codec | 0   | message max | calls max | streams max | stream window | ext len | extension |
//! +-------+-----+-----+-------+-----+-------------+-----------+-------------+---------------+---------+-----------+
//!   "RpcN"  u8    u8    u8            u32           u32         u32           u32             u16
//! ```
//!
//! `min` and `max` are the supported protocol versions. Both ends use the highest version that they have in common. The
//! connector selects the codec, and the acceptor returns the same number. An acceptor that does not support the version
//! or the codec sends its own hello and closes the connection. A connector accepts no calls and therefore sends 0 for
//! `calls max` and `streams max`.
//!
//! The extension of an acceptor identifies the server. The connector sends none:
//!
//! ```text
//!  0            16           32             36
//! +------------+------------+--------------+
//! | process id | records id | buffered max |   unknown bytes at the end are skipped
//! +------------+------------+--------------+
//!   16 bytes     16 bytes     u32
//! ```

use bytes::{Buf, BufMut, BytesMut};
use uuid::Uuid;

use super::{
    limits::{Limits, STREAM_WINDOW_MIN},
    output::CloseReason,
};
use crate::codec::Codec;

/// The first four bytes from each end.
pub(crate) const MAGIC: [u8; 4] = *b"RpcN";

/// The protocol version of this build.
pub(crate) const VERSION: u8 = 2;

const FIXED_BYTES: usize = 26;

/// The maximum size of a hello's extension, in bytes. Larger than needed, for later versions, and small because it is
/// buffered for peers that are not authenticated yet.
pub(crate) const EXTENSION_MAX: usize = 4 << 10;

/// The random ids of a server. A client compares them to find out whether two connections lead to the same server.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServerIds {
    /// Identifies the server until it stops. A restarted server has another id.
    pub(crate) process: Uuid,
    /// Identifies the records of keyed calls. Servers that share a store have the same id, and it survives a restart if
    /// the records do.
    pub(crate) records: Uuid,
}

/// The extension of an acceptor's hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ServerInfo {
    pub(crate) ids: ServerIds,
    /// The maximum total size of the large calls that the server accepts on this connection.
    pub(crate) buffered_bytes_max: u32,
}

impl ServerInfo {
    const BYTES: usize = 36;

    fn encode(&self, out: &mut BytesMut) {
        out.put_slice(self.ids.process.as_bytes());
        out.put_slice(self.ids.records.as_bytes());
        out.put_u32_le(self.buffered_bytes_max);
    }

    /// Returns `None` if the extension is too short, because the peer is a connector or another implementation.
    fn decode(mut extension: &[u8]) -> Option<Self> {
        let process = Uuid::from_u128(extension.try_get_u128().ok()?);
        let records = Uuid::from_u128(extension.try_get_u128().ok()?);
        let buffered_bytes_max = extension.try_get_u32_le().ok()?;
        Some(Self { ids: ServerIds { process, records }, buffered_bytes_max })
    }
}

/// The content of a hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) versions: (u8, u8),
    pub(crate) codec: Codec,
    pub(crate) message_bytes_max: u32,
    pub(crate) calls_max: u32,
    /// The number of concurrent calls that can have streams.
    pub(crate) streams_max: u32,
    pub(crate) stream_window: u32,
    /// Only acceptors send it.
    pub(crate) server: Option<ServerInfo>,
}

impl Hello {
    /// Creates the hello of this end. `server` is present if this end is an acceptor.
    pub(crate) fn new(codec: Codec, limits: &Limits, server: Option<ServerIds>) -> Self {
        let buffered_bytes_max = u32::try_from(limits.buffered_bytes_max).unwrap_or(u32::MAX);
        Self {
            versions: (VERSION, VERSION),
            codec,
            message_bytes_max: limits.message_bytes_max,
            calls_max: limits.calls_max,
            streams_max: limits.streams_max,
            stream_window: limits.stream_window,
            server: server.map(|ids| ServerInfo { ids, buffered_bytes_max }),
        }
    }

    pub(crate) fn encode(&self, out: &mut BytesMut) {
        out.put_slice(&MAGIC);
        out.put_slice(&[self.versions.0, self.versions.1, self.codec.to_wire(), 0]);
        out.put_u32_le(self.message_bytes_max);
        out.put_u32_le(self.calls_max);
        out.put_u32_le(self.streams_max);
        out.put_u32_le(self.stream_window);
        out.put_u16_le(self.server.map_or(0, |_| ServerInfo::BYTES as u16));
        if let Some(server) = &self.server {
            server.encode(out);
        }
    }

    /// Removes a hello from the front of `bytes`. Returns `None` until it is complete, and an error as soon as a byte
    /// is wrong.
    pub(crate) fn decode(bytes: &mut BytesMut) -> Result<Option<Self>, CloseReason> {
        let magic = &bytes[..bytes.len().min(MAGIC.len())];
        if !MAGIC.starts_with(magic) {
            return Err(CloseReason::NotThisProtocol);
        }
        // Check the versions first: the hello of another version can have a different format after them.
        let Some(&[.., min, max]) = bytes.first_chunk::<6>() else { return Ok(None) };
        if !(min..=max).contains(&VERSION) {
            return Err(CloseReason::VersionMismatch { theirs: (min, max), ours: VERSION });
        }
        let Some(fixed) = bytes.get(..FIXED_BYTES) else { return Ok(None) };
        let mut rest = &fixed[MAGIC.len() + 2..];
        let codec = rest.get_u8();
        let codec = Codec::from_wire(codec).ok_or(CloseReason::UnknownCodec(codec))?;
        rest.advance(1);
        let (message_bytes_max, calls_max) = (rest.get_u32_le(), rest.get_u32_le());
        let (streams_max, stream_window) = (rest.get_u32_le(), rest.get_u32_le());
        if stream_window < STREAM_WINDOW_MIN {
            return Err(CloseReason::violation(format_args!(
                "stream window of {stream_window} bytes in the hello (minimum: {STREAM_WINDOW_MIN})"
            )));
        }
        let extension = usize::from(rest.get_u16_le());
        if extension > EXTENSION_MAX {
            return Err(CloseReason::violation(format_args!(
                "extension of {extension} bytes in the hello (maximum: {EXTENSION_MAX})"
            )));
        }
        let Some(extension) = bytes.get(FIXED_BYTES..FIXED_BYTES + extension) else { return Ok(None) };
        let (server, length) = (ServerInfo::decode(extension), FIXED_BYTES + extension.len());
        bytes.advance(length);
        Ok(Some(Self {
            versions: (min, max),
            codec,
            message_bytes_max,
            calls_max,
            streams_max,
            stream_window,
            server,
        }))
    }
}
