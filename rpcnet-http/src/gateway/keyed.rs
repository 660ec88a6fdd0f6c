//! Sends a keyed call to the worker that has its record, and a routed call to the worker of its key.

use std::time::Duration;

use rpcnet::{
    CallOptions, Executed, Idempotency, Metadata, PriorAttempt, Reason, Request, Response, Status,
    workspace::{HttpCaller, KeyRoute, Sentence},
};
use rpcnet_cluster::{ClusterMembership, ResilientClient};
use tokio::time::Instant;

use super::{forward, headers::invalid_metadata, keys, local};
use crate::{access::Caller, process::Process};

/// Calls a method of this process's server, here or on the worker of the key. Both see the identity of the HTTP client.
pub(super) async fn invoke(
    process: &Process,
    mut caller: Caller,
    mut request: Request,
    caller_timeout: Option<Duration>,
) -> Result<Response, Status> {
    add_caller(&mut request, &caller, KeyRoute::Worker)?;
    let is_routed = request.options.get_route_key().is_some();
    let client = if is_routed { process.client_for_peers() } else { process.client_for_keys() };
    let Some(client) = client else {
        return invoke_here(process, caller, request).await;
    };

    // Such a node is alone, and would take itself for the owner of all keys.
    if process.node.get().is_some_and(ClusterMembership::is_id_in_use) {
        let message = "call rejected: the cluster has another node with the id of this one; send the request to another node";
        return Err(Status::new(Reason::Draining, Executed::No, message));
    }

    // The worker gets the same metadata as this server would: the token of the caller, and nothing from this node.
    let client = client.with(CallOptions::new().metadata(Metadata::new()));
    caller.has_token = false;

    let routed = request.clone_without_items();
    match forward::invoke(&client, &caller, routed, caller_timeout).await {
        // The key can have moved away from this worker, for example because it drains.
        Err(status) if status.reason() == Reason::DedupWindowExceeded && keys::is_retry(&request) => {
            invoke_here(process, caller, request).await.or(Err(status))
        }
        result => result,
    }
}

/// Like [`invoke`], for a method with `route`.
pub(super) async fn invoke_routed(
    process: &Process,
    caller: Caller,
    request: Request,
    caller_timeout: Option<Duration>,
) -> Result<Response, Status> {
    match invoke(process, caller.clone(), request.clone_without_items(), caller_timeout).await {
        // While a deployment adds the attribute, the worker of the key can lack it. The call then runs where it did before.
        Err(status)
            if request.request_id.is_none()
                && status.reason() == Reason::IncompatibleMethod
                && status.executed() == Executed::No =>
        {
            local::invoke(process, caller, request).await
        }
        result => result,
    }
}

async fn invoke_here(process: &Process, caller: Caller, mut request: Request) -> Result<Response, Status> {
    // The first attempt can have gone to any server.
    let first_sent_at = request.options.get_first_sent_at();
    request.prior_attempt =
        first_sent_at.map(|first_sent_at| PriorAttempt { first_sent_at, sent_to_other_target: true });

    local::invoke(process, caller, request).await
}

/// Forwards a call with a key. During a deployment, the worker can have a version of the method that is not keyed. It then
/// rejects each attempt, and the call is sent once more without its key.
pub(super) async fn forward(
    process: &Process,
    client: &ResilientClient,
    caller: &Caller,
    mut request: Request,
    caller_timeout: Option<Duration>,
) -> Result<Response, Status> {
    let started_at = Instant::now();
    let route = if process.access.forwards_identities {
        // The call has the permissions of its HTTP client, like one that a worker routes.
        KeyRoute::Worker
    } else if forward::has_token(client) {
        KeyRoute::GatewayWithToken
    } else {
        KeyRoute::Gateway
    };

    let mut keyed = request.clone_without_items();
    add_caller(&mut keyed, caller, route)?;

    let rejection = match forward::invoke(client, caller, keyed, caller_timeout).await {
        Err(status) if status.reason() == Reason::RequestIdReused && Sentence::NotKeyed.is_in(&status) => {
            status
        }
        result => return result,
    };
    // `start` and `status` have no form without a key.
    if request.verb().is_some() {
        return Err(rejection);
    }
    // An earlier attempt can have reached another version of the method.
    if keys::is_retry(&request) || rejection.executed() != Executed::No {
        return Err(keys::unsafe_retry_error(&request.name));
    }

    request.idempotency = Idempotency::AtMostOnce;
    request.request_id = None;

    let remaining = caller_timeout.map(|timeout| timeout.saturating_sub(started_at.elapsed()));
    if let Some(timeout) = remaining {
        request.options = request.options.timeout(timeout);
    }
    forward::invoke(client, caller, request, remaining).await
}

fn add_caller(request: &mut Request, caller: &Caller, route: KeyRoute) -> Result<(), Status> {
    let caller = HttpCaller { identity: caller.identity.clone(), route };
    request.options = caller
        .add_to(std::mem::take(&mut request.options))
        .map_err(|error| invalid_metadata(&request.name, &error))?;
    Ok(())
}
