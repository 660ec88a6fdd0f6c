//! Random faults of all kinds, and a recovery at the end.

use std::time::Duration;

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{all_nodes, ms, secs, settled_script};

/// The time in which all views must be complete after the last fault.
const CONVERGENCE_SECS_MAX: u64 = 60;
/// The time after the last fault in which old suspicions may still lead to a failure. With a single observer this takes 18 s.
const LATE_FAILURE_GRACE: Duration = secs(25);

/// The maximum difference between two wall clocks: three years.
const CLOCK_OFFSET_MILLIS_MAX: u64 = 3 * 365 * 24 * 3_600 * 1_000;

/// The part of the cluster that a split separates from the rest.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Splits {
    OfOneNode,
    /// About half of the nodes.
    OfGroups,
}

/// Injects 40 random faults.
///
/// Node 0 is the seed of all nodes: it may be paused, but is never stopped. Any fault can hit the other nodes. While random
/// links are blocked, a small cluster has too few paths to avoid false positives, so they are ignored until the faults end.
pub(super) fn chaos(nodes: usize, loss: Option<f64>, rng: &mut Rng, splits: Splits) -> Script {
    let mut script =
        settled_script(nodes, loss.or(Some(rng.f64() * 0.25))).at_once(ScriptAction::ExcuseAllFaults);
    script.clock_offsets = (0..nodes).map(|_| rng.u64(..CLOCK_OFFSET_MILLIS_MAX)).collect();
    script = script.at_once(ScriptAction::SetDuplicationAndDelay {
        duplicate_ratio: rng.f64() * 0.1,
        delay_ratio: rng.f64() * 0.2,
    });
    let mut absent: Vec<u32> = Vec::new();
    let mut stalled: Vec<u32> = Vec::new();
    for _ in 0..40 {
        let victim = rng.u32(1..nodes as u32);
        let fault = random_fault(rng, nodes, victim, &mut stalled, splits);
        if matches!(fault, ScriptAction::Crash(_) | ScriptAction::Exit(_) | ScriptAction::Leave(_))
            && !absent.contains(&victim)
        {
            absent.push(victim);
            // Every second node first announces its end, as in a drain.
            if victim.is_multiple_of(2) {
                script = script.at_once(ScriptAction::AnnounceShutdown(vec![victim]));
            }
        }
        script = script.then(ms(rng.u64(100..3_000)), fault);
        if !absent.is_empty() && rng.u8(..3) > 0 {
            let returning = vec![absent.swap_remove(rng.usize(..absent.len()))];
            let restart = if rng.bool() {
                ScriptAction::Start(returning)
            } else {
                ScriptAction::RestartAtNewAddress(returning)
            };
            script = script.then(ms(rng.u64(..4_000)), restart);
        }
        if !stalled.is_empty() && rng.bool() {
            let resumed = stalled.swap_remove(rng.usize(..stalled.len()));
            script = script.then(ms(rng.u64(..8_000)), ScriptAction::Resume(vec![resumed]));
        }
    }
    script
        .at_once(ScriptAction::HealNetwork)
        .at_once(ScriptAction::EndFaultExcuse(LATE_FAILURE_GRACE))
        .at_once(ScriptAction::SetLoss(0.0))
        .at_once(ScriptAction::SetDuplicationAndDelay { duplicate_ratio: 0.0, delay_ratio: 0.0 })
        .at_once(ScriptAction::Resume(all_nodes(nodes)))
        .then(secs(4), ScriptAction::Start(absent))
        .at_once(ScriptAction::AwaitConvergence("whole", secs(CONVERGENCE_SECS_MAX)))
        // Ten seconds longer than false reports are excused, so that the recovered cluster must stay stable.
        .then(LATE_FAILURE_GRACE + secs(10), ScriptAction::RequireConvergence)
}

fn random_fault(
    rng: &mut Rng,
    nodes: usize,
    victim: u32,
    stalled: &mut Vec<u32>,
    splits: Splits,
) -> ScriptAction {
    let others: Vec<u32> =
        all_nodes(nodes).into_iter().filter(|&node| node != victim && rng.bool()).collect();
    match rng.u8(..11) {
        0 => ScriptAction::Crash(vec![victim]),
        1 => ScriptAction::Exit(vec![victim]),
        2 => ScriptAction::Leave(vec![victim]),
        3 => ScriptAction::BlockLinks(others.into_iter().map(|other| (other, victim)).collect()),
        4 => ScriptAction::BlockLinks(others.into_iter().map(|other| (victim, other)).collect()),
        5 if splits == Splits::OfGroups => {
            ScriptAction::Split { sides: vec![vec![victim], others], bridged: false }
        }
        5 => ScriptAction::Split { sides: vec![others, vec![victim]], bridged: false },
        6 => {
            let node = rng.u32(..nodes as u32);
            stalled.push(node);
            ScriptAction::Stall(vec![node])
        }
        7 => {
            ScriptAction::SetNodeLoss { nodes: vec![victim], ingress_loss: rng.f64(), egress_loss: rng.f64() }
        }
        8 => {
            let node = rng.u32(..nodes as u32);
            stalled.push(node);
            ScriptAction::Suspend(vec![node])
        }
        9 => ScriptAction::RejectBlockedPackets(rng.bool()),
        _ => ScriptAction::HealNetwork,
    }
}
