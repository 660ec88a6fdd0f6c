//! Explains why no node provides the list of workers: in the error of `connect`, in the errors of calls, and in the log.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use rpcnet::{
    Address, Executed, Reason, Status,
    workspace::{LastingFault, Sentence},
};
use tokio::time::Instant;

/// The time without a list after which the registry logs a warning. Each deployment interrupts the feed for a moment.
const WARNING_DELAY: Duration = Duration::from_secs(3);

/// The failures since the last complete list.
pub(super) struct Outage {
    /// The last error of each configured address.
    errors: BTreeMap<String, Status>,
    description: Option<Arc<str>>,
    fault: LastingFault,
}

impl Outage {
    pub(super) fn new() -> Self {
        Self {
            errors: BTreeMap::new(),
            description: None,
            fault: LastingFault::default().starting_after(WARNING_DELAY),
        }
    }

    /// Records the failure of a configured address. Returns the description of the outage if it has changed.
    pub(super) fn handle_failure(&mut self, address: &Address, error: &Status) -> Option<Arc<str>> {
        self.errors.insert(address.to_string(), error.clone());
        let description: Arc<str> = describe_each(&self.errors).join("; ").into();

        if let Some(seconds) = self.fault.handle_failure(Instant::now().into_std()) {
            tracing::warn!(seconds, error = ?description, "no node provides the list of workers; calls use the last list, if there is one");
        }

        let previous = self.description.replace(Arc::clone(&description));
        Some(description).filter(|description| previous.as_ref() != Some(description))
    }

    pub(super) fn handle_list(&mut self, address: &Address) {
        self.errors.clear();
        self.description = None;

        if let Some(seconds) = self.fault.handle_success(Instant::now().into_std()) {
            tracing::info!(%address, seconds, "a node provides the list of workers again");
        }
    }
}

/// Describes the time before the first response. A silent address fails later than the first calls.
pub(super) fn describe_start(addresses: &[Address]) -> Arc<str> {
    let addresses = Vec::from_iter(addresses.iter().map(Address::to_string));
    format!("none of the addresses {addresses:?} has sent the list of workers yet").into()
}

/// Returns the fix for an error that a retry would get again.
pub(super) fn advice_for_rejection(error: &Status) -> Option<&'static str> {
    match error.reason() {
        Reason::UnknownMethod => Some(
            "It serves no list of workers: it has no gossip, is no `App`, or is a gossip port. Use \
             the RPC address of an `App` with gossip, or join the cluster. For workers without gossip, set RPCNET_WORKERS instead",
        ),
        Reason::PermissionDenied | Reason::Unauthenticated => Some(
            "An `App` shows its list to the callers that may call `rpcnet/feed`. If it requires a token, set `bearer_token`",
        ),
        _ if Sentence::OtherCluster.is_in(error) => {
            Some("A caller needs the same RPCNET_CLUSTER as its workers")
        }
        _ => None,
    }
}

/// Returns the fix for an error that can end by itself.
fn advice_for_failure(error: &Status) -> &'static str {
    if Sentence::Starting.is_in(error) {
        "Its log shows what it waits for. To start without a worker, use `connect_lazy` of an `App`, or `build` of a registry"
    } else if Sentence::NotJoined.is_in(error) {
        "The worker runs, but has reached none of its own seeds. Start one of them, or use the address of another worker"
    } else if Sentence::NotThisProtocol.is_in(error) {
        "If the worker uses TLS, the caller needs a security file too. It must be the RPC address of a running worker"
    } else {
        "It must be the RPC address of a running worker"
    }
}

fn describe_each(errors: &BTreeMap<String, Status>) -> Vec<String> {
    let describe = |(address, error): (&String, &Status)| {
        let advice = advice_for_rejection(error).unwrap_or_else(|| advice_for_failure(error));
        format!("cannot get the list of workers from {address}: {}. {advice}", error.message())
    };
    errors.iter().map(describe).collect()
}

pub(super) fn connect_error(errors: &BTreeMap<String, Status>) -> Status {
    let reason = errors.values().next().map_or(Reason::ConnectFailed, Status::reason);
    Status::new(reason, Executed::No, describe_each(errors).join("\n"))
}
