//! The example code of the chapter on gossip keys.

use std::path::Path;

use rpcnet_cluster::{ClusterMembership, JoinError, Key, KeyError, Keyring};

/// Starts a node that is reachable from other hosts.
async fn join_cluster(
    keys: &Path,
    seeds: &[String],
) -> Result<ClusterMembership, Box<dyn std::error::Error>> {
    // ANCHOR: join
    let keyring = Keyring::from_file(keys)?;
    let node = ClusterMembership::builder()
        .bind_addr("0.0.0.0:0") // in production: a fixed port, such as 0.0.0.0:7946
        .reachable_at("127.0.0.1".parse()?) // the IP address of this host
        .seeds(seeds)
        .keyring(keyring)
        .join()
        .await?;
    // ANCHOR_END: join
    Ok(node)
}

const OLD_KEY: &str = "c5e1a9d0b3f24e6c8a7d5b1f0e9c3a2d4b6f8e0a1c3d5e7f9b0a2c4d6e8f1a3b";
const NEW_KEY: &str = "1f8b3c5d7e9a0b2c4d6e8f0a1b3c5d7e9f1a2b4c6d8e0f2a3b5c7d9e1f3a4b6c";

#[tokio::test]
async fn nodes_with_the_same_key_file_find_each_other() -> Result<(), Box<dyn std::error::Error>> {
    let folder = tempfile::tempdir()?;
    let keys = folder.path().join("gossip.keys");
    std::fs::write(&keys, format!("# since May\n{OLD_KEY}\n"))?;
    let first = join_cluster(&keys, &[]).await?;
    let second = join_cluster(&keys, &[first.local_addr().to_string()]).await?;
    second.joined().await;
    assert_eq!(second.visible_nodes().len(), 2);
    Ok(())
}

#[test]
fn the_key_changes_in_three_steps() -> Result<(), KeyError> {
    let keyring: Keyring = OLD_KEY.parse()?;
    let old = keyring.primary();
    let key: Key = NEW_KEY.parse()?;
    let new = key.id();

    keyring.add(key)?;
    assert_eq!((keyring.primary(), keyring.keys().len()), (old, 2));

    keyring.use_primary(new)?;
    assert_ne!(keyring.primary(), old);

    keyring.remove(old)?;
    assert_eq!(keyring.keys(), [keyring.primary()]);
    Ok(())
}

#[tokio::test]
async fn without_a_key_a_node_is_limited_to_the_loopback_interface() {
    let error = ClusterMembership::builder().bind_addr("0.0.0.0:0").join().await.unwrap_err();
    assert!(matches!(error, JoinError::PlaintextNotAllowed { .. }));
    assert!(error.to_string().contains("keyring("), "{error}");
}
