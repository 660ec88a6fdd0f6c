//! The problems that the live page shows. The diagnosis is that of `rpcnet why`, with the evidence that this process has.

use std::{collections::BTreeMap, sync::Arc};

use parking_lot::Mutex;
use rpcnet::workspace::task;
use rpcnet_cluster::{
    Health, NodeId, WorkerHealth,
    status::{CallTree, Evidence, Member, MemberState, Problem, ServerStatus, Severity, Survey, diagnose},
};
use serde_json::{Value, json};

use crate::process::Process;

/// The maximum number of workers that a problem names.
const NAMES_MAX: usize = 5;

/// Finds the problems for one open page.
#[derive(Debug, Default)]
pub(crate) struct ProblemFinder {
    survey: Arc<Mutex<Survey>>,
}

impl ProblemFinder {
    /// Returns the problems of this process, of these members and workers, and of the calls between methods, which it also returns.
    pub(crate) fn find(
        &mut self,
        process: &Process,
        members: &[Member],
        workers: &[WorkerHealth],
    ) -> (Vec<Value>, CallTree) {
        let mut subjects = BTreeMap::new();
        for member in members.iter().filter(|member| member.state != MemberState::Left) {
            let evidence = Evidence { member: Some(member.clone()), ..Evidence::default() };
            subjects.insert(Some(NodeId::new(member.id)), (member.name(), evidence));
        }
        add_client_views(process, workers, &mut subjects);

        let own_id = process.node.get().map(|node| node.local_node_id());
        let (own_name, own) =
            subjects.entry(own_id).or_insert_with(|| ("This process".to_owned(), Evidence::default()));
        let status = process.server.get().map(|server| ServerStatus::for_reader(server, true));
        let status = own.server.insert(status.unwrap_or_else(ServerStatus::without_server));
        if let Some(node) = process.node.get() {
            node.report_quorum(status);
        }
        own.should_serve = process.server.get().is_some_and(|server| server.is_serving());

        // The reports are read with the permissions of this node.
        self.share_survey(process, own_id);
        let mut survey = self.survey.lock();
        survey.record(own.server.clone().map(|status| (Default::default(), own_name.clone(), status)));
        let mut tree = survey.tree(None);
        tree.remove_idle_methods();
        tree.causes.extend(
            survey.full_limits(|_| true).into_iter().filter(|cause| cause.workers != [own_name.clone()]),
        );

        let causes = tree.causes.iter().map(|cause| (cause.subject(), cause.problem.clone()));
        let mut rows = Vec::from_iter(causes.flat_map(|cause| group([cause].into_iter())));
        rows.extend(group(subjects.into_values().flat_map(|(name, evidence)| {
            diagnose(&evidence).into_iter().map(move |problem| (name.clone(), problem))
        })));
        rows.sort_by_key(|row| row["isError"] == false);
        (rows, tree)
    }

    /// One task reads the other workers while any page is open. A silent worker so delays no update.
    fn share_survey(&mut self, process: &Process, own_id: Option<NodeId>) {
        let Some(client) = process.client.lock().clone() else { return };
        let mut shared = process.survey.lock();
        if let Some(survey) = shared.upgrade() {
            self.survey = survey;
            return;
        }

        *shared = Arc::downgrade(&self.survey);
        let (reader, survey) = (client.status_reader(), shared.clone());
        task::spawn(async move {
            while let Some(survey) = survey.upgrade() {
                let readings = reader.read().await.into_iter();
                survey.lock().record(readings.filter(|(id, ..)| Some(NodeId::new(*id)) != own_id));
                drop(survey);
                tokio::time::sleep(Survey::INTERVAL).await;
            }
        });
    }
}

fn add_client_views(
    process: &Process,
    workers: &[WorkerHealth],
    subjects: &mut BTreeMap<Option<NodeId>, (String, Evidence)>,
) {
    let Some(client) = process.client.lock().clone() else { return };

    for worker in workers {
        let name =
            || if worker.label.is_empty() { worker.addr.to_string() } else { worker.label.to_string() };
        let (_, evidence) = subjects.entry(Some(worker.id)).or_insert_with(|| (name(), Evidence::default()));

        let view = client.registry().client_view(worker.id).for_reader(true);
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
