//! A cluster of a gateway and three workers that compresses files. One worker breaks and is ejected. Another one is
//! killed, and no call fails. At the end, the workers are overloaded. See `--help`.
//!
//! ```text
//! this process                  gateway                                        workers
//!   load: CompressionClient ──► CompressionServer ── ResilientClient ──────────► CompressionServer
//!   table: MonitorClient ─────► MonitorServer              ▲
//!                                                    WorkerRegistry ◄── gossip ── ClusterMembership
//! ```
//!
//! The code of the application is in `compression` (the service), `worker` and `gateway`. The other modules start the
//! processes, generate the load and measure.

mod args;
mod breakage;
mod child;
mod children;
mod compression;
mod corpus;
mod gateway;
mod load;
mod measure;
mod monitor;
mod overload;
mod pacer;
mod run;
mod screen;
mod script;
mod summary;
mod table;
mod worker;

use std::{error::Error, io, process::ExitCode, time::Duration};

use clap::Parser;
use rpcnet_examples::signal::stop_signal;
use tokio::runtime;
use tracing_subscriber::{EnvFilter, filter::LevelFilter};

use crate::{
    args::{Args, Role},
    corpus::Corpus,
    screen::Screen,
};

fn main() -> ExitCode {
    let args = Args::parse();
    match args.role {
        None => run_program(&args),
        Some(Role::Gateway) => run_child(gateway::run()),
        Some(Role::Worker { label, seeds }) => run_child(worker::run(label, seeds)),
    }
}

/// Runs the process that the user starts.
fn run_program(args: &Args) -> ExitCode {
    // Reads the input before it starts any process, because the folder can be empty.
    let result = Corpus::read(&args.input).map_err(Box::from).and_then(|corpus| {
        let runtime = runtime::Builder::new_multi_thread().enable_all().build()?;
        runtime.block_on(run_or_interrupt(args, corpus))
    });
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::FAILURE
    })
}

/// Runs until the end or a signal. All child processes have exited when this returns.
async fn run_or_interrupt(args: &Args, corpus: Corpus) -> Result<ExitCode, Box<dyn Error>> {
    let stop = stop_signal()?;
    let mut screen = Screen::stdout();
    screen.note(&corpus)?;
    let signal = tokio::select! {
        result = run::run(corpus, Duration::from_secs(args.seconds), &mut screen) => {
            let summary = result?;
            let failures = summary.failures();
            failures.iter().try_for_each(|failure| screen.note(format_args!("failure: {failure}")))?;
            screen.note(summary)?;
            return Ok(if failures.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE });
        }
        signal = stop => signal,
    };
    eprintln!("interrupted");
    // The exit status that a shell reports for a process that was ended by a signal.
    Ok(ExitCode::from(128 + signal))
}

/// Runs a gateway or worker, which the program has started.
fn run_child(run: impl Future<Output = Result<(), Box<dyn Error>>>) -> ExitCode {
    child::exit_with_parent();
    let filter = EnvFilter::builder().with_default_directive(LevelFilter::ERROR.into()).from_env_lossy();
    tracing_subscriber::fmt().with_env_filter(filter).with_writer(io::stderr).with_ansi(false).init();
    let runtime = runtime::Builder::new_multi_thread().enable_all().build();
    match runtime.map_err(Box::from).and_then(|runtime| runtime.block_on(run)) {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("error: {error}");
            ExitCode::FAILURE
        }
    }
}
