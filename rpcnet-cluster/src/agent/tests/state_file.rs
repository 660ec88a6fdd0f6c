//! Tests of restarts with a state file.

use std::fs;
use std::path::PathBuf;

use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::test_support::fixture::{RELEASES, fixture_path};
use crate::{Generation, StateFileError};

/// A temporary directory for the state file of one node.
struct StateDir(TempDir);

impl StateDir {
    fn new() -> Self {
        Self(TempDir::new().unwrap())
    }

    fn state_file(&self) -> PathBuf {
        self.0.path().join("node")
    }

    fn read_generation(&self) -> u64 {
        let text = fs::read_to_string(self.state_file()).unwrap();
        text.lines().find_map(|line| line.strip_prefix("generation ")).unwrap().parse().unwrap()
    }

    fn write_state(&self, id: NodeId, generation: u64) {
        fs::write(self.state_file(), format!("rpcnet node\nid {id}\ngeneration {generation}\n")).unwrap();
    }
}

/// The generation of a node that was started in the year 2100. The clock of the test is earlier, as if it had been set back.
const YEAR_2100: u64 = 4_102_444_800_000;

async fn generation_of(node: &ClusterMembership, id: NodeId) -> Generation {
    node.visible_nodes().into_iter().find(|node| node.id == id).expect("the node is visible").generation
}

#[tokio::test(start_paused = true)]
async fn a_restarted_node_keeps_its_id_and_increases_its_generation() {
    let (network, dir) = (MemoryNetwork::new(41), StateDir::new());
    let first = node_builder(&network, 1).state_file(dir.state_file()).join().await.unwrap();
    let id = first.local_node_id();
    let generation = generation_of(&first, id).await;
    assert_eq!(dir.read_generation(), generation.0, "the generation is stored before the node starts");
    drop(first);
    tokio::time::sleep(Duration::from_secs(1)).await;
    let restarted = node_builder(&network, 1).state_file(dir.state_file()).join().await.unwrap();
    assert_eq!(restarted.local_node_id(), id);
    assert!(generation_of(&restarted, id).await > generation);
}

#[tokio::test(start_paused = true)]
async fn the_generation_increases_even_if_the_clock_was_set_back() {
    let (network, dir) = (MemoryNetwork::new(42), StateDir::new());
    let other = node_builder(&network, 1).join().await.unwrap();
    let id = NodeId::new(Uuid::from_u128(7));
    dir.write_state(id, YEAR_2100);
    let start = async || {
        let restarted =
            node_builder(&network, 2).node_id(id).state_file(dir.state_file()).join().await.unwrap();
        restarted.joined().await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        restarted
    };
    for starts in 1..4 {
        let restarted = start().await;
        assert_eq!(generation_of(&other, id).await, Generation(YEAR_2100 + starts));
        drop(restarted);
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_node_stores_the_higher_generation_that_it_learns_from_the_cluster() {
    let (network, dir) = (MemoryNetwork::new(43), StateDir::new());
    let other = node_builder(&network, 1).join().await.unwrap();
    let id = NodeId::new(Uuid::from_u128(7));
    dir.write_state(id, YEAR_2100);
    let first = node_builder(&network, 2).state_file(dir.state_file()).join().await.unwrap();
    first.joined().await;
    tokio::time::sleep(Duration::from_secs(2)).await;
    drop(first);
    tokio::time::sleep(Duration::from_millis(100)).await;
    // Without the file, the restarted node takes its generation from the clock, which is lower than its last one.
    fs::remove_file(dir.state_file()).unwrap();
    let restarted = node_builder(&network, 2).node_id(id).state_file(dir.state_file()).join().await.unwrap();
    assert!(dir.read_generation() < YEAR_2100);
    let updated = async {
        while dir.read_generation() <= YEAR_2100 {
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(Duration::from_secs(10), updated).await.expect("the new generation is stored");
    assert_eq!(generation_of(&restarted, id).await.0, dir.read_generation());
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(generation_of(&other, id).await.0, dir.read_generation());
}

#[tokio::test(start_paused = true)]
async fn a_process_with_a_copy_of_a_state_file_joins_only_after_the_first_one_has_ended() {
    let (network, dir) = (MemoryNetwork::new(46), StateDir::new());
    let seed = node_builder(&network, 1).join().await.unwrap();
    dir.write_state(NodeId::new(Uuid::from_u128(7)), YEAR_2100);
    let copy = dir.0.path().join("copy");
    fs::copy(dir.state_file(), &copy).unwrap();
    let first = node_builder(&network, 2).state_file(dir.state_file()).join().await.unwrap();
    first.joined().await;
    tokio::time::sleep(Duration::from_secs(2)).await;

    let (mut events, view) = (seed.subscribe(), seed.visible_nodes());
    let second = node_builder(&network, 3).state_file(&copy).join().await.unwrap();
    assert!(timeout(Duration::from_secs(60), second.joined()).await.is_err());
    assert_eq!(seed.visible_nodes(), view);
    assert!(seed.counters().claims_rejected > 0);
    for _ in &view {
        assert!(matches!(events.recv().await, Some(ClusterEvent::NodeJoined(_))), "the initial view");
    }
    assert!(
        timeout(Duration::from_secs(1), events.recv()).await.is_err(),
        "the second process causes no events"
    );

    drop(first);
    timeout(Duration::from_secs(30), second.joined()).await.expect("the id is free");
}

#[tokio::test(start_paused = true)]
async fn rejects_an_invalid_state_file_with_its_path_and_does_not_change_it() {
    let (network, dir) = (MemoryNetwork::new(44), StateDir::new());
    fs::write(dir.state_file(), "precious").unwrap();
    let error = node_builder(&network, 1).state_file(dir.state_file()).join().await.unwrap_err();
    assert!(matches!(&error, JoinError::StateFile { cause: StateFileError::NotAStateFile, .. }), "{error}");
    assert!(error.to_string().contains(&dir.state_file().display().to_string()), "{error}");
    assert_eq!(fs::read_to_string(dir.state_file()).unwrap(), "precious");
    let id = |n| NodeId::new(Uuid::from_u128(n));
    dir.write_state(id(7), 5);
    let error =
        node_builder(&network, 1).node_id(id(8)).state_file(dir.state_file()).join().await.unwrap_err();
    assert!(
        matches!(&error, JoinError::StateFile { cause: StateFileError::NodeIdMismatch(_), .. }),
        "{error}"
    );
    assert_eq!(dir.read_generation(), 5);
}

#[tokio::test(start_paused = true)]
async fn a_node_starts_even_if_the_state_file_cannot_be_written() {
    let (network, dir) = (MemoryNetwork::new(45), StateDir::new());
    let id = NodeId::new(Uuid::from_u128(7));
    dir.write_state(id, YEAR_2100);
    // The write fails, because the name of the temporary file is too long.
    let path = dir.0.path().join("n".repeat(255));
    fs::rename(dir.state_file(), &path).unwrap();
    let node = node_builder(&network, 1).state_file(&path).join().await.unwrap();
    assert_eq!(generation_of(&node, id).await, Generation(YEAR_2100 + 1));
    fs::rename(path, dir.state_file()).unwrap();
    assert_eq!(dir.read_generation(), YEAR_2100);
}

#[tokio::test(start_paused = true)]
async fn continues_the_state_files_of_all_releases_in_their_format() {
    for release in RELEASES {
        let dir = StateDir::new();
        let stored = fs::read_to_string(fixture_path(release).join("node.state")).unwrap();
        let next = stored.replace(&(YEAR_2100 + 1).to_string(), &(YEAR_2100 + 2).to_string());

        for text in [stored.clone(), stored.replace("\nid", "\nversion 1\nid")] {
            fs::write(dir.state_file(), text).unwrap();
            let node = start_with(&dir).await.unwrap();

            assert_eq!(node.local_node_id().to_string(), "a0a1a2a3-a4a5-a6a7-a8a9-aaabacadaeaf");
            assert_eq!(dir.read_generation(), YEAR_2100 + 2);
            assert_eq!(
                fs::read_to_string(dir.state_file()).unwrap(),
                next,
                "{release} reads it after a rollback"
            );
        }
    }
}

#[tokio::test(start_paused = true)]
async fn rejects_a_state_file_of_a_newer_version_and_does_not_change_it() {
    let dir = StateDir::new();
    let extended = format!("rpcnet node\nid {}\ngeneration 5\nversion 2\n", Uuid::from_u128(7));
    let large = [b"rpcnet node\nversion 2\n".as_slice(), &[0xff; 4_096]].concat();

    for bytes in [extended.into_bytes(), large] {
        fs::write(dir.state_file(), &bytes).unwrap();
        let error = start_with(&dir).await.unwrap_err().to_string();

        assert!(error.contains("format version 2"), "{error}");
        assert_eq!(fs::read(dir.state_file()).unwrap(), bytes);
    }
}

async fn start_with(dir: &StateDir) -> Result<ClusterMembership, JoinError> {
    node_builder(&MemoryNetwork::new(47), 1).state_file(dir.state_file()).join().await
}
