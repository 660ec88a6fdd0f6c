//! The cluster whose processes are replaced one by one.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::Path,
    time::{Duration, Instant},
};

use rpcnet::Result;
use rpcnet_tests::{
    process::ChildProcess,
    rolling::{Counts, NodeProcess},
    secrets::write_secrets,
};
use tempfile::TempDir;

use crate::node::{self, LEADER_REQUEST, NODE_ARG, NODES};

/// The time in which the nodes must agree on a leader. They usually need 5 s at most.
const AGREEMENT_TIMEOUT: Duration = Duration::from_secs(60);

#[tokio::main(flavor = "current_thread")]
pub(crate) async fn roll_forward_and_back(release: &str, released_program: &Path) -> Result<()> {
    let folder = TempDir::new()?;
    write_secrets(folder.path())?;
    let _redis = ChildProcess::spawn_redis(folder.path()).await?;

    let mut deployment =
        Deployment { folder: folder.path(), processes: BTreeMap::new(), total: Counts::default() };
    for label in NODES {
        deployment.start(label, released_program)?;
    }
    deployment.check(&format!("all at {release}")).await?;

    // The workers are first in both directions, so that the clients of each version meet the workers of the other.
    let current_program = std::env::current_exe()?;
    for (version, program) in [("current", &*current_program), (release, released_program)] {
        for label in NODES {
            deployment.stop(label)?;
            deployment.start(label, program)?;
            deployment.check(&format!("{label} to {version}")).await?;
        }
    }
    NODES.iter().rev().try_for_each(|label| deployment.stop(label))?;

    let ledger = node::read_ledger(folder.path())?;
    let payments = ledger.iter().map(|payment| payment.request_id).collect::<BTreeSet<_>>().len();
    let duplicates = ledger.len() - payments;
    let Counts([calls, failed, wrong, json]) = deployment.total;
    println!(
        "summary: release={release} calls={calls} failed={failed} wrong={wrong} json={json} payments={payments} \
         duplicates={duplicates}"
    );

    if failed + wrong + json > 0 || duplicates > 0 || payments == 0 {
        return Err(format!("the current code is not compatible with {release}").into());
    }
    Ok(())
}

struct Deployment<'a> {
    folder: &'a Path,
    processes: BTreeMap<&'static str, NodeProcess>,
    total: Counts,
}

impl Deployment<'_> {
    fn start(&mut self, label: &'static str, program: &Path) -> Result<()> {
        let folder = self.folder.to_string_lossy();
        let seeds = self.processes.values().map(NodeProcess::gossip_address);
        let process = NodeProcess::start(program, [NODE_ARG, &folder, label].into_iter().chain(seeds))?;

        self.processes.insert(label, process);
        Ok(())
    }

    fn stop(&mut self, label: &str) -> Result<()> {
        let process = self.processes.remove(label).expect("all nodes were started");
        self.total.add(&process.stop()?)
    }

    /// Waits for the leader, lets the clients check each worker, and prints the counts so far.
    async fn check(&mut self, step: &str) -> Result<()> {
        let leader = self.wait_for_leader().await.map_err(|error| format!("{step}: {error}"))?;
        for process in self.processes.values_mut() {
            self.total.add(&process.request_report()?)?;
        }

        let Counts([calls, failed, wrong, json]) = self.total;
        println!("{step:<20} leader={leader} calls={calls} failed={failed} wrong={wrong} json={json}");
        Ok(())
    }

    /// Returns the leader as soon as all nodes name the same one. Fails if two nodes name themselves.
    async fn wait_for_leader(&mut self) -> Result<String> {
        let deadline = Instant::now() + AGREEMENT_TIMEOUT;
        loop {
            let mut leaders = BTreeMap::new();
            for (label, process) in &mut self.processes {
                leaders.insert(*label, process.request(LEADER_REQUEST)?);
            }

            let leader = &leaders[NODES[0]];
            if !leader.is_empty() && leaders.values().all(|other| other == leader) {
                return Ok(leader.clone());
            }

            let acting = leaders.iter().filter(|(label, leader)| label == leader).count();
            if acting > 1 || Instant::now() > deadline {
                return Err(format!("the nodes do not agree on one leader: {leaders:?}").into());
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }
}
