//! Runs each sample program once, to check that its service works.

use std::{
    io::Read,
    process::{Child, Command, Stdio},
    thread,
    time::{Duration, Instant},
};

use crate::{
    args::Settings,
    cargo::{remove_variables, shell_command},
    failure::Failure,
    framework::Framework,
    samples::Samples,
};

/// The calls take milliseconds, so a program that runs this long hangs.
const RUN_TIMEOUT: Duration = Duration::from_secs(60);

/// Returns an error unless all calls of the sample program succeed.
pub(crate) fn check_output(
    samples: &Samples,
    framework: Framework,
    settings: Settings,
) -> Result<(), Failure> {
    let mut command = Command::new(samples.program_path(framework, "debug"));
    command.stdin(Stdio::null()).stdout(Stdio::piped()).env("RUST_LOG", "warn");
    // The sample must not join a cluster of the developer.
    remove_variables(&mut command, &["RPCNET_"]);

    let command_line = shell_command(&command);
    let failure = |reason: &str| {
        Failure::new(format!("the program of {framework} {reason}")).with_command(command_line.clone())
    };
    let child = command.spawn().map_err(|error| failure(&format!("does not start: {error}")))?;
    let output = read_output(child).map_err(|reason| failure(&reason))?;
    let expected = format!("answered={}", settings.methods);
    match output.trim() == expected {
        true => Ok(()),
        false => Err(failure(&format!("printed `{}`, expected `{expected}`", output.trim()))),
    }
}

/// Returns the output of a process, or an error if it fails or exceeds the timeout.
fn read_output(mut child: Child) -> Result<String, String> {
    let start = Instant::now();
    let status = loop {
        match child.try_wait().map_err(|error| error.to_string())? {
            Some(status) => break status,
            None if start.elapsed() < RUN_TIMEOUT => thread::sleep(Duration::from_millis(20)),
            None => {
                // The process is no longer needed, so errors do not matter.
                let _ = child.kill().and_then(|()| child.wait());
                return Err(format!("did not end within {} s", RUN_TIMEOUT.as_secs()));
            }
        }
    };
    let mut text = String::new();
    if let Some(mut stdout) = child.stdout.take() {
        stdout.read_to_string(&mut text).map_err(|error| error.to_string())?;
    }
    if status.success() { Ok(text) } else { Err(format!("ended with {status}: {}", text.trim())) }
}
