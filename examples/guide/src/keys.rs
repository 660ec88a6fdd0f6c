//! The example code of the chapter on gossip keys.

use rpcnet_app::prelude::*;
use rpcnet_cluster::{Key, KeyError, Keyring};

#[expect(dead_code, reason = "it reads the environment, which a test cannot set")]
async fn join_with_keys() -> rpcnet::Result<App> {
    // ANCHOR: join
    let keyring: Keyring = std::env::var("GOSSIP_KEYS")?.parse()?;
    let app = App::from_env()?.with_node(|node| node.keyring(keyring)).bind().await?;
    // ANCHOR_END: join
    Ok(app)
}

const OLD_KEY: &str = "c5e1a9d0b3f24e6c8a7d5b1f0e9c3a2d4b6f8e0a1c3d5e7f9b0a2c4d6e8f1a3b";
const NEW_KEY: &str = "1f8b3c5d7e9a0b2c4d6e8f0a1b3c5d7e9f1a2b4c6d8e0f2a3b5c7d9e1f3a4b6c";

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
