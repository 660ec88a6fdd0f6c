//! The command line of the program and of its child processes.

use std::{
    ffi::OsString,
    net::SocketAddr,
    path::{Path, PathBuf},
    time::Duration,
};

/// The output of `--help`.
pub(crate) const HELP: &str = "\
Compresses and hashes files with a gateway and three workers. One worker breaks and is ejected until it is repaired.
Then another one is killed, and no call fails.

Usage: cluster [OPTIONS]

Options:
  --input DIR      The folder with the input files (default: this repository). Skips hidden files, folders that contain
                   CACHEDIR.TAG, links, and everything after the first 16 MiB
  --seconds N      The duration of the load, from 20 to 3600 (default: 30)
  -h, --help       Print this help

The exit status is 0 if the run succeeded, 1 if it failed, and 2 if the arguments are invalid.
";

/// The role of the process.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Command {
    /// Starts the other processes, sends the calls and prints the results.
    Run(Settings),
    /// Prints the help.
    Help,
    /// Forwards calls to the workers.
    Gateway,
    /// Compresses and hashes.
    Worker {
        /// The name in the table.
        label: String,
        /// The gossip addresses of other nodes.
        seeds: Vec<SocketAddr>,
    },
}

/// The options.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Settings {
    /// The folder with the input files.
    pub(crate) input: PathBuf,
    /// The duration of the load.
    pub(crate) duration: Duration,
}

impl Settings {
    const SECONDS_DEFAULT: u64 = 30;
    /// The minimum duration. The worker is killed after a third of it, the detection takes up to 8 s, and the rest shows the
    /// restarted worker.
    const SECONDS_MIN: u64 = 20;
    const SECONDS_MAX: u64 = 3600;
}

/// An invalid command line.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum ArgsError {
    #[error("unknown argument `{0}`")]
    Unknown(String),
    #[error("`{0}` needs a value")]
    MissingValue(&'static str),
    #[error(
        "`--seconds {0}` is not a number from {min} to {max}",
        min = Settings::SECONDS_MIN,
        max = Settings::SECONDS_MAX
    )]
    InvalidSeconds(String),
    #[error("invalid arguments of a child process: expected `worker LABEL SEED...`")]
    InvalidWorkerArgs,
}

impl Command {
    /// The first argument of child processes. For internal use, so it is not in the help.
    const CHILD_ARG: &str = "__child";

    /// Parses the arguments after the program name.
    pub(crate) fn parse(args: impl IntoIterator<Item = OsString>) -> Result<Self, ArgsError> {
        let mut args = args.into_iter().peekable();
        if args.next_if(|arg| arg == Self::CHILD_ARG).is_some() {
            return Self::parse_child(args);
        }
        let mut settings =
            Settings { input: repository_dir(), duration: Duration::from_secs(Settings::SECONDS_DEFAULT) };
        while let Some(arg) = args.next() {
            let (name, value) = split_option(&arg);
            let mut value = |name| value.clone().or_else(|| args.next()).ok_or(ArgsError::MissingValue(name));
            match name.as_str() {
                "--input" => settings.input = value("--input")?.into(),
                "--seconds" => settings.duration = parse_seconds(&value("--seconds")?)?,
                "-h" | "--help" => return Ok(Self::Help),
                _ => return Err(ArgsError::Unknown(arg.to_string_lossy().into_owned())),
            }
        }
        Ok(Self::Run(settings))
    }

    fn parse_child(args: impl Iterator<Item = OsString>) -> Result<Self, ArgsError> {
        let mut args = args.map(|arg| arg.to_string_lossy().into_owned());
        match args.next().as_deref() {
            Some("gateway") => Ok(Self::Gateway),
            Some("worker") => {
                let label = args.next().ok_or(ArgsError::InvalidWorkerArgs)?;
                let seeds = args.map(|seed| seed.parse()).collect::<Result<_, _>>();
                Ok(Self::Worker { label, seeds: seeds.map_err(|_| ArgsError::InvalidWorkerArgs)? })
            }
            other => Err(ArgsError::Unknown(other.unwrap_or_default().to_owned())),
        }
    }

    /// Returns the arguments that start a gateway.
    pub(crate) fn gateway_args() -> Vec<String> {
        vec![Self::CHILD_ARG.into(), "gateway".into()]
    }

    /// Returns the arguments that start a worker.
    pub(crate) fn worker_args(label: &str, seeds: &[SocketAddr]) -> Vec<String> {
        let mut args = vec![Self::CHILD_ARG.into(), "worker".into(), label.into()];
        args.extend(seeds.iter().map(ToString::to_string));
        args
    }
}

/// Splits `--name=value`. Returns any other argument unchanged.
fn split_option(arg: &OsString) -> (String, Option<OsString>) {
    match arg.to_str().and_then(|arg| arg.split_once('=')) {
        Some((name, value)) if name.starts_with("--") => (name.to_owned(), Some(value.into())),
        _ => (arg.to_string_lossy().into_owned(), None),
    }
}

fn parse_seconds(value: &OsString) -> Result<Duration, ArgsError> {
    let seconds = value.to_str().and_then(|value| value.parse().ok());
    seconds
        .filter(|seconds| (Settings::SECONDS_MIN..=Settings::SECONDS_MAX).contains(seconds))
        .map(Duration::from_secs)
        .ok_or_else(|| ArgsError::InvalidSeconds(value.to_string_lossy().into_owned()))
}

/// Returns the repository in which the program was compiled, or the current folder if it does not exist on this machine.
fn repository_dir() -> PathBuf {
    let compiled = Path::new(env!("CARGO_MANIFEST_DIR")).parent().filter(|folder| folder.is_dir());
    compiled.unwrap_or(Path::new(".")).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Command, ArgsError> {
        Command::parse(line.split_whitespace().map(OsString::from))
    }

    fn parse_run(line: &str) -> (PathBuf, u64) {
        match parse(line) {
            Ok(Command::Run(settings)) => (settings.input, settings.duration.as_secs()),
            other => panic!("{other:?}"),
        }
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
        for (line, message) in [
            ("--second 5", "unknown argument `--second`"),
            ("src", "unknown argument `src`"),
            ("--input", "`--input` needs a value"),
            ("--seconds", "`--seconds` needs a value"),
            ("--seconds 5", "`--seconds 5` is not a number from 20 to 3600"),
            ("--seconds soon", "`--seconds soon` is not a number from 20 to 3600"),
            ("--seconds -30", "`--seconds -30` is not a number from 20 to 3600"),
        ] {
            assert_eq!(parse(line).unwrap_err().to_string(), message, "{line}");
        }
    }

    #[test]
    fn parses_the_arguments_of_child_processes() {
        let seeds = ["127.0.0.1:7000".parse().unwrap(), "[::1]:7001".parse().unwrap()];
        let parse_args = |args: Vec<String>| Command::parse(args.into_iter().map(OsString::from)).unwrap();
        assert_eq!(parse_args(Command::gateway_args()), Command::Gateway);
        assert_eq!(
            parse_args(Command::worker_args("worker-1", &seeds)),
            Command::Worker { label: "worker-1".into(), seeds: seeds.into() }
        );
    }
}
