//! The commands `rpcnet schema check` and `rpcnet schema fetch`.

use std::process::ExitCode;

use clap::{ArgAction, ArgMatches, Command, arg};
use rpcnet::{Reason, schema::Schema};

use crate::{
    catalog::read_schema,
    connection::{self, Connector, value},
    output::{self, Tone},
};

pub(super) fn command() -> Command {
    let check = Command::new("check")
        .about("Lists the changes between two schemas with their effects on old and new clients")
        .after_help(
            "Exit status: 1 for a breaking change or a type that cannot be checked, 2 if a file cannot be read, and otherwise 0.",
        )
        .arg(arg!(--strict "Also exit with 1 for a warning"))
        .arg(
            arg!(--"allow-unchecked" <LOCATION> "Accept a type that is listed as `not checked`, such as 'Orders/place arguments.extra'")
                .action(ArgAction::Append),
        )
        .arg(arg!(<OLD> "The schema file of the deployed version"))
        .arg(arg!(<NEW> "The schema file of the new version"));
    let fetch = Command::new("fetch")
        .about("Prints the schema of a running server")
        .arg(arg!(<ADDRESS> "The address of the server, such as 127.0.0.1:7001"))
        .args(connection::arguments());
    Command::new("schema")
        .about("Fetches and compares the schemas of services")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([check, fetch])
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    match arguments.subcommand() {
        Some(("check", arguments)) => check(arguments),
        Some(("fetch", arguments)) => fetch(arguments).await,
        _ => unreachable!("clap rejects other commands"),
    }
}

fn check(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let [old, new] = ["OLD", "NEW"]
        .map(|name| read_schema(arguments.get_one::<String>(name).expect("clap requires both files")));
    let mut report = rpcnet::schema::check(&old?, &new?);

    let allowed = Vec::from_iter(arguments.get_many::<String>("allow-unchecked").into_iter().flatten());
    report.unchecked.retain(|location| !allowed.contains(&location));
    output::lines("", Tone::Plain, &report.to_string());

    if !report.unchecked.is_empty() {
        let options = String::from_iter(
            report.unchecked.iter().map(|location| format!(" --allow-unchecked '{location}'")),
        );
        let advice = format!(
            "the check fails for a type that is not checked; if you review its changes yourself, pass{options}"
        );
        output::lines("", Tone::Plain, &advice);
    }

    let has_passed = match arguments.get_flag("strict") {
        true => report.is_clean(),
        false => !report.is_breaking() && report.unchecked.is_empty(),
    };
    Ok(ExitCode::from(u8::from(!has_passed)))
}

async fn fetch(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let address = value(arguments, "ADDRESS").expect("clap requires the address");
    let channel = Connector::new(arguments)?.channel(&address.into(), None);
    channel.ready().await?;

    let schema = channel.call(Schema::METHOD, "").await.map_err(|error| match error.reason() {
        Some(Reason::UnknownMethod) => {
            format!(
                "the server at {} does not serve its schema; enable `ServerBuilder::serve_schema`",
                channel.address()
            )
        }
        _ => error.to_string(),
    })?;

    output::write(&output::json::escape_unsafe(&String::from_utf8_lossy(&schema)));
    Ok(ExitCode::SUCCESS)
}
