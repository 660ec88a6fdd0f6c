//! Scenarios with nodes that run but pause or lose packets.

use std::time::Duration;

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{all_nodes, ms, nodes_except, random_nodes, secs, settled_script};

/// The ranges of the running and pause times of a process, in milliseconds.
#[derive(Clone, Copy)]
pub(super) struct PausePattern {
    run_millis: (u64, u64),
    pause_millis: (u64, u64),
}

/// Pauses of 1 to 30 s with time to recover between them, as in the evaluation of Lifeguard.
pub(super) const LONG_PAUSES: PausePattern =
    PausePattern { run_millis: (1_000, 30_000), pause_millis: (1_000, 30_000) };
/// A process that gets too little CPU time and runs only in short slices.
pub(super) const CPU_STARVED: PausePattern =
    PausePattern { run_millis: (1, 200), pause_millis: (200, 5_000) };

/// Pauses a quarter of the nodes, but at most 32, again and again for five minutes.
pub(super) fn random_pauses(nodes: usize, loss: Option<f64>, rng: &mut Rng, pattern: PausePattern) -> Script {
    let victims = random_nodes(rng, nodes, (nodes / 4).clamp(1, 32));
    let mut actions: Vec<(Duration, ScriptAction)> = Vec::new();
    for &victim in &victims {
        let mut at = ms(rng.u64(pattern.run_millis.0..pattern.run_millis.1));
        while at < secs(300) {
            actions.push((at, ScriptAction::Stall(vec![victim])));
            at += ms(rng.u64(pattern.pause_millis.0..pattern.pause_millis.1));
            actions.push((at, ScriptAction::Resume(vec![victim])));
            at += ms(rng.u64(pattern.run_millis.0..pattern.run_millis.1));
        }
    }
    actions.sort_by_key(|(at, _)| *at);
    let (mut script, mut previous) =
        (settled_script(nodes, loss).at_once(ScriptAction::StartMeasuring), Duration::ZERO);
    for (at, action) in actions {
        script = script.then(at - previous, action);
        previous = at;
    }
    script
        .at_once(ScriptAction::StopMeasuring)
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        .then(secs(10), ScriptAction::RequireConvergence)
}

/// Pauses the last node 13 times, each time long enough to be suspected but too short to be reported as failed.
pub(super) fn repeated_pauses(nodes: usize, loss: Option<f64>) -> Script {
    let victim = || vec![nodes as u32 - 1];
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::StartMeasuring);
    for _ in 0..13 {
        script = script
            .then(secs(10), ScriptAction::Stall(victim()))
            .then(secs(4), ScriptAction::Resume(victim()));
    }
    script
        .at_once(ScriptAction::StopMeasuring)
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        .then(secs(10), ScriptAction::RequireConvergence)
}

/// The last node receives nothing, but can still send.
pub(super) fn blocked_ingress(nodes: usize, loss: Option<f64>) -> Script {
    let victims = vec![nodes as u32 - 1];
    let observers = nodes_except(nodes, &victims);
    settled_script(nodes, loss)
        .at_once(ScriptAction::SetNodeLoss { nodes: victims.clone(), ingress_loss: 1.0, egress_loss: 0.0 })
        .at_once(ScriptAction::ExpectDetection { observers, subjects: victims })
        .at_once(ScriptAction::AwaitDetection(secs(60)))
        .then(secs(5), ScriptAction::HealNetwork)
        .at_once(ScriptAction::EndFaultExcuse(secs(60)))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(60)))
        // A node regains its quorum after five seconds.
        .then(secs(10), ScriptAction::RequireConvergence)
}

fn last_percent_of_nodes(nodes: usize) -> Vec<u32> {
    let count = (nodes / 100).max(1);
    all_nodes(nodes).split_off(nodes - count)
}

/// For ten minutes, 1 % of the nodes lose these shares of their incoming and outgoing packets.
pub(super) fn lossy(nodes: usize, loss: Option<f64>, (ingress, egress): (f64, f64)) -> Script {
    settled_script(nodes, loss)
        .at_once(ScriptAction::StartMeasuring)
        .at_once(ScriptAction::SetNodeLoss {
            nodes: last_percent_of_nodes(nodes),
            ingress_loss: ingress,
            egress_loss: egress,
        })
        .then(secs(600), ScriptAction::StopMeasuring)
        .at_once(ScriptAction::HealNetwork)
        .at_once(ScriptAction::EndFaultExcuse(secs(60)))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(120)))
        // A node regains its quorum after five seconds.
        .then(secs(10), ScriptAction::RequireConvergence)
}

/// For ten minutes, 1 % of the nodes receive nothing in every second period of 20 s, as in the evaluation of Rapid.
pub(super) fn flip_flop(nodes: usize, loss: Option<f64>) -> Script {
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::StartMeasuring);
    for _ in 0..15 {
        script = script
            .at_once(ScriptAction::SetNodeLoss {
                nodes: last_percent_of_nodes(nodes),
                ingress_loss: 1.0,
                egress_loss: 0.0,
            })
            .then(
                secs(20),
                ScriptAction::SetNodeLoss {
                    nodes: last_percent_of_nodes(nodes),
                    ingress_loss: 0.0,
                    egress_loss: 0.0,
                },
            )
            .then(secs(20), ScriptAction::NoAction);
    }
    script
        .at_once(ScriptAction::StopMeasuring)
        .at_once(ScriptAction::HealNetwork)
        .at_once(ScriptAction::EndFaultExcuse(secs(60)))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(120)))
        // A node regains its quorum after five seconds.
        .then(secs(10), ScriptAction::RequireConvergence)
}
