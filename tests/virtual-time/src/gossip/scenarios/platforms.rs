//! Random events of container platforms.

use fastrand::Rng;

use super::super::script::{Script, ScriptAction};
use super::{ms, nodes_except, random_nodes, secs, settled_script};

/// Any number of nodes announce their shutdown, and are killed. Before that, a split can separate about the same nodes.
pub(super) fn killed_drains(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let count = rng.usize(1..nodes);
    let leaving = random_nodes(rng, nodes, count);
    let mut script = settled_script(nodes, loss.or(Some(rng.f64() * 0.1)))
        .at_once(ScriptAction::ExcuseAllFaults)
        .at_once(ScriptAction::RejectBlockedPackets(rng.bool()))
        .at_once(ScriptAction::AnnounceShutdown(leaving.clone()));

    if rng.u8(..4) > 0 {
        let exception = rng.u32(..2 * nodes as u32);
        let side =
            Vec::from_iter((1..nodes as u32).filter(|node| leaving.contains(node) != (*node == exception)));
        let split = ScriptAction::Split { sides: vec![nodes_except(nodes, &side), side], bridged: false };

        // The split can also come before the announcement has spread.
        let delay_max = if rng.bool() { 100 } else { 3_000 };
        script =
            script.then(ms(rng.u64(..delay_max)), split).then(secs(rng.u64(..40)), ScriptAction::HealNetwork);
        script = script.at_once(ScriptAction::AwaitConvergence("healed", secs(60)));
        script = script.at_once(ScriptAction::AwaitPartitionHealed(secs(60)));
    }

    // A single survivor takes itself for disconnected until any node responds, so it gets one replacement.
    let replaced = if count == nodes - 1 { vec![leaving[0]] } else { Vec::new() };
    let kill = if rng.bool() { ScriptAction::Crash(leaving) } else { ScriptAction::Exit(leaving) };
    script
        .then(secs(10), kill)
        .at_once(ScriptAction::SetLoss(0.0))
        .then(secs(10), ScriptAction::Start(replaced))
        .then(secs(80), ScriptAction::RequireConvergence)
}

/// Processes of two clusters with the same name end, and restart at each other's addresses. In each cluster, one of three seeds is such
/// an address, as from a DNS cache. It runs at least six nodes.
pub(super) fn reused_addresses(nodes: usize, loss: Option<f64>, rng: &mut Rng) -> Script {
    let nodes = nodes.max(6);
    let mut script = settled_script(nodes, loss).at_once(ScriptAction::ExcuseAllFaults);
    script.two_clusters = true;
    script.seeds = vec![0, 2, 4];
    script.second_seeds = Some(vec![1, 3, 5]);

    for _ in 0..4 {
        let pair = [0, 1].map(|cluster| 2 * rng.u32(2..nodes as u32 / 2) + cluster);

        // The second swap returns the addresses, before the cache would have expired.
        for _ in 0..2 {
            let stop = [ScriptAction::Crash, ScriptAction::Exit, ScriptAction::Leave][rng.usize(..3)];
            let delay_max = if rng.bool() { 1_000 } else { 10_000 };
            script = script.then(ms(rng.u64(1_000..20_000)), stop(pair.into()));
            script = script.then(ms(rng.u64(..delay_max)), ScriptAction::SwapAddresses(pair));
        }
    }
    script.then(secs(60), ScriptAction::RequireConvergence)
}
