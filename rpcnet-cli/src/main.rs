//! The command `rpcnet`.

// Each entry of `commands` is a command, and all text passes through `output`. `review` compares typed JSON with the schema.

// Each module uses only the modules above it. The blank lines keep rustfmt from sorting them.
mod output;

mod connection;

mod cluster;

mod catalog;

mod review;

mod invocation;

mod commands;

use std::{process::ExitCode, time::Duration};

/// The exit status if a command cannot do its work. clap uses it for invalid arguments.
const ERROR_STATUS: u8 = 2;

/// The time in which the dropped channels close their connections. Otherwise the nodes would log them as broken.
const CLOSE_TIME: Duration = Duration::from_millis(2);

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let arguments = commands::command().get_matches();

    let status = commands::run(&arguments).await.unwrap_or_else(|error| {
        output::error(&error);
        if prints_json(&arguments) {
            let failure = serde_json::json!({ "failure": { "message": error.to_string() } });
            output::line([output::plain(output::json::one_line(&failure.to_string()))]);
        }
        ExitCode::from(ERROR_STATUS)
    });

    tokio::time::sleep(CLOSE_TIME).await;
    status
}

/// Returns whether the command or its subcommand has the flag `--json`.
fn prints_json(arguments: &clap::ArgMatches) -> bool {
    matches!(arguments.try_get_one("json"), Ok(Some(true)))
        || arguments.subcommand().is_some_and(|(_, arguments)| prints_json(arguments))
}
