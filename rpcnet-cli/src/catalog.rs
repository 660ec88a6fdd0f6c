//! The schemas of workers, grouped into versions.

use std::{cmp::Reverse, collections::BTreeMap};

use futures_util::{Stream, StreamExt, stream};
use rpcnet::{
    CallKind, CallOptions, Idempotency,
    schema::{Definition, MethodSchema, Schema, ServiceSchema, Type},
};
use serde::Serialize;
use uuid::Uuid;

use crate::{
    cluster::{CONCURRENT_READS_MAX, READ_TIMEOUT, Worker, is_unknown_method},
    connection::read_file,
    output::{self, json, units},
};

/// A version of a service or of one method. Documentation does not count as a difference.
#[derive(Debug, Serialize)]
pub(crate) struct Version {
    /// A hash of the methods and types.
    pub(crate) version: String,
    pub(crate) workers: Vec<String>,
    pub(crate) schema: ServiceSchema,
}

/// The schemas of some workers.
#[derive(Debug, Default)]
pub(crate) struct Catalog {
    schemas: Vec<(String, Schema)>,
    /// The workers whose schema cannot be read, by reason.
    pub(crate) unreadable: BTreeMap<String, Vec<String>>,
}

impl Catalog {
    /// Returns an error if there is no worker, or no schema can be read.
    pub(crate) async fn fetch(workers: &[Worker]) -> Result<Self, String> {
        let mut catalog = Self::default();
        let mut results = fetch_schemas(workers);
        while let Some((worker, result)) = results.next().await {
            catalog.add(worker, result);
        }

        match workers {
            [] => Err("the cluster has no workers: no running node advertises an RPC address".to_owned()),
            _ if catalog.schemas.is_empty() => Err(catalog.unreadable_lines().join("\n")),
            _ => Ok(catalog),
        }
    }

    pub(crate) fn add(&mut self, worker: &Worker, result: Result<Schema, String>) {
        match result {
            Ok(schema) => self.schemas.push((worker.name.clone(), schema)),
            Err(reason) => self.unreadable.entry(reason).or_default().push(worker.name.clone()),
        }
    }

    /// Returns the versions of each service, the most common one first.
    pub(crate) fn services(&self) -> BTreeMap<&str, Vec<Version>> {
        let names = self.schemas.iter().flat_map(|(_, schema)| schema.services.keys());
        let names = std::collections::BTreeSet::from_iter(names.map(String::as_str));

        names.into_iter().map(|name| (name, self.versions(name, None))).collect()
    }

    /// Returns the versions of a service, or of one of its methods, the most common one first.
    pub(crate) fn versions(&self, service: &str, method: Option<&str>) -> Vec<Version> {
        let mut versions = BTreeMap::new();

        for (worker, schema) in &self.schemas {
            let Some(service) = schema.services.get(service) else { continue };
            let schema = method.map_or_else(|| Some(service.clone()), |method| only_method(service, method));
            let Some(schema) = schema else { continue };

            let version = hash(&schema);
            let entry =
                versions.entry(version.clone()).or_insert(Version { version, workers: Vec::new(), schema });
            entry.workers.push(worker.clone());
        }

        let mut versions = Vec::from_iter(versions.into_values());
        versions.sort_by_key(|version| Reverse(version.workers.len()));
        versions
    }

    /// Returns the error for a service or method that no worker has.
    pub(crate) fn unknown(&self, name: &str) -> String {
        let services = self.services();
        let service = name.split('/').next().unwrap_or(name);

        match services.get(service) {
            Some(versions) => {
                let methods = versions.iter().flat_map(|version| version.schema.methods.keys());
                format!(
                    "no worker has {name}; {service} has {}",
                    units::list(std::collections::BTreeSet::from_iter(methods))
                )
            }
            None => format!(
                "no worker has the service {service}; the services are: {}",
                units::list(services.into_keys())
            ),
        }
    }

    pub(crate) fn note_unreadable(&self) {
        self.unreadable_lines().into_iter().for_each(output::note);
    }

    fn unreadable_lines(&self) -> Vec<String> {
        let line =
            |(reason, workers)| format!("cannot read the schema of {}: {reason}", units::list(workers));
        self.unreadable.iter().map(line).collect()
    }
}

/// Returns the results in the order of the workers.
fn fetch_schemas(workers: &[Worker]) -> impl Stream<Item = (&Worker, Result<Schema, String>)> + Unpin {
    stream::iter(workers)
        .map(|worker| async move { (worker, fetch_schema(worker, "").await) })
        .buffered(CONCURRENT_READS_MAX)
}

pub(crate) async fn fetch_schema(worker: &Worker, request: &'static str) -> Result<Schema, String> {
    let channel = worker.channel.with(CallOptions::new().timeout(READ_TIMEOUT));

    match channel.call(Schema::METHOD, request).await {
        Ok(json) => Schema::from_json(&String::from_utf8_lossy(&json)).map_err(|error| error.to_string()),
        Err(error) if is_unknown_method(&error) => {
            Err("it is not served; enable `ServerBuilder::serve_schema`".to_owned())
        }
        Err(error) => Err(error.to_string()),
    }
}

pub(crate) fn read_schema(path: &str) -> Result<Schema, String> {
    let hint = "`Schema::to_json` and `rpcnet schema fetch` create schemas";
    Schema::from_json(&read_file(path)?)
        .map_err(|error| format!("cannot read the schema in {path}: {error} ({hint})"))
}

/// Finds a method by its name or an alias, and returns it with its current name.
pub(crate) fn find_method<'s>(
    service: &'s ServiceSchema,
    name: &str,
) -> Option<(&'s String, &'s MethodSchema)> {
    let by_alias =
        || service.methods.iter().find(|(_, method)| method.aliases.iter().any(|alias| alias == name));
    service.methods.get_key_value(name).or_else(by_alias)
}

/// Returns the part of a service that one method needs.
fn only_method(service: &ServiceSchema, name: &str) -> Option<ServiceSchema> {
    let (name, method) = find_method(service, name)?;
    let mut part = ServiceSchema::default();
    part.methods.insert(name.clone(), method.clone());

    let arguments = method.arguments.iter().map(|argument| &argument.value);
    let mut pending =
        Vec::from_iter(arguments.chain(&method.request_item).chain([&method.result, &method.error]));
    while let Some(value) = pending.pop() {
        match value {
            Type::Optional(content) | Type::List(content) => pending.push(content),
            Type::Tuple(elements) => pending.extend(elements),
            Type::Map(key, value) => pending.extend([&**key, &**value]),
            Type::Named(name) if !part.types.contains_key(name) => {
                let Some(definition) = service.types.get(name) else { continue };
                part.types.insert(name.clone(), definition.clone());
                pending.extend(types_in(definition));
            }
            _ => {}
        }
    }
    Some(part)
}

fn types_in(definition: &Definition) -> Vec<&Type> {
    match definition {
        Definition::Newtype(content) => vec![content],
        Definition::Struct { fields, .. } => fields.iter().map(|field| &field.value).collect(),
        Definition::Enum { variants, .. } => {
            variants.iter().filter_map(|variant| variant.content.as_ref()).collect()
        }
        _ => Vec::new(),
    }
}

fn hash(service: &ServiceSchema) -> String {
    // The rest of a schema has only comments and details for other languages.
    let mut version = ServiceSchema::default();
    version.types.clone_from(&service.types);
    version.methods.clone_from(&service.methods);
    version.methods.values_mut().for_each(|method| method.docs.clear());

    format!("{:08x}", Uuid::new_v5(&Uuid::nil(), json::to_text(&version).as_bytes()).as_fields().0)
}

pub(crate) fn returns_stream(method: &MethodSchema) -> bool {
    matches!(method.kind, CallKind::ServerStreaming | CallKind::Bidirectional)
}

/// Returns the arguments of a method, such as `(order: Order)`.
pub(crate) fn parameters(method: &MethodSchema) -> String {
    let arguments = method.arguments.iter().map(|argument| format!("{}: {}", argument.name, argument.value));
    let stream = method.request_item.iter().map(|item| format!("Streaming<{item}>"));

    format!("({})", Vec::from_iter(arguments.chain(stream)).join(", "))
}

pub(crate) fn result_type(method: &MethodSchema) -> String {
    if returns_stream(method) { format!("Streaming<{}>", method.result) } else { method.result.to_string() }
}

/// Returns the name of a method's idempotency, and its meaning.
pub(crate) fn retry_rule(method: &MethodSchema) -> (&'static str, &'static str) {
    match method.idempotency {
        _ if method.durable => (
            "durable",
            "runs once per request id, and the workers finish it; `rpcnet call` can --start it and read its --status",
        ),
        Idempotency::Read => ("read", "changes nothing, and is retried on any worker"),
        Idempotency::Idempotent => ("idempotent", "can run twice, and is retried on any worker"),
        Idempotency::Keyed => ("keyed", "runs once per request id"),
        _ => ("at most once", "is not retried if it may have run"),
    }
}

/// Returns the name of a Rust field in JSON, with any `#[serde(rename_all)]`. Returns `None` unless exactly one of `names` fits.
pub(crate) fn find_json_name<'n>(names: impl Iterator<Item = &'n str>, field: &str) -> Option<&'n str> {
    let letters = |name: &str| name.replace(['_', '-'], "").to_lowercase();

    match Vec::from_iter(names.filter(|name| letters(name) == letters(field)))[..] {
        [only] => Some(only),
        ref several => several.iter().copied().find(|name| *name == field),
    }
}
