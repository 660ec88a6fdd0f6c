//! The command `rpcnet bench`.
//!
//! The load is open-loop: calls start on schedule, whether earlier ones have ended or not. A latency counts from the scheduled start,
//! so a stall of the server or of this process shows in all calls that it has delayed.

mod results;

use std::{
    io::{self, IsTerminal, Write},
    pin::pin,
    process::ExitCode,
    time::{Duration, Instant},
};

use clap::{ArgMatches, Command, arg, value_parser};
use futures_util::{StreamExt, stream::FuturesUnordered};
use rpcnet::Reason;
use tokio::sync::mpsc;

use self::results::Results;
use crate::{
    cluster,
    invocation::{self, Invocation, Route, parse_duration},
    output::{self, Tone, units},
};

/// The maximum number of running calls. It bounds the memory if the workers do not keep up.
const RUNNING_CALLS_MAX: usize = 50_000;

/// The shortest time between two groups of calls. Waking up for each call would cost more than the calls at high rates.
const STEP_MIN: Duration = Duration::from_micros(500);

const PROGRESS_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn command() -> Command {
    Command::new("bench")
        .about("Calls a method at a fixed rate, and prints latencies and errors")
        .after_help("Each call runs the method. Ctrl-C ends the load early.\n\nExit status: 0 if all calls succeeded, 1 if some failed, 2 if the load cannot start.")
        .args(invocation::arguments())
        .arg(arg!(--rate <CALLS> "The calls per second").required(true).value_parser(value_parser!(u32).range(1..=10_000_000)))
        .arg(arg!(--duration <DURATION> "The duration of the load").value_parser(parse_duration).default_value("10s"))
        .args(cluster::arguments())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let rate = *arguments.get_one::<u32>("rate").expect("clap requires the rate");
    let duration = *arguments.get_one::<Duration>("duration").expect("it has a default");

    let mut invocation = Invocation::prepare(arguments).await?;
    if invocation.is_streaming() {
        return Err(format!(
            "{} has a stream; `rpcnet bench` measures only methods without streams",
            invocation.name
        )
        .into());
    }

    let route = invocation.route(true);
    warm_up(&mut invocation, &route).await?;
    output::remark([Tone::Faint.text(format_args!(
        "{} at {rate} calls/s for {} on {}",
        invocation.name,
        humantime::format_duration(duration),
        units::count(invocation.workers.len(), "worker"),
    ))]);

    let results = generate_load(&invocation, &route, rate, duration).await;
    if arguments.get_flag("json") {
        output::json::print(&results.to_json(rate));
    } else {
        results.print(rate);
    }
    Ok(ExitCode::from(u8::from(results.errors() > 0)))
}

/// Makes one call, so that a mistake ends the command at once.
async fn warm_up(invocation: &mut Invocation, route: &Route) -> rpcnet::Result<()> {
    use Reason::{
        ConnectFailed, IncompatibleMethod, PermissionDenied, Unauthenticated, UndecodableArguments,
        UnknownMethod,
    };

    let mut result = route.invoke(invocation.request(None)).await;
    if let Some(payload) = invocation.fallback_after(&result) {
        invocation.payload = payload;
        result = route.invoke(invocation.request(None)).await;
    }

    match result {
        Err(status)
            if matches!(
                status.reason(),
                ConnectFailed
                    | UnknownMethod
                    | UndecodableArguments
                    | IncompatibleMethod
                    | Unauthenticated
                    | PermissionDenied
            ) =>
        {
            Err(status.message().into())
        }
        _ => Ok(()),
    }
}

async fn generate_load(invocation: &Invocation, route: &Route, rate: u32, duration: Duration) -> Results {
    let call = |due: Instant| async move { (route.invoke(invocation.request(None)).await, due.elapsed()) };

    let started_at = Instant::now();
    let mut schedule = start_schedule(started_at, rate, duration);
    let mut progress = tokio::time::interval_at((started_at + PROGRESS_INTERVAL).into(), PROGRESS_INTERVAL);
    let mut interrupt = pin!(tokio::signal::ctrl_c());

    let mut results = Results::default();
    let mut running = FuturesUnordered::new();
    let mut is_sending = true;

    while is_sending || !running.is_empty() {
        tokio::select! {
            biased;
            Some((result, latency)) = running.next() => results.record(result, latency),
            _ = progress.tick() => show_progress(&results.progress_line(started_at.elapsed(), running.len())),
            Ok(()) = &mut interrupt => {
                results.record_not_completed("INTERRUPTED", running.len(), "the call was running when the command was interrupted");
                break;
            }
            step = schedule.recv(), if is_sending => match step {
                Some((due, count)) => {
                    let started = count.min(RUNNING_CALLS_MAX - running.len());
                    running.extend((0..started).map(|_| call(due)));
                    results.record_not_completed("NOT_SENT", count - started, "too many earlier calls were still running");
                }
                None => is_sending = false,
            },
        }
    }

    clear_progress();
    results.elapsed = started_at.elapsed();
    results
}

/// Returns each time at which calls are due, with their number, and ends after `duration`. It uses a thread, because the timers of
/// tokio are up to a millisecond late, which would count as latency.
fn start_schedule(started_at: Instant, rate: u32, duration: Duration) -> mpsc::Receiver<(Instant, usize)> {
    let (sender, receiver) = mpsc::channel(1_024);
    let sleep_until = |time: Instant| std::thread::sleep(time.saturating_duration_since(Instant::now()));

    std::thread::spawn(move || {
        let total = (duration.as_nanos() * u128::from(rate)).div_ceil(1_000_000_000) as u64;
        let per_step = (STEP_MIN * rate).as_secs().max(1);

        for first in (0..total).step_by(per_step as usize) {
            let due = started_at + Duration::from_secs(first) / rate;
            sleep_until(due);
            if sender.blocking_send((due, per_step.min(total - first) as usize)).is_err() {
                return;
            }
        }
        sleep_until(started_at + duration);
    });
    receiver
}

/// Replaces the previous line in a terminal. The line contains only numbers.
fn show_progress(line: &str) {
    let _ = if io::stderr().is_terminal() {
        write!(io::stderr(), "\r{line}\x1b[K")
    } else {
        writeln!(io::stderr(), "{line}")
    };
}

fn clear_progress() {
    if io::stderr().is_terminal() {
        show_progress("");
    }
}
