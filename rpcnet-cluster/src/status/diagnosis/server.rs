//! Finds problems in a server that accepts connections: its services, access rules, calls and certificate.

use std::collections::BTreeSet;

use rpcnet::{
    Identity,
    metrics::OTHER_METHOD,
    transport::IdentityPattern,
    workspace::{LIMITS_VARIABLE, STREAM_ERROR},
};

use super::{
    CallSummary, Evidence, Probe, Problem, ServerStatus, group_clients, list_names,
    requests::open_requests,
    states::{certificate_problem, full_limit, node_problems},
};
use crate::status::FullStore;

/// The share up to which errors that a method returns are only a warning. They can be normal, such as an item that is sold out.
const APP_ERROR_SHARE_MAX: f64 = 0.5;

/// The number of waiting calls from which a queue is long, if that is also twice the limit. Shorter queues are normal at a high load.
const QUEUED_CALLS_MIN: usize = 8;

const OVERLOAD_FIX: &str = "add workers, or add capacity to what the handler waits for";

const FULL_STORE_FIX: &str =
    "raise the limit of its records in `RPCNET_STORE`; its log has the setting and the value";

pub(in crate::status) const STORE_FIX: &str = "repair its store, such as its database; its log has the error";

pub(in crate::status) const TIMEOUT_FIX: &str = "find out what its handler waits for, or raise the timeout; if the workers overload a \
    shared database, set `RPCNET_METHOD_LIMITS` or `slots` for them";

const UNFINISHED_FIX: &str = "remove the cause, and the workers finish its open requests; `rpcnet requests list` shows their steps and errors";

const SERVICE_FIX: &str = "add its services to its server: `.service(OrdersServer::new(…))`";

pub(super) fn problems(evidence: &Evidence) -> Vec<Problem> {
    let mut problems = Vec::from_iter(probe_problem(evidence));
    problems.extend(
        evidence
            .recent_calls
            .iter()
            .filter_map(|(method, calls)| failing_method(method, calls, evidence.server.as_ref())),
    );

    let (rare_methods, rare_calls) = evidence.rare_methods();
    problems.extend(failing_method(&list_names(&rare_methods), &rare_calls, evidence.server.as_ref()));

    let announced = evidence
        .member
        .as_ref()
        .filter(|member| member.rpc_addr.is_some())
        .and_then(|member| member.services());
    let has_no_service = match &evidence.server {
        Some(server) => server.methods.is_empty(),
        None => announced.is_some_and(|services| services.is_empty()),
    };
    if has_no_service && evidence.should_serve {
        problems.push(Problem::error("no_service", "serves no service", SERVICE_FIX));
    }

    if let Some(server) = &evidence.server {
        if problems.is_empty() {
            problems.extend(server.queues.keys().filter_map(|method| long_queue(method, server)));
        }
        problems.extend(access_problems(server, evidence));
        problems.extend(server.full_limits.iter().map(full_limit));
        problems.extend(node_problems(server));
        problems.extend(store_problem(server));
        problems.extend(server.open_requests.iter().filter_map(open_requests));
        problems.extend(certificate_problem(server));
    }
    problems
}

impl Evidence {
    /// Returns whether the recent calls show a failing method, or `None` if they are too few.
    pub fn has_failing_calls(&self) -> Option<bool> {
        let (_, rare_calls) = self.rare_methods();
        self.recent_calls.values().chain([&rare_calls]).filter_map(CallSummary::is_failing).max()
    }

    /// Returns the methods with too few calls for a measurement, and the sum of their calls. Clients send few calls to a worker that hangs.
    fn rare_methods(&self) -> (Vec<String>, CallSummary) {
        let methods = self.recent_calls.iter().filter(|(method, calls)| {
            *method != OTHER_METHOD && calls.calls() > 0 && calls.is_failing().is_none()
        });

        let names = methods.clone().map(|(method, _)| method.clone()).collect();
        (names, CallSummary::total(methods.map(|(_, calls)| calls)))
    }
}

pub(in crate::status) fn store_problem(server: &ServerStatus) -> Option<Problem> {
    if server.is_store_failing {
        return Some(Problem::error("store", "cannot use its store, so its keyed calls fail", STORE_FIX));
    }

    let FullStore { setting, fill, oldest_response_seconds, window_seconds } = server.full_store.as_ref()?;
    let text = format!(
        "has filled {:.0} % of `{setting}` with the keyed calls of {} s, and its window is {window_seconds} s",
        fill.min(1.0) * 100.0,
        oldest_response_seconds.max(&1)
    );
    Some(Problem::warning("full_store", text, FULL_STORE_FIX))
}

fn probe_problem(evidence: &Evidence) -> Option<Problem> {
    let caller = evidence.probe_identity.as_deref().unwrap_or("a client without a certificate");

    match evidence.probe.as_ref()? {
        Probe::Denied(error) => Some(Problem::error(
            "access_denied",
            format!("denies access to {caller}: {error}"),
            "correct its `allow` rules, or use an identity that may call `rpcnet/*`",
        )),
        Probe::NoCallableMethod => Some(Problem::error(
            "no_callable_method",
            format!(
                "has no method that {caller} may call: it has no service, or its access rules exclude this identity"
            ),
            format!("{SERVICE_FIX}, or correct its `allow` rules"),
        )),
        Probe::CallFailed(error) => Some(Problem::error(
            "no_status",
            format!("does not return its status: {error}"),
            "check its load, and whether handlers block their threads",
        )),
        Probe::ConnectFailed { .. } => None,
    }
}

/// Reports callers that may call none of the methods. A caller that may call some is probably restricted on purpose.
fn access_problems(server: &ServerStatus, evidence: &Evidence) -> Vec<Problem> {
    let rules: Option<Vec<_>> = server.methods.values().map(Option::as_ref).collect();
    let Some(rules) = rules.filter(|rules| !rules.is_empty()) else { return Vec::new() };
    let patterns = BTreeSet::from_iter(rules.into_iter().flatten().map(String::as_str));

    let is_denied = |identity: &String| {
        let identity = Identity::new(identity.as_str());
        !patterns
            .iter()
            .filter_map(|text| text.parse::<IdentityPattern>().ok())
            .any(|pattern| pattern.matches(&identity))
    };
    let allowed = match patterns.len() {
        0 => "no client".to_owned(),
        _ => format!("only {}", Vec::from_iter(patterns.iter().copied()).join(", ")),
    };
    let problem = |caller: &str, identity: &str| {
        Problem::error(
            "access_rule",
            format!("denies all its methods to {caller}: its access rules allow {allowed}"),
            format!("correct its rules, for example with `.allow(\"*\", [{identity:?}])`"),
        )
    };

    let denied = group_clients(evidence, |view| {
        Vec::from_iter(view.identity.clone().filter(|identity| view.is_connected && is_denied(identity)))
    });
    if !denied.is_empty() {
        return denied
            .iter()
            .map(|(identity, clients)| problem(&format!("{clients} ({identity})"), identity))
            .collect();
    }

    // An operator's identity can be limited to monitoring. Successful calls show that the rules fit the real clients.
    let own =
        evidence.probe_identity.iter().filter(|identity| !server.calls.has_success() && is_denied(identity));
    own.map(|identity| problem(identity, identity)).collect()
}

/// Reports an overload before its first calls have failed, which takes about one timeout.
pub fn long_queue(method: &str, server: &ServerStatus) -> Option<Problem> {
    let queue = server.queues.get(method)?;
    let limit = queue.limit.filter(|limit| queue.queued >= QUEUED_CALLS_MIN.max(limit.saturating_mul(2)))?;
    let text =
        format!("is full: {} calls to {method} wait, of which it runs at most {limit} at once", queue.queued);
    Some(Problem::warning("long_queue", text, overload_fix(method, limit, server)))
}

fn overload_fix(method: &str, limit: usize, server: &ServerStatus) -> String {
    // The patterns come from another process, and an operator pastes the line into a shell.
    let is_plain = |character: char| character.is_alphanumeric() || "_-.:/*+".contains(character);

    let patterns = server.limit_patterns.get(method);
    let shares_slots = server.limit_patterns.values().filter(|other| Some(*other) == patterns).count() > 1;
    let nesting = if shares_slots {
        "if a method of its group of slots calls another one, put them in separate groups, otherwise "
    } else {
        ""
    };

    match patterns {
        Some(patterns) if patterns.chars().all(is_plain) => format!(
            "{nesting}{OVERLOAD_FIX}; to change the limit, set or extend `{LIMITS_VARIABLE}='{patterns}={limit}'` with your number or \
             `off`, and restart it"
        ),
        _ => format!("{nesting}{OVERLOAD_FIX}; to change the limit, set `slots` in its code"),
    }
}

/// Returns the problem of a method whose calls fail too often. `server` is the report of one of its workers.
pub fn failing_method(method: &str, calls: &CallSummary, server: Option<&ServerStatus>) -> Option<Problem> {
    let outcome = calls.main_fault().filter(|_| calls.is_failing() == Some(true))?;
    let share = calls.faults() as f64 / calls.calls() as f64;

    if method == OTHER_METHOD {
        let fix = format!("{SERVICE_FIX}, or correct the selector of its clients");
        return Some(Problem::error("unknown_method", "gets calls to methods that it does not have", fix));
    }

    let queue = server.and_then(|server| server.queues.get(method));
    let limit = queue.filter(|queue| queue.shed > 0).and_then(|queue| queue.limit);
    if let Some(limit) = limit.filter(|_| outcome == "RESOURCE_EXHAUSTED") {
        let text = format!(
            "is overloaded: it fails {:.0} % of the calls to {method}, of which it runs at most {limit} at once",
            share * 100.0
        );
        return Some(Problem::error("failing_calls", text, overload_fix(method, limit, server?)));
    }

    let text = format!("fails {:.0} % of the calls to {method}, mostly with {outcome}", share * 100.0);
    if let Some(quorum) =
        server.and_then(|server| server.lost_quorum).filter(|_| outcome == "FAILED_PRECONDITION")
    {
        let cause = quorum.problem();
        return Some(Problem::error("failing_calls", format!("{text}, and {}", cause.text), cause.fix));
    }

    let errors = server.and_then(|server| error_texts(method, outcome, server));
    let fix = advice(outcome, server, errors.is_some());
    let text = errors.into_iter().fold(text, |text, errors| format!("{text}: {errors}"));

    // The caller of a durable method gets these errors while the request stays open, whatever has stopped it.
    let is_durable = server.is_some_and(|server| {
        !server.is_store_failing && server.open_requests.iter().any(|summary| summary.method == method)
    });
    if is_durable && ["UNAVAILABLE", "FAILED_PRECONDITION", "DEADLINE_EXCEEDED"].contains(&outcome) {
        return Some(Problem::error("unfinished_calls", text, UNFINISHED_FIX));
    }

    let may_be_normal = outcome == "CANCELLED"
        || ["APP_ERROR", STREAM_ERROR].contains(&outcome) && share <= APP_ERROR_SHARE_MAX;
    Some(if may_be_normal {
        Problem::warning("failing_calls", text, fix)
    } else {
        Problem::error("failing_calls", text, fix)
    })
}

/// Lists the last errors of a method with this outcome. They are sorted, so that their order is equal in each update.
fn error_texts(method: &str, outcome: &str, server: &ServerStatus) -> Option<String> {
    // `method` can be a list of methods with few calls.
    let by_method = server.errors.as_ref()?;
    let errors = method.split([',', ' ']).filter_map(|name| by_method.get(name)).flatten();
    let errors = errors.filter(|error| error.code == outcome);
    let texts = BTreeSet::from_iter(errors.map(|error| error.text.as_str()));

    (!texts.is_empty()).then(|| Vec::from_iter(texts).join(" | "))
}

fn advice(outcome: &str, server: Option<&ServerStatus>, shows_errors: bool) -> &'static str {
    match outcome {
        "UNAVAILABLE" | "DEADLINE_EXCEEDED" | "CANCELLED"
            if server.is_some_and(|server| server.is_store_failing) =>
        {
            STORE_FIX
        }
        // A worker that has counted the calls runs, and has their errors.
        "UNAVAILABLE" if server.is_none() => {
            "check with `rpcnet members` that the workers of the method run and are ready"
        }
        "PERMISSION_DENIED" | "UNAUTHENTICATED" => {
            "correct its `allow` rules, or the credentials of its clients"
        }
        "RESOURCE_EXHAUSTED"
            if server
                .and_then(|server| server.full_store.as_ref())
                .is_some_and(|full| full.setting == "entries_max") =>
        {
            FULL_STORE_FIX
        }
        "RESOURCE_EXHAUSTED" if server.is_some_and(|server| !server.full_limits.is_empty()) => {
            "check the largest holder of its full limit first; if that load is normal, add workers or raise the limit"
        }
        "RESOURCE_EXHAUSTED" => "add workers, or raise the limit that the error of a call names",
        "DEADLINE_EXCEEDED" | "CANCELLED" => TIMEOUT_FIX,
        "INVALID_ARGUMENT" => "compare the versions of the service with `rpcnet services`",
        "INTERNAL" => "look for a panic in its log",
        _ if shows_errors => "remove the cause of this error; its log also has the rarer ones",
        _ if server.is_some_and(|server| server.errors.is_none()) => {
            "read the error in its log; to see it here, list the reader in `allow(\"rpcnet/*\", …)`, and for the page in `allow_monitoring`"
        }
        _ => "read the error in its log, or with `rpcnet call --worker`",
    }
}
