//! The command line of the program and of its child processes.

use std::{
    net::SocketAddr,
    ops::RangeInclusive,
    path::{Path, PathBuf},
};

use clap::{Parser, Subcommand, value_parser};

/// The possible durations. The worker is killed after a third of the time, the detection takes up to 8 s, and the rest shows the
/// restarted worker.
const SECONDS: RangeInclusive<u64> = 20..=3600;

const AFTER_HELP: &str =
    "The exit status is 0 if the run succeeded, 1 if it failed, and 2 if the arguments are invalid.";

/// Compresses and hashes files with a gateway and three workers. One worker breaks and is ejected until it is repaired.
/// Then another one is killed, and no call fails. At the end, the workers are overloaded for two seconds.
#[derive(Debug, Parser)]
#[command(args_override_self = true, after_help = AFTER_HELP)]
pub(crate) struct Args {
    /// The folder with the input files. Skips hidden files, folders that contain CACHEDIR.TAG, links, and everything after
    /// the first 16 MiB
    #[arg(long, value_name = "DIR", default_value_os_t = repository_dir())]
    pub(crate) input: PathBuf,
    /// The duration of the load, from 20 to 3600
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = value_parser!(u64).range(SECONDS))]
    pub(crate) seconds: u64,
    #[command(subcommand)]
    pub(crate) role: Option<Role>,
}

/// The role of a process that the program starts.
#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Role {
    /// Forwards calls to the workers.
    #[command(hide = true)]
    Gateway,
    /// Compresses and hashes.
    #[command(hide = true)]
    Worker {
        /// The name in the table.
        label: String,
        /// The gossip addresses of other nodes.
        seeds: Vec<SocketAddr>,
    },
}

impl Role {
    /// Returns the arguments that start a gateway.
    pub(crate) fn gateway_args() -> Vec<String> {
        vec!["gateway".into()]
    }

    /// Returns the arguments that start a worker.
    pub(crate) fn worker_args(label: &str, seeds: &[SocketAddr]) -> Vec<String> {
        let mut args = vec!["worker".into(), label.into()];
        args.extend(seeds.iter().map(ToString::to_string));
        args
    }
}

/// Returns the repository in which the program was compiled, or the current folder if it does not exist on this machine.
fn repository_dir() -> PathBuf {
    let compiled = Path::new(env!("CARGO_MANIFEST_DIR")).parent().filter(|folder| folder.is_dir());
    compiled.unwrap_or(Path::new(".")).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Args, clap::Error> {
        Args::try_parse_from(["cluster"].into_iter().chain(line.split_whitespace()))
    }

    fn parse_run(line: &str) -> (PathBuf, u64) {
        let args = parse(line).unwrap();
        assert_eq!(args.role, None);
        (args.input, args.seconds)
    }

    #[test]
    fn the_default_is_this_repository_for_30_seconds() {
        let (input, seconds) = parse_run("");
        assert!(input.join("examples/Cargo.toml").is_file(), "{input:?}");
        assert_eq!(seconds, 30);
    }

    #[test]
    fn accepts_values_after_a_space_or_an_equals_sign() {
        assert_eq!(parse_run("--input /some/where --seconds 25"), ("/some/where".into(), 25));
        assert_eq!(parse_run("--seconds=25 --input=/a=b"), ("/a=b".into(), 25));
    }

    #[test]
    fn errors_name_the_invalid_argument() {
        for (line, part) in [
            ("--second 5", "'--second'"),
            ("src", "'src'"),
            ("--input", "--input"),
            ("--seconds", "--seconds"),
            ("--seconds 5", "20..=3600"),
            ("--seconds soon", "'soon'"),
            ("--seconds=-30", "'-30'"),
        ] {
            let error = parse(line).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
    }

    #[test]
    fn parses_the_arguments_of_child_processes() {
        let role = |args: Vec<String>| parse(&args.join(" ")).unwrap().role.unwrap();
        assert_eq!(role(Role::gateway_args()), Role::Gateway);

        let seeds = ["127.0.0.1:7000".parse().unwrap(), "[::1]:7001".parse().unwrap()];
        let worker = Role::Worker { label: "worker-1".into(), seeds: seeds.into() };
        assert_eq!(role(Role::worker_args("worker-1", &seeds)), worker);
    }
}
