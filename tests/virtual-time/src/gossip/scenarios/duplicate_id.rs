//! Two processes with the same node id, as with copies of one state file.

use std::time::Duration;

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{nodes_except, secs};

/// The time in which the cluster must have chosen one of the two processes.
const RESOLUTION_TIME_MAX: Duration = secs(40);

/// The last two nodes have the same id. Their processes start one after the other, then at the same time, and then on the two
/// sides of a split.
pub(super) fn duplicate_id(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let (original, copy) = (nodes as u32 - 2, nodes as u32 - 1);
    // With two seeds, each of them can accept another one of the two processes.
    let mut script = Script {
        node_count: nodes,
        seeds: vec![0, 1],
        nodes_with_same_id: Some([original, copy]),
        ..Script::default()
    };
    // Either process can have the higher generation, or both have the same.
    script.clock_offsets = (0..nodes).map(|_| rng.u64(..3) * 3_600_000).collect();
    let script = script
        .at_once(ScriptAction::SetLoss(loss.unwrap_or(0.0)))
        .at_once(ScriptAction::Start(nodes_except(nodes, &[copy])))
        .at_once(ScriptAction::AwaitConvergence("all_see_all", secs(180)))
        .then(secs(10), ScriptAction::Start(vec![copy]));

    let script =
        resolve_and_stop(script, [original, copy]).then(secs(10), ScriptAction::Start(vec![original, copy]));

    let separated: Vec<_> = (rng.u32(1..=original)..=original).collect();
    let sides = vec![nodes_except(nodes, &separated), separated];
    let script = resolve_and_stop(script, [original, copy])
        .at_once(ScriptAction::Start(vec![original]))
        .then(secs(20), ScriptAction::Split { sides, bridged: false })
        .then(secs(30), ScriptAction::Start(vec![copy]))
        .then(secs(20), ScriptAction::HealNetwork);

    resolve_and_stop(script, [original, copy])
        .at_once(ScriptAction::Start(vec![original]))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        .then(secs(30), ScriptAction::RequireConvergence)
}

/// Requires that one of the two processes remains, and that no running process is reported as failed in the next 20 s. Then ends
/// both.
fn resolve_and_stop(script: Script, nodes: [u32; 2]) -> Script {
    script
        .at_once(ScriptAction::EndFaultExcuse(RESOLUTION_TIME_MAX))
        .then(RESOLUTION_TIME_MAX, ScriptAction::RequireOneProcessPerId)
        .then(secs(20), ScriptAction::RequireOneProcessPerId)
        .at_once(ScriptAction::ExcuseAllFaults)
        .at_once(ScriptAction::Exit(nodes.to_vec()))
}
