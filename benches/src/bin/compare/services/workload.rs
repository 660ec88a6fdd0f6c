//! The list of workloads, and the frameworks that run each of them.

use std::{fmt, time::Duration};

use super::{link::Link, messages::Content};
use crate::BoxError;

/// A row of the table.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Workload {
    /// Whether the client spreads its calls over three servers, in RpcNet with `App`.
    pub(crate) is_cluster: bool,
    /// Whether the connections have mutual TLS.
    pub(crate) has_tls: bool,
    pub(crate) pattern: Pattern,
    pub(crate) types: Types,
    /// The number of tasks that each make one call after the other.
    pub(crate) callers: usize,
}

/// The calls of a workload.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Pattern {
    /// The handler passes a line to another task, and waits for it to come back.
    Waiting,
    /// A message is echoed.
    Echo(Content),
    /// The server streams items of 64 KiB. Each item counts as a call.
    Stream { round_trip: Duration },
    /// A line is echoed, and each caller has its own connection.
    Connections,
    /// A line is echoed, with a new request id for each call. The peers have no keyed calls, and make plain ones.
    Keyed,
    /// Each call is a new stream of 16 MiB, with a round trip of 20 ms.
    Files,
    /// 1000 lines per second are echoed beside echoes of 3 MiB, on a link of 400 Mbit/s.
    BesideLarge,
    /// 1000 lines per second are echoed beside four calls per second that block their thread for 20 ms.
    BesideBlocking,
}

/// The calls of one caller.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Task {
    Query,
    Line,
    Keyed,
    Echo(Content),
    Block,
    Download,
    File,
}

/// The types of an echoed message. RpcNet can use bincode only for the first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Types {
    Plain,
    /// The client has one more field than the server.
    Newer,
    /// A field has `skip_serializing_if`.
    Sparse,
    /// A field is a small enum with `#[serde(tag)]`.
    Tagged,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[value(rename_all = "lower")]
pub(crate) enum Framework {
    RpcNet,
    #[cfg(feature = "peers")]
    Tarpc,
    #[cfg(feature = "peers")]
    Tonic,
    /// Runs in the program of `benches/volo`.
    Volo,
}

impl Framework {
    pub(crate) const PEERS: &[Self] = &[
        #[cfg(feature = "peers")]
        Self::Tarpc,
        #[cfg(feature = "peers")]
        Self::Tonic,
        Self::Volo,
    ];
}

impl Workload {
    pub(crate) fn all() -> Vec<Self> {
        let echoes = [Content::Lines(20), Content::Lines(1000), Content::Floats, Content::Blob];
        let echoes = echoes.map(Pattern::Echo);
        let streams = [2, 20].map(|millis| Pattern::Stream { round_trip: Duration::from_millis(millis) });
        let rest = [
            Pattern::Files,
            Pattern::Connections,
            Pattern::Keyed,
            Pattern::BesideLarge,
            Pattern::BesideBlocking,
        ];
        let patterns = [&[Pattern::Waiting][..], &echoes, &streams, &rest].concat();

        let plain = Self::plain;
        let clusters = [Pattern::Waiting, echoes[0], echoes[1], echoes[3], Pattern::Keyed]
            .map(|pattern| Self { is_cluster: true, ..plain(pattern) });
        let few_callers = [1, 8].map(|callers| Self { callers, ..clusters[0] });
        let with_tls = Self { has_tls: true, ..clusters[3] };
        let others = echoes.into_iter().flat_map(|pattern| {
            [Types::Newer, Types::Sparse, Types::Tagged].map(|types| Self { types, ..plain(pattern) })
        });

        let apps = few_callers.into_iter().chain(clusters).chain([with_tls]);
        apps.chain(patterns.into_iter().map(plain)).chain(others).collect()
    }

    /// Returns the workload of a pattern on a plain channel.
    fn plain(pattern: Pattern) -> Self {
        let callers = pattern.usual_callers();
        Self { is_cluster: false, has_tls: false, pattern, types: Types::Plain, callers }
    }

    /// Returns whether the workload has fewer callers than its pattern usually has.
    pub(crate) fn has_few_callers(self) -> bool {
        self.callers < self.pattern.usual_callers()
    }

    pub(crate) fn servers(self) -> usize {
        if self.is_cluster { 3 } else { 1 }
    }

    pub(crate) fn from_name(name: &str) -> Result<Self, BoxError> {
        let names = || Self::all().iter().map(Self::to_string).collect::<Vec<_>>().join(", ");
        let found = Self::all().into_iter().find(|workload| workload.to_string() == name);
        found.ok_or_else(|| format!("unknown workload {name}; available: {}", names()).into())
    }

    /// Returns the workload that `peer` runs for comparison, or `None` if it cannot do this work.
    ///
    /// tarpc has no streams, and with bincode it supports only plain types. In protobuf, all four types cost the same. Neither
    /// tarpc nor volo-thrift has TLS of its own.
    pub(crate) fn for_peer(self, peer: Framework) -> Option<Self> {
        let is_supported = match peer {
            #[cfg(feature = "peers")]
            Framework::Tarpc => {
                let has_stream = matches!(self.pattern, Pattern::Stream { .. } | Pattern::Files);
                self.types == Types::Plain && !has_stream && !self.has_tls
            }
            Framework::Volo => self.is_cluster && !self.has_tls && self.pattern != Pattern::Keyed,
            _ => true,
        };
        is_supported.then_some(Self { types: Types::Plain, ..self })
    }

    /// Returns the measurements that the row of this workload needs.
    pub(crate) fn runs(self) -> impl Iterator<Item = (Self, Framework)> {
        let peers = Framework::PEERS.iter().filter_map(move |&peer| Some((self.for_peer(peer)?, peer)));
        peers.chain([(self, Framework::RpcNet)])
    }
}

impl Pattern {
    fn usual_callers(self) -> usize {
        match self {
            Self::Stream { .. } | Self::Files => 1,
            Self::Echo(Content::Blob) => 4,
            Self::Echo(Content::Lines(1000..)) => 16,
            Self::Waiting | Self::Echo(_) | Self::Keyed => 64,
            Self::Connections | Self::BesideLarge | Self::BesideBlocking => 256,
        }
    }

    /// Returns whether the calls have a fixed rate, so that their latency is the result.
    pub(crate) fn is_paced(self) -> bool {
        matches!(self, Self::BesideLarge | Self::BesideBlocking)
    }

    pub(crate) fn link(self) -> Option<Link> {
        match self {
            Self::Stream { round_trip } => Some(Link::Long { round_trip }),
            Self::Files => Some(Link::Long { round_trip: Duration::from_millis(20) }),
            Self::BesideLarge => Some(Link::Narrow { bits_per_second: 400_000_000 }),
            _ => None,
        }
    }

    /// Returns the work of the caller with this number.
    pub(crate) fn task(self, caller: usize) -> Task {
        match self {
            Self::Waiting => Task::Query,
            Self::Echo(content) => Task::Echo(content),
            Self::Stream { .. } => Task::Download,
            Self::Files => Task::File,
            Self::Keyed => Task::Keyed,
            Self::BesideLarge if caller == 0 => Task::Echo(Content::LargeBlob),
            Self::BesideBlocking if caller == 0 => Task::Block,
            Self::Connections | Self::BesideLarge | Self::BesideBlocking => Task::Line,
        }
    }

    /// Returns a client for each caller. They are clones of one, unless each caller needs its own connection.
    pub(crate) async fn connect<C: Clone>(
        self,
        callers: usize,
        connect: impl AsyncFn() -> Result<C, BoxError>,
    ) -> Result<Vec<C>, BoxError> {
        if self != Self::Connections {
            return Ok(vec![connect().await?; callers]);
        }

        let mut clients = Vec::new();
        for _ in 0..callers {
            clients.push(connect().await?);
        }
        Ok(clients)
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_cluster { "app-" } else { "" })?;
        match self.pattern {
            Pattern::Waiting => f.write_str("waiting"),
            Pattern::Echo(Content::Lines(count)) => write!(f, "lines{count}"),
            Pattern::Echo(Content::Floats) => f.write_str("floats"),
            Pattern::Echo(Content::Blob | Content::LargeBlob) => f.write_str("blob"),
            Pattern::Stream { round_trip } => write!(f, "stream{}ms", round_trip.as_millis()),
            Pattern::Connections => f.write_str("connections"),
            Pattern::Keyed => f.write_str("keyed"),
            Pattern::Files => f.write_str("files"),
            Pattern::BesideLarge => f.write_str("beside-large"),
            Pattern::BesideBlocking => f.write_str("beside-blocking"),
        }?;
        if self.has_few_callers() {
            write!(f, "-{}", self.callers)?;
        }
        f.write_str(if self.has_tls { "-tls" } else { "" })?;
        f.write_str(match self.types {
            Types::Plain => "",
            Types::Newer => "-newer",
            Types::Sparse => "-sparse",
            Types::Tagged => "-tagged",
        })
    }
}

impl fmt::Display for Framework {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::RpcNet => "rpcnet",
            #[cfg(feature = "peers")]
            Self::Tarpc => "tarpc",
            #[cfg(feature = "peers")]
            Self::Tonic => "tonic",
            Self::Volo => "volo",
        })
    }
}
