//! The command line.

use std::{fmt, path::PathBuf, time::Duration};

use crate::{BoxError, subject::Subject};

#[derive(Debug)]
pub(crate) struct Args {
    pub(crate) rounds: usize,
    /// The duration of one measurement. The warm-up before it takes a quarter of this time.
    pub(crate) duration: Duration,
    pub(crate) subjects: Vec<Subject>,
    /// The workloads of the echo systems.
    pub(crate) workloads: Vec<Workload>,
    /// A file to write the table to as CSV, in addition to the standard output.
    pub(crate) table: Option<PathBuf>,
    /// A file for the data of a plot: calls per second by number of callers.
    pub(crate) plot: Option<PathBuf>,
}

/// The payload size and the number of concurrent callers of a measurement.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Workload {
    /// The size of the argument and of the response.
    pub(crate) bytes: usize,
    pub(crate) callers: usize,
}

impl Workload {
    const ALL: [Workload; 8] = [
        Workload { bytes: 64, callers: 1 },
        Workload { bytes: 64, callers: 16 },
        Workload { bytes: 64, callers: 64 },
        Workload { bytes: 64, callers: 512 },
        Workload { bytes: 1 << 10, callers: 16 },
        Workload { bytes: 1 << 10, callers: 64 },
        Workload { bytes: 64 << 10, callers: 16 },
        Workload { bytes: 64 << 10, callers: 64 },
    ];

    fn parse(text: &str) -> Result<Self, BoxError> {
        let (bytes, callers) = text.split_once('x').ok_or("a point is bytes x callers, such as 64x512")?;
        Ok(Self { bytes: bytes.parse()?, callers: callers.parse()? })
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} B, {} callers", self.bytes, self.callers)
    }
}

impl Args {
    pub(crate) fn parse(words: &[&str]) -> Result<Self, BoxError> {
        let mut args = Self {
            rounds: 5,
            duration: Duration::from_millis(500),
            subjects: Subject::ALL.to_vec(),
            workloads: Workload::ALL.to_vec(),
            table: None,
            plot: None,
        };
        for word in words {
            match word.split_once('=') {
                Some(("rounds", rounds)) => args.rounds = rounds.parse()?,
                Some(("millis", millis)) => args.duration = Duration::from_millis(millis.parse()?),
                Some(("systems", names)) => {
                    args.subjects = names.split(',').map(Subject::from_name).collect::<Result<_, _>>()?;
                }
                Some(("points", points)) => {
                    args.workloads = points.split(',').map(Workload::parse).collect::<Result<_, _>>()?;
                }
                Some(("table", file)) => args.table = Some(file.into()),
                Some(("plot", file)) => args.plot = Some(file.into()),
                _ => {
                    return Err(format!(
                        "unknown argument {word}: expected rounds=, millis=, systems=, points=, table=, plot="
                    )
                    .into());
                }
            }
        }
        Ok(args)
    }
}
