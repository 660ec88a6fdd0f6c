//! The command `rpcnet`.

mod connection;
mod schema;

use std::process::ExitCode;

use clap::Command;

/// The exit status if a command cannot do its work. clap uses it for invalid arguments.
const ERROR_STATUS: u8 = 2;

#[tokio::main(flavor = "current_thread")]
async fn main() -> ExitCode {
    let command = Command::new("rpcnet")
        .about("Tools for RpcNet services")
        .version(env!("CARGO_PKG_VERSION"))
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(schema::command());
    let result = match command.get_matches().subcommand() {
        Some(("schema", arguments)) => schema::run(arguments).await,
        _ => unreachable!("clap rejects other commands"),
    };
    result.unwrap_or_else(|error| {
        eprintln!("error: {error}");
        ExitCode::from(ERROR_STATUS)
    })
}
