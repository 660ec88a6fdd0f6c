//! The command line.

use std::{fmt, net::SocketAddr, num::ParseIntError, path::PathBuf, time::Duration};

use clap::{ArgAction, Parser};

use crate::{
    BoxError,
    services::workload::{Framework, Workload},
    subject::Subject,
};

/// Benchmarks of RpcNet. Each option can also be written as `name=value`.
#[derive(Debug, Parser)]
#[command(args_override_self = true)]
pub(crate) enum Command {
    /// Compare RpcNet with other systems
    Compare(Args),
    /// Compare calls to many workers with a direct channel
    Workers(Args),
    /// Compare keyed calls, durable methods and components with what a user would write instead
    #[cfg(all(feature = "stores", unix))]
    Keyed {
        /// The rows of the table [default: all]
        #[arg(long, value_name = "NAMES", action = ArgAction::Set, value_delimiter = ',')]
        rows: Vec<crate::request_ids::Row>,
        #[command(flatten)]
        args: Args,
    },
    /// Run a worker of a variant, or with `servers` its client. `keyed` starts this process
    #[cfg(all(feature = "stores", unix))]
    #[command(hide = true)]
    RunKeyed { variant: crate::request_ids::Variant, url: String, servers: Vec<SocketAddr> },
    /// Run the server of a system. `compare` starts this process
    #[command(hide = true)]
    Serve {
        #[arg(value_parser = Subject::from_name)]
        subject: Subject,
        certificates: PathBuf,
    },
    /// Run the client of a system. `compare` starts this process
    #[command(hide = true)]
    Call {
        #[arg(value_parser = Subject::from_name)]
        subject: Subject,
        certificates: PathBuf,
        address: SocketAddr,
    },
    /// Run the server of a workload. `compare` starts this process
    #[command(hide = true)]
    ServeWorkload {
        #[arg(value_parser = Workload::from_name)]
        workload: Workload,
        framework: Framework,
    },
    /// Run the client of a workload. `compare` starts this process
    #[command(hide = true)]
    CallWorkload {
        #[arg(value_parser = Workload::from_name)]
        workload: Workload,
        framework: Framework,
        #[arg(required = true)]
        servers: Vec<SocketAddr>,
    },
}

impl Command {
    /// Parses the arguments of the process, and reads `name=value` as `--name=value`.
    pub(crate) fn from_env() -> Self {
        let is_name = |name: &str| name.chars().all(|c| c.is_ascii_lowercase());

        Self::parse_from(std::env::args().map(|word| match word.split_once('=') {
            Some((name, _)) if is_name(name) => format!("--{word}"),
            _ => word,
        }))
    }
}

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// The number of measurements of each system and point
    #[arg(long, default_value_t = 5)]
    pub(crate) rounds: usize,
    /// The duration of one measurement. The warm-up before it takes a quarter of this time
    #[arg(long = "millis", value_name = "MILLIS", default_value = "500", value_parser = parse_millis)]
    pub(crate) duration: Duration,
    /// The workloads of the main table [default: all, or none with `systems` or `points`]
    #[arg(long, value_name = "NAMES", action = ArgAction::Set, value_delimiter = ',')]
    #[arg(value_parser = Workload::from_name)]
    workloads: Vec<Workload>,
    /// The systems of the echo table [default: all, or none with only `workloads`]
    #[arg(long = "systems", value_name = "NAMES", action = ArgAction::Set, value_delimiter = ',')]
    #[arg(value_parser = Subject::from_name)]
    subjects: Vec<Subject>,
    /// The points of the echo table, as bytes x callers [default: 64x1,64x16,64x64,64x512,1024x64,65536x16]
    #[arg(long, value_name = "POINTS", action = ArgAction::Set, value_delimiter = ',')]
    #[arg(value_parser = Point::parse)]
    points: Vec<Point>,
    /// The allocator and its settings in all measured processes
    #[arg(long, default_value = "keep")]
    pub(crate) malloc: Malloc,
    /// The program that `benches/volo` builds. With it, the workloads of a cluster also run in volo-thrift
    #[arg(long, value_name = "FILE")]
    pub(crate) volo: Option<PathBuf>,
    /// A file to write the echo table to as CSV, in addition to the standard output
    #[arg(long, value_name = "FILE")]
    pub(crate) table: Option<PathBuf>,
    /// A file for the data of a plot: calls per second by number of callers
    #[arg(long, value_name = "FILE")]
    pub(crate) plot: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Malloc {
    /// glibc keeps freed memory, so that no system pays for page faults
    Keep,
    /// glibc's defaults, with which a system is faster if it raises the trim threshold, as RpcNet does
    Default,
    /// The system's shared library of mimalloc, with its defaults
    Mimalloc,
}

impl Malloc {
    pub(crate) fn variables(self) -> &'static [(&'static str, &'static str)] {
        match self {
            Self::Keep => &[("MALLOC_TRIM_THRESHOLD_", "268435456"), ("MALLOC_MMAP_THRESHOLD_", "33554432")],
            Self::Default => &[],
            Self::Mimalloc => &[("LD_PRELOAD", "libmimalloc.so.2")],
        }
    }
}

const DEFAULT_POINTS: [(usize, usize); 6] =
    [(64, 1), (64, 16), (64, 64), (64, 512), (1 << 10, 64), (64 << 10, 16)];

impl Args {
    pub(crate) fn workloads(&self) -> Vec<Workload> {
        let selects_echoes = !self.subjects.is_empty() || !self.points.is_empty();
        if self.workloads.is_empty() && !selects_echoes { Workload::all() } else { self.workloads.clone() }
    }

    pub(crate) fn subjects(&self) -> &[Subject] {
        let skips_echoes = !self.workloads.is_empty() && self.points.is_empty();
        if self.subjects.is_empty() && !skips_echoes { Subject::ALL } else { &self.subjects }
    }

    pub(crate) fn points(&self) -> Vec<Point> {
        if self.points.is_empty() {
            return DEFAULT_POINTS.map(|(bytes, callers)| Point { bytes, callers }).to_vec();
        }
        self.points.clone()
    }
}

fn parse_millis(text: &str) -> Result<Duration, ParseIntError> {
    text.parse().map(Duration::from_millis)
}

/// The payload size and the number of concurrent callers of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Point {
    /// The size of the argument and of the response.
    pub(crate) bytes: usize,
    pub(crate) callers: usize,
}

impl Point {
    fn parse(text: &str) -> Result<Self, BoxError> {
        let (bytes, callers) = text.split_once('x').ok_or("a point is bytes x callers, such as 64x512")?;
        Ok(Self { bytes: bytes.parse()?, callers: callers.parse()? })
    }
}

impl fmt::Display for Point {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} B, {} callers", self.bytes, self.callers)
    }
}
