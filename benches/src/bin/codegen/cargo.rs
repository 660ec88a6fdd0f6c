//! Runs cargo on the sample crates.

use std::{
    env,
    ffi::OsString,
    path::Path,
    process::{Command, Output},
};

use crate::{failure::Failure, framework::Framework, samples::Samples};

/// Returns a cargo command with these arguments. It disables settings of the environment that would change the compile times.
pub(crate) fn cargo_command<'a>(samples: &Samples, args: impl IntoIterator<Item = &'a str>) -> Command {
    let cargo = env::var_os("CARGO").unwrap_or_else(|| OsString::from("cargo"));
    let mut command = Command::new(cargo);
    remove_variables(
        &mut command,
        &["CARGO_INCREMENTAL", "CARGO_BUILD_INCREMENTAL", "CARGO_PROFILE_", "RUSTFLAGS"],
    );

    command
        .args(args)
        .current_dir(samples.folder())
        .env("CARGO_TERM_COLOR", "never")
        // A compiler cache would falsify the measurement.
        .env("RUSTC_WRAPPER", "");
    command
}

/// Returns a cargo command for the crate of one framework. `words` are the subcommand and its options.
pub(crate) fn crate_command(samples: &Samples, framework: Framework, words: &str) -> Command {
    let mut command = cargo_command(samples, words.split(' '));
    command.args(["--frozen", "--package", &framework.package()]);
    command.env("CARGO_TARGET_DIR", samples.target_dir(framework));
    command
}

/// Keeps a command from inheriting the variables that start with one of these prefixes.
pub(crate) fn remove_variables(command: &mut Command, prefixes: &[&str]) {
    for (name, _) in env::vars_os() {
        if prefixes.iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
}

/// Runs a command to its end. `what` completes the error message "could not …".
pub(crate) fn run(command: &mut Command, what: &str) -> Result<Output, Failure> {
    let output = command.output();
    let output = output.map_err(|error| {
        Failure::new(format!("could not {what}: {error}")).with_command(shell_command(command))
    })?;
    if output.status.success() {
        return Ok(output);
    }
    let failure = match unfetched_dependency(&String::from_utf8_lossy(&output.stderr)) {
        Some(dependency) => {
            Failure::new(format!("could not {what}: the dependency `{dependency}` could not be fetched"))
        }
        None => Failure::new(format!("could not {what}: {}", output.status)),
    };
    Err(failure.with_command(shell_command(command)).with_output(&output.stderr))
}

/// Formats a command for a shell.
pub(crate) fn shell_command(command: &Command) -> String {
    let folder = command.get_current_dir().unwrap_or(Path::new(".")).display();
    let set = command.get_envs().filter_map(|(name, value)| {
        let value = value?.to_string_lossy();
        Some(format!("{}='{value}'", name.to_string_lossy()))
    });
    let args = command.get_args().map(|arg| arg.to_string_lossy().into_owned());
    let program = command.get_program().to_string_lossy().into_owned();
    let words: Vec<_> = set.chain([program]).chain(args).collect();
    format!("cd {folder} && {}", words.join(" "))
}

/// Returns the dependency that cargo could not fetch, if its error output names one.
fn unfetched_dependency(stderr: &str) -> Option<&str> {
    const MARKS: [&str; 4] = [
        "failed to get `",
        "failed to download `",
        "no matching package named `",
        "failed to select a version for the requirement `",
    ];
    let rest = MARKS.iter().find_map(|mark| Some(stderr.split_once(mark)?.1))?;
    rest.split(['`', ' ']).next()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_the_dependency_that_cargo_could_not_fetch() {
        let stderr = "error: failed to get `tarpc` as a dependency of package `sample-tarpc v0.0.0`";
        assert_eq!(unfetched_dependency(stderr), Some("tarpc"));
        assert_eq!(unfetched_dependency("error: failed to download `tonic v0.14.9`"), Some("tonic"));
        assert_eq!(unfetched_dependency("error: could not compile `sample-tarpc`"), None);
    }
}
