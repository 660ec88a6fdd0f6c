//! The stores of a cluster, each with the workers through which the command reaches it.

use std::{collections::BTreeMap, process::ExitCode};

use futures_util::{StreamExt, stream};
use rpcnet::{
    CallError, Channel, Code,
    requests::{RequestFilter, RequestInfo, RequestsClient},
    workspace::service_of,
};
use uuid::Uuid;

use crate::{
    cluster::{CONCURRENT_READS_MAX, Cluster, READ_TIMEOUT, Worker, is_unknown_method},
    output::{self, units},
};

type Client = RequestsClient<Channel>;

pub(super) struct Stores {
    /// The workers by the id of their records.
    workers: BTreeMap<Uuid, Vec<Worker>>,
    methods: String,
    /// Whether any worker has returned requests, or that it has none.
    has_response: bool,
    /// The errors of the workers whose store was not read, by their names.
    unreadable: BTreeMap<String, String>,
}

/// A page of the requests of all stores, each with the client of its store.
#[derive(Default)]
pub(super) struct Page {
    pub(super) requests: Vec<(Client, RequestInfo)>,
    /// The id of a store, and the position in it.
    pub(super) next: Option<String>,
}

impl Stores {
    /// Connects to the workers of `methods`. If the cluster has none, any other one can have the store of a removed service.
    pub(super) async fn find(cluster: &Cluster, methods: Option<&str>) -> rpcnet::Result<Self> {
        let mut workers = cluster.workers();
        workers.retain(|worker| worker.member.as_ref().is_none_or(|member| member.condition() != "starting"));

        if let Some(service) =
            methods.filter(|name| *name != "*").map(|name| service_of(name).unwrap_or(name))
        {
            if workers.iter().any(|worker| worker.may_serve(service)) {
                workers.retain(|worker| worker.may_serve(service));
            } else {
                output::note(format_args!(
                    "no worker serves `{service}`; `rpcnet services` lists the services"
                ));
            }
        }

        let methods = methods.unwrap_or("*").to_owned();
        let mut stores =
            Self { workers: BTreeMap::new(), methods, has_response: false, unreadable: BTreeMap::new() };

        let mut connected = stream::iter(workers).map(connect).buffered(CONCURRENT_READS_MAX);
        let mut unreached = Vec::new();
        while let Some((worker, records)) = connected.next().await {
            match records {
                Ok(id) => stores.workers.entry(id).or_default().push(worker),
                Err(error) => unreached.push((worker, error)),
            }
        }

        // A worker that drains or has just crashed usually has a replica with the same store.
        let services = |worker: &Worker| Some(worker.member.as_ref()?.services()?.join(","));
        for (worker, error) in unreached {
            let own = services(&worker);
            if own.is_none() || !stores.workers.values().flatten().any(|other| services(other) == own) {
                stores.unreadable.insert(worker.name, error);
            }
        }
        Ok(stores)
    }

    pub(super) async fn list(
        &mut self,
        filter: &RequestFilter,
        limit: usize,
        after: Option<&str>,
    ) -> rpcnet::Result<Page> {
        let (first_store, mut position) = after.map(parse_after).transpose()?.unwrap_or_default();
        let mut page = Page::default();

        for store in Vec::from_iter(self.workers.range(first_store..).map(|(id, _)| *id)) {
            // If the page is full, one request shows whether another page follows.
            let room = limit - page.requests.len();
            let mut filter = filter.clone();
            filter.limit = Some(room.max(1));
            filter.after = position.take_if(|_| store == first_store);

            let Some((client, part)) = self.read(store, async |client| client.list(&filter).await).await?
            else {
                continue;
            };
            if room == 0 && !part.requests.is_empty() {
                page.next = Some(store.simple().to_string());
                break;
            }

            page.requests
                .extend(part.requests.into_iter().take(room).map(|request| (client.clone(), request)));
            if let Some(position) = part.next {
                page.next = Some(format!("{}:{position}", store.simple()));
                break;
            }
        }

        self.check_any_response()?;
        Ok(page)
    }

    /// Returns the only request with this id, and the client of its store.
    pub(super) async fn locate(&mut self, id: Uuid) -> rpcnet::Result<(Client, RequestInfo)> {
        let mut found = Vec::new();
        for store in Vec::from_iter(self.workers.keys().copied()) {
            let shown = self.read(store, async |client| client.show(id).await).await?;
            found.extend(shown.and_then(|(client, request)| Some((client, request?))));
        }

        self.check_any_response()?;
        self.note_unreadable();

        if found.len() > 1 {
            let keys =
                units::list(found.iter().map(|(_, request)| format!("{} ({})", request.key, request.method)));
            return Err(
                format!("several requests have the id {id}; pass the key of one instead: {keys}").into()
            );
        }
        let place = if self.unreadable.is_empty() { "" } else { " in the stores that were read" };
        let missing = || {
            format!(
                "request {id} is not open{place}: it has its result, has started no step, or has never arrived"
            )
        };
        Ok(found.pop().ok_or_else(missing)?)
    }

    pub(super) fn unreadable(&self) -> &BTreeMap<String, String> {
        &self.unreadable
    }

    /// Returns the exit status 1 if requests can be missing.
    pub(super) fn note_unreadable(&self) -> ExitCode {
        for (name, error) in &self.unreadable {
            output::note(format_args!("the requests of {name} are missing: {error}"));
        }
        ExitCode::from(u8::from(!self.unreadable.is_empty()))
    }

    /// Reads a store through the first of its workers that can. Returns an error only if the arguments are its cause.
    async fn read<T>(
        &mut self,
        store: Uuid,
        read: impl AsyncFn(&Client) -> Result<T, CallError>,
    ) -> Result<Option<(Client, T)>, CallError> {
        /// The replicas of a store that has failed would each wait for it.
        const FAILURES_MAX: usize = 3;

        let mut failures = Vec::new();
        for worker in &self.workers[&store] {
            let client = RequestsClient::new(worker.channel.clone(), &self.methods);
            match read(&client).await {
                Ok(value) => {
                    self.has_response = true;
                    return Ok(Some((client, value)));
                }
                // An earlier release has no durable methods.
                Err(error) if is_unknown_method(&error) => {}
                Err(error) if error.code() == Some(Code::InvalidArgument) => return Err(error),
                Err(error) => failures.push((worker.name.clone(), error.to_string())),
            }
            if failures.len() == FAILURES_MAX {
                break;
            }
        }

        self.unreadable.extend(failures.into_iter().next());
        Ok(None)
    }

    fn check_any_response(&self) -> Result<(), String> {
        match self.unreadable.first_key_value() {
            _ if self.has_response => Ok(()),
            Some((name, error)) => Err(format!("cannot read the requests of {name}: {error}")),
            None => Err("no running worker can list requests: that needs release 0.2.5, and `App` or a durable method".to_owned()),
        }
    }
}

/// Returns the id of the worker's records. Workers with the same one share their store.
async fn connect(worker: Worker) -> (Worker, Result<Uuid, String>) {
    let records = match tokio::time::timeout(READ_TIMEOUT, worker.channel.ready()).await {
        Ok(Ok(())) => worker
            .channel
            .server_records()
            .map(|records| records.id)
            .ok_or_else(|| "it is shutting down".to_owned()),
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err(format!("it accepts no connection within {READ_TIMEOUT:?}")),
    };
    (worker, records)
}

fn parse_after(text: &str) -> Result<(Uuid, Option<String>), &'static str> {
    let (store, position) =
        text.split_once(':').map_or((text, None), |(store, position)| (store, Some(position)));
    let store = store
        .parse()
        .map_err(|_| "--after is no position; pass the one that the previous page has printed")?;
    Ok((store, position.map(str::to_owned)))
}
