//! The command line.

use clap::{Parser, builder::RangedU64ValueParser};

const AFTER_HELP: &str = "\
The sample crates and their build output are in the folder `codegen` of the target folder.
Exit status: 0 on success, 1 if a measurement fails, 2 for invalid arguments.";

/// Compiles the same five services with RpcNet, tarpc and tonic, and reports the processor time and the code size. The first run
/// needs network access to download the dependencies of the sample crates.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Parser)]
#[command(args_override_self = true, after_help = AFTER_HELP)]
pub(crate) struct Settings {
    /// The number of methods of all services, 1 to 1000
    #[arg(long, default_value_t = 100, value_parser = RangedU64ValueParser::<usize>::new().range(1..=1000))]
    pub(crate) methods: usize,
    /// The number of times that each crate is compiled, 1 to 100
    #[arg(long, default_value_t = 3, value_parser = RangedU64ValueParser::<usize>::new().range(1..=100))]
    pub(crate) runs: usize,
    /// Also compile with optimizations
    #[arg(long)]
    pub(crate) release: bool,
    /// Also measure one build with all dependencies
    #[arg(long)]
    pub(crate) cold: bool,
    /// Use the profile for quick builds from the book in all crates, instead of Cargo's default
    #[arg(long)]
    pub(crate) quick: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Result<Settings, clap::Error> {
        Settings::try_parse_from(["codegen"].into_iter().chain(line.split_whitespace()))
    }

    #[test]
    fn parses_all_options_and_their_defaults() {
        let defaults = Settings { methods: 100, runs: 3, release: false, cold: false, quick: false };
        assert_eq!(parse("").unwrap(), defaults);

        let settings = parse("--methods 7 --runs=1 --release --cold --quick").unwrap();
        assert_eq!(settings, Settings { methods: 7, runs: 1, release: true, cold: true, quick: true });
    }

    #[test]
    fn names_the_invalid_argument() {
        for (line, part) in [("--method 7", "'--method'"), ("--runs", "--runs"), ("--methods 0", "1..=1000")]
        {
            let error = parse(line).unwrap_err();
            assert!(error.to_string().contains(part), "{error}");
        }
    }
}
