//! The systems that are compared.

use std::{fmt, path::Path};

#[cfg(feature = "peers")]
use crate::peers;
use crate::{
    BoxError,
    args::Point,
    dispatch::{Dispatch, DispatchMode},
    idle::{CONNECTIONS, Idle},
    keyed::Keyed,
    mux::Mux,
    net::Link,
    open_loop::OpenLoop,
    process::{self, Role},
    raw::Raw,
    rpc::{RpcNet, RpcNetBytes, RpcNetVec},
    streams::{self, ITEM_BYTES, ITEMS},
};

/// A system under test.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Subject {
    /// Raw TCP with one connection for each caller.
    Raw,
    /// A bare multiplexer: all callers share one connection.
    Mux(Link),
    /// RpcNet with a generated client.
    RpcNet(Link),
    /// RpcNet with calls by name, without encoding.
    RpcNetBytes,
    /// RpcNet with a `Vec<u8>` as argument and result.
    RpcNetVec,
    /// RpcNet with histograms of the call durations at both ends.
    RpcNetMetrics,
    #[cfg(feature = "peers")]
    Tarpc,
    #[cfg(feature = "peers")]
    Tonic,
    /// Streams over RpcNet, raw TCP and tonic.
    Stream,
    StreamRaw,
    #[cfg(feature = "peers")]
    StreamTonic,
    /// Repeated keyed calls over RpcNet.
    Keyed,
    /// Calls to three workers, through one `ResilientClient` or in turn over three channels.
    Dispatch,
    RoundRobin,
    /// Open-loop load over RpcNet, without and with slow calls.
    OpenLoop,
    OpenLoopSlow,
    /// Idle connections.
    Idle,
}

impl Subject {
    pub(crate) const ALL: &[Subject] = &[
        Subject::Raw,
        Subject::Mux(Link::Tcp),
        Subject::RpcNet(Link::Tcp),
        Subject::RpcNetMetrics,
        Subject::RpcNetBytes,
        Subject::RpcNetVec,
        #[cfg(feature = "peers")]
        Subject::Tarpc,
        #[cfg(feature = "peers")]
        Subject::Tonic,
        Subject::Mux(Link::Tls),
        Subject::RpcNet(Link::Tls),
        Subject::RpcNet(Link::Quic),
        Subject::Stream,
        Subject::StreamRaw,
        #[cfg(feature = "peers")]
        Subject::StreamTonic,
        Subject::Keyed,
        Subject::RoundRobin,
        Subject::Dispatch,
        Subject::OpenLoop,
        Subject::OpenLoopSlow,
        Subject::Idle,
    ];

    /// Returns the points of this system. Echo systems use `echoes`; the others have a fixed point.
    pub(crate) fn points(self, echoes: &[Point]) -> Vec<Point> {
        match self {
            Self::RpcNetMetrics | Self::Keyed | Self::RoundRobin | Self::Dispatch => {
                vec![Point { bytes: 64, callers: 64 }]
            }
            Self::OpenLoop | Self::OpenLoopSlow => vec![Point { bytes: 64, callers: 1 }],
            Self::RpcNetVec => vec![Point { bytes: 64 << 10, callers: 16 }],
            Self::Idle => vec![Point { bytes: 0, callers: CONNECTIONS }],
            _ if self.items_per_call() > 1 => vec![Point { bytes: ITEM_BYTES, callers: 1 }],
            _ => echoes.to_vec(),
        }
    }

    /// Returns the number of items that each call transfers.
    pub(crate) fn items_per_call(self) -> usize {
        match self {
            Self::Stream | Self::StreamRaw => ITEMS,
            #[cfg(feature = "peers")]
            Self::StreamTonic => ITEMS,
            _ => 1,
        }
    }

    pub(crate) fn from_name(name: &str) -> Result<Self, BoxError> {
        let names = || Self::ALL.iter().map(Self::to_string).collect::<Vec<_>>().join(", ");
        let found = Self::ALL.iter().copied().find(|subject| subject.to_string() == name);
        found.ok_or_else(|| format!("unknown system {name}; available: {}", names()).into())
    }

    /// Runs one of the system's processes until its standard input is closed.
    pub(crate) fn run(self, role: Role, certificates: &Path) -> Result<(), BoxError> {
        match self {
            Self::Raw => process::run(Raw, role),
            Self::Mux(link) => process::run(Mux::new(link, certificates), role),
            Self::RpcNet(link) => process::run(RpcNet::new(link, certificates), role),
            Self::RpcNetMetrics => {
                rpcnet::metrics::enable();
                process::run(RpcNet::new(Link::Tcp, certificates), role)
            }
            Self::RpcNetBytes => process::run(RpcNetBytes, role),
            Self::RpcNetVec => process::run(RpcNetVec(RpcNet::new(Link::Tcp, certificates)), role),
            #[cfg(feature = "peers")]
            Self::Tarpc => process::run(peers::tarpc::Tarpc, role),
            #[cfg(feature = "peers")]
            Self::Tonic => process::run(peers::tonic::Tonic::Echo, role),
            Self::Stream => process::run(streams::RpcNetStream, role),
            Self::StreamRaw => process::run(streams::RawStream, role),
            #[cfg(feature = "peers")]
            Self::StreamTonic => process::run(peers::tonic::Tonic::Stream, role),
            Self::Keyed => process::run(Keyed, role),
            Self::Dispatch => process::run(Dispatch::new(DispatchMode::Resilient), role),
            Self::RoundRobin => process::run(Dispatch::new(DispatchMode::RoundRobin), role),
            Self::OpenLoop => process::run(OpenLoop { has_slow_calls: false }, role),
            Self::OpenLoopSlow => process::run(OpenLoop { has_slow_calls: true }, role),
            Self::Idle => process::run(Idle, role),
        }
    }
}

impl fmt::Display for Subject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Raw => f.write_str("raw"),
            Self::Mux(link) => write!(f, "mux{link}"),
            Self::RpcNet(link) => write!(f, "rpcnet{link}"),
            Self::RpcNetMetrics => f.write_str("rpcnet-metrics"),
            Self::RpcNetBytes => f.write_str("rpcnet-bytes"),
            Self::RpcNetVec => f.write_str("rpcnet-vec"),
            #[cfg(feature = "peers")]
            Self::Tarpc => f.write_str("tarpc"),
            #[cfg(feature = "peers")]
            Self::Tonic => f.write_str("tonic"),
            Self::Stream => f.write_str("rpcnet-stream"),
            Self::StreamRaw => f.write_str("raw-stream"),
            #[cfg(feature = "peers")]
            Self::StreamTonic => f.write_str("tonic-stream"),
            Self::Keyed => f.write_str("rpcnet-keyed"),
            Self::Dispatch => f.write_str("rpcnet-dispatch"),
            Self::RoundRobin => f.write_str("rpcnet-in-turn"),
            Self::OpenLoop => f.write_str("rpcnet-open"),
            Self::OpenLoopSlow => f.write_str("rpcnet-open-slow"),
            Self::Idle => f.write_str("rpcnet-idle"),
        }
    }
}
