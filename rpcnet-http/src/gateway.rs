//! Converts `POST /Service/method` to a call of this process's server or of the cluster.
//!
//! A local call opens an in-memory connection to the server. Limits, access rules, layers and the drain then apply without a
//! second code path.

use std::{convert::Infallible, sync::Arc, time::Duration};

use axum::{
    Extension,
    body::Body,
    extract::{Path, State},
    http::{HeaderMap, StatusCode, header},
    response::{
        IntoResponse, Response, Sse,
        sse::{Event, KeepAlive},
    },
};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use rpcnet::{
    CallInvoker, CallKind, CallOptions, Codec, Executed, Idempotency, Identity, Metadata, MethodId, Reason,
    Request, ResponseKind, Status, Streaming,
    metrics::{CallTimer, OTHER_METHOD},
    schema::{MethodSchema, Schema},
};
use rpcnet_cluster::ResilientClient;
use tokio::{
    sync::{Semaphore, SemaphorePermit},
    time::Instant,
};
use uuid::{Uuid, Version};

use crate::{
    access::Caller,
    connect::{self, ConnectError, invalid_request},
    process::Process,
};

/// The maximum size of a request's body, as in gRPC.
const BODY_BYTES_MAX: usize = 4 << 20;

/// The maximum size of the bodies of all running requests together.
const ALL_BODIES_BYTES_MAX: usize = 32 * BODY_BYTES_MAX;

/// The time in which a body must arrive. It is enough for the largest one at about 1 Mbit/s.
const BODY_TIMEOUT: Duration = Duration::from_secs(30);

/// The maximum length of a method's name. Logs and spans contain the names of forwarded methods.
const NAME_BYTES_MAX: usize = 256;

/// The shortest timeout with which a call is forwarded for a `Connect-Timeout-Ms` header. A timeout counts as a failure of the
/// worker, so a shorter one would eject healthy workers. The gateway enforces a shorter timeout by cancelling the call.
const FORWARDED_TIMEOUT_MIN: Duration = Duration::from_secs(1);

/// The namespace of request ids that are derived from idempotency keys. Changing it would make stored records unreachable.
const KEY_NAMESPACE: Uuid = Uuid::from_u128(0x6b1f_0c52_9a47_4d3e_8e25_c7d1_53b0_a964);

#[derive(Debug)]
pub(crate) struct Gateway {
    process: Arc<Process>,
    /// One permit per byte of [`ALL_BODIES_BYTES_MAX`].
    body_bytes: Semaphore,
}

pub(crate) async fn call(
    State(gateway): State<Arc<Gateway>>,
    Extension(caller): Extension<Caller>,
    Path((service, method)): Path<(String, String)>,
    headers: HeaderMap,
    body: Body,
) -> Result<Response, ConnectError> {
    if !caller.may_call {
        let identity = caller.identity.as_ref().map_or("none", Identity::as_str);
        let message = format!(
            "this client may not call methods: its identity ({identity}) is not in `HttpServerBuilder::allow_calls`"
        );
        return Err(Status::new(Reason::PermissionDenied, Executed::No, message).into());
    }
    if !connect::is_json(&headers) {
        let message = "unsupported content type; send `Content-Type: application/json`\n";
        return Ok((StatusCode::UNSUPPORTED_MEDIA_TYPE, [("accept-post", "application/json")], message)
            .into_response());
    }
    let response = gateway.invoke(caller, &format!("{service}/{method}"), &headers, body).await?;
    if let Some(items) = response.items {
        return Ok(server_sent_events(items));
    }
    let json = json_text(&response.payload)?;
    match response.kind {
        ResponseKind::Ok => {
            Ok(([(header::CONTENT_TYPE, "application/json")], response.payload.slice_ref(json.as_bytes()))
                .into_response())
        }
        ResponseKind::TypedError | ResponseKind::AppError => Err(ConnectError::from_method_error(json)),
    }
}

impl Gateway {
    pub(crate) fn new(process: &Arc<Process>) -> Arc<Self> {
        Arc::new(Self { process: Arc::clone(process), body_bytes: Semaphore::new(ALL_BODIES_BYTES_MAX) })
    }

    async fn invoke(
        &self,
        caller: Caller,
        name: &str,
        headers: &HeaderMap,
        body: Body,
    ) -> Result<rpcnet::Response, Status> {
        let options = connect::call_options(headers)?;
        let timed_out = |_| {
            Status::new(
                Reason::DeadlineExceeded,
                Executed::No,
                format!("the body did not arrive within {BODY_TIMEOUT:?}"),
            )
        };
        let (payload, _permit) =
            tokio::time::timeout(BODY_TIMEOUT, self.read_arguments(body)).await.map_err(timed_out)??;
        let mut request = Request::untyped(name, payload, options);
        let process = &self.process;
        if let Some(method) = find_method(&process.server_schema(), name) {
            if process.server_requires_credentials.get() == Some(&true) {
                caller.check_secured_call()?;
            }
            complete_request(&mut request, Some(method), headers, None)?;
            return self.invoke_locally(caller, request).await;
        }
        let Some(client) = process.client.lock().clone().filter(|_| self.may_forward(name)) else {
            let message = format!("unknown method {name}; /openapi.json lists the methods");
            return Err(Status::new(Reason::UnknownMethod, Executed::No, message));
        };
        if process.forwarded.is_none() && has_credentials(&client) {
            caller.check_secured_forwarding()?;
        }

        let method = process.forwarded.as_ref().and_then(|schema| find_method(schema, name));
        let caller_timeout = request.options.get_timeout();
        complete_request(&mut request, method, headers, caller.identity.as_ref())?;
        let metadata = forwarded_metadata(&request.options, &caller, &client)?;
        request.options = request.options.metadata(metadata);
        // Each name that a client invents would otherwise add a histogram.
        let label = if method.is_some() { name } else { OTHER_METHOD };
        let mut timer =
            CallTimer::start(&mut Request::untyped(label, Bytes::new(), CallOptions::new()), Instant::now());
        let result = forward(&client, Request { measure: false, ..request }, caller_timeout).await;
        timer.finish(result.as_ref());
        result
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

    async fn invoke_locally(&self, caller: Caller, request: Request) -> Result<rpcnet::Response, Status> {
        let channel = self.process.server.get().and_then(|server| match request.request_id {
            Some(_) => server.channel_for_keyed_calls(caller.peer, caller.identity),
            None => server.channel_for(caller.peer, caller.identity),
        });
        let Some(channel) = channel else {
            let message =
                "the server has not started to serve, or is shutting down; retry later or on another node";
            return Err(Status::new(Reason::Draining, Executed::No, message));
        };
        // The server measures the call, and the address of the channel has no meaning for the caller.
        channel.invoke(Request { measure: false, ..request }).await.map_err(|status| {
            let message = status.message().replacen(&format!(" at {}", channel.address()), "", 1);
            status.with_message(message)
        })
    }

    /// Returns the body as a JSON message, and the permit for its memory. An empty body stands for no arguments.
    async fn read_arguments(&self, body: Body) -> Result<(Vec<u8>, SemaphorePermit<'_>), Status> {
        let reserve = |bytes: usize| {
            self.body_bytes.try_acquire_many(bytes as u32).map_err(|_| {
                let message = format!("the running HTTP requests have reached their limit of {ALL_BODIES_BYTES_MAX} bytes; retry later");
                Status::new(Reason::Overloaded, Executed::No, message)
            })
        };
        let (mut message, mut permit, mut chunks) =
            (Codec::JSON_PREFIX.to_vec(), reserve(0)?, body.into_data_stream());
        while let Some(chunk) = chunks.next().await {
            let chunk = chunk.map_err(|error| invalid_request(format!("cannot read the body: {error}")))?;
            if permit.num_permits() + chunk.len() > BODY_BYTES_MAX {
                let message = format!(
                    "the body exceeds the limit of {BODY_BYTES_MAX} bytes; send larger arguments with an RpcNet client"
                );
                return Err(Status::new(Reason::MessageTooLarge, Executed::No, message));
            }
            permit.merge(reserve(chunk.len())?);
            message.extend_from_slice(&chunk);
        }

        let start = Codec::JSON_PREFIX.len();
        let json = rpcnet::private::text::decode(&message[start..]);
        let json = json
            .map_err(|error| invalid_request(format!("the body is not JSON: {error}")))?
            .trim_ascii_start();

        let json_start = message.len() - json.len();
        message.drain(start..json_start);
        if message.len() == start {
            message.extend_from_slice(b"{}");
        }
        Ok((message, permit))
    }
}

/// Returns whether the calls of `client` carry a certificate or a token.
fn has_credentials(client: &ResilientClient) -> bool {
    let options = client.default_options();
    let token = options.get_metadata().and_then(|metadata| metadata.get(header::AUTHORIZATION.as_str()));

    token.is_some() || client.registry().presents_credentials()
}

/// Returns the metadata of a request without the token of this port. The metadata of `client`, such as its own token, has priority.
fn forwarded_metadata(
    options: &CallOptions,
    caller: &Caller,
    client: &ResilientClient,
) -> Result<Metadata, Status> {
    let defaults = client.default_options();
    let [from_caller, from_client] =
        [options, &defaults].map(|options| options.get_metadata().into_iter().flat_map(Metadata::iter));
    from_caller
        .filter(|(name, _)| !(caller.has_token && *name == header::AUTHORIZATION))
        .chain(from_client)
        .try_fold(Metadata::new(), |metadata, (name, value)| metadata.with(name, value))
        .map_err(|error| invalid_request(format!("cannot pass the headers to the method: {error}")))
}

/// Sends a call to the cluster, and applies [`FORWARDED_TIMEOUT_MIN`].
async fn forward(
    client: &ResilientClient,
    mut request: Request,
    caller_timeout: Option<Duration>,
) -> Result<rpcnet::Response, Status> {
    let Some(timeout) =
        caller_timeout.filter(|timeout| !timeout.is_zero() && *timeout < FORWARDED_TIMEOUT_MIN)
    else {
        return client.invoke(request).await;
    };
    request.options = request.options.timeout(FORWARDED_TIMEOUT_MIN);
    let name = request.name.clone();
    tokio::select! {
        // If the runtime was blocked and both timeouts have passed, the call must still be cancelled.
        biased;
        () = tokio::time::sleep(timeout) => {
            let message = format!("{name}: no response within {timeout:?} (header: `Connect-Timeout-Ms`)");
            Err(Status::new(Reason::DeadlineExceeded, Executed::Unknown, message))
        }
        result = client.invoke(request) => result,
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

/// Adds the properties of the method and the request id. Without a schema, the headers select the kind of call.
///
/// `key_owner` is the caller of a forwarded call. Workers see only this node, so they cannot separate the keys of its callers.
fn complete_request(
    request: &mut Request,
    method: Option<&MethodSchema>,
    headers: &HeaderMap,
    key_owner: Option<&Identity>,
) -> Result<(), Status> {
    let (name, key) = (&request.name, connect::text(headers, "idempotency-key"));
    match method {
        Some(method) if method.request_item.is_some() => {
            return Err(connect::unsupported(format!(
                "{name} takes a stream, which HTTP clients cannot send; use an RpcNet client"
            )));
        }
        Some(method) => {
            (request.streaming, request.idempotency) =
                (method.kind == CallKind::ServerStreaming, method.idempotency);
            if let Some(millis) = method.timeout_ms {
                request.options =
                    request.options.clone().or(&CallOptions::new().timeout(Duration::from_millis(millis)));
            }
        }
        None => {
            request.streaming =
                connect::text(headers, "accept").is_some_and(|accept| accept.contains("text/event-stream"));
            request.idempotency = if key.is_some() { Idempotency::Keyed } else { Idempotency::AtMostOnce };
        }
    }
    request.request_id = match (request.idempotency, key) {
        (Idempotency::Keyed, Some(key)) => Some(request_id(key, key_owner)?),
        (Idempotency::Keyed, None) => {
            return Err(invalid_request(format!(
                "{name} requires the header `Idempotency-Key`; send a new UUID with each request, and the same one with its retries"
            )));
        }
        (Idempotency::AtMostOnce, Some(_)) => {
            return Err(invalid_request(format!(
                "{name} has no parameter `request_id`, so a retry would run it again; remove the header `Idempotency-Key`"
            )));
        }
        _ => None,
    };
    Ok(())
}

/// Converts an idempotency key, with or without the quotes of the IETF draft.
fn request_id(key: &str, owner: Option<&Identity>) -> Result<Uuid, Status> {
    let key = key.strip_prefix('"').and_then(|key| key.strip_suffix('"')).unwrap_or(key);
    let id = match key.parse::<Uuid>() {
        // Derived ids have this version. An anonymous client could compute that of another caller, and get its response.
        Ok(id) if id.get_version() == Some(Version::Sha1) => Uuid::new_v5(&KEY_NAMESPACE, id.as_bytes()),
        Ok(id) => id,
        Err(_) => Uuid::new_v5(&KEY_NAMESPACE, key.as_bytes()),
    };
    // Scripts send these values for a variable that was not set. Different requests would then get the same response.
    if ["", "null", "undefined", "None"].contains(&key) || id.is_nil() || id.is_max() {
        return Err(invalid_request(
            "the `Idempotency-Key` is empty, a placeholder or not ASCII; send a new UUID with each request",
        ));
    }
    Ok(owner.map_or(id, |owner| Uuid::new_v5(&id, owner.as_str().as_bytes())))
}

fn json_text(message: &[u8]) -> Result<&str, Status> {
    message.strip_prefix(Codec::JSON_PREFIX).and_then(|json| str::from_utf8(json).ok()).ok_or_else(|| {
        Status::new(
            Reason::UndecodableResponse,
            Executed::Yes,
            "the response is not JSON; call untyped methods with an RpcNet client",
        )
    })
}

/// Sends each item as an event. The last event is `end` or `error`, so that clients can detect an incomplete stream.
fn server_sent_events(items: Streaming<Bytes>) -> Response {
    let events = stream::unfold(Some(items), |items| async {
        let mut items = items?;
        // In JSON, a line break can only be white space.
        let to_event = |item: Bytes| Ok(Event::default().data(json_text(&item)?.replace(['\r', '\n'], " ")));
        Some(match items.next().await.map(|item| item.and_then(to_event)) {
            Some(Ok(event)) => (event, Some(items)),
            Some(Err(status)) => {
                (Event::default().event("error").data(ConnectError::from(status).to_json()), None)
            }
            None => (Event::default().event("end").data("{}"), None),
        })
    });
    let events = Sse::new(events.map(Ok::<_, Infallible>)).keep_alive(KeepAlive::new());
    // The header stops nginx from buffering the events.
    ([("x-accel-buffering", "no")], events).into_response()
}
