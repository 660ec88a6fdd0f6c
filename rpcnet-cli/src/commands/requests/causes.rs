//! The problems of the open requests of a method, for `rpcnet why`. The report of a worker has only their counts.

use std::{collections::BTreeMap, time::Duration};

use rpcnet::requests::{RequestFilter, RequestInfo};
use rpcnet_cluster::status::{Cause, Problem, Severity, rough_age};

use super::{
    advice::{Advice, id_of},
    nested::NestedRequests,
    situation::{Situation, current_step, describe, is_undoing},
    stores::{Servers, Stores},
};
use crate::output::units;

/// The kind of a problem whose requests have not failed. A long run can be ordinary work, or can hang.
pub(crate) const LONG_RUNS: &str = "long_runs";

/// The kind of a problem whose requests wait only for another one.
pub(crate) const NESTED_REQUESTS: &str = "nested_requests";

/// The age from which a request without an error is reported. Its caller has given up by then.
const LONG_RUN_AGE: Duration = rpcnet::CallOptions::TIMEOUT_DEFAULT;

/// The maximum number of problems per method and situation.
const GROUPS_MAX: usize = 4;

/// Returns one problem for each group of requests with the same situation and step, or `None` if they cannot be read.
pub(crate) async fn find_causes(servers: &Servers, method: &str) -> Option<Vec<Cause>> {
    let mut stores = servers.stores(Some(method));
    let page = stores.list(&RequestFilter::default(), Stores::PAGE_REQUESTS_MAX, None).await;
    let cause = |workers, problem| Cause { method: method.to_owned(), workers, problem };

    if let Some(worker) = stores.worker_with_failing_store() {
        let problem = Problem {
            severity: Severity::Error,
            kind: "store",
            text: "cannot read the requests in its store".to_owned(),
            fix: "repair its store, such as its database; its log has the error".to_owned(),
        };
        return Some(vec![cause(vec![worker.to_owned()], problem)]);
    }

    let page = page.ok().filter(|page| !page.requests.is_empty() || stores.failure().is_none())?;
    let oldest = page.requests.iter().map(|(_, request)| request.age).max().unwrap_or_default();
    let start = format!(
        "has {}{} to {method}, the oldest for {}",
        if page.next.is_some() { "more than " } else { "" },
        units::count(page.requests.len(), "open request"),
        rough_age(oldest)
    );

    let mut groups = BTreeMap::new();
    for (client, request) in &page.requests {
        let situation = Situation::of(request);
        if situation.is_fault() || request.age >= LONG_RUN_AGE {
            let key = (situation, is_undoing(request), current_step(request));
            groups.entry(key).or_insert((0, client, request)).0 += 1;
        }
    }

    // Steps can have a name per item, so the groups of one situation must not displace the others.
    let mut groups = Vec::from_iter(groups);
    groups.sort_by_key(|((situation, ..), (count, ..))| (*situation, std::cmp::Reverse(*count)));
    let by_situation = groups.chunk_by(|(one, _), (other, _)| one.0 == other.0);

    let (mut all_stores, mut causes) = (servers.stores(None), Vec::new());
    for (_, (count, client, listed)) in by_situation.flat_map(|groups| groups.iter().take(GROUPS_MAX)) {
        let shown = client.show(listed.key).await.ok().flatten();

        // A run can have started since the list, so only the steps are taken from it.
        let mut example = (*listed).clone();
        example.steps = shown.map(|request| request.steps).unwrap_or_default();

        let nested = NestedRequests::find(&mut all_stores, &example).await;
        causes.push(cause(Vec::new(), problem(&start, *count, &example, nested.root_cause())));
    }
    Some(causes)
}

fn problem(start: &str, count: usize, example: &RequestInfo, root: Option<&RequestInfo>) -> Problem {
    let (subject, is_plural) = match is_undoing(example) {
        true => (format!("the undo of {count}"), false),
        false => (count.to_string(), count > 1),
    };
    let predicate = match root {
        Some(root) => {
            let waits = if is_plural { "wait" } else { "waits" };
            let step = current_step(example).map(|step| format!(" at step {step:?}")).unwrap_or_default();
            format!("{waits}{step} for {}, which {}", root.method, describe(root, false))
        }
        None => describe(example, is_plural),
    };

    let blocking = root.unwrap_or(example);
    let advice = Advice::of(blocking).map(|advice| format!("{}; ", advice.summary)).unwrap_or_default();
    let kind = match root {
        _ if !Situation::of(example).is_fault() && !Situation::of(blocking).is_fault() => LONG_RUNS,
        Some(_) => NESTED_REQUESTS,
        None => "open_requests",
    };

    Problem {
        severity: Severity::Warning,
        kind,
        text: format!("{start}; {subject} {predicate}"),
        fix: format!("{advice}see `rpcnet requests show {}`", id_of(blocking)),
    }
}
