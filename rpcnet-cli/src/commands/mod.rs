//! The subcommands. Each has a function `command` with its arguments, and a function `run`.

mod bench;
mod call;
mod describe;
mod generate;
mod members;
mod new;
mod requests;
mod schema;
mod secrets;
mod services;
mod store;
mod top;
mod why;
mod why_service;

use std::process::ExitCode;

use clap::{ArgMatches, Command, arg, value_parser};
use clap_complete::Shell;

use crate::output;

const EXAMPLES: &str = "\
Examples:
  export RPCNET_RPC_SEEDS=10.0.0.5:7001 RPCNET_SECURITY=secrets/caller/security.toml
  rpcnet members
  rpcnet call Orders/place '{\"item\": \"lamp\"}'
  rpcnet why worker-2";

pub(crate) fn command() -> Command {
    let completions = Command::new("completions")
        .about("Prints the completions for a shell")
        .after_help("For bash, add this line to ~/.bashrc: source <(rpcnet completions bash)")
        .arg(arg!(<SHELL> "The shell").value_parser(value_parser!(Shell)));

    Command::new("rpcnet")
        .about("Tools for RpcNet services")
        .version(env!("CARGO_PKG_VERSION"))
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([
            new::command(),
            members::command(),
            why::command(),
            top::command(),
            requests::command(),
        ])
        .subcommands([services::command(), describe::command(), call::command(), bench::command()])
        .subcommands([
            secrets::command(),
            store::command(),
            schema::command(),
            generate::command(),
            completions,
        ])
}

pub(crate) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let (name, arguments) = arguments.subcommand().expect("clap requires a command");

    match name {
        "new" => new::run(arguments),
        "members" => members::run(arguments).await,
        "why" => why::run(arguments).await,
        "top" => top::run(arguments).await,
        "requests" => requests::run(arguments).await,
        "services" => services::run(arguments).await,
        "describe" => describe::run(arguments).await,
        "call" => call::run(arguments).await,
        "bench" => bench::run(arguments).await,
        "secrets" => secrets::run(arguments),
        "store" => store::run(arguments).await,
        "schema" => schema::run(arguments).await,
        "generate" => generate::run(arguments).await,
        "completions" => print_completions(*arguments.get_one("SHELL").expect("clap requires the shell")),
        _ => unreachable!("clap rejects other commands"),
    }
}

fn print_completions(shell: Shell) -> rpcnet::Result<ExitCode> {
    // The generator panics if it cannot write, as into a closed pipe.
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command(), "rpcnet", &mut script);

    output::write(&String::from_utf8(script)?);
    Ok(ExitCode::SUCCESS)
}
