//! The calls between methods, and the search for the deepest method that explains a failure.

use std::{
    cmp::Reverse,
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use rpcnet::{
    metrics::OTHER_METHOD,
    workspace::{OpenSummary, service_of, text::Printable},
};
use serde::Serialize;

use super::{
    CallCounts, CallSummary, MethodEjection, Problem, ServerStatus, Severity,
    diagnosis::{ejected, failing_method, list_names, long_queue, open_requests},
};

/// The methods that call each other, and the causes of their failures. The texts can contain any characters from other processes.
#[derive(Debug, Default, Serialize)]
pub struct CallTree {
    /// Each method is followed by those that it calls, unless it has an earlier row.
    pub methods: Vec<MethodRow>,
    /// By their [rank](Problem::rank), and then the deepest first.
    #[serde(rename = "problems")]
    pub causes: Vec<Cause>,
    /// The deepest method that takes most of the time of the first ones. `None` if none of those is measured.
    pub slowest: Option<String>,
    /// Whether further calls are unlikely to change the result.
    #[serde(skip)]
    pub(super) is_conclusive: bool,
    /// Whether the methods have had no calls, and their workers run none.
    #[serde(skip)]
    pub(super) is_idle: bool,
}

/// A method in a [`CallTree`].
#[derive(Debug, Serialize)]
pub struct MethodRow {
    /// The full name.
    pub method: String,
    /// The number of calling methods above it.
    pub depth: usize,
    /// The result of the diagnosis.
    pub state: MethodState,
    /// Its calls, in words.
    pub text: String,
    /// Whether it fails, but only with errors that its handler returns.
    #[serde(skip)]
    pub has_only_app_errors: bool,
    #[serde(skip)]
    pub(super) has_calls: bool,
}

/// The part of a method in a failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum MethodState {
    /// It fails or is too slow, and no method that it calls explains this.
    Cause,
    /// It fails or is too slow because of a method that it calls.
    Affected,
    /// Its calls succeed.
    Healthy,
    /// Too few of its calls have ended, or its workers do not report them.
    NotMeasured,
}

/// The problem of a method at the end of a chain of calls.
#[derive(Debug, Serialize)]
pub struct Cause {
    /// The full name of the method.
    pub method: String,
    /// The workers with the problem. Empty if only clients report it.
    pub workers: Vec<String>,
    /// The finding and its fix.
    #[serde(flatten)]
    pub problem: Problem,
}

/// The name that selects each method.
pub const ALL_METHODS: &str = "*";

/// Returns whether `name` is that of the method or of its service, or [`ALL_METHODS`].
pub fn is_in(method: &str, name: &str) -> bool {
    let durable = request_method(method);
    [ALL_METHODS, method, durable].contains(&name) || service_of(durable) == Some(name)
}

/// Returns the durable method for the name of its `start` or its `status`, and otherwise the name.
fn request_method(name: &str) -> &str {
    let durable = name.strip_suffix("/start").or_else(|| name.strip_suffix("/status"));
    durable.filter(|method| method.contains('/')).unwrap_or(name)
}

#[derive(Default)]
pub(super) struct CallGraph<'a>(BTreeMap<String, Method<'a>>);

#[derive(Default)]
struct Method<'a> {
    /// The number of calls that got a recorded error.
    replayed_errors: u64,
    /// The number of calls that wait now.
    queued: usize,
    /// Without replays, which make no nested calls, and wait for at most a part of a run.
    served: Vec<(&'a str, &'a ServerStatus, CallSummary)>,
    /// The calls as their clients have counted them, by calling method.
    callers: BTreeMap<&'a str, CallSummary>,
    /// The calls of the handler by called method, and then by calling worker.
    callees: BTreeMap<String, Vec<(&'a str, CallSummary)>>,
    /// The ejected workers, each with one of the ejections and with the names of the workers that have ejected it.
    ejections: BTreeMap<&'a str, (&'a MethodEjection, BTreeSet<String>)>,
    /// The workers that count delayed requests of the method. Their runs need no calls.
    open_requests: Vec<(&'a str, &'a OpenSummary)>,
}

impl<'a> CallGraph<'a> {
    /// Adds the calls between two reports of a worker.
    pub(super) fn add(&mut self, worker: &'a str, earlier: &ServerStatus, status: &'a ServerStatus) {
        // The counts are those of the process, which can have several servers.
        let is_own = |name: &str| {
            let serves = |name: &str| status.methods.contains_key(name);
            serves(name) || serves(request_method(name)) || ["", OTHER_METHOD].contains(&name)
        };

        let replayed = status.replayed.since(&earlier.replayed);
        let mut runs =
            status.calls.without(&status.replayed).since(&earlier.calls.without(&earlier.replayed));

        // A durable method also runs without a call, and then still leads to the methods that it calls.
        for summary in status.open_requests.iter().filter(|summary| status.sent.contains_key(&summary.method))
        {
            runs.entry(summary.method.clone()).or_default();
        }

        for (name, calls) in runs.into_iter().filter(|(name, _)| is_own(name)) {
            let method = self.0.entry(name.clone()).or_default();
            method.served.push((worker, status, calls));
            method.queued =
                method.queued.saturating_add(status.queues.get(&name).map_or(0, |queue| queue.queued));
            method.replayed_errors =
                method.replayed_errors.saturating_add(replayed.get(&name).map_or(0, CallSummary::errors));
        }
        for summary in status.open_requests.iter().filter(|summary| summary.delayed > 0) {
            self.0.entry(summary.method.clone()).or_default().open_requests.push((worker, summary));
        }
        for (caller, counts) in status.sent.iter().filter(|(caller, _)| is_own(caller)) {
            for (name, calls) in counts.since(earlier.sent.get(caller).unwrap_or(&CallCounts::default())) {
                // A gateway also counts methods that exist under this name.
                let name = if name == OTHER_METHOD { "other methods".to_owned() } else { name };
                self.0.entry(name.clone()).or_default().callers.entry(caller).or_default().add(&calls);
                self.0
                    .entry(caller.clone())
                    .and_modify(|caller| caller.callees.entry(name).or_default().push((worker, calls)));
            }
        }
        for (name, ejection) in &status.ejected {
            let ejections = &mut self.0.entry(ejection.method.clone()).or_default().ejections;
            ejections.entry(name).or_insert((ejection, BTreeSet::new())).1.insert(worker.to_owned());
        }
    }

    pub(super) fn tree(&self, target: Option<&str>) -> CallTree {
        let rows = self.rows(target);
        let is_measured = |name: &str| self.0[name].calls().is_failing().is_some();

        let failing = rows.iter().filter(|(name, _)| self.0[*name].failure(name).is_some());
        let mut chains = Vec::from_iter(failing.map(|(name, _)| self.chain(name)));
        chains.sort_by_key(|(chain, _)| Reverse(chain.len()));

        let mut states = BTreeMap::from_iter(
            chains.iter().flat_map(|(chain, _)| chain).map(|name| (*name, MethodState::Affected)),
        );
        let mut causes = Vec::from_iter(chains.into_iter().filter_map(|(mut chain, failure)| {
            let end = chain.pop()?;
            let is_new = states.insert(end, MethodState::Cause) != Some(MethodState::Cause);
            is_new.then(|| {
                failure.or_else(|| self.0[end].overload(end)).unwrap_or_else(|| self.0[end].slowness(end))
            })
        }));

        // `top` and the page list the queues with their workers. The queue of an affected method is only a consequence.
        for &(name, _) in rows.iter().rev().filter(|_| target.is_some()) {
            if let Some(cause) = self.0[name].overload(name).filter(|_| !states.contains_key(name)) {
                states.insert(name, MethodState::Cause);
                causes.push(cause);
            }
        }
        causes.sort_by_key(|cause| cause.problem.severity);

        let roots = || rows.iter().filter(|(_, depth)| *depth == 0).map(|(name, _)| *name);
        let busiest =
            roots().filter(|name| is_measured(name)).max_by_key(|name| self.0[*name].calls().total_micros());
        let is_conclusive = match causes.first() {
            // The calls of a deeper method can still be running.
            Some(cause) => self.0[&cause.method].callees.keys().all(|name| is_measured(name)),
            // A short queue can be the start of an overload.
            None => roots().all(is_measured) && rows.iter().all(|(name, _)| self.0[*name].queued == 0),
        };

        // An ejected worker gets too few calls for a measurement, and its method can look healthy.
        let names = BTreeSet::from_iter(rows.iter().map(|(name, _)| *name).filter(|_| target.is_some()));
        let mut ejections = Vec::from_iter(names.iter().flat_map(|name| self.0[*name].ejected_workers(name)));
        ejections.retain(|ejection| {
            !causes
                .iter()
                .any(|cause| cause.method == ejection.method && cause.workers.contains(&ejection.workers[0]))
        });
        causes.extend(ejections);
        causes.extend(names.iter().filter_map(|name| self.0[*name].open_requests_warning(name)));

        CallTree {
            methods: rows
                .iter()
                .map(|&(name, depth)| self.0[name].row(name, depth, states.get(name)))
                .collect(),
            slowest: busiest.and_then(|name| self.chain(name).0.pop()).map(str::to_owned),
            is_conclusive: is_conclusive && busiest.is_some(),
            is_idle: false,
            causes,
        }
    }

    /// Returns the methods in the order of the tree, with their depths.
    fn rows(&self, target: Option<&str>) -> Vec<(&str, usize)> {
        let mut roots = Vec::from_iter(self.0.iter().filter(|(name, method)| match target {
            Some(target) => is_in(name, target),
            None => !method.callees.is_empty() || method.failure(name).is_some(),
        }));
        roots.sort_by_key(|(_, method)| method.callers.keys().any(|caller| !caller.is_empty()));

        let mut pending = Vec::from_iter(roots.into_iter().rev().map(|(name, _)| (name.as_str(), 0)));
        let (mut rows, mut listed) = (Vec::new(), BTreeSet::new());
        while let Some((name, depth)) = pending.pop() {
            let is_new = listed.insert(name);
            rows.extend((is_new || depth > 0).then_some((name, depth)));
            if is_new {
                pending.extend(self.0[name].callees.keys().rev().map(|callee| (callee.as_str(), depth + 1)));
            }
        }
        rows
    }

    /// Follows the calls that account for most of the errors of a method. After timeouts, and without errors, it follows the time: the
    /// calls of a keyed method succeed although its caller has given up. Also returns the failure at the end of the chain.
    fn chain<'n>(&'n self, mut name: &'n str) -> (Vec<&'n str>, Option<Cause>) {
        let (mut chain, mut was_slow) = (vec![name], false);
        loop {
            let method = &self.0[name];
            // The normal errors of a method do not explain the timeouts of its caller.
            let failure = method
                .failure(name)
                .filter(|(cause, _)| !was_slow || cause.problem.severity == Severity::Error);
            let (cause, calls) =
                failure.map_or_else(|| (None, method.calls()), |(cause, calls)| (Some(cause), calls));
            let is_slow = cause.is_none() || calls.is_cut_short();

            let mut suspects = method.nested_calls(cause.as_ref().map_or(&[], |cause| &cause.workers));
            suspects.retain(|callee, calls| {
                !chain.contains(callee) && (is_slow || calls.is_failing() == Some(true))
            });

            // Several callees can depend on the same deeper one.
            let nested = CallSummary::total(suspects.values());
            let weight = if is_slow { CallSummary::total_micros } else { CallSummary::faults };
            let is_explained =
                weight(&nested) > weight(&calls) / 2 && (!is_slow || calls.can_time_out_in(&nested));

            let heaviest = suspects.into_iter().max_by_key(|(_, calls)| weight(calls));
            let Some((callee, _)) = heaviest.filter(|_| is_explained) else { return (chain, cause) };
            chain.push(callee);
            (name, was_slow) = (callee, is_slow);
        }
    }
}

impl Method<'_> {
    /// Returns the calls that the handler has made on these workers, or without any on all.
    fn nested_calls(&self, workers: &[String]) -> BTreeMap<&str, CallSummary> {
        let total = |parts: &[(&str, CallSummary)]| {
            let parts = parts
                .iter()
                .filter(|(worker, _)| workers.is_empty() || workers.iter().any(|name| name == worker));
            CallSummary::total(parts.map(|(_, calls)| calls))
        };
        self.callees.iter().map(|(callee, parts)| (callee.as_str(), total(parts))).collect()
    }

    /// Returns the calls that the workers have counted, or else those of the clients.
    fn calls(&self) -> CallSummary {
        let served = CallSummary::total(self.served.iter().map(|(.., calls)| calls));
        if served.calls() > 0 { served } else { CallSummary::total(self.callers.values()) }
    }

    /// Returns the problem and the calls of the failing workers. Only clients count the calls that reach no worker.
    fn failure(&self, name: &str) -> Option<(Cause, CallSummary)> {
        // Workers with few calls can be evidence together.
        let suspects =
            self.served.iter().filter(|(.., calls)| calls.is_failing().unwrap_or(calls.faults() > 0));
        let served = CallSummary::total(suspects.clone().map(|(.., calls)| calls));
        let status = suspects.clone().next().map(|(_, status, _)| *status);
        let workers = suspects.map(|(worker, ..)| (*worker).to_owned()).collect();

        let of_clients = self.callers.values().map(|calls| (Vec::new(), calls.clone()));
        [(workers, served)].into_iter().chain(of_clients).find_map(|(workers, calls)| {
            let mut problem = failing_method(name, &calls, status)?;
            if workers.is_empty() && self.replayed_errors > calls.faults() / 2 {
                problem.fix = "its clients repeat request ids whose errors are recorded; mark passing errors with `not_executed`".into();
            }
            Some((Cause { method: name.to_owned(), workers, problem }, calls))
        })
    }

    /// Returns the longest queue, if it shows an overload.
    fn overload(&self, name: &str) -> Option<Cause> {
        let (worker, status, _) = self
            .served
            .iter()
            .max_by_key(|(_, status, _)| status.queues.get(name).map(|queue| queue.queued))?;
        Some(Cause {
            method: name.to_owned(),
            workers: vec![(*worker).to_owned()],
            problem: long_queue(name, status)?,
        })
    }

    /// Returns the largest count of one worker. Workers that share a store count the same requests.
    fn open_requests_warning(&self, name: &str) -> Option<Cause> {
        let (worker, summary) = self.open_requests.iter().max_by_key(|(_, summary)| summary.delayed)?;
        Some(Cause {
            method: name.to_owned(),
            workers: vec![(*worker).to_owned()],
            problem: open_requests(summary)?,
        })
    }

    /// Returns warnings, because the other workers serve the calls.
    fn ejected_workers(&self, name: &str) -> impl Iterator<Item = Cause> {
        self.ejections.iter().map(move |(worker, (ejection, clients))| {
            let problem = ejected(ejection, &list_names(&Vec::from_iter(clients.iter().cloned())));
            Cause {
                method: name.to_owned(),
                workers: vec![(*worker).to_owned()],
                problem: Problem { severity: Severity::Warning, ..problem },
            }
        })
    }

    fn slowness(&self, name: &str) -> Cause {
        let range = self.calls().quantile_range(0.99);
        let slowest = self.served.iter().filter(|(.., calls)| calls.quantile_range(0.99) == range);
        let workers = slowest.map(|(worker, ..)| (*worker).to_owned()).collect();

        let text =
            format!("takes {} for calls to {name}, so its callers time out", range.unwrap_or_default());
        let fix =
            "find out what its handler waits for, call it less often, or raise the timeout of the first call";
        Cause { method: name.to_owned(), workers, problem: Problem::error("slow_calls", text, fix) }
    }

    fn row(&self, name: &str, depth: usize, state: Option<&MethodState>) -> MethodRow {
        let calls = self.calls();
        let own_state = calls.is_failing().map_or(MethodState::NotMeasured, |_| MethodState::Healthy);

        let mut text = match calls.calls() {
            0 => "no call has ended".to_owned(),
            count => format!("{} of {count} calls failed", calls.faults()),
        };
        text.extend(calls.quantile_range(0.5).map(|median| format!(", median {median}")));
        if calls.is_failing() != Some(false) && calls.is_cut_short() {
            text += " or more, because their clients gave up";
        }
        for (count, label) in [(self.queued as u64, "waiting"), (self.replayed_errors, "replayed errors")] {
            text.extend((count > 0).then(|| format!("; {label}: {count}")));
        }
        if self.served.is_empty() && self.open_requests.is_empty() {
            text += "; no worker reports on it in `rpcnet/status`, so its own calls are unknown";
        }
        MethodRow {
            method: name.to_owned(),
            depth,
            state: *state.unwrap_or(&own_state),
            text,
            has_only_app_errors: self.failure(name).is_some_and(|(_, calls)| calls.has_only_app_errors()),
            has_calls: calls.calls() > 0 || self.queued > 0 || self.replayed_errors > 0,
        }
    }
}

impl CallTree {
    /// Removes the methods without calls, unless they lead to a method that has some.
    pub fn remove_idle_methods(&mut self) {
        let mut next_depth = 0;

        self.methods.reverse();
        self.methods.retain(|row| {
            let is_kept = row.has_calls || row.state != MethodState::NotMeasured || next_depth > row.depth;
            if is_kept {
                next_depth = row.depth;
            }
            is_kept
        });
        self.methods.reverse();
    }

    /// Returns the first cause that the calls have shown. An ejection or the state of a worker can be unrelated to them.
    pub fn first_measured_cause(&self) -> Option<&Cause> {
        let states = ["ejected", "full_limit", "quorum_lost", "surplus_nodes", "tls_files", "typed_errors"];
        self.causes.iter().find(|cause| !states.contains(&cause.problem.kind))
    }
}

impl Cause {
    /// Returns the subject for the text of the problem.
    pub fn subject(&self) -> String {
        match &self.workers[..] {
            [] => "The cluster".to_owned(),
            [worker] => worker.clone(),
            workers => format!("each of {}", list_names(workers)),
        }
    }
}

impl fmt::Display for MethodRow {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (mark, state) = match self.state {
            MethodState::Cause => ('✗', "cause"),
            MethodState::Affected => ('!', "affected"),
            MethodState::Healthy => ('✓', "healthy"),
            MethodState::NotMeasured => ('-', "not measured"),
        };
        let branch = self.depth.checked_sub(1).map(|depth| "   ".repeat(depth) + "└▶ ").unwrap_or_default();
        write!(f, "{mark} {branch}{}  {state}: {}", Printable(&self.method), self.text)
    }
}

impl fmt::Display for CallTree {
    /// The answer of `rpcnet why` for a service.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.methods.iter().try_for_each(|row| writeln!(f, "{row}"))?;

        for cause @ Cause { problem: Problem { severity, text, fix, .. }, .. } in &self.causes {
            let label = if *severity == Severity::Error { "error" } else { "warning" };
            writeln!(f, "\n{label}: {} {}", Printable(cause.subject()), Printable(text))?;
            writeln!(f, "  fix: {}", Printable(fix))?;
        }

        match &self.slowest {
            _ if self.first_measured_cause().is_some() => Ok(()),
            Some(method) => {
                writeln!(f, "\nNo measured method fails. Most time is spent in {}.", Printable(method))
            }
            None if self.is_idle => writeln!(f, "\nNot measured: no call is arriving."),
            None => writeln!(
                f,
                "\nNot measured: too few calls have ended, or the workers do not return `rpcnet/status`."
            ),
        }
    }
}
