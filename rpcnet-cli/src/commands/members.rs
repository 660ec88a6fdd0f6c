//! The command `rpcnet members`.

use std::{
    cmp::Reverse,
    collections::BTreeMap,
    process::ExitCode,
    time::{Duration, SystemTime},
};

use clap::{ArgMatches, Command, arg};
use rpcnet_cluster::{membership::IDENTITY_TAG, status::Member};
use serde_json::{Value, json};

use crate::{
    cluster::{self, Cluster, View},
    output::{self, Table, Text, Tone, plain, units},
};

const WATCH_INTERVAL: Duration = Duration::from_millis(500);

/// The number of failed and left nodes in the table. A node remembers thousands.
const DEPARTED_ROWS_MAX: usize = 5;

pub(super) fn command() -> Command {
    Command::new("members")
        .about("Lists the nodes of a cluster with their state, services, version and tags")
        .arg(cluster::address_argument())
        .arg(arg!(--all "Lists all nodes that have failed or left, instead of the first five"))
        .arg(arg!(-w --watch "Keeps running, and prints each change"))
        .args(cluster::arguments())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let cluster = Cluster::connect(arguments).await?;
    let view = cluster.view()?;

    match (arguments.get_flag("json"), arguments.get_flag("watch")) {
        (true, true) => output::json::print_line(&view_json(view)),
        (true, false) => output::json::print(&view_json(view)),
        (false, _) => print_view(view, arguments.get_flag("all")),
    }

    if arguments.get_flag("watch") {
        watch(cluster, arguments.get_flag("json")).await?;
    }
    Ok(ExitCode::SUCCESS)
}

/// Prints changes until the process is stopped. For scripts, each change is a line with all members.
async fn watch(mut cluster: Cluster, is_json: bool) -> rpcnet::Result<()> {
    let mut is_reachable = true;

    loop {
        tokio::time::sleep(WATCH_INTERVAL).await;
        let before = cluster.view()?.clone();

        let result = cluster.refresh().await;
        match (&result, is_reachable) {
            (Err(error), true) => output::note(format_args!("no node responds; still trying: {error}")),
            (Ok(()), false) => output::note("a node responds again"),
            _ => {}
        }
        is_reachable = result.is_ok();

        let now = cluster.view()?;
        if !is_json {
            print_changes(&before, now);
        } else if now.members != before.members {
            output::json::print_line(&view_json(now));
        }
    }
}

fn print_view(view: &View, lists_all: bool) {
    let (cut_off, own_side): (Vec<_>, Vec<_>) = view.members.iter().partition(|member| member.is_cut_off);
    let (mut reachable, mut departed): (Vec<_>, Vec<_>) =
        own_side.into_iter().partition(|member| member.is_visible());
    let running_count = reachable.len();

    // A failed worker matters most, and then the node that has started last.
    departed.sort_by_key(|member| (member.rpc_addr.is_none(), member.state, Reverse(member.generation)));
    let omitted = if lists_all { 0 } else { departed.len().saturating_sub(DEPARTED_ROWS_MAX) };
    reachable.extend(&departed[..departed.len() - omitted]);

    if cut_off.is_empty() {
        table(&reachable).print("");
    } else {
        output::line([Tone::Bad.text("The network is partitioned.")]);
        for (title, side, count) in [
            (format!("The side of {}", view.seen_by), &reachable, running_count),
            ("The other side".to_owned(), &cut_off, cut_off.len()),
        ] {
            output::blank_line();
            output::line([Tone::Strong.text(format_args!("{title}: {}", units::count(count, "node")))]);
            table(side).print("  ");
        }
    }

    if omitted > 0 {
        output::line([
            Tone::Faint.text(format_args!("and {omitted} more that have failed or left; --all lists them"))
        ]);
    }

    let mut counts = BTreeMap::<_, usize>::new();
    view.members.iter().for_each(|member| *counts.entry(member.condition()).or_default() += 1);
    let counts = units::list(counts.iter().map(|(condition, count)| format!("{count} {condition}")));

    output::blank_line();
    output::line([Tone::Faint.text(format_args!("{counts}, as seen by {}", view.seen_by))]);
}

fn table(members: &[&Member]) -> Table {
    let or_dash = |text: Option<String>| {
        text.filter(|text| !text.is_empty()).map_or_else(|| Tone::Faint.text("-"), plain)
    };
    let mut table = Table::new(&["NAME", "STATE", "GOSSIP", "RPC", "SERVICES", "VERSION", "TAGS"]);

    for member in members {
        table.add([
            Tone::Strong.text(member.name()),
            condition(member),
            plain(member.addr),
            or_dash(member.rpc_addr.map(|addr| addr.to_string())),
            or_dash(member.services().map(|services| services.join(","))),
            or_dash(member.version().map(str::to_owned)),
            or_dash(Some(tags(member))),
        ]);
    }
    table
}

fn print_changes(before: &View, now: &View) {
    let time = humantime::format_rfc3339_seconds(SystemTime::now());
    let print = |member: &Member, change: Text| {
        output::line([
            Tone::Faint.text(format_args!("{time}  ")),
            Tone::Strong.text(member.name()),
            plain("  "),
            change,
        ]);
    };

    let mut earlier = BTreeMap::from_iter(before.members.iter().map(|member| (member.id, member)));
    for member in &now.members {
        match earlier.remove(&member.id) {
            None if member.is_visible() => {
                print(member, Tone::Good.text(format_args!("joined at {}", member.addr)));
            }
            None => {}
            Some(old) if old.generation != member.generation => print(member, Tone::Good.text("restarted")),
            Some(old) if member.is_cut_off && !old.is_cut_off => {
                print(member, Tone::Bad.text("cut off by a network partition"));
            }
            Some(old) if old.condition() != member.condition() => print(member, condition(member)),
            Some(old) if old.tags != member.tags => {
                print(member, plain(format_args!("tags: {}", tags(member))));
            }
            Some(_) => {}
        }
    }

    earlier
        .into_values()
        .filter(|old| old.is_visible())
        .for_each(|old| print(old, Tone::Faint.text("no longer listed")));
}

fn condition(member: &Member) -> Text {
    Tone::of_condition(member.condition()).text(member.condition())
}

/// Returns the tags of the application. Quotes make white space visible.
fn tags(member: &Member) -> String {
    let quote =
        |text: &str| if text.contains(char::is_whitespace) { format!("{text:?}") } else { text.to_owned() };
    let tags = member.tags.iter().filter(|(key, _)| !key.starts_with("rpcnet."));

    Vec::from_iter(tags.map(|(key, value)| format!("{}={}", quote(key), quote(value)))).join(" ")
}

fn view_json(view: &View) -> Value {
    let member = |member: &Member| {
        json!({
            "name": member.name(),
            "id": member.id,
            "state": member.condition(),
            "gossip_address": member.addr,
            "rpc_address": member.rpc_addr,
            "identity": member.tags.get(IDENTITY_TAG),
            "services": member.services(),
            "version": member.version(),
            "tags": member.tags,
            "is_cut_off": member.is_cut_off,
        })
    };
    json!({ "seen_by": view.seen_by, "members": Value::from_iter(view.members.iter().map(member)) })
}
