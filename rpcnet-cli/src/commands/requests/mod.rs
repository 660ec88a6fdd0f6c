//! The command `rpcnet requests`.

mod print;
mod stores;

use std::{process::ExitCode, time::Duration};

use clap::{Arg, ArgGroup, ArgMatches, Command, arg, builder::RangedU64ValueParser};
use rpcnet::requests::{RequestFilter, RequestState};
use serde_json::json;
use uuid::Uuid;

use self::stores::Stores;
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
  rpcnet requests retry --all --state held";

const STATES: [RequestState; 5] = [
    RequestState::Running,
    RequestState::Waiting,
    RequestState::Refused,
    RequestState::Held,
    RequestState::Cancelled,
];

pub(super) fn command() -> Command {
    let id = || arg!(<ID> "The request id, or the key of the request").value_parser(parse_id);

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
        .about("Prints the caller, arguments, steps, last error and next run of a request")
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

    let cancel =
        Command::new("cancel").about("Ends a request before its next step, and undoes nothing").arg(id());

    let with_common_arguments = |command: Command| {
        let method = arg!(--method <NAME> "Only the requests of this service or method, such as Checkout or Checkout/place");
        command.arg(method.alias("service")).args(cluster::arguments())
    };
    Command::new("requests")
        .about("Lists, shows, retries and cancels the open requests of durable methods")
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands([list, show, retry, cancel].map(with_common_arguments))
}

fn filter_arguments() -> [Arg; 4] {
    [
        arg!(--state <STATE> "Only requests in this state. Cancelled ones are listed only with it")
            .value_parser(STATES.map(RequestState::as_str))
            .ignore_case(true),
        arg!(--caller <NAME> "Only the requests of this caller"),
        arg!(--step <NAME> "Only requests whose last failed run has stopped at this step"),
        arg!(--"older-than" <DURATION> "Only requests of at least this age, such as 10m")
            .value_parser(parse_duration),
    ]
}

fn parse_id(text: &str) -> Result<Uuid, String> {
    let text = rpcnet::workspace::text::unquote(text);
    text.parse().map_err(|_| "it is not a UUID; `rpcnet requests list` prints the ids".to_owned())
}

pub(super) async fn run(arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let (name, arguments) = arguments.subcommand().expect("clap requires a command");
    let cluster = Cluster::connect(arguments).await?;
    let mut stores = Stores::find(&cluster, value(arguments, "method")).await;

    match (name, arguments.try_get_one::<Uuid>("ID").ok().flatten()) {
        (_, Some(id)) => act_on_one(&mut stores, name, *id, arguments).await,
        ("list", None) => list(&mut stores, arguments).await,
        (_, None) => retry_all(&mut stores, arguments).await,
    }
}

async fn list(stores: &mut Stores, arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    let limit = *arguments.get_one("limit").expect("it has a default");
    let page = stores.list(&filter_of(arguments), limit, value(arguments, "after")).await?;
    let requests = Vec::from_iter(page.requests.into_iter().map(|(_, request)| request));

    if arguments.get_flag("json") {
        let requests = Vec::from_iter(requests.iter().map(print::JsonRequest::of));
        output::json::print(
            &json!({ "requests": requests, "next": page.next, "unreadable": stores.unreadable() }),
        );
    } else {
        let has_filter =
            filter_of(arguments) != RequestFilter::default() || value(arguments, "method").is_some();
        match (requests.is_empty(), has_filter) {
            (false, _) => print::table(&requests),
            (true, false) => output::note("no request is open"),
            (true, true) => output::note(
                "no request matches, but others can be open: the filters need whole names, without `*`",
            ),
        }
        if let Some(next) = page.next {
            output::note(format_args!("more requests match; continue with --after {next}"));
        }
    }
    Ok(stores.note_unreadable())
}

async fn act_on_one(
    stores: &mut Stores,
    action: &str,
    id: Uuid,
    arguments: &ArgMatches,
) -> rpcnet::Result<ExitCode> {
    let (client, found) = stores.locate(id).await?;

    let (request, outcome) = match action {
        "cancel" => (client.cancel(id).await?, Some("is cancelled; nothing was undone")),
        "retry" if let Some(step) = value(arguments, "allow") => {
            let request = match arguments.get_flag("new-id") {
                true => client.allow_step_with_new_id(id, step).await?,
                false => client.allow_step(id, step).await?,
            };
            (request, Some("runs again now, with that step; check with `show` that it is not refused again"))
        }
        "retry" if let Some(step) = value(arguments, "skip") => {
            (client.skip_step(id, step).await?, Some("runs again now, and can end without that step"))
        }
        "retry" if arguments.get_flag("accept-dropped-field") => (
            client.accept_dropped_field(id).await?,
            Some("runs again now, without the fields that its handler lacks"),
        ),
        "retry" => {
            let request = client.retry(id).await?;
            let outcome = match request.state {
                RequestState::Running => {
                    "is running now, and a retry does not interrupt its step; `show` names that step"
                }
                _ => "runs again now",
            };
            (request, Some(outcome))
        }
        _ => (found, None),
    };

    if arguments.get_flag("json") {
        output::json::print(&print::JsonRequest::of(&request));
        return Ok(ExitCode::SUCCESS);
    }

    if let Some(outcome) = outcome {
        output::line([plain(format_args!("request {id} {outcome}"))]);
    }
    if action != "retry" {
        print::details(&request);
    }
    Ok(ExitCode::SUCCESS)
}

async fn retry_all(stores: &mut Stores, arguments: &ArgMatches) -> rpcnet::Result<ExitCode> {
    const PAGE_REQUESTS: usize = 1000;

    let filter = filter_of(arguments);
    let (mut count, mut skipped, mut after) = (0, 0, None);
    loop {
        let page = stores.list(&filter, PAGE_REQUESTS, after.as_deref()).await?;

        for (client, request) in page.requests {
            match client.retry(request.key).await {
                Ok(_) => count += 1,
                // It has got its result since the list.
                Err(error) if error.code() == Some(rpcnet::Code::NotFound) => {}
                // Another request has its key as its request id. The others must still run.
                Err(error) if error.code() == Some(rpcnet::Code::InvalidArgument) => {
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

    let status = stores.note_unreadable();
    Ok(if skipped > 0 { ExitCode::FAILURE } else { status })
}

fn filter_of(arguments: &ArgMatches) -> RequestFilter {
    let state = value(arguments, "state");

    let mut filter = RequestFilter::default();
    filter.state =
        STATES.into_iter().find(|known| state.is_some_and(|name| name.eq_ignore_ascii_case(known.as_str())));
    filter.caller = value(arguments, "caller").map(str::to_owned);
    filter.step = value(arguments, "step").map(str::to_owned);
    filter.older_than = arguments.get_one::<Duration>("older-than").copied();
    filter
}
