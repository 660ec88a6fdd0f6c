//! Measures the cost of remote registries for the node that they follow (Linux only):
//! `cargo run --release -p rpcnet-process-tests --bin followers [-- --followers 1000 --seconds 20]`.
//!
//! A node in its own process changes a tag every second. The program reads the CPU time and the memory of this process from the
//! system, first without followers, then with many registries of the program following it. Each registry has its own TCP
//! connection over the loopback interface. All registries must receive the last change. The last line of the output is for
//! programs. The exit status is 1 if a goal is missed.

#[cfg(target_os = "linux")]
mod measure;
#[cfg(target_os = "linux")]
mod node;

use std::process::ExitCode;

#[cfg(target_os = "linux")]
fn main() -> ExitCode {
    use clap::Parser;

    let settings = measure::Settings::parse();
    if settings.node {
        return node::main();
    }

    match measure::run(settings) {
        Ok(cost) => {
            println!("{cost}");
            if cost.meets_goals() { ExitCode::SUCCESS } else { ExitCode::FAILURE }
        }
        Err(error) => {
            eprintln!("{error}");
            ExitCode::from(2)
        }
    }
}

#[cfg(not(target_os = "linux"))]
fn main() -> ExitCode {
    eprintln!("this program reads process statistics from /proc and only runs on Linux");
    ExitCode::from(2)
}
