//! The command `rpcnet store import`.

use std::process::ExitCode;

use clap::{ArgMatches, Command, arg};

const IMPORT_HELP: &str = "\
Stop all workers of the source first. The target gets all data or none, so you can repeat an import that has failed.
Both URLs have the form of RPCNET_STORE. In variables, their passwords stay out of the list of processes.

Examples:
  rpcnet store import redis://cache.internal postgres://orders@db.internal/orders
  rpcnet store import 'redb:records.redb?window=1h' postgres://orders@db.internal/orders";

pub(super) fn command() -> Command {
    let import = Command::new("import")
        .about("Copies the records of keyed calls from Redis or redb to an unused namespace in PostgreSQL")
        .after_help(IMPORT_HELP)
        .arg(arg!(<FROM> "The URL of the source").env("RPCNET_IMPORT_FROM").hide_env_values(true))
        .arg(arg!(<TO> "The URL of the target").env("RPCNET_IMPORT_TO").hide_env_values(true))
        // clap would quote a further argument in its error, and that can be a part of a password.
        .arg(arg!([FURTHER]...).hide(true));

    Command::new("store")
        .about("Moves the records of keyed calls to PostgreSQL")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(import)
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let (_, arguments) = arguments.subcommand().expect("clap requires a command");
    if arguments.contains_id("FURTHER") {
        return Err("the command takes two URLs, but has more arguments: put each URL in quotes".into());
    }

    let [source, target] =
        ["FROM", "TO"].map(|name| arguments.get_one::<String>(name).expect("clap requires both URLs"));
    import(source, target).await?;
    Ok(ExitCode::SUCCESS)
}

#[cfg(feature = "import")]
async fn import(source: &str, target: &str) -> rpcnet::Result<()> {
    use crate::output::{line, plain};

    let imported = rpcnet_postgres::import(source, target).await.map_err(|error| error.to_string())?;
    line([plain(format_args!("imported records: {}", imported.records))]);

    if imported.journals > 0 {
        line([plain(format_args!(
            "open requests with steps: {}; each continues at its caller's next retry",
            imported.journals
        ))]);
    }
    if imported.journals_with_gap > 0 {
        line([plain(format_args!(
            "requests that will be held: {}; the source may have lost some of their steps, so check them in `rpcnet requests`",
            imported.journals_with_gap
        ))]);
    }

    line([plain("set RPCNET_STORE to the target, and start the workers")]);
    Ok(())
}

#[cfg(not(feature = "import"))]
#[expect(clippy::unused_async, reason = "the function with the feature is async")]
async fn import(_: &str, _: &str) -> rpcnet::Result<()> {
    Err("this program was built without the drivers of the stores: repeat `cargo install` with `--features import`".into())
}
