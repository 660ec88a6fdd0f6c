//! Lookups: another worker asks whether a request of its HTTP client has a record here.
//!
//! This server cannot verify that client, so the reply contains no response. [`gateways`](crate::server::call::gateways) has the
//! rules of trust.

use std::{sync::Arc, time::Duration};

use tokio::time::Instant;

use super::{calls::KeyedCalls, handover::reply_to_query};
use crate::{
    base::{Handover, Status},
    call::{Context, Response},
    idempotency::{Alias, HandoverQuery, RequestKey, http_record_owner},
    server::{
        call::gateways::{hidden_record_error, runs_at_port_error},
        routing::route::Route,
    },
};

/// Verifies the sender of a lookup, and checks the access rules for its HTTP client. The reply shows only whether the request has a
/// record.
#[cold]
pub(crate) async fn reply_to_lookup(
    calls: Arc<KeyedCalls>,
    route: Arc<Route>,
    context: Context,
) -> Result<Response, Status> {
    calls.gateways.check_lookup(&route, &context).await?;

    // The worker moves the request id to itself, so it needs a note here.
    if context.head().is_query() {
        return reply_to_query(&calls, &route, &context)?.await;
    }

    let name = calls.identify(&route, &context)?;
    let query = HandoverQuery {
        key: name.key(),
        turn: Handover::LOOKUP.turn,
        target: 0,
        is_note_optional: true,
        is_unverified: false,
        worker: context.identity(),
        timeout: Duration::ZERO,
    };
    let note = calls.cache.handovers.handle_query(Instant::now().into_std(), query).await?;

    Err(if note.has_record { hidden_record_error() } else { runs_at_port_error() })
}

/// Returns the name under which lookups must find a request, if a layer has replaced its HTTP client.
#[inline]
pub(crate) fn alias_of(calls: &KeyedCalls, key: RequestKey<'_>, context: &Context) -> Option<Box<Alias>> {
    let http_caller = context.http_caller()?;

    let gets_lookups = calls.gateways.workers.is_some() && !calls.cache.records.is_shared();
    if !gets_lookups {
        return None;
    }

    let client = http_caller.identity.as_ref().map(http_record_owner);
    if client.as_ref() == key.caller {
        return None;
    }

    let timeout = context.head().timeout.unwrap_or(Duration::MAX);
    Some(Box::new(Alias::new(&calls.cache.handovers, key, client, timeout)))
}
