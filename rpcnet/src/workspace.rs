//! The interface for the other crates of RpcNet and their tests. It is not part of the API.
//!
//! These crates require the exact version of `rpcnet`, so each release can change this module. Add an item to
//! the group of its purpose, and remove it with its last user. The crates also call the methods with
//! `#[doc(hidden)]` of public types, such as [`CallOptions`](crate::CallOptions).

use crate::Address;

// Attempts. `rpcnet-cluster` sends a call in attempts. It sets the terms of each one, judges its outcome,
// replays the request stream, and watches the connection. `rpcnet-http` passes terms to its local calls.
pub use crate::{
    base::WaitLimit,
    call::{AttemptTerms, DeadlineOrigin, Failure, FailureKind, Reply},
    client::{nested::UntypedCall, probe::ConnectionProbe},
    codec::Codecs,
    streaming::replay::ReplayableBody,
};

// Request ids. `rpcnet-cluster` tracks the ids that it has sent, so that a retry finds the record of its call.
// Its testkit and the simulator generate ids from a seed, so that a run can be repeated.
pub use crate::call::{
    ClusterRequestIds, SeededRequestIds, SentCall, SentRequests, TrackedCall, Twin, take_unsent_id,
};

// Handovers. `rpcnet-cluster` is the client of the protocol that moves a request id to another worker.
pub use crate::base::{Handover, HandoverNote, HandoverStep, ServerRecords};

// The services of a server. `rpcnet-cluster` reads them from its hello, and finds services with one name in the
// reports of workers.
pub use crate::descriptor::{AnnouncedServices, NAME_ADVICE, ServiceVersion};

// Error texts of the protocol. `rpcnet-cluster` and `rpcnet-http` recognize the errors of other processes that
// have no reason of their own.
pub use crate::base::Sentence;

// Resumed streams. `rpcnet-cli` and `rpcnet-http` resume streams without a generated client, and
// `rpcnet-cluster` must recognize a continuation.
pub use crate::{base::ResumeMark, client::resume::Resumption};

// Untyped calls. `rpcnet-http` and `rpcnet-cli` convert the JSON of their users, and `rpcnet-cluster`
// recognizes such arguments in a handover. `rpcnet-cli` suggests a name for a misspelled field.
pub use crate::codec::{nearest_name, plain_json};

// HTTP clients. `rpcnet-http` checks their tokens as a layer does, and passes their identity and their trace
// on to the server.
#[cfg(feature = "tower")]
pub use crate::layer::bearer::BearerTokens;
pub use crate::{
    base::trace_state::{TRACE_STATE, TraceParent, parse_trace_state},
    call::{HttpCaller, HttpKey, KeyRoute},
};

// The server of a worker:
// - `rpcnet-cluster` links it to its node, and shows its full limits and the open ports in a diagnosis.
// - `rpcnet-http` lists its own port, and ends a resumable stream before a graceful shutdown does.
// - `rpcnet-app` overrides its limits from the environment, and sets its trusted clients. Its components call each other
//   through the own port.
// - `rpcnet-cluster`, `rpcnet-app` and `rpcnet-cli` find the service in a method name as its router does.
pub use crate::server::{
    call::gateways::OtherWorkers,
    full_limits::{FullLimit, Holder},
    keyed::node::ServerNode,
    listen::open_ports::{OpenPort, PortKind},
    local::own_port::{OwnCalls, OwnPort},
    routing::{
        access::{AccessRule, AccessRules, AnonymousCalls},
        method_limits::{LIMITS_VARIABLE, LimitOverride},
        resumable::hand_over_within,
        router::service_of,
    },
    worker_settings::WorkerSettings,
};

// A safe start. The stores, the node and `rpcnet-app` add the settings that they lack to one list.
pub use crate::{
    base::MissingSetting,
    idempotency::Ownership,
    server::deployment::{missing_cluster_name, missing_ownership},
};

// Stores. `rpcnet-postgres` parses URLs, names namespaces, batches writes and warns as the stores of this
// crate do. `rpcnet-app` selects a store by its URL.
#[cfg(feature = "__store_url")]
pub use crate::idempotency::{Batch, Batches, StoreUrl, namespace_name, warn_about_other_window};

// The move to PostgreSQL. `rpcnet-postgres` imports the data of a store in Redis or redb.
#[cfg(all(feature = "redb", feature = "redis"))]
pub use crate::idempotency::{
    ExportError, ExportedFacts, ExportedJournal, ExportedRecord, ExportedState, StoreExport,
};

// Durable methods. `rpcnet-postgres` and the testkit of `rpcnet-cluster` store their open requests, and the
// node of a worker decides whether it continues them. Its report has their summary.
pub use crate::{
    base::time::saturating_sub,
    idempotency::{
        CallState, ClaimedRequest, DURABLE_RESULT_KEPT_MIN, Demand, DurableRequest, DurableStore,
        EarlierJournal, FoundRequest, FoundState, Lane, ListPosition, NextRun, OVERDUE_AFTER, OpenSummary,
        Opened, RequestFacts, RequestQuery, RequestRow, RunHistory, StepCallMark, StepRow, StepValue,
        StepWrite, Stop, WriteKind, Written,
    },
    server::{
        durable::{MemoryAccess, MemoryRecords},
        keyed::node::DurableHost,
    },
};

// The `start` and the `status` of a durable method. `rpcnet-http` and `rpcnet-cli` send them without a generated client.
pub use crate::call::{StatusReply, Verb};

// Telemetry. `rpcnet-cluster` creates a span per call and per attempt, and reports the errors of a server in
// the status of its node. A stream that ends at its deadline does not count as a failed attempt.
pub use crate::telemetry::{
    errors::ErrorSample,
    metrics::STREAM_ERROR,
    span::{CallSpan, Destination},
    timeout::Timeout,
};

// Logs. `rpcnet-cluster`, `rpcnet-http`, `rpcnet-postgres` and `rpcnet-app` limit repeated warnings by the
// same rules as this crate.
pub use crate::base::{
    error_kinds::ErrorKinds,
    lasting::{Due, LastingFault},
    log_limit::{error_due, warning_due},
};

// Tasks. `rpcnet-cluster`, `rpcnet-http` and `rpcnet-app` spawn tasks that keep their label in test logs. The
// receivers of `watch` wake in a fixed order, so that a test can repeat a run from its seed.
pub use crate::base::{task, watch};

// Shared clients. `rpcnet-cluster` keeps the tasks of a registry running for the callers of all runtimes.
pub use crate::base::background::{Movable, SharedTask};

// Shared limits. `rpcnet-http` and `rpcnet-app` divide the open files of the process among its ports, and
// `rpcnet-http` reserves capacity for other callers as a server does.
pub use crate::base::{open_files, reserve};

// Typed text. `rpcnet-cluster`, `rpcnet-http`, `rpcnet-app` and `rpcnet-cli` read settings and print the
// names from peers by the same rules.
pub use crate::base::text;

// Sockets. `rpcnet-cluster` binds its gossip socket for both IPv4 and IPv6, as the transports do.
// `rpcnet-cli` recognizes an address that needs TLS.
pub use crate::transport::{dual_stack::bind_udp, tcp::NotLoopback};

/// Returns the text of an address that is neither an IP address nor a Unix domain socket. `rpcnet-cluster`
/// splits a list of registry addresses with it.
pub fn unresolved_text(address: &Address) -> Option<&str> {
    address.host_and_port()
}
