//! Measures compile time and code size of a program with five services in RpcNet, tarpc and tonic. See `--help`.
//!
//! `service` defines the methods, and `sources` generates the code of each `framework`. `samples` manages the resulting crates,
//! `timing` and `code_size` measure them, and `report` prints the results.

mod args;
mod cargo;
mod code_size;
mod compiler;
mod failure;
mod framework;
mod processor_time;
mod program_check;
mod report;
mod samples;
mod service;
mod sources;
mod timing;

use std::process::ExitCode;

use clap::Parser;

use crate::{
    args::Settings, code_size::CodeSize, failure::Failure, framework::Framework, report::Report,
    samples::Samples, service::Method,
};

fn main() -> ExitCode {
    if compiler::is_wrapper() {
        return compiler::run_compiler();
    }

    print_report(measure(Settings::parse()))
}

fn measure(settings: Settings) -> Result<Report, Failure> {
    let samples = Samples::write(&Method::all(settings.methods), settings)?;
    samples.fetch()?;
    let times = timing::measure(&samples, settings)?;
    for framework in Framework::ALL {
        program_check::check_output(&samples, framework, settings)?;
    }
    let code = Framework::ALL.iter().map(|framework| CodeSize::measure(&samples, *framework, settings));
    let code = code.collect::<Result<_, _>>()?;
    Report::new(&samples, settings, times, code)
}

fn print_report(report: Result<Report, Failure>) -> ExitCode {
    match report {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(failure) => {
            eprintln!("error: {failure}");
            ExitCode::FAILURE
        }
    }
}
