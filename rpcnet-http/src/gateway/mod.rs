//! Converts a `POST` request to a call of this process's server or of the cluster.
//!
//! `headers`, `keys` and `body` read the request. `local` calls the server of this process, `forward` a worker of the cluster, and `keyed` the
//! worker of the call's key. `events` sends a response stream.

mod body;
mod events;
mod forward;
mod headers;
mod keyed;
mod keys;
mod local;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, HeaderValue, header},
    response::{IntoResponse, Response},
};
use rpcnet::{
    CallKind, CallOptions, Executed, Idempotency, Identity, MethodId, Reason, Request, ResponseKind, Status,
    metrics::OTHER_METHOD,
    schema::{MethodSchema, Schema},
};
use rpcnet_cluster::status::{CLIENT_METHOD, MEMBERS_METHOD, STATUS_METHOD};

use self::body::Bodies;
use crate::{
    access::{Caller, Insight},
    connection::ShutdownSignal,
    encoding::Encoding,
    failure::Failure,
    limits::HttpLimits,
    process::Process,
    source::Source,
};

/// The maximum length of a method's name. Logs and spans contain the names of forwarded methods.
const NAME_BYTES_MAX: usize = 256;

#[derive(Debug)]
pub(crate) struct Gateway {
    process: Arc<Process>,
    bodies: Bodies,
}

pub(crate) async fn call(
    State(gateway): State<Arc<Gateway>>,
    Extension(caller): Extension<Caller>,
    Extension(source): Extension<Source>,
    path: Result<Path<(String, String)>, PathRejection>,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match path {
        Ok(Path((service, method))) => {
            let name = format!("{service}/{method}");
            let response = gateway.call(caller, &name, &headers, body, source.shutdown()).await;
            response.unwrap_or_else(|failure| failure.of_request(&headers).into_response())
        }
        Err(rejection) => Failure::from(headers::invalid_request(rejection.body_text())).into_response(),
    }
}

impl Gateway {
    pub(crate) fn new(process: &Arc<Process>, limits: HttpLimits) -> Arc<Self> {
        Arc::new(Self { process: Arc::clone(process), bodies: Bodies::new(limits) })
    }

    /// Calls the method `name` with the arguments in `body`.
    pub(crate) async fn call(
        &self,
        caller: Caller,
        name: &str,
        headers: &HeaderMap,
        body: Body,
        shutdown: &ShutdownSignal,
    ) -> Result<Response, Failure> {
        if !caller.may_call {
            let identity = caller.identity.as_ref().map_or("none", Identity::as_str);
            let message = format!(
                "this client may not call methods: its identity ({identity}) is not in `HttpServerBuilder::allow_calls`"
            );
            return Err(Status::new(Reason::PermissionDenied, Executed::No, message).into());
        }
        check_own_method(&caller, name)?;
        if !headers::is_json(headers) {
            return Err(Failure::unsupported_content_type());
        }

        let options = headers::call_options(headers)?;
        let encoding = Encoding::of(headers)?;
        let options = keys::mark_retry(options, headers, caller.arrived_at)?;

        // A rejected caller gets no memory. `invoke` checks again, because the server can start while the body arrives.
        if caller.is_unverified {
            self.check_access(&caller, name)?;
        }
        self.check_rules(&caller, name).await?;

        let (payload, _permit) = self.bodies.read_arguments(caller.origin(), headers, body).await?;
        let mark = options.get_resume_mark().cloned();
        if let Some(mark) = &mark {
            let process = Arc::clone(&self.process);
            mark.move_when(move || process.check_ready().is_err());
            events::check_move(mark, headers, Executed::No)?;
        }

        let response = self.invoke(caller, Request::untyped(name, payload, options), headers).await?;

        match (response.items, response.kind) {
            (Some(items), _) if let Some(mark) = mark => {
                // Only now is the worker of a forwarded call known.
                events::check_move(&mark, headers, Executed::Yes)?;
                Ok(events::resumed_response(items, &response.payload, mark, encoding, shutdown.clone())?)
            }
            (Some(items), _) => Ok(events::response(items, encoding)),
            (None, ResponseKind::Ok) => {
                let mut json = Response::new(encoding.json_body(&response.payload)?.into());
                json.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
                Ok(json)
            }
            (None, kind) => Err(Failure::from_method_error(kind, &response.payload, encoding)),
        }
    }

    /// Returns an error if an anonymous caller may not use the credentials that the call needs.
    fn check_access(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        let process = &self.process;
        if find_method(&process.server_schema(), name).is_some() {
            let requires_credentials = process.server_requires_credentials.get() == Some(&true);
            return if requires_credentials { caller.check_secured_call() } else { Ok(()) };
        }

        let lends_credentials = process.forwarded.is_none()
            && process.client.lock().as_ref().is_some_and(forward::has_credentials);
        if lends_credentials && self.may_forward(name) { caller.check_secured_forwarding() } else { Ok(()) }
    }

    /// Returns an error if an access rule of this process's server forbids the call.
    async fn check_rules(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        let process = &self.process;
        let is_forbidden =
            process.server.get().is_some_and(|server| server.forbids(name, caller.identity.as_ref()));
        if !is_forbidden || find_method(&process.server_schema(), name).is_none() {
            return Ok(());
        }

        // The server rejects the call itself, so that its log and its metrics have it.
        let request = Request::untyped(name, Vec::new(), CallOptions::new());
        Box::pin(local::invoke(process, caller.clone(), request)).await.map(drop)
    }

    async fn invoke(
        &self,
        caller: Caller,
        mut request: Request,
        headers: &HeaderMap,
    ) -> Result<rpcnet::Response, Status> {
        let process = &self.process;
        let name = &*request.name.clone();
        let caller_timeout = request.options.get_timeout();

        if let Some(method) = find_method(&process.server_schema(), name) {
            if process.server_requires_credentials.get() == Some(&true) {
                caller.check_secured_call()?;
            }
            apply_method(&mut request, Some(method), headers)?;
            keys::add_request_id(&mut request, headers, caller.identity.as_ref())?;

            // Boxed, so that other calls do not pay for the size of these futures.
            return if method.route.is_some() && process.can_route() {
                Box::pin(keyed::invoke_routed(process, caller, request, caller_timeout)).await
            } else if request.request_id.is_some() {
                Box::pin(keyed::invoke(process, caller, request, caller_timeout)).await
            } else {
                local::invoke(process, caller, request).await
            };
        }

        let Some(client) = process.client.lock().clone().filter(|_| self.may_forward(name)) else {
            // The program can still add the service, and HTTP clients do not retry a 404.
            process
                .check_serving()
                .map_err(|message| Status::new(Reason::Draining, Executed::No, message))?;

            let message = format!("unknown method {name}; /api/openapi.json lists the methods");
            return Err(Status::new(Reason::UnknownMethod, Executed::No, message));
        };
        if process.forwarded.is_none() && forward::has_credentials(&client) {
            caller.check_secured_forwarding()?;
        }
        process.check_started().map_err(|message| Status::new(Reason::Draining, Executed::No, message))?;
        if process.access.forwards_identities {
            request.options = request.options.on_behalf_of(caller.forwarded_identity()?);
        }

        let method = process.forwarded.as_ref().and_then(|schema| find_method(schema, name));
        apply_method(&mut request, method, headers)?;
        keys::add_request_id(&mut request, headers, caller.identity.as_ref())?;

        // Each name that a client invents would otherwise add a histogram.
        let label = if method.is_some() { name } else { OTHER_METHOD };
        if request.request_id.is_some() {
            return Box::pin(keyed::forward(process, &client, &caller, request, label, caller_timeout)).await;
        }
        Box::pin(forward::invoke(&client, &caller, request, label, caller_timeout)).await
    }

    fn may_forward(&self, name: &str) -> bool {
        if let Some(forwarded) = &self.process.forwarded {
            return find_method(forwarded, name).is_some();
        }
        // A name that hashes to the id of a local method would reach that method as a call of this node, and bypass its access
        // rules.
        name.len() <= NAME_BYTES_MAX
            && !name.contains(char::is_control)
            && !has_method_id(&self.process.server_schema(), MethodId::from_name(name))
    }
}

/// Returns an error if the call reads a report of a node that the client may not read. Another name can have the id of its method.
fn check_own_method(caller: &Caller, name: &str) -> Result<(), Status> {
    const REPORTS: [MethodId; 3] = [
        MethodId::from_name(MEMBERS_METHOD),
        MethodId::from_name(STATUS_METHOD),
        MethodId::from_name("RegistryFeed/follow"),
    ];
    let id = MethodId::from_name(name);

    if id == const { MethodId::from_name(CLIENT_METHOD) } {
        caller.check_insight(Insight::Full)
    } else if REPORTS.contains(&id) {
        caller.check_insight(Insight::WithoutErrorTexts)
    } else {
        Ok(())
    }
}

fn has_method_id(schema: &Schema, id: MethodId) -> bool {
    schema.services.iter().any(|(service, schema)| {
        let mut names = schema.methods.iter().flat_map(|(name, method)| method.aliases.iter().chain([name]));
        names.any(|name| MethodId::from_name(&format!("{service}/{name}")) == id)
    })
}

fn find_method<'s>(schema: &'s Schema, name: &str) -> Option<&'s MethodSchema> {
    let (service, method) = name.split_once('/')?;
    let methods = &schema.services.get(service)?.methods;
    methods
        .get(method)
        .or_else(|| methods.values().find(|found| found.aliases.iter().any(|alias| alias == method)))
}

/// Adds the properties of the method. Without a schema, the headers select the kind of call.
fn apply_method(
    request: &mut Request,
    method: Option<&MethodSchema>,
    headers: &HeaderMap,
) -> Result<(), Status> {
    let name = &request.name;
    match method {
        Some(method) if method.request_item.is_some() => {
            return Err(headers::unsupported(format!(
                "{name} takes a stream, which HTTP clients cannot send; use an RpcNet client"
            )));
        }
        Some(method) => {
            (request.streaming, request.idempotency) =
                (method.kind == CallKind::ServerStreaming, method.idempotency);
            request.options = std::mem::take(&mut request.options).routed(method, &request.payload)?;
            if let Some(millis) = method.timeout_ms {
                request.options =
                    request.options.clone().or(&CallOptions::new().timeout(Duration::from_millis(millis)));
            }
        }
        None => {
            request.streaming =
                headers::text(headers, "accept").is_some_and(|accept| accept.contains("text/event-stream"));
            request.idempotency =
                if keys::key(headers).is_some() { Idempotency::Keyed } else { Idempotency::AtMostOnce };
        }
    }
    Ok(())
}
