//! The scenarios. Each is a script that is built from a name, a number of nodes and a seed.

mod baseline;
mod chaos;
mod churn;
mod duplicate_id;
mod failures;
mod new_ids;
mod platforms;
mod splits;
mod unhealthy_nodes;

use std::num::NonZeroUsize;
use std::time::Duration;

use super::script::{Script, ScriptAction};

/// The parameters of a run.
#[derive(Clone, Debug, Default)]
pub struct SimulationConfig {
    /// The name of the scenario, one of [`SCENARIOS`].
    pub scenario: String,
    /// The number of nodes. Required, except for the kinds of `chaos`, `killed-drains` and those that start with `replaced`. They
    /// derive 3 to 15 nodes from the seed.
    pub node_count: Option<usize>,
    /// The seed for all random choices.
    pub seed: u64,
    /// The share of datagrams that is lost during the whole run. Default: that of the scenario.
    pub loss: Option<f64>,
    /// Whether to record [`SimulationResult::event_log`](super::SimulationResult::event_log).
    pub records_events: bool,
    /// Whether the number of nodes is the fixed size of the quorum. Otherwise the nodes use the default rule.
    pub has_fixed_size: bool,
}

/// The names and descriptions of all scenarios.
pub const SCENARIOS: [(&str, &str); 37] = [
    ("steady", "no faults for a minute"),
    ("quiet", "no faults for an hour"),
    ("bootstrap", "all nodes start at once with one seed node"),
    ("crash", "one host crashes"),
    ("crash10", "a tenth of the hosts crash at once"),
    ("process-exit", "one process ends, and its host refuses connections"),
    ("rolling-crash", "ten hosts crash, one every two seconds"),
    ("loss5-24h", "24 hours at 5 % loss"),
    ("loss10", "an hour at 10 % loss"),
    ("loss25", "an hour at 25 % loss"),
    ("slow-members", "a quarter of the nodes pause for 1 to 30 s, again and again"),
    ("starved-members", "a quarter of the nodes run for up to 0.2 s between pauses of up to 5 s"),
    ("slow-by-turns", "one node alternately runs for 10 s and pauses for 4 s, for three minutes"),
    ("deaf", "one node receives nothing"),
    ("half-deaf", "1 % of the nodes lose half of the incoming packets"),
    ("flip-flop", "1 % of the nodes receive nothing in every second period of 20 s"),
    ("loss80", "1 % of the nodes lose 80 % of the packets in both directions"),
    ("half-split", "the network splits into two halves for 60 s"),
    ("split-30", "30 % of the nodes are separated for 60 s"),
    ("minority-split", "10 % of the nodes are separated for 60 s"),
    ("split-one", "one node is separated for 60 s"),
    ("three-way", "the network splits into three sides for 60 s"),
    ("bridge", "two sides reach each other only through a third one, for 60 s"),
    ("flap-split", "two halves are separated for 20 s and connected for 20 s, six times"),
    ("one-way", "one direction of some links is blocked, one link per ten nodes"),
    ("two-clusters", "two clusters whose nodes also have a seed of the other cluster"),
    ("churn", "every second, one process ends or leaves and another one restarts"),
    ("rolling-restart", "one process after the other leaves and restarts"),
    ("mass-restart", "all processes end at once and restart within five seconds"),
    ("duplicate-id", "two processes with one id start one after the other, at once, and during a split"),
    ("killed-drains", "random nodes announce their shutdown, may be separated, and are killed"),
    ("reused-addresses", "processes of two clusters with one name restart at each other's addresses"),
    ("chaos", "a minute of random faults of all kinds, then a recovery"),
    ("chaos-groups", "like chaos, but each split separates a group instead of one node"),
    (
        "chaos-new-ids",
        "like chaos, but each restarted process has a new id, and may get the address of another one",
    ),
    ("replaced", "at least half of the nodes are killed, and restart with new ids at the same addresses"),
    (
        "replaced-in-split",
        "nodes of a majority are killed one by one, and new nodes of the minority get their addresses",
    ),
];

/// Builds the script of a scenario.
///
/// # Errors
///
/// Returns an error if the scenario does not exist, or if the number of nodes is missing or not between 2 and 2²⁰.
/// `duplicate-id` needs at least 4 nodes.
pub fn build_script(config: &SimulationConfig) -> Result<Script, String> {
    let nodes = match (config.node_count, config.scenario.as_str()) {
        (Some(nodes), _) => nodes,
        (
            None,
            "chaos" | "chaos-groups" | "chaos-new-ids" | "killed-drains" | "replaced" | "replaced-in-split",
        ) => 3 + (config.seed % 13) as usize,
        (None, _) => return Err("the number of nodes is missing: set --nodes".into()),
    };
    if !(2..=1 << 20).contains(&nodes) {
        return Err(format!("cannot simulate {nodes} nodes: choose 2 to 1048576"));
    }
    let mut rng = fastrand::Rng::with_seed(config.seed ^ 0x7363_7269_7074);
    let loss = config.loss;
    let script = match config.scenario.as_str() {
        "steady" => baseline::steady(nodes, loss, secs(60)),
        "quiet" => baseline::steady(nodes, loss, secs(3_600)),
        "bootstrap" => baseline::bootstrap(nodes, loss),
        "loss5-24h" => baseline::steady(nodes, loss.or(Some(0.05)), secs(86_400)),
        "loss10" => baseline::steady(nodes, loss.or(Some(0.10)), secs(3_600)),
        "loss25" => baseline::steady(nodes, loss.or(Some(0.25)), secs(3_600)),
        "crash" => failures::crash(nodes, loss, &mut rng, 1),
        "crash10" => failures::crash(nodes, loss, &mut rng, (nodes / 10).max(1)),
        "process-exit" => failures::exit(nodes, loss, &mut rng),
        "rolling-crash" => failures::rolling_crash(nodes, loss, &mut rng),
        "slow-members" => unhealthy_nodes::random_pauses(nodes, loss, &mut rng, unhealthy_nodes::LONG_PAUSES),
        "starved-members" => {
            unhealthy_nodes::random_pauses(nodes, loss, &mut rng, unhealthy_nodes::CPU_STARVED)
        }
        "slow-by-turns" => unhealthy_nodes::repeated_pauses(nodes, loss),
        "deaf" => unhealthy_nodes::blocked_ingress(nodes, loss),
        "half-deaf" => unhealthy_nodes::lossy(nodes, loss, (0.5, 0.0)),
        "loss80" => unhealthy_nodes::lossy(nodes, loss, (0.8, 0.8)),
        "flip-flop" => unhealthy_nodes::flip_flop(nodes, loss),
        "half-split" => splits::two_sides(nodes, loss, nodes / 2),
        "split-30" => splits::two_sides(nodes, loss, (nodes * 3 / 10).max(1)),
        "minority-split" => splits::two_sides(nodes, loss, (nodes / 10).max(1)),
        "split-one" => splits::two_sides(nodes, loss, 1),
        "three-way" => splits::three_sides(nodes, loss),
        "bridge" => splits::bridge(nodes, loss),
        "flap-split" => splits::repeated_split(nodes, loss),
        "one-way" => splits::one_way_links(nodes, loss, &mut rng),
        "two-clusters" => churn::two_clusters(nodes, loss),
        "churn" => churn::churn(nodes, loss, &mut rng),
        "rolling-restart" => churn::rolling_restart(nodes, loss),
        "mass-restart" => churn::mass_restart(nodes, loss, &mut rng),
        "duplicate-id" if nodes < 4 => {
            return Err(format!("cannot simulate `duplicate-id` with {nodes} nodes: choose at least 4"));
        }
        "duplicate-id" => duplicate_id::duplicate_id(nodes, loss, &mut rng),
        "killed-drains" => platforms::killed_drains(nodes, loss, &mut rng),
        "reused-addresses" => platforms::reused_addresses(nodes, loss, &mut rng),
        "chaos" => chaos::chaos(nodes, loss, &mut rng, chaos::Splits::OfOneNode),
        "chaos-groups" => chaos::chaos(nodes, loss, &mut rng, chaos::Splits::OfGroups),
        "chaos-new-ids" => new_ids::chaos_with_new_ids(nodes, loss, &mut rng, config.has_fixed_size),
        "replaced" => new_ids::replaced(nodes, loss, &mut rng),
        "replaced-in-split" => new_ids::replaced_in_split(nodes, loss, &mut rng),
        other => return Err(format!("unknown scenario `{other}`")),
    };

    let fixed_size = if config.has_fixed_size { NonZeroUsize::new(nodes) } else { None };
    Ok(Script { fixed_size, ..script })
}

/// Starts all nodes, waits until they see each other, and lets the cluster run for 13 s before the actual scenario.
fn settled_script(nodes: usize, loss: Option<f64>) -> Script {
    startup_script(nodes, loss)
        .then(secs(3), ScriptAction::StartMeasuring)
        .then(secs(10), ScriptAction::StopMeasuring)
}

fn startup_script(nodes: usize, loss: Option<f64>) -> Script {
    let script = Script { node_count: nodes, seeds: vec![0], ..Script::default() };
    let script = script
        .at_once(ScriptAction::SetLoss(loss.unwrap_or(0.0)))
        .at_once(ScriptAction::Start(all_nodes(nodes)));
    script.at_once(ScriptAction::AwaitConvergence("all_see_all", secs(180)))
}

fn all_nodes(nodes: usize) -> Vec<u32> {
    (0..nodes as u32).collect()
}

fn nodes_except(nodes: usize, excluded: &[u32]) -> Vec<u32> {
    let mut remaining = all_nodes(nodes);
    remaining.retain(|node| !excluded.contains(node));
    remaining
}

/// Chooses distinct nodes, but never the seed node 0.
fn random_nodes(rng: &mut fastrand::Rng, nodes: usize, count: usize) -> Vec<u32> {
    rng.choose_multiple(1..nodes as u32, count)
}

const fn secs(secs: u64) -> Duration {
    Duration::from_secs(secs)
}

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}
