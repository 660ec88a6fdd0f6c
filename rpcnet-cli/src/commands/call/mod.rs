//! The command `rpcnet call`.

mod durable;
mod input;
mod resume;

use std::{process::ExitCode, time::Duration};

use clap::{ArgMatches, Command, arg, value_parser};
use futures_util::{StreamExt, stream};
use rpcnet::{AnyChannel, Executed, Reason, Request, Response, ResponseKind, Status, workspace::Verb};
use rpcnet_cluster::{AttemptEnd, CallReport};
use serde_json::json;
use tokio::time::Instant;
use uuid::Uuid;

use crate::{
    cluster::{self, CONCURRENT_READS_MAX, Worker},
    connection::value,
    invocation::{self, Invocation, Route, error_text, to_json},
    output::{self, Text, Tone, json::one_line, plain, units},
};

const HELP: &str = "\
The items of a stream are lines of JSON: on standard input if the method takes one, on standard output if it returns one.
A resumable stream continues on another worker if its own one stops.

Exit status: 0 if the method succeeded, 1 if it returned an error, 2 if it did not run, 3 if the call failed but may have run.
With --start, 0 means that the request is stored. With --status, 2 means that the query failed, 4 that the request is open, 5 that
it is cancelled, and 6 that it is unknown.";

pub(super) fn command() -> Command {
    Command::new("call")
        .about("Calls a method with JSON")
        .after_help(HELP)
        .args(invocation::arguments())
        .arg(arg!(--all "Calls every worker that has the service").conflicts_with("worker"))
        .arg(arg!(--"request-id" <UUID> "The id of a keyed call; a repeat runs nothing while the record of the call exists [default: a new one]").value_parser(value_parser!(Uuid)))
        .args(durable::arguments())
        .arg(arg!(-v --verbose "Prints each attempt to standard error"))
        .args(cluster::arguments())
}

/// How a call has ended. The number is the exit status, and the highest of several calls counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Ending {
    Succeeded = 0,
    MethodError = 1,
    NotExecuted = 2,
    MayHaveRun = 3,
    Open = 4,
    Cancelled = 5,
    Unknown = 6,
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let invocation = Invocation::prepare(arguments).await?;
    let request_id = arguments.get_one::<Uuid>("request-id").copied();
    let item = invocation.method.as_ref().and_then(|method| method.request_item.clone());

    let name = &invocation.name;
    if request_id.is_some() && invocation.method.is_some() && !invocation.is_keyed() {
        return Err(
            format!("{name} is not keyed, so a second call would run it again; remove --request-id").into()
        );
    }
    if item.is_some() && (arguments.get_flag("all") || value(arguments, "ARGUMENTS") == Some("-")) {
        return Err(format!(
            "{name} reads its stream from standard input, so it cannot be called with --all or `-`"
        )
        .into());
    }

    let route = invocation.method.as_ref().and_then(|method| method.route.as_ref());
    if route.is_some() && (arguments.contains_id("worker") || arguments.get_flag("all")) {
        output::note(
            "--worker and --all ignore the route, so the call can run on a worker that lacks its key",
        );
    }

    let call = Call {
        invocation: &invocation,
        is_json: arguments.get_flag("json"),
        is_verbose: arguments.get_flag("verbose"),
        worker: None,
    };
    let ending = if arguments.get_flag("all") {
        call.run_on_all(request_id).await?
    } else {
        let items = item.map(|item| input::lines_of_stdin(invocation.service.clone(), item));
        let route = invocation.route(invocation.needs_later_members());
        let ending = call.run(route, Request { items, ..invocation.request(request_id) }).await;
        ending.unwrap_or(Ending::NotExecuted)
    };
    Ok(ExitCode::from(ending as u8))
}

#[derive(Clone, Copy)]
struct Call<'a> {
    invocation: &'a Invocation,
    is_json: bool,
    is_verbose: bool,
    /// The worker that each line names, if the call is one of several.
    worker: Option<&'a Worker>,
}

impl Call<'_> {
    async fn run_on_all(self, request_id: Option<Uuid>) -> rpcnet::Result<Ending> {
        let workers = &self.invocation.workers;
        let calls = stream::iter(workers).map(|worker| {
            let call = Call { worker: Some(worker), ..self };
            call.run(Route::Direct(worker.channel.clone()), self.invocation.request(request_id))
        });

        // A stream can last forever, and would keep the calls behind it from starting.
        let concurrent = if self.invocation.is_streaming() { workers.len() } else { CONCURRENT_READS_MAX };
        let endings = calls.buffer_unordered(concurrent).collect::<Vec<_>>().await;

        let worst = endings.iter().flatten().max().copied();
        worst.ok_or_else(|| format!("no worker has {}", self.invocation.name).into())
    }

    /// Prints the result. Returns `None` if the call is one of several, and its worker lacks the method.
    async fn run(self, route: Route, request: Request) -> Option<Ending> {
        let request_id = request.request_id;
        if let Some(id) = request_id.filter(|_| self.is_verbose) {
            output::remark([Tone::Faint.text(format_args!("request id {id}"))]);
        }

        let result = match self.invoke_with_fallback(route, request).await {
            Ok(response) => match (self.invocation.verb.zip(request_id), response.kind) {
                (Some((Verb::Start, id)), ResponseKind::Ok) => Ok(self.print_started(id)),
                (Some((Verb::Status, _)), ResponseKind::Ok) => self.print_status(&response.payload),
                _ => self.print_response(response).await,
            },
            Err(status) if self.worker.is_some() && status.reason() == Reason::UnknownMethod => return None,
            Err(status) => Err(status),
        };
        Some(result.unwrap_or_else(|status| self.print_failure(status, request_id)))
    }

    async fn invoke_with_fallback(self, route: Route, request: Request) -> Result<Response, Status> {
        // Standard input cannot be read again.
        let (request_id, can_repeat) = (request.request_id, request.items.is_none());
        let first = self.invoke(route.clone(), request).await;
        let Some(payload) = self.invocation.fallback_after(&first).filter(|_| can_repeat) else {
            return first;
        };

        let second = self.invoke(route, Request { payload, ..self.invocation.request(request_id) }).await;
        if second.as_ref().is_err_and(invocation::is_unreadable) {
            return first;
        }
        output::note("the arguments were read as with --api, where a string for bytes is base64");
        second
    }

    async fn invoke(self, route: Route, request: Request) -> Result<Response, Status> {
        let route = match route {
            Route::Balanced(client) if self.is_verbose => {
                Route::Balanced(client.on_call_report(print_attempts))
            }
            route => route,
        };

        if let Some(resumption) = self.invocation.method.as_ref().and_then(resume::resumption) {
            let invoker = match route {
                Route::Direct(channel) => AnyChannel::new(channel),
                Route::Balanced(client) => AnyChannel::new(client),
            };
            return resumption.invoke(self.invocation.with_current_token(invoker), request).await;
        }

        match route {
            Route::Direct(_) if self.is_verbose => {
                let started_at = Instant::now();
                let result = route.invoke(request).await;

                let worker = self.worker.unwrap_or(&self.invocation.workers[0]);
                let end = result
                    .as_ref()
                    .map_or_else(|status| AttemptEnd::Failed(status.clone()), |_| AttemptEnd::Responded);
                print_attempt(
                    1,
                    format!("{} at {}", worker.name, worker.channel.address()),
                    started_at.elapsed(),
                    &end,
                );
                result
            }
            _ => route.invoke(request).await,
        }
    }

    async fn print_response(self, response: Response) -> Result<Ending, Status> {
        if response.kind != ResponseKind::Ok {
            self.print_error("error", &to_json(&response.payload), self.describe_error(&response));
            return Ok(Ending::MethodError);
        }

        match response.items {
            Some(mut items) => {
                while let Some(item) = resume::next_item(&mut items).await {
                    // The method has responded, whatever the status says about the item.
                    let item = item.map_err(|status| status.with_executed(Executed::Yes))?;
                    self.print_line("item", &to_json(&item));
                }
            }
            None if self.is_json || self.worker.is_some() => {
                self.print_line("result", &to_json(&response.payload));
            }
            None => output::json::print_text(&to_json(&response.payload)),
        }
        Ok(Ending::Succeeded)
    }

    fn describe_error(self, response: &Response) -> String {
        format!("{} returned an error: {}", self.invocation.name, error_text(response))
    }

    fn print_failure(self, mut status: Status, request_id: Option<Uuid>) -> Ending {
        let verb = self.invocation.verb;
        if let Some(verb) = verb {
            status = verb.explain(status);
        }

        let (ending, executed, consequence) = match (status.executed(), request_id) {
            _ if verb == Some(Verb::Status) => {
                (Ending::NotExecuted, Some(false), "The query has changed nothing.".to_owned())
            }
            (Executed::No, _) => (Ending::NotExecuted, Some(false), self.advice(&status, request_id)),
            (Executed::Yes, _) => (Ending::MayHaveRun, Some(true), "The method has run.".to_owned()),
            (_, Some(id)) => (
                Ending::MayHaveRun,
                None,
                format!(
                    "The method may have run. While its record exists, a retry does not run it again if you add --request-id {id}"
                ),
            ),
            (_, None) => (Ending::MayHaveRun, None, "The method may have run.".to_owned()),
        };

        let failure = json!({ "code": status.code().name(), "message": status.message(), "executed": executed, "request_id": request_id });
        self.print_error("failure", &failure.to_string(), format!("{}\n{consequence}", status.message()));
        ending
    }

    fn advice(self, status: &Status, request_id: Option<Uuid>) -> String {
        match status.reason() {
            Reason::UndecodableArguments | Reason::IncompatibleMethod if self.invocation.method.is_none() => {
                "No worker provides its schema: pass --request-id for a keyed method, and --schema FILE for one with streams.".to_owned()
            }
            Reason::UndecodableArguments => format!("`rpcnet describe {}` prints an example.\nFor a body of /api, pass --api.", self.invocation.name),
            Reason::PermissionDenied => "The method has not run. Check that --security is the file of a client that may call it.".to_owned(),
            _ if request_id.is_some() => "The method has not run in this call. An earlier call with the same request id can have run.".to_owned(),
            _ => "The method has not run.".to_owned(),
        }
    }

    fn print_error(self, field: &str, json: &str, text: String) {
        match self.worker {
            _ if self.is_json => self.print_line(field, json),
            Some(worker) => output::error(format_args!("{}: {text}", worker.name)),
            None => output::error(text),
        }
    }

    /// Prints a value on one line. For scripts, it is the field of an object, so that they can tell results from errors.
    fn print_line(self, field: &str, json: &str) {
        let json = one_line(json);

        output::line(match (self.is_json, self.worker) {
            (false, None) => vec![plain(json)],
            (false, Some(worker)) => vec![Tone::Strong.text(&worker.name), plain(format_args!("  {json}"))],
            (true, None) => vec![plain(format_args!("{{\"{field}\":{json}}}"))],
            (true, Some(worker)) => {
                let name = one_line(&output::json::to_text(&worker.name));
                vec![plain(format_args!("{{\"worker\":{name},\"{field}\":{json}}}"))]
            }
        });
    }
}

fn print_attempts(report: &CallReport) {
    for (index, attempt) in report.attempts.iter().enumerate() {
        let hedge = if attempt.is_hedge { " (hedge)" } else { "" };
        print_attempt(
            index + 1,
            format!("{} at {}{hedge}", attempt.label, attempt.addr),
            attempt.elapsed,
            &attempt.end,
        );
    }

    if report.attempts_omitted > 0 {
        output::remark([Tone::Faint
            .text(format_args!("and {}", units::count(report.attempts_omitted, "further attempt")))]);
    }
}

fn print_attempt(number: usize, worker: String, elapsed: Duration, end: &AttemptEnd) {
    let elapsed = units::duration(elapsed);
    let end: Text = match end {
        AttemptEnd::Responded => Tone::Good.text(format_args!("responded after {elapsed}")),
        AttemptEnd::Failed(status) => {
            Tone::Bad.text(format_args!("failed after {elapsed}: {}", status.message()))
        }
        _ => Tone::Faint.text(format_args!("was cancelled after {elapsed}")),
    };
    output::remark([Tone::Faint.text(format_args!("attempt {number}: ")), plain(worker), plain(" "), end]);
}
