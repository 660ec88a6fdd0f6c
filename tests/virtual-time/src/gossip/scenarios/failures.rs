//! Scenarios with crashed hosts and ended processes.

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{ms, nodes_except, random_nodes, secs, settled_script};

/// The time in which all nodes must detect a failure. In a cluster of two, where no second observer can confirm it, this
/// takes 18 s.
const DETECTION_SECS_MAX: u64 = 120;

pub(super) fn crash(nodes: usize, loss: Option<f64>, rng: &mut Rng, count: usize) -> Script {
    let victims = random_nodes(rng, nodes, count);
    await_detection(
        settled_script(nodes, loss).then(ms(rng.u64(..1_000)), ScriptAction::Crash(victims.clone())),
        nodes,
        victims,
    )
}

pub(super) fn exit(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let victims = random_nodes(rng, nodes, 1);
    await_detection(
        settled_script(nodes, loss).then(ms(rng.u64(..1_000)), ScriptAction::Exit(victims.clone())),
        nodes,
        victims,
    )
}

pub(super) fn rolling_crash(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let victims = random_nodes(rng, nodes, (nodes / 2).min(10));
    let mut script = settled_script(nodes, loss);
    for &victim in &victims {
        let observers = nodes_except(nodes, &victims);
        script = script
            .then(secs(2), ScriptAction::Crash(vec![victim]))
            .at_once(ScriptAction::ExpectDetection { observers, subjects: vec![victim] });
    }
    script
        .at_once(ScriptAction::AwaitDetection(secs(DETECTION_SECS_MAX)))
        .then(secs(2), ScriptAction::RequireConvergence)
}

fn await_detection(script: Script, nodes: usize, victims: Vec<u32>) -> Script {
    let observers = nodes_except(nodes, &victims);
    script
        .at_once(ScriptAction::ExpectDetection { observers, subjects: victims })
        .at_once(ScriptAction::AwaitDetection(secs(DETECTION_SECS_MAX)))
        .then(secs(2), ScriptAction::RequireConvergence)
}
