//! The stores of a cluster, each with the workers through which the command reaches it.

use std::{
    collections::{BTreeMap, BTreeSet},
    process::ExitCode,
};

use futures_util::{
    StreamExt,
    stream::{self, FuturesOrdered},
};
use rpcnet::{
    CallError, Channel, Code, Reason,
    requests::{RequestFilter, RequestInfo, RequestsClient},
    workspace::service_of,
};
use rpcnet_cluster::status::{ALL_METHODS, Member, MemberState};
use uuid::Uuid;

use crate::{
    cluster::{CONCURRENT_READS_MAX, Cluster, READ_TIMEOUT, Worker, is_unknown_method},
    output::{self, units},
};

type Client = RequestsClient<Channel>;

/// The workers of a cluster, by their stores.
pub(crate) struct Servers {
    by_store: BTreeMap<Uuid, Vec<Worker>>,
    /// The name and the member of each worker that cannot be called, with the reason.
    unreached: Vec<(String, Option<Member>, String)>,
}

/// The stores that can have the requests of some methods.
pub(super) struct Stores<'a> {
    servers: &'a Servers,
    /// By an id that stays the same from page to page.
    sources: BTreeMap<Uuid, Source>,
    /// Whether any worker has returned requests, or that it has none.
    has_response: bool,
    /// The errors of the workers whose store was not read, by their names.
    unreadable: BTreeMap<String, String>,
    /// The first of them whose store has failed.
    with_failing_store: Option<String>,
}

/// A request, the client of its store, and the id by which that finds it.
pub(super) struct Found {
    pub(super) client: Client,
    pub(super) id: Uuid,
    pub(super) request: RequestInfo,
}

/// The workers that can return one part of a store, with their names. Only those of a service have its rules, and return its data.
type Source = Vec<(String, Client)>;

/// A page of the requests of all stores, each with the client of its store.
#[derive(Default)]
pub(super) struct Page {
    pub(super) requests: Vec<(Client, RequestInfo)>,
    /// The id of a source, and the position in it.
    pub(super) next: Option<String>,
}

impl Servers {
    pub(crate) async fn connect(cluster: &Cluster) -> Self {
        let mut workers = cluster.workers();
        workers.retain(|worker| worker.member.as_ref().is_none_or(|member| member.condition() != "starting"));

        let (mut by_store, mut unreached) = (BTreeMap::<_, Vec<_>>::new(), Vec::new());
        let mut connected = stream::iter(workers).map(connect).buffered(CONCURRENT_READS_MAX);
        while let Some((worker, records)) = connected.next().await {
            match records {
                Ok(id) => by_store.entry(id).or_default().push(worker),
                Err(error) => unreached.push((worker.name, worker.member, error)),
            }
        }

        let members = cluster.view().into_iter().flat_map(|view| &view.members);
        for member in members.filter(|member| member.rpc_addr.is_some()) {
            let reason = match member.state {
                MemberState::Failed => "it has failed",
                MemberState::Left if member.services().is_some() => "it has left the cluster",
                _ if member.condition() == "starting" && member.services().is_some() => "it is starting",
                _ => continue,
            };
            unreached.push((member.name(), Some(member.clone()), reason.to_owned()));
        }
        Self { by_store, unreached }
    }

    /// Returns whether a running worker can have the service of a name.
    pub(super) fn serves(&self, methods: &str) -> bool {
        let service = service_of(methods).unwrap_or(methods);
        service == ALL_METHODS || self.by_store.values().flatten().any(|worker| worker.may_serve(service))
    }

    /// Returns the stores of the workers of `methods`. If the cluster has none, each store can have the requests of a removed service.
    pub(super) fn stores(&self, methods: Option<&str>) -> Stores<'_> {
        let methods = methods.filter(|name| *name != ALL_METHODS);
        let service = methods.map(|name| service_of(name).unwrap_or(name));

        let served = service.filter(|service| self.serves(service));
        let stores = self.by_store.iter().filter(|(_, workers)| {
            served.is_none_or(|service| workers.iter().any(|worker| worker.may_serve(service)))
        });

        // A worker that drains or has crashed usually has a replica with the same store.
        let reached =
            BTreeSet::from_iter(stores.clone().flat_map(|(_, workers)| workers).flat_map(services_of));
        let is_missing =
            |name: &&str| service.is_none_or(|wanted| wanted == *name) && !reached.contains(name);
        let unreached = self.unreached.iter().filter(|(_, member, _)| {
            member.as_ref().and_then(Member::services).is_none_or(|services| services.iter().any(is_missing))
        });

        Stores {
            servers: self,
            sources: stores.flat_map(|(store, workers)| sources_of(*store, workers, methods)).collect(),
            has_response: false,
            unreadable: unreached.map(|(name, _, error)| (name.clone(), error.clone())).collect(),
            with_failing_store: None,
        }
    }
}

impl Stores<'_> {
    /// The largest page that a worker returns.
    pub(super) const PAGE_REQUESTS_MAX: usize = 1000;

    /// Returns the stores of other methods.
    pub(super) fn select(&self, methods: Option<&str>) -> Self {
        self.servers.stores(methods)
    }

    pub(super) async fn list(
        &mut self,
        filter: &RequestFilter,
        limit: usize,
        after: Option<&str>,
    ) -> rpcnet::Result<Page> {
        let (first_source, mut position) = after.map(parse_after).transpose()?.unwrap_or_default();
        let mut page = Page::default();

        for source in Vec::from_iter(self.sources.range(first_source..).map(|(id, _)| *id)) {
            // If the page is full, one request shows whether another page follows.
            let room = limit - page.requests.len();
            let mut filter = filter.clone();
            filter.limit = Some(room.max(1));
            filter.after = position.take_if(|_| source == first_source);

            let Some((client, part)) = self.read(source, async |client| client.list(&filter).await).await?
            else {
                continue;
            };
            if room == 0 && !part.requests.is_empty() {
                page.next = Some(source.simple().to_string());
                break;
            }

            page.requests
                .extend(part.requests.into_iter().take(room).map(|request| (client.clone(), request)));
            if let Some(position) = part.next {
                page.next = Some(format!("{}:{position}", source.simple()));
                break;
            }
        }

        self.check_any_response()?;
        Ok(page)
    }

    /// Returns the request with this id, or an error if several have it.
    pub(super) async fn locate(&mut self, id: Uuid) -> rpcnet::Result<Option<Found>> {
        let mut found = Vec::new();
        for source in Vec::from_iter(self.sources.keys().copied()) {
            let shown = self.read(source, async |client| client.show(id).await).await?;
            found.extend(shown.and_then(|(client, request)| Some((client, request?))));
        }

        self.check_any_response()?;

        if found.len() > 1 {
            let other_id = |request: &RequestInfo| {
                if request.key == id { request.request_id.unwrap_or(id) } else { request.key }
            };
            let keys = units::list(
                found.iter().map(|(_, request)| format!("{} ({})", other_id(request), request.method)),
            );
            return Err(format!(
                "several requests have the id {id}; pass the other id of one instead: {keys}"
            )
            .into());
        }
        Ok(found.pop().map(|(client, request)| Found { client, id, request }))
    }

    /// Returns the first reason why requests can be missing.
    pub(super) fn failure(&self) -> Option<String> {
        let (name, error) = self.unreadable.first_key_value()?;
        Some(format!("cannot read the requests of {name}: {error}"))
    }

    pub(super) fn worker_with_failing_store(&self) -> Option<&str> {
        self.with_failing_store.as_deref()
    }

    pub(super) fn unreadable(&self) -> &BTreeMap<String, String> {
        &self.unreadable
    }

    /// Returns the exit status 1 if requests can be missing.
    pub(super) fn note_unreadable(&self) -> ExitCode {
        for (name, error) in &self.unreadable {
            output::note(format_args!("the requests of {name} can be missing: {error}"));
        }
        ExitCode::from(u8::from(!self.unreadable.is_empty()))
    }

    /// Reads a source through the first of its workers that can. Returns an error only if the arguments are its cause.
    async fn read<T>(
        &mut self,
        source: Uuid,
        read: impl AsyncFn(&Client) -> Result<T, CallError>,
    ) -> Result<Option<(Client, T)>, CallError> {
        let workers = self.sources.get(&source).cloned().unwrap_or_default();
        let mut unasked =
            workers.iter().map(async |(name, client)| (name.clone(), client.clone(), read(client).await));

        let (mut responses, mut failures) = (FuturesOrdered::new(), Vec::new());
        loop {
            // The workers of a store that has failed each wait for it, so after a failure they do that together.
            let room = if failures.is_empty() {
                1
            } else {
                CONCURRENT_READS_MAX + 1 - failures.len() - responses.len()
            };
            responses.extend(unasked.by_ref().take(room));

            let Some((name, client, response)) = responses.next().await else { break };
            match response {
                Ok(value) => {
                    self.has_response = true;
                    return Ok(Some((client, value)));
                }
                // A server lists requests only if it has a durable method, or serves its status.
                Err(error) if is_unknown_method(&error) => {}
                Err(error) if error.code() == Some(Code::InvalidArgument) => return Err(error),
                Err(error) => failures.push((name, error)),
            }
        }

        if let Some((name, error)) = failures.into_iter().next() {
            if error.reason() == Some(Reason::StoreUnavailable) {
                self.with_failing_store.get_or_insert_with(|| name.clone());

                // The parts of one store have the same workers.
                self.sources.retain(|_, workers| workers.iter().all(|(worker, _)| *worker != name));
            }
            self.unreadable.insert(name, error.to_string());

            // Each further read would wait for it again.
            self.sources.remove(&source);
        }
        Ok(None)
    }

    fn check_any_response(&self) -> Result<(), String> {
        match self.failure() {
            _ if self.has_response => Ok(()),
            Some(failure) => Err(failure),
            None => {
                Err("no running worker can list requests: that needs `App` or a durable method".to_owned())
            }
        }
    }
}

/// Divides a store into one source per service, and one for the requests of the services that have no worker there.
fn sources_of(store: Uuid, workers: &[Worker], methods: Option<&str>) -> Vec<(Uuid, Source)> {
    let source = |methods: &str, except: &[String], service: Option<&str>| {
        // After a rollback, the workers of the service can be too old. The others still list its requests.
        let mut workers = Vec::from_iter(workers);
        workers.sort_by_key(|worker| service.is_some_and(|name| !services_of(worker).contains(&name)));

        let client =
            |worker: &Worker| RequestsClient::new(worker.channel.clone(), methods).except(except.to_vec());
        let clients = workers.into_iter().map(|worker| (worker.name.clone(), client(worker)));
        (Uuid::new_v5(&store, methods.as_bytes()), clients.collect())
    };
    if let Some(methods) = methods {
        return vec![source(methods, &[], Some(service_of(methods).unwrap_or(methods)))];
    }

    let services = BTreeSet::from_iter(workers.iter().flat_map(services_of));
    let served = Vec::from_iter(services.iter().map(|name| (*name).to_owned()));
    services
        .into_iter()
        .map(|name| source(name, &[], Some(name)))
        .chain([source("*", &served, None)])
        .collect()
}

fn services_of(worker: &Worker) -> Vec<&str> {
    worker.member.as_ref().and_then(Member::services).unwrap_or_default()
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
    let (source, position) =
        text.split_once(':').map_or((text, None), |(source, position)| (source, Some(position)));
    let source = source
        .parse()
        .map_err(|_| "--after is no position; pass the one that the previous page has printed")?;
    Ok((source, position.map(str::to_owned)))
}
