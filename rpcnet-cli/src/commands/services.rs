//! The command `rpcnet services`.

use std::{collections::BTreeMap, process::ExitCode};

use clap::{ArgMatches, Command};
use serde_json::json;

use crate::{
    catalog::{self, Catalog, Version},
    cluster::{self, Cluster},
    output::{self, Table, Tone, plain, units},
};

pub(super) fn command() -> Command {
    Command::new("services")
        .about("Lists the services and their methods, and which workers have which version")
        .arg(cluster::address_argument())
        .args(cluster::arguments())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let cluster = Cluster::connect(arguments).await?;
    let catalog = Catalog::fetch(&cluster.workers()).await?;
    let services = catalog.services();

    if arguments.get_flag("json") {
        output::json::print(&json!({ "services": services, "unreadable": catalog.unreadable }));
        return Ok(ExitCode::SUCCESS);
    }

    for (index, (name, versions)) in services.iter().enumerate() {
        if index > 0 {
            output::blank_line();
        }
        print_service(name, versions);
    }
    if services.is_empty() {
        output::note("the workers have no services");
    }
    catalog.note_unreadable();
    Ok(ExitCode::SUCCESS)
}

/// Prints the methods of all versions. Where they differ, it shows the most common version.
pub(super) fn print_service(name: &str, versions: &[Version]) {
    output::line([
        Tone::Strong.text(name),
        Tone::Faint.text(format_args!("  {}", summary(&versions[0].schema.docs))),
    ]);

    let mut table = Table::new(&["METHOD", "RETURNS", "RETRIES", "DESCRIPTION"]);
    for (name, method) in
        BTreeMap::from_iter(versions.iter().rev().flat_map(|version| &version.schema.methods))
    {
        let lacking = versions.iter().filter(|version| !version.schema.methods.contains_key(name));
        let lacking = Vec::from_iter(lacking.flat_map(|version| version.workers.iter().cloned()));
        let description = if lacking.is_empty() {
            Tone::Faint.text(summary(&method.docs))
        } else {
            Tone::Warning.text(format_args!("missing on {}", units::list(&lacking)))
        };

        table.add([
            plain(format_args!("{name}{}", catalog::parameters(method))),
            plain(catalog::result_type(method)),
            plain(catalog::retry_rule(method).0),
            description,
        ]);
    }
    table.print("  ");

    output::blank_line();
    versions.iter().for_each(|version| print_workers("  ", version, versions.len()));
}

/// Prints which workers have a version. It stands out if it is one of several.
pub(super) fn print_workers(indent: &str, version: &Version, version_count: usize) {
    let tone = if version_count > 1 { Tone::Warning } else { Tone::Faint };
    output::line([
        tone.text(format_args!("{indent}version {}: ", version.version)),
        plain(units::list(&version.workers)),
    ]);
}

fn summary(docs: &str) -> &str {
    docs.lines().next().unwrap_or_default()
}
