//! The command `rpcnet requests`.

mod advice;
mod causes;
mod nested;
mod print;
mod selection;
mod situation;
mod stores;

use std::process::ExitCode;

use clap::{Arg, ArgGroup, ArgMatches, Command, arg, builder::RangedU64ValueParser};
use rpcnet::{
    CallError, Reason,
    requests::{RequestInfo, RequestState, UndoState},
};
use serde_json::json;

pub(super) use self::{
    causes::{LONG_RUNS, NESTED_REQUESTS, find_causes},
    stores::Servers,
};
use self::{
    nested::NestedRequests,
    selection::{STATES, Selection, clean},
    stores::{Found, Stores},
};
use crate::{
    cluster::{self, Cluster},
    connection::value,
    invocation::parse_duration,
    output::{self, plain, units},
};

const EXAMPLES: &str = "\
Examples:
  rpcnet requests list --method Checkout --older-than 10m
  rpcnet requests show 67e55044-10b1-426f-9247-bb680e5fe0c8
  rpcnet requests cancel order-17
  rpcnet requests retry --all --state held";

pub(super) fn command() -> Command {
    let id = || {
        arg!(<ID> "The request id, the Idempotency-Key of an HTTP client, or the key in the store")
            .value_parser(parse_id)
    };

    let list = Command::new("list")
        .about("Lists open requests, the oldest of each service first")
        .args(filter_arguments())
        .arg(
            arg!(--limit <COUNT> "The maximum number of requests")
                .value_parser(RangedU64ValueParser::<usize>::new().range(1..=1000))
                .default_value("100"),
        )
        .arg(arg!(--after <POSITION> "Continues at the position that the previous page has printed"));

    let show = Command::new("show")
        .about("Prints an open or finished request, with its steps, its error or result, and its nested requests")
        .arg(id());

    let retry = Command::new("retry")
        .about("Lets a worker run a request now, as its original caller")
        .arg(id().required(false))
        .arg(arg!(--all "Retries each open request that matches the filters"))
        .group(ArgGroup::new("requests").args(["ID", "all"]).required(true))
        .args(filter_arguments().map(|argument| argument.conflicts_with("ID")))
        .arg(
            arg!(--allow <STEP> "Lets this refused or new step run. Check first that it has not taken effect"),
        )
        .arg(arg!(--skip <STEP> "Lets the handler leave out this begun step. Check first that it has not taken effect"))
        .arg(arg!(--"accept-dropped-field" "Lets the handler ignore the stored fields that its error names"))
        .group(ArgGroup::new("permission").args(["allow", "skip", "accept-dropped-field"]).conflicts_with("all"))
        .arg(
            arg!(--"new-id" "Gives the allowed step a new id, if its service still refuses the old one")
                .requires("allow")
                .conflicts_with("all"),
        );

    let cancel = Command::new("cancel")
        .about("Stops a request before its next step. The workers then run its undo, if its method has one")
        .arg(id())
        .arg(arg!(--"no-undo" "Ends the request at once, also if its undo has begun"));

    let with_common_arguments = |command: Command| {
        let method = arg!(--method <NAME> "Only the requests of this service or method, such as Checkout or Checkout/place");
        let caller = arg!(--caller <NAME> "Only the requests of this caller");
        command.arg(method.alias("service")).arg(caller).args(cluster::arguments())
    };
    Command::new("requests")
        .about("Lists, shows, retries and cancels the requests of durable methods")
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list, show, retry, cancel].map(with_common_arguments))
}

fn filter_arguments() -> [Arg; 3] {
    [
        arg!(--state <STATE> "Only requests in this state. Cancelled ones are listed only with it")
            .value_parser(STATES.map(RequestState::as_str))
            .ignore_case(true),
        arg!(--step <NAME> "Only requests whose last failed run has stopped at this step"),
        arg!(--"older-than" <DURATION> "Only requests of at least this age, such as 10m")
            .value_parser(parse_duration),
    ]
}

fn parse_id(text: &str) -> Result<String, &'static str> {
    if clean(text).is_empty() {
        Err("it is empty; `rpcnet requests list` prints the ids")
    } else {
        Ok(text.to_owned())
    }
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let (name, arguments) = arguments.subcommand().expect("clap requires a command");
    let selection = Selection::of(arguments);

    let cluster = Cluster::connect(arguments).await?;
    let servers = Servers::connect(&cluster).await;
    if let Some(method) = selection.method.as_ref().filter(|method| !servers.serves(method)) {
        output::note(format_args!("no worker serves `{method}`; `rpcnet services` lists the services"));
    }
    let mut stores = servers.stores(selection.method.as_deref());

    match (name, value(arguments, "ID")) {
        (_, Some(id)) => {
            let found = selection.locate(&mut stores, id).await?;
            act_on_one(&servers, name, clean(id), found, arguments).await
        }
        ("list", None) => list(&mut stores, &selection, arguments).await,
        (_, None) => retry_all(&mut stores, &selection, arguments).await,
    }
}

async fn list(
    stores: &mut Stores<'_>,
    selection: &Selection,
    arguments: &ArgMatches,
) -> rpcnet::Result<ExitCode> {
    let limit = *arguments.get_one("limit").expect("it has a default");
    let after = value(arguments, "after");

    let page = stores.list(&selection.filter, limit, after).await?;
    let requests = Vec::from_iter(page.requests.into_iter().map(|(_, request)| request));

    if arguments.get_flag("json") {
        let requests = Vec::from_iter(requests.iter().map(print::JsonRequest::of));
        output::json::print(
            &json!({ "requests": requests, "next": page.next, "unreadable": stores.unreadable() }),
        );
    } else {
        match (requests.is_empty(), after) {
            (false, _) => print::table(&requests),
            (true, Some(_)) => output::note("no request follows this position"),
            (true, None) => output::note(selection.describe_empty_list(stores).await),
        }
        if let Some(next) = page.next {
            output::note(format_args!("more requests match; continue with --after {next}"));
        }
    }
    Ok(stores.note_unreadable())
}

/// `name` is the text by which the operator knows the request.
async fn act_on_one(
    servers: &Servers,
    action: &str,
    name: &str,
    found: Found,
    arguments: &ArgMatches,
) -> rpcnet::Result<ExitCode> {
    let (request, outcome) = match action {
        "show" => (found.request, None),
        _ if found.request.state == RequestState::Finished => {
            return Err(has_finished(name, &found.request).into());
        }
        "cancel" => cancel(&found, arguments).await.map(|(request, outcome)| (request, Some(outcome)))?,
        _ => retry(&found, arguments).await.map(|(request, outcome)| (request, Some(outcome)))?,
    };

    let is_json = arguments.get_flag("json");
    if let Some(outcome) = outcome.filter(|_| !is_json) {
        output::line([plain(format_args!("request {name} {outcome}"))]);
    }

    let mut stores = servers.stores(None);
    let nested = match action {
        "retry" => NestedRequests::default(),
        _ => NestedRequests::find(&mut stores, &request).await,
    };

    if is_json {
        output::json::print(&print::JsonRequest::of(&request).with_nested(&nested));
    } else if action != "retry" {
        print::details(&request, &nested);
    }
    if let Some(failure) = stores.failure().filter(|_| request.steps.iter().any(|step| step.has_keyed_call)) {
        output::note(format_args!("nested requests can be missing: {failure}"));
    }
    Ok(ExitCode::SUCCESS)
}

fn has_finished(name: &str, request: &RequestInfo) -> String {
    let end = if request.has_failed { "an error" } else { "success" };
    let result =
        request.result.as_deref().map(|json| format!(": {}", print::shorten(json))).unwrap_or_default();

    format!(
        "request {name} was not changed, because it has finished with {end}{result}\n\
         For its steps: rpcnet requests show {}",
        request.key
    )
}

/// Returns the request after the cancel, and the end of a sentence about it.
async fn cancel(found: &Found, arguments: &ArgMatches) -> rpcnet::Result<(RequestInfo, String)> {
    let Found { client, id, .. } = found;

    let request = match arguments.get_flag("no-undo") {
        false => client.cancel(*id).await?,
        true => match client.cancel_without_undo(*id).await {
            Err(error) if error.reason() == Some(Reason::UndecodableArguments) => {
                return Err(format!(
                    "the worker is too old for --no-undo, and does not show a pending undo; start a worker of RpcNet 0.3, or use SQL, which \
                     must return true: SELECT rpcnet.cancel_request('{}', 'YOUR NAME', false). With a namespace, the schema is \
                     rpcnet_NAMESPACE. If it lacks that function, no request has an undo, so cancel without this flag",
                    found.request.key
                )
                .into());
            }
            result => result?,
        },
    };

    let outcome = match request.undo {
        Some(UndoState::Done) => "is cancelled, and its undo has ended".to_owned(),
        Some(_) => format!(
            "is cancelled, and the workers undo it; follow that with: rpcnet requests show {}",
            request.key
        ),
        None if request.steps.iter().any(|step| step.is_undo) => {
            "is cancelled; its undo has stopped before its end, so undo the rest by hand".to_owned()
        }
        None if found.request.state == RequestState::Cancelled => {
            "is cancelled; nothing was undone, and the worker shows no pending undo (one of release 0.2.5 never does)".to_owned()
        }
        None => "is cancelled; nothing was undone, and the workers undo nothing".to_owned(),
    };
    Ok((request, outcome))
}

/// Returns the request before the retry, and the end of a sentence about it.
async fn retry(found: &Found, arguments: &ArgMatches) -> Result<(RequestInfo, String), CallError> {
    let Found { client, id, request } = found;

    // Quotes and blanks can be part of the name of a step.
    let is_known = |name: &str| {
        request.step.as_deref() == Some(name) || request.steps.iter().any(|step| step.name == name)
    };
    let step = |flag| value(arguments, flag).map(|name| if is_known(name) { name } else { clean(name) });

    let (request, outcome) = if let Some(step) = step("allow") {
        let request = match arguments.get_flag("new-id") {
            true => client.allow_step_with_new_id(*id, step).await?,
            false => client.allow_step(*id, step).await?,
        };
        (request, "runs again now, with that step; check with `show` that it is not refused again")
    } else if let Some(step) = step("skip") {
        (client.skip_step(*id, step).await?, "runs again now, and can end without that step")
    } else if arguments.get_flag("accept-dropped-field") {
        (client.accept_dropped_field(*id).await?, "runs again now, without the fields that its handler lacks")
    } else {
        let request = client.retry(*id).await?;
        let outcome = match request.state {
            RequestState::Running => {
                "is running now, and a retry does not interrupt its step; `show` names that step"
            }
            _ => "runs again now",
        };
        (request, outcome)
    };

    let remark = if situation::is_undoing(&request) {
        "; it stays cancelled, and the run continues its undo"
    } else {
        ""
    };
    Ok((request, format!("{outcome}{remark}")))
}

async fn retry_all(
    stores: &mut Stores<'_>,
    selection: &Selection,
    arguments: &ArgMatches,
) -> rpcnet::Result<ExitCode> {
    let (mut count, mut skipped, mut has_match, mut after) = (0, 0, false, None);
    loop {
        let page = stores.list(&selection.filter, Stores::PAGE_REQUESTS_MAX, after.as_deref()).await?;
        has_match |= !page.requests.is_empty();

        for (client, request) in page.requests {
            match client.retry(request.key).await {
                Ok(_) => count += 1,
                // It has got its result since the list.
                Err(error) if error.code() == Some(rpcnet::Code::NotFound) => {}
                // Another request has its key as its request id, or a transaction has locked it. The others must still run.
                Err(error)
                    if matches!(
                        error.code(),
                        Some(rpcnet::Code::InvalidArgument | rpcnet::Code::FailedPrecondition)
                    ) =>
                {
                    output::note(error);
                    skipped += 1;
                }
                Err(error) => return Err(format!("after {}: {error}", units::count(count, "request")).into()),
            }
        }

        after = page.next;
        if after.is_none() {
            break;
        }
    }

    if arguments.get_flag("json") {
        output::json::print(
            &json!({ "retried": count, "skipped": skipped, "unreadable": stores.unreadable() }),
        );
    } else {
        output::line([plain(format_args!("retried {}", units::count(count, "request")))]);
    }
    if !has_match {
        output::note(selection.describe_empty_list(stores).await);
    }

    let status = stores.note_unreadable();
    Ok(if skipped > 0 || !has_match { ExitCode::FAILURE } else { status })
}
