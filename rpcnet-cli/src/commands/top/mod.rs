//! The command `rpcnet top`.

mod queues;
mod sampler;
mod screen;

use std::{
    io::{self, IsTerminal},
    process::ExitCode,
    time::Duration,
};

use clap::{ArgMatches, Command, arg, value_parser};
use serde_json::{Value, json};

use self::{
    queues::QueueSample,
    sampler::{Sample, Sampler, Traffic},
};
use crate::{
    cluster::{self, Cluster},
    invocation::parse_duration,
    output::{self, Table, Text, Tone, plain, units},
};

pub(super) fn command() -> Command {
    Command::new("top")
        .about("Shows the rate, errors and latency of each worker and method, live")
        .after_help("The workers measure the calls, and a latency is the range of its bucket in their histograms. In a pipe, each update is printed.")
        .arg(cluster::address_argument())
        .arg(arg!(--interval <DURATION> "The time between two updates").value_parser(parse_duration).default_value("1s"))
        .arg(arg!(-n --count <UPDATES> "Prints this number of updates and ends").value_parser(value_parser!(u64).range(1..)))
        .args(cluster::arguments())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let interval = *arguments.get_one::<Duration>("interval").expect("it has a default");
    let count = arguments.get_one::<u64>("count").copied();
    let is_json = arguments.get_flag("json");

    let (mut sampler, first) = Sampler::start(Cluster::connect(arguments).await?, interval).await?;
    if io::stdout().is_terminal() && !is_json && count.is_none() {
        screen::show(sampler, first, sections).await?;
        return Ok(ExitCode::SUCCESS);
    }

    for _ in 0..count.unwrap_or(u64::MAX) {
        let sample = sampler.next().await;
        if is_json {
            output::json::print_line(&sample_json(&sample));
            continue;
        }

        for section in sections(&sample).into_iter().filter(|section| !section.is_empty()) {
            section.into_iter().for_each(output::line);
            output::blank_line();
        }
    }
    Ok(ExitCode::SUCCESS)
}

/// The lines of the summary, the problems, the calls between methods, the workers and the methods.
type Sections = [Vec<Vec<Text>>; 5];

fn sections(sample: &Sample) -> Sections {
    let total = sample.total();
    let summary = vec![
        Tone::Strong.text(units::count(sample.workers.len(), "worker")),
        plain(format_args!("   {} calls/s   ", units::rate(total.calls_per_second))),
        error_tone(&total).text(format_args!("{} errors/s", units::rate(total.errors_per_second))),
        match &sample.source {
            Ok(source) => Tone::Faint.text(format_args!("   as seen by {source}")),
            Err(error) => Tone::Bad.text(format_args!("   the list of workers is outdated: {error}")),
        },
    ];

    // The causes replace the findings of each tier about its own calls.
    let causes =
        sample.tree.causes.iter().map(|cause| output::problem_line(&cause.subject(), &cause.problem));
    let others = sample.workers.iter().flat_map(|worker| {
        let others = worker.problems.iter().filter(|problem| {
            !matches!(problem.kind, "failing_calls" | "unfinished_calls" | "unknown_method")
        });
        others.map(|problem| output::problem_line(&worker.name, problem))
    });
    let problems = causes.chain(others).map(Vec::from);
    let tree = sample.tree.methods.iter().map(|row| vec![Tone::of_method(row.state).text(row)]);

    let mut workers = Table::new(&[
        "WORKER",
        "STATE",
        ">CALLS/S",
        ">ERRORS/S",
        ">P50",
        ">P99",
        ">RUNNING",
        ">QUEUED",
        ">FULL",
        "",
    ]);
    for worker in &sample.workers {
        let state = match (
            worker.condition,
            worker.traffic.as_ref().and_then(|traffic| traffic.calls.is_failing()),
        ) {
            ("alive", Some(true)) => Tone::Bad.text("failing"),
            ("alive", None) => Tone::Faint.text("alive"),
            (condition, _) => Tone::of_condition(condition).text(condition),
        };
        let name = [Tone::Strong.text(&worker.name), state];
        let load = worker.load.map_or_else(|| [dash(), dash()], |load| load.map(plain));
        let full = worker.saturation.map_or_else(dash, |share| plain(format_args!("{:.0} %", share * 100.0)));
        let remark = Tone::Faint.text(worker.remark.as_deref().unwrap_or_default());
        workers.add(
            name.into_iter().chain(traffic_cells(worker.traffic.as_ref())).chain(load).chain([full, remark]),
        );
    }

    [vec![summary], problems.collect(), tree.collect(), workers.lines(), method_table(sample).lines()]
}

/// Has the columns of the queues only if a method has one, so that it usually fits a narrow terminal.
fn method_table(sample: &Sample) -> Table {
    let has_queues = sample.methods.values().any(|traffic| traffic.queue.is_some());
    let mut methods = Table::new(if has_queues {
        &[
            "METHOD",
            ">CALLS/S",
            ">ERRORS/S",
            ">P50",
            ">P99",
            ">LIMIT",
            ">QUEUED",
            ">WAIT",
            ">SHED/S",
            "ERRORS",
        ]
    } else {
        &["METHOD", ">CALLS/S", ">ERRORS/S", ">P50", ">P99", "ERRORS"]
    });

    let mut by_rate = Vec::from_iter(&sample.methods);
    by_rate.sort_by(|(_, a), (_, b)| b.calls_per_second.total_cmp(&a.calls_per_second));
    for (name, traffic) in by_rate {
        let kinds = Vec::from_iter(traffic.calls.failures.keys().map(String::as_str)).join(", ");
        methods.add(
            [Tone::Strong.text(name)]
                .into_iter()
                .chain(traffic_cells(Some(traffic)))
                .chain(queue_cells(traffic.queue.as_ref()).into_iter().filter(|_| has_queues))
                .chain([Tone::Bad.text(kinds)]),
        );
    }
    methods
}

fn queue_cells(queue: Option<&QueueSample>) -> [Text; 4] {
    let Some(queue) = queue else { return [dash(), dash(), dash(), dash()] };
    let shed_tone = if queue.shed_per_second > 0.0 { Tone::Bad } else { Tone::Plain };

    [
        queue.limit.map_or_else(dash, plain),
        plain(queue.queued),
        queue.mean_wait().map_or_else(dash, |wait| plain(units::duration(wait))),
        shed_tone.text(units::rate(queue.shed_per_second)),
    ]
}

fn traffic_cells(traffic: Option<&Traffic>) -> [Text; 4] {
    let Some(traffic) = traffic else { return [dash(), dash(), dash(), dash()] };
    let quantile = |share| traffic.calls.quantile_range(share).map_or_else(dash, plain);

    [
        plain(units::rate(traffic.calls_per_second)),
        error_tone(traffic).text(units::rate(traffic.errors_per_second)),
        quantile(0.5),
        quantile(0.99),
    ]
}

fn error_tone(traffic: &Traffic) -> Tone {
    if traffic.errors_per_second > 0.0 { Tone::Bad } else { Tone::Plain }
}

fn dash() -> Text {
    Tone::Faint.text("-")
}

fn sample_json(sample: &Sample) -> Value {
    let traffic = |traffic: &Traffic| {
        json!({
            "calls_per_second": traffic.calls_per_second,
            "errors_per_second": traffic.errors_per_second,
            "p50_ms": traffic.calls.quantile(0.5).map(units::millis),
            "p99_ms": traffic.calls.quantile(0.99).map(units::millis),
            "errors": traffic.calls.failures,
        })
    };
    let workers = sample.workers.iter().map(|worker| {
        json!({
            "name": worker.name,
            "state": worker.condition,
            "calls": worker.traffic.as_ref().map(traffic),
            "running": worker.load.map(|[running, _]| running),
            "queued": worker.load.map(|[_, queued]| queued),
            "saturation": worker.saturation,
            "remark": worker.remark,
            "problems": worker.problems,
        })
    });
    let queue = |queue: &QueueSample| {
        json!({
            "limit": queue.limit,
            "queued": queue.queued,
            "wait_ms": queue.mean_wait().map(units::millis),
            "shed_per_second": queue.shed_per_second,
        })
    };
    let methods = sample.methods.iter().map(|(name, calls)| {
        let mut method = traffic(calls);
        method["queue"] = calls.queue.as_ref().map(queue).into();
        (name, method)
    });

    json!({ "workers": Value::from_iter(workers), "methods": Value::from_iter(methods), "tree": sample.tree, "outdated": sample.source.as_ref().err() })
}
