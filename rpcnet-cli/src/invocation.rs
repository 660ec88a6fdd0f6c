//! Prepares calls to a method without its Rust types, for `rpcnet call` and `rpcnet bench`.

use std::{
    collections::{BTreeMap, BTreeSet},
    io::Read,
    time::Duration,
};

use bytes::Bytes;
use clap::{Arg, ArgAction, ArgMatches, arg};
use futures_util::{Stream, StreamExt, stream};
use rpcnet::{
    Address, AnyChannel, CallError, CallInvoker, CallOptions, Channel, Codec, Executed, Idempotency,
    InvalidMetadata, Reason, Request, Response, Status,
    schema::{MethodSchema, Schema, ServiceSchema},
    workspace::{
        Verb,
        plain_json::{self, ErrorDetails},
        text,
    },
};
use rpcnet_cluster::{
    Node, ResilientClient, Selector, WorkerRegistry, membership::DRAINING_TAG, status::Member,
};
use serde::de::IgnoredAny;
use uuid::Uuid;

use crate::{
    catalog::{Catalog, fetch_schema, find_method},
    cluster::{Cluster, Worker},
    connection::{Connector, read_file, value},
    output::{self, units},
    review::{self, Finding, Review},
};

/// The maximum size of the arguments, and of a line of a stream. No server accepts more by default.
pub(crate) const INPUT_BYTES_MAX: u64 = 64 << 20;

/// The number of workers that are asked for a method's schema at once. Usually the first one has it.
const CONCURRENT_SCHEMAS_MAX: usize = 3;

/// The time between two reads of the members while calls run. It is shorter than a drain, and than `ready_timeout`.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

pub(crate) fn arguments() -> [Arg; 8] {
    [
        arg!(<METHOD> "The full name, such as Orders/place"),
        arg!([ARGUMENTS] "A JSON object with the arguments by name, @FILE, or - for standard input")
            .default_value("{}"),
        arg!(--api "Reads the arguments exactly as /api of the HTTP port does: bytes are base64, and an unknown field is an error even if it is null"),
        arg!(--worker <WORKER> "Calls only this worker: its label, address, or the start of its id"),
        arg!(--select <SELECTOR> "Calls only workers with these tags, such as zone=eu-1")
            .conflicts_with("worker"),
        arg!(--timeout <DURATION> "The timeout of a call, such as 500ms [default: that of the method]")
            .value_parser(parse_duration),
        arg!(--metadata <PAIR> "Sends NAME=VALUE with the call; repeat it for several pairs")
            .action(ArgAction::Append),
        arg!(--schema <FILE> "Reads the schema from this file, for workers that do not serve it"),
    ]
}

/// Parses a duration between 1 ms and a year.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration =
        humantime::parse_duration(text).map_err(|error| format!("{error}; write it as 500ms, 10s or 2m"))?;
    if text::has_months(text) {
        output::note(format_args!("the `M` in {text} means months; write `m` for minutes"));
    }

    let range = Duration::from_millis(1)..=Duration::from_secs(365 * 86_400);

    if range.contains(&duration) {
        Ok(duration)
    } else {
        Err("it must be between 1ms and 365days".to_owned())
    }
}

/// A method with its arguments, and the workers that may get the call.
#[derive(Debug)]
pub(crate) struct Invocation {
    pub(crate) name: String,
    /// `None` if no worker provides the schema. The method is then called as one without streams and retries.
    pub(crate) method: Option<MethodSchema>,
    /// Has the types of the method.
    pub(crate) service: ServiceSchema,
    /// Set by `--start` or `--status`.
    pub(crate) verb: Option<Verb>,
    pub(crate) workers: Vec<Worker>,
    /// Whether the user has selected the worker.
    is_direct: bool,
    pub(crate) payload: Bytes,
    /// The arguments as a body of `/api`, for a worker that cannot read `payload`.
    fallback: Option<Bytes>,
    options: CallOptions,
    cluster: Cluster,
    arguments: ArgMatches,
}

impl Invocation {
    pub(crate) async fn prepare(arguments: &ArgMatches) -> rpcnet::Result<Self> {
        let name = value(arguments, "METHOD").expect("clap requires the method").to_owned();
        let json = read_arguments(value(arguments, "ARGUMENTS").expect("it has a default"))?;
        let payload = to_message(&json).map_err(|error| {
            format!("the arguments are not JSON: {error}\n`rpcnet describe {name}` prints an example.")
        })?;

        let cluster = Cluster::connect(arguments).await?;
        let workers = select_workers(&cluster, arguments, &name)?;
        let found = match value(arguments, "schema") {
            Some(path) => Some(method_from_file(path, &name)?),
            None => fetch_method(&workers, &name).await?,
        };

        let (service, method) = found.unzip();
        let service = service.unwrap_or_default();

        let verb = Verb::ALL.into_iter().find(|verb| has_flag(arguments, verb.as_str()));
        if let Some(method) = &method {
            check_verb(verb, &name, method)?;
            reject_unknown_arguments(&json, &name, method)?;
        }
        let plain = Bytes::from([plain_json::PREFIX, text::trim(&json).as_bytes()].concat());
        let (payload, fallback) = match &method {
            _ if arguments.get_flag("api") || verb == Some(Verb::Status) => (plain, None),
            Some(method) => {
                select_form(&Review::of_arguments(&service, &method.arguments, &json), payload, plain)?
            }
            None => (payload, Some(plain).filter(|_| !review::has_tags(&json))),
        };

        note_repeated_metadata(arguments);
        let own_timeout = match &method {
            // The timeout of the method is that of its run, and must not end a wait.
            Some(method) if verb != Some(Verb::Status) => method.timeout_ms.map(Duration::from_millis),
            _ => None,
        };
        let mut options = with_metadata(cluster.connector.options(), arguments)?;
        if let Some(timeout) = arguments.get_one::<Duration>("timeout").copied().or(own_timeout) {
            options = options.timeout(timeout);
        }
        if let Some(method) = &method {
            options = options.routed(method, &payload).map_err(|status| status.message().to_owned())?;
        }

        let is_direct = arguments.contains_id("worker") || cluster.view().is_err();
        Ok(Self {
            name,
            method,
            service,
            verb,
            workers,
            is_direct,
            payload,
            fallback,
            options,
            cluster,
            arguments: arguments.clone(),
        })
    }

    /// Returns an invoker that sends the current token with each call.
    pub(crate) fn with_current_token(&self, invoker: AnyChannel) -> AnyChannel {
        let connector = self.cluster.connector.clone();
        AnyChannel::new(CurrentToken { invoker, connector, arguments: self.arguments.clone() })
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.verb.is_some()
            || self.method.as_ref().is_some_and(|method| method.idempotency == Idempotency::Keyed)
    }

    pub(crate) fn is_streaming(&self) -> bool {
        self.method.as_ref().is_some_and(|method| method.kind.is_streaming())
    }

    /// Creates a request. A keyed one gets a new id unless `request_id` is set.
    pub(crate) fn request(&self, request_id: Option<Uuid>) -> Request {
        let mut request = Request::untyped(&self.name, self.payload.clone(), self.options.clone());
        request.streaming = self.is_streaming();
        request.request_id = request_id.or_else(|| self.is_keyed().then(Uuid::new_v4));
        request.idempotency = match &self.method {
            _ if request.request_id.is_some() => Idempotency::Keyed,
            Some(method) => method.idempotency,
            None => Idempotency::AtMostOnce,
        };

        match self.verb {
            None => request,
            Some(Verb::Start) => request.into_start(),
            Some(Verb::Status) => {
                request.into_status(self.arguments.get_one("wait").copied().unwrap_or_default())
            }
        }
    }

    /// Returns the arguments for a second call, if the first one has not run because the worker could not read them.
    pub(crate) fn fallback_after(&self, result: &Result<Response, Status>) -> Option<Bytes> {
        // Arguments that a worker cannot read also differ from those in its record.
        let status = result.as_ref().err()?;
        self.fallback.clone().filter(|_| is_unreadable(status) || status.reason() == Reason::RequestIdReused)
    }

    /// Returns whether a single call needs later members: a resumable stream, or a call that must wait for a worker.
    ///
    /// Other calls keep the first list, because a partitioned seed could remove a worker that the command still reaches. So does a call
    /// without a schema: a later worker would get it without its route, request id and timeout.
    pub(crate) fn needs_later_members(&self) -> bool {
        let rejects_calls = |member: &Member| member.tags.contains_key(DRAINING_TAG);
        let must_wait = self.workers.iter().all(|worker| worker.member.as_ref().is_some_and(rejects_calls));
        self.method.as_ref().is_some_and(|method| method.resume.is_some() || must_wait)
    }

    /// Returns the selected worker, or the same client that programs use, with its load balancing and retries.
    ///
    /// With `follows`, the client follows the members. A resumable stream or a benchmark can outlive all workers of its start.
    pub(crate) fn route(&self, follows: bool) -> Route {
        let Cluster { connector, seeds, .. } = &self.cluster;
        let is_routed = self.options.get_route_key().is_some() && !self.arguments.contains_id("worker");
        if is_routed && (self.is_direct || connector.forwarded.is_some()) {
            output::note(
                "the method has a route, but the command can call only its seeds; another worker can have this key",
            );
        }

        let registry = if !self.is_direct {
            let views = stream::iter(follows.then(|| self.later_views())).flatten();
            WorkerRegistry::of_views(
                nodes_of(&self.workers),
                views,
                connector.transport(),
                connector.balancer(),
            )
        } else if is_routed && !connector.checks_host_names && seeds.iter().all(|seed| seed.path().is_none())
        {
            WorkerRegistry::static_list(seeds.iter().map(Address::to_string))
                .transport(connector.transport())
                .balancing(connector.balancer())
                .build()
        } else {
            return Route::Direct(self.workers[0].channel.clone());
        };
        Route::Balanced(ResilientClient::new(registry))
    }

    /// Returns the selected workers after each change of the members.
    fn later_views(&self) -> impl Stream<Item = Vec<Node>> + use<> {
        let state = (self.cluster.clone(), self.arguments.clone(), self.name.clone());
        let members = |cluster: &Cluster| {
            cluster.view().ok().map(|view| (view.members.clone(), cluster.connector.forwarded))
        };

        stream::unfold(state, move |(mut cluster, arguments, method)| async move {
            let before = members(&cluster);
            while members(&cluster) == before {
                tokio::time::sleep(REFRESH_INTERVAL).await;
                // The last view can still have a running worker.
                let _ = cluster.refresh().await;
            }

            let workers = select_workers(&cluster, &arguments, &method).unwrap_or_default();
            Some((nodes_of(&workers), (cluster, arguments, method)))
        })
    }
}

/// Returns whether the command has this flag, and the user has set it.
fn has_flag(arguments: &ArgMatches, name: &str) -> bool {
    matches!(arguments.try_get_one::<bool>(name), Ok(Some(true)))
}

/// Leaves a keyed method to the workers, because the schema can be that of an older one.
fn check_verb(verb: Option<Verb>, name: &str, method: &MethodSchema) -> Result<(), String> {
    match verb {
        Some(verb) if method.idempotency != Idempotency::Keyed => Err(format!(
            "{name} is not durable; remove --{}, or add `#[rpc(durable)]` to the method",
            verb.as_str()
        )),
        _ => Ok(()),
    }
}

/// Returns the message with the arguments, and its fallback. JSON that a worker has always accepted keeps its meaning.
fn select_form(review: &Review<'_>, tagged: Bytes, plain: Bytes) -> Result<(Bytes, Option<Bytes>), String> {
    if let Some(path) = review.findings.get(&Finding::Misspelled) {
        return Err(Finding::Misspelled.message(path));
    }

    review.findings.iter().for_each(|(finding, path)| output::note(finding.message(path)));
    Ok((tagged, Some(plain).filter(|_| !review.is_ambiguous)))
}

pub(crate) fn is_unreadable(status: &Status) -> bool {
    matches!(status.reason(), Reason::UndecodableArguments | Reason::IncompatibleMethod)
        && status.executed() == Executed::No
}

fn nodes_of(workers: &[Worker]) -> Vec<Node> {
    let node_of = |worker: &Worker| {
        let mut node = worker.member.as_ref()?.to_node();
        node.rpc_addr = worker.channel.address().socket_addr();
        Some(node)
    };
    workers.iter().filter_map(node_of).collect()
}

/// A resumable stream can outlive the token of its start.
#[derive(Clone)]
struct CurrentToken {
    invoker: AnyChannel,
    connector: Connector,
    arguments: ArgMatches,
}

impl CallInvoker for CurrentToken {
    async fn invoke(&self, mut request: Request) -> Result<Response, Status> {
        let current = with_metadata(self.connector.options(), &self.arguments).unwrap_or_default();
        request.options = current.or(&request.options);
        self.invoker.invoke(request).await
    }
}

/// The way of a call to its worker.
#[derive(Debug, Clone)]
pub(crate) enum Route {
    Direct(Channel),
    Balanced(ResilientClient),
}

impl Route {
    pub(crate) async fn invoke(&self, request: Request) -> Result<Response, Status> {
        match self {
            Self::Direct(channel) => channel.invoke(request).await,
            Self::Balanced(client) => client.invoke(request).await,
        }
    }
}

/// Checks the syntax of JSON, and converts it to a message without changing it.
pub(crate) fn to_message(json: &str) -> Result<Bytes, serde_json::Error> {
    let json = text::trim(json);
    serde_json::from_str::<IgnoredAny>(json)?;

    Ok([Codec::JSON_PREFIX, json.as_bytes()].concat().into())
}

/// Returns a message as JSON. Other bytes, which only untyped methods return, become a string in base64.
pub(crate) fn to_json(message: &[u8]) -> String {
    let text = ErrorDetails::split(message)
        .0
        .strip_prefix(Codec::JSON_PREFIX)
        .and_then(|json| str::from_utf8(json).ok());

    match text.filter(|text| serde_json::from_str::<IgnoredAny>(text).is_ok()) {
        Some(json) => json.to_owned(),
        None => format!("\"{}\"", data_encoding::BASE64.encode(message)),
    }
}

/// Returns the error that a method has returned: the message of an `AppError`, or else its JSON.
pub(crate) fn error_text(response: &Response) -> String {
    let error = response.payload.slice_ref(ErrorDetails::split(&response.payload).0);
    match Response::new(response.kind, error).into_result() {
        Err(CallError::App(error)) => format!("{error:?}"),
        _ => to_json(&response.payload),
    }
}

/// Adds the pairs of `--metadata` to the token. No error quotes a pair, which can contain a secret.
fn with_metadata(options: CallOptions, arguments: &ArgMatches) -> Result<CallOptions, String> {
    let Some(pairs) = arguments.get_many::<String>("metadata") else { return Ok(options) };
    let mut metadata = options.get_metadata().cloned().unwrap_or_default();

    for (number, pair) in (1..).zip(pairs) {
        let added =
            pair.split_once('=').map(|(name, value)| metadata.insert(&name.to_ascii_lowercase(), value));
        let problem = match added {
            Some(Ok(())) => continue,
            None | Some(Err(InvalidMetadata::Name { .. })) => {
                "write it as NAME=VALUE, with only letters, digits, `-`, `_` and `.` in the name".to_owned()
            }
            Some(Err(error)) => error.to_string(),
        };
        return Err(format!("pair {number} of --metadata is invalid: {problem}"));
    }
    Ok(options.metadata(metadata))
}

fn note_repeated_metadata(arguments: &ArgMatches) {
    let pairs = arguments.get_many::<String>("metadata").unwrap_or_default();
    let names = pairs.clone().map(|pair| pair.split('=').next().map(str::to_ascii_lowercase));
    if BTreeSet::from_iter(names).len() < pairs.count() {
        output::note("--metadata repeats a name, and only its last value is sent");
    }
}

fn read_arguments(argument: &str) -> Result<String, String> {
    if argument != "-" {
        return argument.strip_prefix('@').map_or_else(|| Ok(argument.to_owned()), read_file);
    }

    let mut bytes = Vec::new();
    let failed = |error| format!("cannot read the arguments from standard input: {error}");
    if std::io::stdin().take(INPUT_BYTES_MAX).read_to_end(&mut bytes).map_err(failed)? as u64
        == INPUT_BYTES_MAX
    {
        return Err(format!("the arguments exceed {INPUT_BYTES_MAX} bytes"));
    }
    Ok(text::decode(&bytes).map_err(failed)?.to_owned())
}

/// Lists the parameters for a misspelled name, before any worker is called.
fn reject_unknown_arguments(json: &str, name: &str, method: &MethodSchema) -> Result<(), String> {
    // Arguments can also be an array.
    let Ok(given) = serde_json::from_str::<BTreeMap<String, IgnoredAny>>(text::trim(json)) else {
        return Ok(());
    };

    let Some(unknown) = given.keys().find(|given| !review::is_known(&method.arguments, given)) else {
        return Ok(());
    };

    let names = Vec::from_iter(method.arguments.iter().map(|argument| argument.name.as_str())).join(", ");
    Err(format!("{name}({names}) has no argument {unknown:?}\n`rpcnet describe {name}` prints an example."))
}

/// Returns at least one worker.
fn select_workers(cluster: &Cluster, arguments: &ArgMatches, method: &str) -> rpcnet::Result<Vec<Worker>> {
    if let Some(name) = value(arguments, "worker") {
        return Ok(vec![find_worker(cluster, name)?]);
    }

    let mut workers = cluster.workers();
    if has_flag(arguments, "all") && workers.len() < cluster.readable_workers().len() {
        return Err(
            "--all needs each worker, but a port-forward reaches only one; run it inside their network"
                .into(),
        );
    }
    if workers.is_empty() {
        return Err("the cluster has no workers: no running node advertises an RPC address".into());
    }

    if let Some(text) = value(arguments, "select") {
        let selector: Selector = text.parse()?;
        cluster.view().map_err(|reason| format!("cannot apply --select: {reason}"))?;

        workers.retain(|worker| worker.member.as_ref().is_some_and(|member| selector.matches(&member.tags)));
        if workers.is_empty() {
            return Err(format!("no worker matches `{text}`; `rpcnet members` lists the tags").into());
        }
    }

    // Workers do not announce untyped methods, so a name without a service can be on any of them.
    let Some((service, _)) = method.split_once('/').filter(|(service, _)| *service != "rpcnet") else {
        return Ok(workers);
    };
    let (serving, others): (Vec<_>, Vec<_>) =
        workers.into_iter().partition(|worker| worker.may_serve(service));
    if serving.is_empty() {
        let announced = others.iter().filter_map(|worker| worker.member.as_ref()?.services()).flatten();
        let announced = units::list(BTreeSet::from_iter(announced));
        return Err(format!("no worker has the service {service}; the services are: {announced}").into());
    }
    Ok(serving)
}

fn find_worker(cluster: &Cluster, name: &str) -> Result<Worker, String> {
    let address = Address::from(name);

    match cluster.find_member(name)? {
        Some(member) if cluster.connector.relay_for(member.id).is_some() => {
            Err(format!("{name} cannot be reached from here; forward its own port"))
        }
        Some(member) => Worker::of_member(member, &cluster.connector)
            .ok_or_else(|| format!("{name} advertises no RPC address")),
        None if address.check_connectable().is_ok() => {
            Ok(Worker::at(cluster.connector.channel(&address, None)))
        }
        None => Err(cluster.unknown_member(name)),
    }
}

fn method_in(schema: &Schema, name: &str) -> Option<(ServiceSchema, MethodSchema)> {
    let (service, method) = name.split_once('/')?;
    let service = schema.services.get(service)?;
    Some((service.clone(), find_method(service, method)?.1.clone()))
}

fn method_from_file(path: &str, name: &str) -> Result<(ServiceSchema, MethodSchema), String> {
    let schema = Schema::from_json(&read_file(path)?)
        .map_err(|error| format!("cannot read the schema in {path}: {error}"))?;
    method_in(&schema, name).ok_or_else(|| format!("the schema in {path} has no method {name}"))
}

/// Returns an error if the schemas of all workers prove that the method does not exist.
async fn fetch_method(
    workers: &[Worker],
    name: &str,
) -> Result<Option<(ServiceSchema, MethodSchema)>, String> {
    if !name.contains('/') || name.starts_with("rpcnet/") {
        return Ok(None);
    }

    let results = stream::iter(workers).map(|worker| async move { (worker, fetch_schema(worker, "").await) });
    let mut results = results.buffer_unordered(CONCURRENT_SCHEMAS_MAX);

    let mut catalog = Catalog::default();
    while let Some((worker, result)) = results.next().await {
        if let Some(method) = result.as_ref().ok().and_then(|schema| method_in(schema, name)) {
            return Ok(Some(method));
        }
        catalog.add(worker, result);
    }

    if catalog.unreadable.is_empty() { Err(catalog.unknown(name)) } else { Ok(None) }
}
