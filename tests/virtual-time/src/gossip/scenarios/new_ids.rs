//! Restarts without stable ids. The simulator has one id per node, so each restarted process is a further node.

use fastrand::Rng;

use super::super::script::{Script, ScriptAction, ScriptStep};
use super::chaos::{Splits, chaos};
use super::{all_nodes, ms, random_nodes, secs, settled_script};

/// Kills at least half of the nodes at once. All nodes must hold the quorum 30 s after the last restart.
pub(super) fn replaced(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let count = rng.usize(nodes.div_ceil(2)..nodes);
    let killed = random_nodes(rng, nodes, count);
    let kill = if rng.bool() { ScriptAction::Crash } else { ScriptAction::Exit };
    let downtime_max = if rng.bool() { 3_000 } else { 60_000 };

    let mut script = settled_script(nodes, loss)
        .at_once(ScriptAction::ExcuseAllFaults)
        .at_once(kill(killed.clone()))
        .then(ms(rng.u64(..downtime_max)), ScriptAction::NoAction);
    script.node_count += count;

    for (node, predecessor) in (nodes as u32..).zip(killed) {
        script = script.then(ms(rng.u64(..1_000)), ScriptAction::StartAtAddressOf { node, predecessor });
    }
    script.then(secs(30), ScriptAction::RequireConvergence)
}

/// The majority of a split shrinks slowly to one node, which may be draining. The minority gets a successor of each killed node. With a
/// fixed size, the quorum moves to that side.
pub(super) fn replaced_in_split(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let count = rng.usize((nodes / 2 + 1).min(nodes - 1)..nodes);
    let mut majority = random_nodes(rng, nodes, count);
    majority.sort_unstable();

    let mut script = settled_script(nodes, loss.or(Some(rng.f64() * 0.1)))
        .at_once(ScriptAction::ExcuseAllFaults)
        .at_once(ScriptAction::RejectBlockedPackets(rng.bool()))
        .at_once(ScriptAction::AnnounceShutdown(if rng.bool() { vec![majority[0]] } else { Vec::new() }))
        .then(secs(3), ScriptAction::Split { sides: vec![Vec::new(), majority.clone()], bridged: false });
    script.node_count += count;

    // The node with the lowest id stays, because it wins the last tie.
    for (node, &predecessor) in (nodes as u32..).zip(&majority[1..]) {
        let stop = [ScriptAction::Crash, ScriptAction::Exit, ScriptAction::Leave][rng.usize(..3)];
        script = script
            .then(secs(rng.u64(15..30)), stop(vec![predecessor]))
            .then(ms(rng.u64(..3_000)), ScriptAction::Exit(vec![predecessor]))
            .at_once(ScriptAction::StartAtAddressOf { node, predecessor });
    }
    script.then(secs(40), ScriptAction::HealNetwork).then(secs(80), ScriptAction::RequireConvergence)
}

/// The faults of `chaos`. A restarted process gets an unused address, or any address whose process has ended.
///
/// The quorum must return only with a fixed size. Otherwise a lost majority that restarts at new addresses looks like the other side of a
/// partition.
pub(super) fn chaos_with_new_ids(
    nodes: usize,
    loss: Option<f64>,
    rng: &mut Rng,
    has_fixed_size: bool,
) -> Script {
    let mut script = chaos(nodes, loss, rng, Splits::OfOneNode);
    let faults = script.steps.split_off(settled_script(nodes, loss).steps.len());

    let mut hosts = Hosts::new(nodes, &faults);
    script.node_count = hosts.nodes.iter().map(Vec::len).sum();
    let mut ended = Vec::new();

    for ScriptStep { delay, action } in faults {
        script = script.then(delay, ScriptAction::NoAction);
        if matches!(action, ScriptAction::RequireConvergence) && !has_fixed_size {
            continue;
        }
        let (ScriptAction::Start(restarted) | ScriptAction::RestartAtNewAddress(restarted)) = &action else {
            script = script.at_once(hosts.translate(action));
            continue;
        };

        for &host in restarted {
            let (previous, node) = hosts.restart(host);
            ended.push(previous);

            let start = if matches!(action, ScriptAction::Start(_)) {
                ScriptAction::StartAtAddressOf {
                    node,
                    predecessor: ended.swap_remove(rng.usize(..ended.len())),
                }
            } else {
                ScriptAction::Start(vec![node])
            };
            script = script.at_once(ScriptAction::Exit(vec![previous])).at_once(start);
        }
    }
    script
}

/// Treats each node of a script as a host, on which several nodes run one after the other.
struct Hosts {
    /// The current and the future nodes of each host.
    nodes: Vec<Vec<u32>>,
}

impl Hosts {
    fn new(count: usize, faults: &[ScriptStep]) -> Self {
        let restarts = faults.iter().flat_map(|step| match &step.action {
            ScriptAction::Start(hosts) | ScriptAction::RestartAtNewAddress(hosts) => &hosts[..],
            _ => &[],
        });

        let mut nodes = Vec::from_iter(all_nodes(count).into_iter().map(|host| vec![host]));
        for (node, &host) in (count as u32..).zip(restarts) {
            nodes[host as usize].push(node);
        }
        Self { nodes }
    }

    /// Returns the previous and the next node of a host.
    fn restart(&mut self, host: u32) -> (u32, u32) {
        let nodes = &mut self.nodes[host as usize];
        (nodes.remove(0), nodes[0])
    }

    /// Applies an action to all nodes of its hosts, so that a fault of the network outlasts a restart.
    fn translate(&self, mut action: ScriptAction) -> ScriptAction {
        let nodes_of = |host: u32| self.nodes[host as usize].iter().copied();
        let expand = |hosts: &mut Vec<u32>| *hosts = hosts.iter().copied().flat_map(nodes_of).collect();

        match &mut action {
            ScriptAction::Crash(hosts)
            | ScriptAction::Exit(hosts)
            | ScriptAction::Leave(hosts)
            | ScriptAction::AnnounceShutdown(hosts)
            | ScriptAction::Stall(hosts)
            | ScriptAction::Suspend(hosts)
            | ScriptAction::Resume(hosts)
            | ScriptAction::SetNodeLoss { nodes: hosts, .. } => expand(hosts),
            ScriptAction::Split { sides, .. } => sides.iter_mut().for_each(expand),
            ScriptAction::BlockLinks(links) => {
                let pairs =
                    |&(from, to)| nodes_of(from).flat_map(move |from| nodes_of(to).map(move |to| (from, to)));
                *links = links.iter().flat_map(pairs).collect();
            }
            _ => {}
        }
        action
    }
}
