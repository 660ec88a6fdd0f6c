//! Scenarios with network splits.

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{all_nodes, secs, settled_script};

/// Separates the first `count` nodes from the others for one minute.
pub(super) fn two_sides(nodes: usize, loss: Option<f64>, count: usize) -> Script {
    let mut side = all_nodes(nodes);
    let other = side.split_off(count);
    split_for_one_minute(nodes, loss, vec![side, other])
}

pub(super) fn three_sides(nodes: usize, loss: Option<f64>) -> Script {
    let third = nodes.div_ceil(3);
    let sides = all_nodes(nodes).chunks(third).map(<[u32]>::to_vec).collect();
    split_for_one_minute(nodes, loss, sides)
}

/// Splits the network for one minute. Each side must report the nodes of the other sides as failed.
///
/// A single node on its side detects that it is isolated and reports no failures, except in a cluster of two.
fn split_for_one_minute(nodes: usize, loss: Option<f64>, sides: Vec<Vec<u32>>) -> Script {
    let mut script =
        settled_script(nodes, loss).at_once(ScriptAction::Split { sides: sides.clone(), bridged: false });
    let detects_failures = |side: &Vec<u32>| side.len() > 1 || nodes == 2;
    for (own, observers) in sides.iter().enumerate().filter(|(_, side)| detects_failures(side)) {
        for (_, subjects) in sides.iter().enumerate().filter(|&(other, _)| other != own) {
            let (observers, subjects) = (observers.clone(), subjects.clone());
            script = script.at_once(ScriptAction::ExpectDetection { observers, subjects });
        }
    }
    let reporters =
        sides.iter().filter(|side| must_report_split(side.len(), nodes)).flatten().copied().collect();
    heal_and_converge(
        script
            .at_once(ScriptAction::ExpectPartitionReports(reporters))
            .then(secs(60), ScriptAction::NoAction),
    )
}

/// Returns whether a side of this size must report the split: it lost at least two nodes and a tenth of all, or it has no
/// majority.
fn must_report_split(side: usize, nodes: usize) -> bool {
    let lost = nodes - side;
    lost >= nodes.div_ceil(10).max(2) || side * 2 <= nodes
}

fn heal_and_converge(script: Script) -> Script {
    script
        .at_once(ScriptAction::HealNetwork)
        .at_once(ScriptAction::EndFaultExcuse(secs(60)))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(120)))
        .at_once(ScriptAction::AwaitPartitionHealed(secs(60)))
        .then(secs(30), ScriptAction::RequireConvergence)
}

/// Splits the network into two sides that only reach each other through a third one, a tenth of the nodes. All nodes must stay
/// visible.
pub(super) fn bridge(nodes: usize, loss: Option<f64>) -> Script {
    let mut middle = all_nodes(nodes);
    let mut left = middle.split_off((nodes / 10).max(1));
    let right = left.split_off(left.len() / 2);
    let split = ScriptAction::Split { sides: vec![middle, left, right], bridged: true };
    heal_and_converge(settled_script(nodes, loss).at_once(split).then(secs(60), ScriptAction::NoAction))
}

pub(super) fn repeated_split(nodes: usize, loss: Option<f64>) -> Script {
    let mut side = all_nodes(nodes);
    let other = side.split_off(nodes / 2);
    let mut script = settled_script(nodes, loss);
    for _ in 0..6 {
        let sides = vec![side.clone(), other.clone()];
        script = script
            .at_once(ScriptAction::Split { sides, bridged: false })
            .then(secs(20), ScriptAction::HealNetwork);
        script = script.then(secs(20), ScriptAction::NoAction);
    }
    heal_and_converge(script)
}

/// Blocks one direction of some links for five minutes. No node may be reported as failed, because there are other paths.
pub(super) fn one_way_links(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let links = (nodes / 10).max(1);
    let blocked = (0..links).map(|_| {
        let from = rng.u32(..nodes as u32);
        (from, (from + rng.u32(1..nodes as u32)) % nodes as u32)
    });
    let blocked = blocked.collect();
    heal_and_converge(
        settled_script(nodes, loss)
            .at_once(ScriptAction::BlockLinks(blocked))
            .then(secs(300), ScriptAction::NoAction),
    )
}
