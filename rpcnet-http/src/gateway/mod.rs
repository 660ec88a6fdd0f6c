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
    CallKind, CallOptions, Executed, Reason, Request, ResponseKind, Status,
    schema::{MethodSchema, Schema, ServiceSchema, Type},
};

use self::body::Bodies;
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

        let (payload, _permit) = self.bodies.read_arguments(caller.origin(), headers, body).await?;
        let mark = options.get_resume_mark().cloned();
        if let Some(mark) = &mark {
            let process = Arc::clone(&self.process);
            mark.move_when(move || process.check_ready().is_err());
            events::check_move(mark, headers, Executed::No)?;
        }

        let request = Request::untyped(name, payload, options);
        let recipient = Recipient::new(&self.process, &caller, &request);
        let mut response = self.invoke(caller, request, headers, &recipient).await?;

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
            (None, ResponseKind::Ok) => {
                let body =
                    encoding.json_body(&response.payload).map_err(|status| recipient.call_failure(status))?;
                let mut json = Response::new(body.into());
                json.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("application/json"));
                Ok(json)
            }
            (None, _) => {
                let own = self.process.server_schema();
                let error_type =
                    find_error_type(&own, name).or_else(|| find_error_type(&self.process.forwarded, name));
                Err(recipient.method_failure(&response, error_type, encoding))
            }
        }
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
            apply_method(&mut request, method)?;
            keys::add_request_id(&mut request, headers, caller.identity.as_ref())?;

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

        apply_method(&mut request, method)?;
        keys::add_request_id(&mut request, headers, caller.identity.as_ref())?;

        let result = if request.request_id.is_some() {
            Box::pin(keyed::forward(process, &client, &caller, request, caller_timeout)).await
        } else {
            Box::pin(forward::invoke(&client, &caller, request, caller_timeout)).await
        };
        result.map_err(|status| recipient.call_failure(status))
    }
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

/// Adds the properties of the method.
fn apply_method(request: &mut Request, method: &MethodSchema) -> Result<(), Status> {
    if method.request_item.is_some() {
        return Err(headers::unsupported(format!(
            "{} takes a stream, which HTTP clients cannot send; use an RpcNet client",
            request.name
        )));
    }

    request.streaming = method.kind == CallKind::ServerStreaming;
    request.idempotency = method.idempotency;
    request.options = std::mem::take(&mut request.options).routed(method, &request.payload)?;

    if let Some(millis) = method.timeout_ms {
        request.options =
            request.options.clone().or(&CallOptions::new().timeout(Duration::from_millis(millis)));
    }
    Ok(())
}
