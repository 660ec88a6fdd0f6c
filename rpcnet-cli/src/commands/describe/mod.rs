//! The command `rpcnet describe`.

mod example;

use std::{process::ExitCode, time::Duration};

use clap::{ArgMatches, Command, arg};
use rpcnet::schema::{Definition, Field, MethodSchema, Presence, ServiceSchema, Variant};
use serde_json::{Value, json};

use super::services::{print_service, print_workers};
use crate::{
    catalog::{self, Catalog, Version},
    cluster::{self, Cluster},
    connection::value,
    output::{self, Tone, plain, shell_word, units},
};

pub(super) fn command() -> Command {
    Command::new("describe")
        .about("Prints the documentation and the types of a method, with an example call")
        .arg(arg!(<NAME> "A method or a service, such as Orders/place or Orders"))
        .args(cluster::arguments())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let name = value(arguments, "NAME").expect("clap requires the name");
    let (service, method) =
        name.split_once('/').map_or((name, None), |(service, method)| (service, Some(method)));

    let cluster = Cluster::connect(arguments).await?;
    let catalog = Catalog::fetch(&cluster.workers()).await?;
    catalog.note_unreadable();

    let versions = catalog.versions(service, method);
    if versions.is_empty() {
        return Err(catalog.unknown(name).into());
    }

    if arguments.get_flag("json") {
        output::json::print(
            &json!({ "name": name, "versions": Value::from_iter(versions.iter().map(version_json)) }),
        );
    } else if method.is_none() {
        print_service(service, &versions);
        print_types(&versions[0].schema);
    } else {
        for (index, version) in versions.iter().enumerate() {
            if index > 0 {
                output::blank_line();
            }
            print_method(service, version, versions.len());
        }
    }
    Ok(ExitCode::SUCCESS)
}

fn version_json(Version { version, workers, schema }: &Version) -> Value {
    let examples = schema.methods.iter().map(|(name, method)| (name, example::arguments(schema, method)));
    json!({ "version": version, "workers": workers, "schema": schema, "examples": Value::from_iter(examples) })
}

fn print_method(service: &str, version: &Version, version_count: usize) {
    let schema = &version.schema;
    let (name, method) = schema.methods.first_key_value().expect("the version of a method contains it");
    let name = format!("{service}/{name}");

    let result = format!("Result<{}, {}>", catalog::result_type(method), method.error);
    output::line([
        Tone::Strong.text(&name),
        plain(format_args!("{} -> {result}", catalog::parameters(method))),
    ]);
    if !method.docs.is_empty() {
        output::blank_line();
        output::lines("  ", Tone::Plain, &method.docs);
    }

    output::blank_line();
    let property = |title: &str, text: String| {
        output::line([Tone::Faint.text(format_args!("  {title}: ")), plain(text)]);
    };
    let (rule, meaning) = catalog::retry_rule(method);
    property(rule, meaning.to_owned());
    if let Some(millis) = method.timeout_ms {
        property("timeout", units::duration(Duration::from_millis(millis)));
    }
    if let Some(argument) = &method.resume {
        property("resumable", format!("a broken stream continues at the position in `{argument}`"));
    }
    if let Some(argument) = &method.route {
        property("routed", format!("calls with the same `{argument}` go to the same worker"));
    }
    if !method.aliases.is_empty() {
        property("former names", units::list(&method.aliases));
    }
    print_workers("  ", version, version_count);

    print_types(schema);
    output::blank_line();
    output::line([Tone::Strong.text("Example")]);
    output::line([plain(format_args!("  {}", example_command(&name, schema, method)))]);
}

fn example_command(name: &str, schema: &ServiceSchema, method: &MethodSchema) -> String {
    let mut command = format!("rpcnet call {}", shell_word(name));
    if !method.arguments.is_empty() {
        command = format!("{command} {}", shell_word(&example::arguments(schema, method)));
    }

    match &method.request_item {
        Some(item) => format!("echo {} | {command}", shell_word(&example::value(schema, item))),
        None => command,
    }
}

fn print_types(schema: &ServiceSchema) {
    if !schema.types.is_empty() {
        output::blank_line();
        output::line([Tone::Strong.text("Types")]);
    }

    for (name, definition) in &schema.types {
        match definition {
            Definition::Newtype(content) => output::line([plain(format_args!("  type {name} = {content};"))]),
            Definition::Struct { fields, .. } => {
                print_block(&format!("struct {name}"), fields.iter().map(field_line));
            }
            Definition::Enum { variants, .. } => {
                print_block(&format!("enum {name}"), variants.iter().map(variant_line));
            }
            _ => {}
        }
    }
}

fn print_block(head: &str, lines: impl Iterator<Item = String>) {
    output::line([plain(format_args!("  {head} {{"))]);
    lines.for_each(|line| output::line([plain(format_args!("      {line}"))]));
    output::line([plain("  }")]);
}

fn field_line(field: &Field) -> String {
    let remark = if field.presence == Presence::Optional { " // optional" } else { "" };
    format!("{}: {},{remark}", field.name, field.value)
}

fn variant_line(variant: &Variant) -> String {
    match &variant.content {
        Some(content) => format!("{}({content}),", variant.name),
        None => format!("{},", variant.name),
    }
}
