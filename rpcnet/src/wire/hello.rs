//! The hello: the first message of each end, with protocol versions and limits.
//!
//! ```text
//!  0       4     5     6       7     8             12          16            20              24        26
//! +-------+-----+-----+-------+-----+-------------+-----------+-------------+---------------+---------+-----------+
//! | magic | min | max | flags | more| message max | calls max | streams max | stream window | ext len | extension |
//! +-------+-----+-----+-------+-----+-------------+-----------+-------------+---------------+---------+-----------+
//!   "RpcN"  u8    u8    u8      u8    u32           u32         u32           u32             u16
//! ```
//!
//! `min` and `max` are the supported protocol versions. Both ends use the highest version that they have in common.
//! An acceptor that supports none of them sends its own hello and closes the connection. A connector accepts no calls and therefore sends 0 for
//! `calls max` and `streams max`.
//!
//! The extension of an acceptor identifies the server. The connector sends none:
//!
//! ```text
//!  0            16           32             36      38
//! +------------+------------+--------------+-------+-----------------+----------------+--------------+
//! | process id | records id | buffered max | count | method versions | handover terms | cluster name |
//! +------------+------------+--------------+-------+-----------------+----------------+--------------+
//!   16 bytes     16 bytes     u32            u16     u32 each          16 or 32 bytes   optional
//! ```
//!
//! Before a cluster name, the terms always have 32 bytes. Unknown bytes at the end are skipped.

use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use tracing::warn;
use uuid::Uuid;

use super::{
    cluster_name::ClusterName,
    limits::{Limits, STREAM_WINDOW_MIN},
    output::CloseReason,
};
use crate::base::{HandoverTerms, MethodId};

/// The first four bytes from each end.
pub(crate) const MAGIC: [u8; 4] = *b"RpcN";

/// The protocol version of this build.
pub(crate) const VERSION: u8 = 2;

const FIXED_BYTES: usize = 26;

/// The flag of a connector that sends only keyed calls. A draining server accepts no other connections.
const KEYED_ONLY: u8 = 1;

/// The flags `NAMED`, `SHORT_QUERIES` and `STEPS` of an acceptor. Each server of RpcNet sets all three.
const FULL_PROTOCOL: u8 = 2 | 64 | 128;

/// The flag of an end that offers compression. It is used if both ends set it.
const LZ4: u8 = 4;

/// The flag of an acceptor whose records of keyed calls are in a store for several processes.
const SHARED_RECORDS: u8 = 8;

/// The flag of an acceptor that lets some clients call on behalf of others. Any other one could ignore the name of the caller.
const ON_BEHALF: u8 = 16;

/// The flag of a connector that does not wait for a starting server, and of the reply of such a server.
const STARTING: u8 = 32;

/// The flag in `more` of an end that reads BULK frames. They are used if both ends set it.
const BULK: u8 = 1;

/// The maximum size of a hello's extension, in bytes. Small, because it is buffered for peers that are not authenticated yet.
pub(crate) const EXTENSION_MAX: usize = 4 << 10;

/// The size of the handover terms with a node id. Zeros fill shorter ones if a cluster name follows.
const TERMS_BYTES: usize = 32;

/// The random ids of a server. A client compares them to find out whether two connections lead to the same server.
///
/// An address does not identify a server: it can belong to a load balancer, and one server can have several.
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

/// The versions of a server's typed methods. A client sends a call in bincode only if its own version is among them.
///
/// The list is part of the hello, so that a client selects the codec before it sends a call. It never has to
/// repeat a call in another codec, which is impossible for the items of a stream.
///
/// An entry is the fingerprint XOR the lower half of the method id. If an entry matches by chance, the server still compares the
/// fingerprint in the call.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct MethodVersions {
    entries: Arc<[u32]>,
    /// Whether the hello has the flags [`FULL_PROTOCOL`] and the terms of a handover. Another implementation can omit them, and is
    /// then a *basic* server.
    pub(crate) has_full_protocol: bool,
    /// The flag [`SHARED_RECORDS`].
    pub(crate) shares_records: bool,
    /// The flag [`ON_BEHALF`].
    pub(crate) accepts_on_behalf: bool,
    /// Present if the keyed methods take part in handovers.
    pub(crate) handover: Option<HandoverTerms>,
    /// The cluster of the server. A connector removes it when it has checked it.
    pub(crate) cluster: Option<ClusterName>,
}

impl MethodVersions {
    /// The maximum number of entries, so that they fit into the extension.
    const LEN_MAX: usize = 1000;

    /// Creates the list from the ids and fingerprints of the methods.
    pub(crate) fn new(methods: impl IntoIterator<Item = (MethodId, u32)>) -> Self {
        let mut entries: Vec<_> =
            methods.into_iter().map(|(id, fingerprint)| Self::entry(id, fingerprint)).collect();
        if entries.len() > Self::LEN_MAX {
            warn!(
                methods = entries.len(),
                limit = Self::LEN_MAX,
                "the server has too many methods: calls to some of them do not use bincode"
            );
            entries.truncate(Self::LEN_MAX);
        }
        entries.sort_unstable();
        Self { entries: entries.into(), ..Self::default() }
    }

    pub(crate) fn with_full_protocol(self, has_full_protocol: bool) -> Self {
        Self { has_full_protocol, ..self }
    }

    pub(crate) fn with_shared_records(self, shares_records: bool) -> Self {
        Self { shares_records, ..self }
    }

    pub(crate) fn with_on_behalf(self, accepts_on_behalf: bool) -> Self {
        Self { accepts_on_behalf, ..self }
    }

    pub(crate) fn with_handover(self, terms: HandoverTerms) -> Self {
        Self { handover: Some(terms), ..self }
    }

    pub(crate) fn with_cluster(self, name: Option<&str>) -> Self {
        Self { cluster: name.map(ClusterName::new), ..self }
    }

    #[inline]
    pub(crate) fn contains(&self, id: MethodId, fingerprint: u32) -> bool {
        self.entries.binary_search(&Self::entry(id, fingerprint)).is_ok()
    }

    fn entry(id: MethodId, fingerprint: u32) -> u32 {
        id.to_bits() as u32 ^ fingerprint
    }

    /// Appends the list to the start of an extension.
    fn encode(&self, extension: &mut BytesMut) {
        extension.put_u16_le(self.entries.len() as u16);
        self.entries.iter().for_each(|entry| extension.put_u32_le(*entry));

        let terms_end = extension.len() + TERMS_BYTES;
        if let Some(terms) = self.handover {
            terms.encode(extension);
        }

        if let Some(cluster) = &self.cluster {
            extension.resize(terms_end, 0);
            cluster.encode(EXTENSION_MAX.saturating_sub(terms_end), extension);
        }
    }

    /// Returns `None` if the list is truncated. If it is not sorted, some calls avoid bincode without need.
    fn decode(mut bytes: &[u8]) -> Option<Self> {
        let count = bytes.try_get_u16_le().ok()?;
        let entries = (0..count).map(|_| bytes.try_get_u32_le().ok()).collect::<Option<_>>()?;
        let cluster = bytes.get(TERMS_BYTES..).and_then(ClusterName::decode);
        Some(Self { entries, handover: HandoverTerms::decode(bytes), cluster, ..Self::default() })
    }
}

/// The content of a hello.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Hello {
    pub(crate) versions: (u8, u8),
    /// The flag [`KEYED_ONLY`].
    pub(crate) is_keyed_only: bool,
    /// The flag [`STARTING`].
    pub(crate) starting: bool,
    /// The flag [`LZ4`].
    pub(crate) offers_compression: bool,
    /// The flag [`BULK`].
    pub(crate) offers_bulk: bool,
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
    pub(crate) fn new(limits: &Limits, server: Option<ServerIds>) -> Self {
        let buffered_bytes_max = u32::try_from(limits.buffered_bytes_max).unwrap_or(u32::MAX);
        Self {
            versions: (VERSION, VERSION),
            is_keyed_only: false,
            starting: false,
            offers_compression: false,
            offers_bulk: true,
            message_bytes_max: limits.message_bytes_max,
            calls_max: limits.calls_max,
            streams_max: limits.streams_max,
            stream_window: limits.stream_window,
            server: server.map(|ids| ServerInfo { ids, buffered_bytes_max }),
        }
    }

    /// Returns the reply of a server that does not serve yet. It has an extension only for the name of its cluster.
    pub(crate) fn starting_reply(limits: &Limits, cluster_name: Option<&str>) -> Bytes {
        let no_ids = cluster_name.map(|_| ServerIds { process: Uuid::nil(), records: Uuid::nil() });
        let hello = Self { starting: true, ..Self::new(limits, no_ids) };

        let mut reply = BytesMut::new();
        hello.encode(&MethodVersions::default().with_cluster(cluster_name), &mut reply);
        reply.freeze()
    }

    /// Appends the hello to `out`. Only an acceptor sends `methods`.
    pub(crate) fn encode(&self, methods: &MethodVersions, out: &mut BytesMut) {
        let flags = if self.is_keyed_only { KEYED_ONLY } else { 0 };
        let flags = if self.starting { flags | STARTING } else { flags };
        let flags = if self.offers_compression { flags | LZ4 } else { flags };
        let flags = if methods.has_full_protocol { flags | FULL_PROTOCOL } else { flags };
        let flags = if methods.shares_records { flags | SHARED_RECORDS } else { flags };
        let flags = if methods.accepts_on_behalf { flags | ON_BEHALF } else { flags };

        out.put_slice(&MAGIC);
        out.put_slice(&[self.versions.0, self.versions.1, flags, if self.offers_bulk { BULK } else { 0 }]);
        out.put_u32_le(self.message_bytes_max);
        out.put_u32_le(self.calls_max);
        out.put_u32_le(self.streams_max);
        out.put_u32_le(self.stream_window);

        let mut extension = BytesMut::new();
        if let Some(server) = &self.server {
            server.encode(&mut extension);
            methods.encode(&mut extension);
        }
        out.put_u16_le(extension.len() as u16);
        out.put_slice(&extension);
    }

    /// Removes a hello from the front of `bytes`. Returns `None` until it is complete, and an error as soon as a byte
    /// is wrong.
    pub(crate) fn decode(bytes: &mut BytesMut) -> Result<Option<(Self, MethodVersions)>, CloseReason> {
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
        let flags = rest.get_u8();
        let more_flags = rest.get_u8();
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
        let methods = extension.get(ServerInfo::BYTES..).and_then(MethodVersions::decode).unwrap_or_default();
        let has_full_protocol = flags & FULL_PROTOCOL == FULL_PROTOCOL && methods.handover.is_some();
        let methods = methods
            .with_full_protocol(has_full_protocol)
            .with_shared_records(flags & SHARED_RECORDS != 0)
            .with_on_behalf(flags & ON_BEHALF != 0);
        bytes.advance(length);
        let hello = Self {
            versions: (min, max),
            is_keyed_only: flags & KEYED_ONLY != 0,
            starting: flags & STARTING != 0,
            offers_compression: flags & LZ4 != 0,
            offers_bulk: more_flags & BULK != 0,
            message_bytes_max,
            calls_max,
            streams_max,
            stream_window,
            server,
        };
        Ok(Some((hello, methods)))
    }
}
