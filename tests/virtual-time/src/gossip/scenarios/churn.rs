//! Scenarios in which nodes leave, restart and move.

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{all_nodes, ms, secs, settled_script};

/// Two clusters whose nodes all have the same two seeds, one of each cluster.
pub(super) fn two_clusters(nodes: usize, loss: Option<f64>) -> Script {
    let mut script = settled_script(nodes, loss);
    script.two_clusters = true;
    script.seeds = vec![0, 1];
    script
        .at_once(ScriptAction::StartMeasuring)
        .then(secs(60), ScriptAction::StopMeasuring)
        .at_once(ScriptAction::RequireConvergence)
}

/// For one minute, one process ends or leaves every second. It restarts a few seconds later, at its old address or a new one.
pub(super) fn churn(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::StartMeasuring);
    let mut absent: Vec<u32> = Vec::new();
    for _ in 0..60 {
        let node = rng.u32(1..nodes as u32);
        let stop = if rng.bool() { ScriptAction::Exit(vec![node]) } else { ScriptAction::Leave(vec![node]) };
        if absent.len() >= 3 || absent.contains(&node) {
            let returning = vec![absent.remove(0)];
            let restart = if rng.bool() {
                ScriptAction::Start(returning)
            } else {
                ScriptAction::RestartAtNewAddress(returning)
            };
            script = script.at_once(restart);
        }
        if !absent.contains(&node) {
            absent.push(node);
            script = script.at_once(stop);
        }
        script = script.then(secs(1), ScriptAction::NoAction);
    }
    script
        .then(secs(4), ScriptAction::Start(absent))
        .at_once(ScriptAction::StopMeasuring)
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        .then(secs(10), ScriptAction::RequireConvergence)
}

/// One process after the other leaves and restarts after four seconds, up to 50 of them.
pub(super) fn rolling_restart(nodes: usize, loss: Option<f64>) -> Script {
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::StartMeasuring);
    for node in all_nodes(nodes).into_iter().rev().take(50) {
        script =
            script.at_once(ScriptAction::Leave(vec![node])).then(secs(4), ScriptAction::Start(vec![node]));
    }
    script
        .at_once(ScriptAction::StopMeasuring)
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        .then(secs(10), ScriptAction::RequireConvergence)
}

/// All processes end at once, including the seed, and restart within five seconds.
pub(super) fn mass_restart(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::Exit(all_nodes(nodes)));
    let mut order = all_nodes(nodes);
    rng.shuffle(&mut order);
    let interval = ms(5_000 / nodes as u64);
    for node in order {
        script = script.then(interval, ScriptAction::Start(vec![node]));
    }
    script
        .at_once(ScriptAction::AwaitConvergence("whole", secs(120)))
        .then(secs(10), ScriptAction::RequireConvergence)
}
