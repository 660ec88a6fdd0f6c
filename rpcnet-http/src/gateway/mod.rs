//! Converts a `POST` request to a call of this process's server or of the cluster.
//!
//! `target`, `headers`, `keys` and `body` read the request. `local` calls the server of this process, `forward` a worker of the cluster, and `keyed` the
//! worker of the call's key. `events` sends a response stream, and `status` the state of a durable request.

mod body;
mod events;
mod forward;
mod headers;
mod keyed;
mod keys;
mod local;
mod status;
mod target;

use std::{sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::{Path, State, rejection::PathRejection},
    http::{HeaderMap, HeaderValue, StatusCode, Uri, header},
    response::{IntoResponse, Response},
};
use bytes::Bytes;
use rpcnet::{
    CallKind, CallOptions, Executed, Reason, Request, ResponseKind, Status,
    schema::{MethodSchema, Schema, ServiceSchema, Type},
    workspace::Verb,
};

use self::{body::Bodies, status::Waiters};
pub(crate) use self::{keys::remove_retry_mark, target::Target};
use crate::{
    access::Caller, connection::ShutdownSignal, disclosure::Recipient, encoding::Encoding, failure::Failure,
    limits::HttpLimits, process::Process, source::Source,
};

/// The only typed method of RpcNet, which a program can serve or forward. It returns the addresses of all nodes.
const FEED_METHOD: &str = "RegistryFeed/follow";

#[derive(Debug)]
pub(crate) struct Gateway {
    process: Arc<Process>,
    bodies: Bodies,
    waiters: Waiters,
}

/// The way in which a request uses its method.
#[derive(Debug, Clone, Copy)]
enum Action {
    Call,
    Start,
    Status { wait: Duration },
}

pub(crate) async fn call(
    State(gateway): State<Arc<Gateway>>,
    Extension(caller): Extension<Caller>,
    Extension(source): Extension<Source>,
    path: Result<Path<(String, String)>, PathRejection>,
    uri: Uri,
    headers: HeaderMap,
    body: Body,
) -> Response {
    match path {
        Ok(Path((service, method))) => {
            let verb = Target::of(&uri).and_then(|target| target.verb);
            let target = Target { method: &format!("{service}/{method}"), verb };

            let response = gateway.call(caller, target, &headers, body, source.shutdown()).await;
            response.unwrap_or_else(|failure| failure.of_request(&headers).into_response())
        }
        Err(rejection) => Failure::from(headers::invalid_request(rejection.body_text())).into_response(),
    }
}

impl Gateway {
    pub(crate) fn new(process: &Arc<Process>, limits: HttpLimits) -> Arc<Self> {
        Arc::new(Self {
            process: Arc::clone(process),
            bodies: Bodies::new(limits),
            waiters: Waiters::new(&limits),
        })
    }

    /// Calls a method with the arguments in `body`.
    pub(crate) async fn call(
        &self,
        caller: Caller,
        Target { method: name, verb }: Target<'_>,
        headers: &HeaderMap,
        body: Body,
        shutdown: &ShutdownSignal,
    ) -> Result<Response, Failure> {
        caller.check_calls()?;
        if name == FEED_METHOD {
            caller.check_monitoring()?;
        }
        if !headers::is_json(headers) {
            return Err(Failure::unsupported_content_type());
        }

        let options = headers::call_options(headers)?;
        let encoding = Encoding::of(headers)?;
        let options = keys::mark_retry(options, headers, caller.arrived_at)?;

        // A rejected caller gets no memory. `invoke` checks again, because the server can start while the body arrives.
        self.check_access(&caller, name).await?;

        let (payload, permit) = self.bodies.read_arguments(caller.origin(), headers, body).await?;
        if verb == Some(Verb::Status) {
            // A body can be padded, so a status that waits must not keep its memory.
            let wait = status::read_wait(&payload, options.get_timeout())?;
            drop((payload, permit));

            let request = Request::untyped(name, Bytes::new(), options);
            return Box::pin(self.read_status(caller, request, wait, headers, encoding, shutdown)).await;
        }

        let mark = options.get_resume_mark().cloned();
        if let Some(mark) = &mark {
            let process = Arc::clone(&self.process);
            mark.move_when(move || process.check_ready().is_err());
            events::check_move(mark, headers, Executed::No)?;
        }

        let request = Request::untyped(name, payload, options);
        let recipient = Recipient::new(&self.process, &caller, &request, verb);
        let action = if verb.is_some() { Action::Start } else { Action::Call };
        let mut response = self.invoke(caller, request, action, headers, &recipient).await?;

        match (response.items.take(), response.kind) {
            (Some(items), _) if let Some(mark) = mark => {
                // Only now is the worker of a forwarded call known.
                events::check_move(&mark, headers, Executed::Yes)?;
                events::resumed_response(
                    items,
                    &response.payload,
                    mark,
                    encoding,
                    recipient,
                    shutdown.clone(),
                )
            }
            (Some(items), _) => Ok(events::response(items, encoding, recipient)),
            (None, ResponseKind::Ok) if verb.is_some() => Ok(json_response(StatusCode::ACCEPTED, "{}")),
            (None, ResponseKind::Ok) => {
                let body =
                    encoding.json_body(&response.payload).map_err(|status| recipient.call_failure(status))?;
                Ok(json_response(StatusCode::OK, body))
            }
            (None, _) => Err(self.method_failure(name, &response, encoding, &recipient)),
        }
    }

    /// Returns the state of the durable request that has the key in `headers`.
    async fn read_status(
        &self,
        caller: Caller,
        request: Request,
        wait: Duration,
        headers: &HeaderMap,
        encoding: Encoding,
        shutdown: &ShutdownSignal,
    ) -> Result<Response, Failure> {
        let name = request.name.clone();
        let recipient = Recipient::new(&self.process, &caller, &request, Some(Verb::Status));
        let (wait, _permit) = self.waiters.admit(&caller, wait);

        // The worker of a forwarded status would keep this port from stopping.
        let response = tokio::select! {
            biased;
            result = self.invoke(caller, request, Action::Status { wait }, headers, &recipient) => result?,
            _ = shutdown.clone().requested(), if !wait.is_zero() => return Err(ShutdownSignal::rejection().into()),
        };

        let method_failure =
            |error: &rpcnet::Response| self.method_failure(&name, error, encoding, &recipient);
        if response.kind != ResponseKind::Ok {
            // A layer has rejected the query.
            return Err(method_failure(&response));
        }
        let body = status::to_json(&response.payload, encoding, &recipient, method_failure)?;
        Ok(json_response(StatusCode::OK, body))
    }

    fn method_failure(
        &self,
        name: &str,
        error: &rpcnet::Response,
        encoding: Encoding,
        recipient: &Recipient,
    ) -> Failure {
        let own = self.process.server_schema();
        let error_type =
            find_error_type(&own, name).or_else(|| find_error_type(&self.process.forwarded, name));
        recipient.method_failure(error, error_type, encoding)
    }

    /// Returns an error if the caller lacks credentials for the call, or if an access rule of this process forbids it.
    async fn check_access(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        let process = &self.process;
        if find_method(&process.server_schema(), name).is_none() {
            return self.check_forwarding_rules(caller, name);
        }

        if process.server_requires_credentials.get() == Some(&true) {
            caller.check_secured_call()?;
        }
        if !process.server.get().is_some_and(|server| server.forbids(name, caller.identity.as_ref())) {
            return Ok(());
        }

        // The server rejects the call itself, so that its log and its metrics have it.
        let request = Request::untyped(name, Vec::new(), CallOptions::new());
        Box::pin(local::invoke(process, caller.clone(), request)).await.map(drop)
    }

    /// Returns an error if the method is forwarded, and an access rule of the app forbids the call.
    fn check_forwarding_rules(&self, caller: &Caller, name: &str) -> Result<(), Status> {
        let Some(rules) = self.process.forwarding_rules.get() else { return Ok(()) };
        let Some((service, method, _)) = find_entry(&self.process.forwarded, name) else { return Ok(()) };

        // `name` can be an alias, which the rules do not match.
        rules.check_forwarded(&format!("{service}/{method}"), caller.identity.as_ref())
    }

    /// Sends the call. The rejections of the port are public, and all other errors pass `recipient`.
    async fn invoke(
        &self,
        caller: Caller,
        mut request: Request,
        action: Action,
        headers: &HeaderMap,
        recipient: &Recipient,
    ) -> Result<rpcnet::Response, Failure> {
        let process = &self.process;
        let name = &*request.name.clone();
        let caller_timeout = request.options.get_timeout();

        if let Some(method) = find_method(&process.server_schema(), name) {
            if process.server_requires_credentials.get() == Some(&true) {
                caller.check_secured_call()?;
            }
            let request = complete(request, method, action, headers, &caller)?;

            // Boxed, so that other calls do not pay for the size of these futures.
            let result = if method.route.is_some() && process.can_route() {
                Box::pin(keyed::invoke_routed(process, caller, request, caller_timeout)).await
            } else if request.request_id.is_some() {
                Box::pin(keyed::invoke(process, caller, request, caller_timeout)).await
            } else {
                local::invoke(process, caller, request).await
            };
            return result.map_err(|status| recipient.call_failure(status));
        }

        let client = process.client.lock().clone();
        let Some((method, client)) = find_method(&process.forwarded, name).zip(client) else {
            // The program can still add the service, and HTTP clients do not retry a 404.
            process
                .check_serving()
                .map_err(|message| Status::new(Reason::Draining, Executed::No, message))?;

            let message = format!(
                "unknown method {name}; /api/openapi.json lists the methods. A method of another node needs `forwarded_services`"
            );
            return Err(Status::new(Reason::UnknownMethod, Executed::No, message).into());
        };
        process.check_started().map_err(|message| Status::new(Reason::Draining, Executed::No, message))?;
        self.check_forwarding_rules(&caller, name)?;
        if process.access.forwards_identities {
            request.options = request.options.on_behalf_of(caller.forwarded_identity()?);
        }

        let request = complete(request, method, action, headers, &caller)?;
        let result = if request.request_id.is_some() {
            Box::pin(keyed::forward(process, &client, &caller, request, caller_timeout)).await
        } else {
            Box::pin(forward::invoke(&client, &caller, request, caller_timeout)).await
        };
        result.map_err(|status| recipient.call_failure(status))
    }
}

fn json_response(status: StatusCode, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}

fn find_method<'s>(schema: &'s Schema, name: &str) -> Option<&'s MethodSchema> {
    find_entry(schema, name).map(|(.., method)| method)
}

fn find_error_type<'s>(schema: &'s Schema, name: &str) -> Option<(&'s ServiceSchema, &'s Type)> {
    let (service, _, method) = find_entry(schema, name)?;
    Some((schema.services.get(service)?, &method.error))
}

/// Returns the method with this name or alias, after the names of its service and of itself.
fn find_entry<'s>(schema: &'s Schema, name: &str) -> Option<(&'s str, &'s str, &'s MethodSchema)> {
    let (service, name) = name.split_once('/')?;
    let (service, schema) = schema.services.get_key_value(service)?;

    let by_alias =
        || schema.methods.iter().find(|(_, method)| method.aliases.iter().any(|alias| alias == name));
    let (name, method) = schema.methods.get_key_value(name).or_else(by_alias)?;
    Some((service, name, method))
}

/// Adds the properties of the method, the request id and the verb.
fn complete(
    mut request: Request,
    method: &MethodSchema,
    action: Action,
    headers: &HeaderMap,
    caller: &Caller,
) -> Result<Request, Status> {
    if !method.durable && !matches!(action, Action::Call) {
        let message = format!(
            "{} is not durable, so it has no `start` and no `status`; call the method itself, or add `#[rpc(durable)]`",
            request.name
        );
        return Err(Status::new(Reason::UnknownMethod, Executed::No, message));
    }
    if method.request_item.is_some() {
        return Err(headers::unsupported(format!(
            "{} takes a stream, which HTTP clients cannot send; use an RpcNet client",
            request.name
        )));
    }

    request.streaming = method.kind == CallKind::ServerStreaming;
    request.idempotency = method.idempotency;
    request.options = std::mem::take(&mut request.options).routed(method, &request.payload)?;
    keys::add_request_id(&mut request, headers, caller.identity.as_ref())?;

    // The timeout of the method is that of its run, and must not end a wait.
    if let Action::Status { wait } = action {
        keys::check_unguessable(&request, caller.identity.as_ref())?;
        return Ok(request.into_status(wait));
    }

    if let Some(millis) = method.timeout_ms {
        request.options =
            request.options.clone().or(&CallOptions::new().timeout(Duration::from_millis(millis)));
    }
    if method.durable {
        keys::add_key(&mut request, headers)?;
    }
    Ok(if matches!(action, Action::Start) { request.into_start() } else { request })
}
