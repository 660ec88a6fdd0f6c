//! Measures whether each call should have its own QUIC stream. Compares 64-byte echo calls over plain quinn with a stream for each
//! call, and over RpcNet with QUIC (all calls on one stream), TLS and plain TCP.
//!
//! ```text
//! cargo run --release -p rpcnet-bench --features quic --bin quic-streams -- [rounds, default 5] [seconds per point, default 1]
//! ```
//!
//! The systems alternate within each round, so that other load on the machine affects all of them. Results are medians over the
//! rounds. Server and client run in one process, each with its own single-threaded runtime. The processor time includes both.

mod measure;
mod raw_quinn;
mod report;
mod subject;

use std::{error::Error, time::Duration};

use clap::Parser;

use self::{measure::Measurement, report::Report, subject::Subject};

/// The numbers of concurrent callers. Each caller makes one call after the other.
const CALLERS: [usize; 3] = [1, 64, 512];

/// Measures whether each call should have its own QUIC stream.
#[derive(Parser)]
struct Args {
    /// The number of measurements of each system and point
    #[arg(default_value_t = 5)]
    rounds: usize,
    /// The duration of one measurement
    #[arg(default_value_t = 1.0)]
    seconds: f64,
}

fn main() -> Result<(), Box<dyn Error + Send + Sync>> {
    let Args { rounds, seconds } = Args::parse();

    let one_thread = || tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build();
    let (server, client) = (one_thread()?, one_thread()?);
    let subjects = Subject::all(&server, &client)?;
    let mut report = Report::default();
    for round in 0..=rounds {
        for callers in CALLERS {
            for subject in &subjects {
                // The first round warms up.
                let length = Duration::from_secs_f64(if round == 0 { seconds / 4.0 } else { seconds });
                let point = Measurement::measure(&client, subject, callers, length)?;
                if round > 0 {
                    report.add(subject.name(), callers, point);
                }
            }
        }
    }
    report.print(&CALLERS);
    Ok(())
}
