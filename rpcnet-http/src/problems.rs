//! The problems that the live page shows. The diagnosis is that of `rpcnet why`, with the evidence that this process has.

use std::collections::{BTreeMap, VecDeque};

use rpcnet::metrics::{OTHER_METHOD, Side};
use rpcnet_cluster::{
    Health, NodeId, WorkerHealth,
    status::{
        CallCounts, CallSummary, Evidence, Member, MemberState, Problem, ServerStatus, Severity, diagnose,
    },
};
use serde_json::{Value, json};

use crate::{access::Insight, event_log::display_name, process::Process};

/// The number of updates over which the share of failed calls is computed: about five seconds.
const WINDOW_UPDATES: usize = 5;

/// The maximum number of workers that a problem names.
const NAMES_MAX: usize = 5;

/// Finds the problems for one open page.
#[derive(Debug, Default)]
pub(crate) struct ProblemFinder {
    served: RecentCalls,
    sent: RecentCalls,
}

impl ProblemFinder {
    /// Returns the problems of this process, of its calls, and of these members and workers. Errors come first.
    pub(crate) fn find(
        &mut self,
        process: &Process,
        members: &[Member],
        workers: &[WorkerHealth],
        insight: Insight,
    ) -> Vec<Value> {
        let mut subjects = BTreeMap::new();
        for member in members.iter().filter(|member| member.state != MemberState::Left) {
            let evidence = Evidence { member: Some(member.clone()), ..Evidence::default() };
            subjects.insert(Some(NodeId::new(member.id)), (member.name(), evidence));
        }
        add_client_views(process, workers, insight, &mut subjects);

        let own_id = process.node.get().map(|node| node.local_node_id());
        let (_, own) =
            subjects.entry(own_id).or_insert_with(|| ("This process".to_owned(), Evidence::default()));
        own.server = Some(process.server.get().map_or_else(ServerStatus::without_server, ServerStatus::of));
        own.should_serve = process.server.get().is_some_and(|server| server.is_serving());
        own.recent_calls = self.served.update(Side::Server);

        // If all workers fail alike, none is ejected, and only the calls of this process show it.
        let mut recent_calls = self.sent.update(Side::Client);
        if let Some(calls) = recent_calls.remove(OTHER_METHOD) {
            recent_calls.insert("other methods".to_owned(), calls);
        }
        let cluster = ("The cluster".to_owned(), Evidence { recent_calls, ..Evidence::default() });

        let found = subjects.into_values().chain([cluster]);
        group(found.flat_map(|(name, evidence)| {
            diagnose(&evidence).into_iter().map(move |problem| (name.clone(), problem))
        }))
    }
}

fn add_client_views(
    process: &Process,
    workers: &[WorkerHealth],
    insight: Insight,
    subjects: &mut BTreeMap<Option<NodeId>, (String, Evidence)>,
) {
    let Some(client) = process.client.lock().clone() else { return };

    for worker in workers {
        let name = || {
            if worker.label.is_empty() {
                worker.addr.to_string()
            } else {
                display_name(&worker.label, worker.id)
            }
        };
        let (_, evidence) = subjects.entry(Some(worker.id)).or_insert_with(|| (name(), Evidence::default()));

        let mut view = client.registry().client_view(worker.id);
        if insight != Insight::Full {
            view.ejections.iter_mut().for_each(|ejection| ejection.error = None);
        }
        evidence.clients.push(("this process".to_owned(), view));
        evidence.has_failed = worker.health == Health::Failed;
    }
}

/// Lists a problem that several workers have only once.
fn group(problems: impl Iterator<Item = (String, Problem)>) -> Vec<Value> {
    let mut groups = BTreeMap::new();
    for (name, Problem { severity, text, fix, .. }) in problems {
        groups.entry((severity, text)).or_insert((Vec::new(), fix)).0.push(name);
    }

    let row = |((severity, text), (mut names, fix)): ((Severity, String), (Vec<String>, String))| {
        names.sort();
        let more = names.len().saturating_sub(NAMES_MAX);
        names.truncate(NAMES_MAX);
        json!({ "isError": severity == Severity::Error, "names": names, "more": more, "text": text, "fix": fix })
    };
    groups.into_iter().map(row).collect()
}

/// The last readings of the calls of this process.
#[derive(Debug, Default)]
struct RecentCalls(VecDeque<CallCounts>);

impl RecentCalls {
    /// Adds a reading, and returns the calls since the oldest one.
    fn update(&mut self, side: Side) -> BTreeMap<String, CallSummary> {
        let now = CallCounts::of_this_process(side);
        let recent = self.0.back().map(|oldest| now.since(oldest)).unwrap_or_default();

        self.0.truncate(WINDOW_UPDATES - 1);
        self.0.push_front(now);
        recent
    }
}
