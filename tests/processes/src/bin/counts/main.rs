//! Counts the work per call of clients and servers with valgrind, and compares it with `values.txt`: `.ci/run counts`.
//!
//! Unlike a time, a count does not depend on the load of the machine, so it shows a change of a few percent. The exit status is 1 if the
//! allocations or system calls have risen by more than 5 %, or the instructions by more than 10 %. The copied bytes are only printed.
//! With the variable `BLESS`, the program writes the new values instead.

mod table;
mod valgrind;
mod workload;

use std::{env, error::Error, fs, process::ExitCode};

use clap::{Parser, ValueEnum};
use rpcnet_tests::repository::repository_root;

use self::{table::Table, workload::Workload};

type BoxError = Box<dyn Error + Send + Sync>;

/// Counts instructions, system calls, allocations and copied bytes per call
#[derive(Debug, Parser)]
struct Args {
    /// Only make the calls of one workload, for example under a profiler
    #[arg(long)]
    run: Option<Workload>,
}

fn main() -> Result<ExitCode, BoxError> {
    if let Some(workload) = Args::parse().run {
        workload.run()?;
        return Ok(ExitCode::SUCCESS);
    }

    let mut table = Table::default();
    for &workload in Workload::value_variants() {
        table.rows.extend(valgrind::measure(workload)?);
    }
    print!("{table}");

    let path = repository_root().join("tests/processes/src/bin/counts/values.txt");
    if env::var_os("BLESS").is_some() {
        fs::write(&path, table.to_string())?;
    }

    let rises = table.rises_over(&fs::read_to_string(&path)?.parse()?);
    for rise in &rises {
        println!("{rise}; if this is intended, or the compiler has changed, run `BLESS=1 .ci/run counts`");
    }
    println!("rises={}", rises.len());
    Ok(if rises.is_empty() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}
