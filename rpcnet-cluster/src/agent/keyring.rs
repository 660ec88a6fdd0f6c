//! The gossip keys of a node, which a program can change while the node runs.

use std::fmt;
use std::io;
use std::path::Path;
use std::str::FromStr;
use std::sync::Arc;

use parking_lot::{RwLock, RwLockReadGuard};
use rpcnet::workspace::text;
use zeroize::Zeroizing;

#[cfg(feature = "tls")]
use super::key_file::KeyFile;
use super::seal::{Key, KeyError, KeyId, KeySet};

/// The newest version of the format of key lists that this release reads.
const FORMAT_VERSION: u32 = 1;

/// The keys that encrypt a cluster's gossip, at most eight.
///
/// The node encrypts outgoing gossip with the *primary* key, and decrypts incoming gossip with any of the keys. A process
/// with one of the keys can act as any node of the cluster; see the chapter "Gossip keys" of the book.
///
/// A keyring is cheap to clone, and all clones share the same keys. A program can therefore keep a clone and change the
/// keys of its running node:
///
/// ```
/// use rpcnet_cluster::{ClusterMembership, Key, Keyring};
///
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let keyring = Keyring::new(Key::generate()?);
/// let node = ClusterMembership::builder().cluster_name("shop").keyring(&keyring).join().await?;
///
/// // Change the key in three steps. Complete each step on all nodes before the next one.
/// let (old, new) = (keyring.primary(), Key::generate()?);
/// let id = new.id();
/// keyring.add(new)?;          // 1. decrypt with the new key too
/// keyring.use_primary(id)?;   // 2. encrypt with the new key
/// keyring.remove(old)?;       // 3. reject the old key
/// # drop(node);
/// # Ok(()) }
/// ```
#[derive(Clone)]
pub struct Keyring {
    key_set: Arc<RwLock<KeySet>>,
    /// The random key of a security file without gossip keys.
    placeholder: Option<KeyId>,
    /// The file from which the keys of a [`Security`](super::Security) are reloaded.
    #[cfg(feature = "tls")]
    file: Option<Arc<KeyFile>>,
}

impl Keyring {
    /// Creates a keyring with one key, which is the primary key.
    pub fn new(primary: Key) -> Self {
        Self::from_key_set(KeySet::new(primary))
    }

    /// Reads the keys from a file with one key per line, in a format that [`Key`]'s `FromStr` accepts. The first key is the
    /// primary key.
    ///
    /// Empty lines and comments after `#` are ignored. Only the user of the node should be able to read the file; this is not
    /// checked. A line `version N` before the keys sets the version of the format. The default is 1, and later ones are rejected.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::InvalidFile`] if the file cannot be read or does not contain one to eight valid keys.
    pub fn from_file(path: impl AsRef<Path>) -> Result<Self, KeyError> {
        let failed = |cause| KeyError::InvalidFile { path: text::shown_path(path.as_ref(), "`keys`"), cause };
        let bytes = Zeroizing::new(text::read_bytes(path.as_ref()).map_err(failed)?);
        let text = text::decode(&bytes).map_err(failed)?;
        text.parse().map_err(|error| failed(io::Error::new(io::ErrorKind::InvalidData, error)))
    }

    /// Adds a key for decryption. Does nothing if the keyring already contains the key.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Full`] if the keyring contains eight keys, and [`KeyError::DuplicateId`] if another key has the
    /// same id, which happens by chance once in four billion keys.
    pub fn add(&self, key: Key) -> Result<(), KeyError> {
        self.key_set.write().add(key)
    }

    /// Makes a key the primary key, which encrypts all outgoing gossip. Nodes without this key cannot read it.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::Unknown`] if the keyring does not contain the key.
    pub fn use_primary(&self, key: KeyId) -> Result<(), KeyError> {
        self.key_set.write().use_primary(key)
    }

    /// Removes a key. The node then rejects gossip that is encrypted with it, except on streams that are already open.
    ///
    /// # Errors
    ///
    /// Returns [`KeyError::IsPrimary`] for the primary key, and [`KeyError::Unknown`] if the keyring does not contain the
    /// key.
    pub fn remove(&self, key: KeyId) -> Result<(), KeyError> {
        self.key_set.write().remove(key)
    }

    /// Returns the id of the primary key.
    pub fn primary(&self) -> KeyId {
        self.key_set.read().primary().id()
    }

    /// Returns the ids of all keys. The first one is the primary key.
    pub fn keys(&self) -> Vec<KeyId> {
        self.key_set.read().ids()
    }

    /// Creates a keyring with which no node can start.
    #[cfg(feature = "tls")]
    pub(super) fn placeholder() -> Result<Self, KeyError> {
        let key = Key::generate()?;
        Ok(Self { placeholder: Some(key.id()), ..Self::new(key) })
    }

    pub(super) fn is_placeholder(&self) -> bool {
        self.placeholder == Some(self.primary())
    }

    fn from_key_set(key_set: KeySet) -> Self {
        Self {
            key_set: Arc::new(RwLock::new(key_set)),
            placeholder: None,
            #[cfg(feature = "tls")]
            file: None,
        }
    }

    #[cfg(feature = "tls")]
    pub(super) fn with_file(self, file: KeyFile) -> Self {
        Self { file: Some(Arc::new(file)), ..self }
    }

    #[cfg(feature = "tls")]
    pub(super) fn file(&self) -> Option<&Arc<KeyFile>> {
        self.file.as_ref()
    }

    /// Replaces the keys by those of `other`.
    #[cfg(feature = "tls")]
    pub(super) fn replace_keys(&self, other: &Self) {
        let key_set = other.key_set.read().clone();
        *self.key_set.write() = key_set;
    }

    /// Returns a keyring with the same keys that is independent of this one.
    #[cfg(feature = "tls")]
    pub(super) fn deep_clone(&self) -> Self {
        Self::from_key_set(self.key_set.read().clone())
    }

    pub(super) fn key_set(&self) -> RwLockReadGuard<'_, KeySet> {
        self.key_set.read()
    }
}

/// Parses the format of [`from_file`](Keyring::from_file), for example from an environment variable or a secret store.
impl FromStr for Keyring {
    type Err = KeyError;

    fn from_str(text: &str) -> Result<Self, KeyError> {
        let mut key_set: Option<KeySet> = None;
        for (index, line) in text.lines().flat_map(|line| line.split('\r')).enumerate() {
            let key = text::unquote(line.split('#').next().unwrap_or_default());
            if key.is_empty() {
                continue;
            }
            if let Some(version) = key.strip_prefix("version ").and_then(|version| version.parse().ok()) {
                if version > FORMAT_VERSION {
                    return Err(KeyError::NewerVersion { version, supported: FORMAT_VERSION });
                }
                continue;
            }

            let key: Key = key.parse().map_err(|_| KeyError::InvalidLine { line: index + 1 })?;
            match &mut key_set {
                Some(key_set) => key_set.add(key)?,
                None => key_set = Some(KeySet::new(key)),
            }
        }
        let key_set = key_set.ok_or(KeyError::Empty)?;
        Ok(Self::from_key_set(key_set))
    }
}

impl From<&Keyring> for Keyring {
    fn from(keyring: &Keyring) -> Self {
        keyring.clone()
    }
}

impl fmt::Debug for Keyring {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("Keyring").field(&self.keys()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_support::fixture::{Fixture, RELEASES, fixture_path};

    const HEX: &str = "000102030405060708090a0b0c0d0e0f101112131415161718191A1B1C1D1E1F";
    const BASE64: &str = "AAECAwQFBgcICQoLDA0ODxAREhMUFRYXGBkaGxwdHh8=";

    fn key(n: u8) -> Key {
        Key::from_bytes([n; 32])
    }

    #[test]
    fn parses_hexadecimal_and_base64_keys_and_does_not_print_invalid_ones() {
        let expected = Key::from_bytes(std::array::from_fn(|n| n as u8));
        for text in [HEX, BASE64, BASE64.trim_end_matches('='), &format!("\t{HEX}\n")] {
            assert_eq!(text.parse::<Key>().unwrap(), expected, "{text}");
        }
        for text in ["", "secret", &HEX[1..], &HEX.replace('0', "g"), &BASE64.replace('A', "-")] {
            let error = text.parse::<Key>().unwrap_err().to_string();
            assert!(error.contains("32 random bytes"), "{error}");
            assert!(text.is_empty() || !error.contains(text), "{error}");
        }
    }

    #[test]
    fn debug_output_contains_key_ids_and_no_keys() {
        let keyring = Keyring::new(key(0xab));
        let output = format!("{keyring:?} {:?}", key(0xab));
        assert_eq!(output, format!("Keyring([{id}]) Key({id})", id = key(0xab).id()));
        assert_ne!(key(0xab).id().to_string(), "abababab");
    }

    #[test]
    fn the_first_key_of_a_list_is_the_primary_and_errors_contain_the_line() {
        let keyring: Keyring = format!("# new key\n\n {HEX} # since May\n{BASE64}\n").parse().unwrap();
        assert_eq!(keyring.keys(), [HEX.parse::<Key>().unwrap().id()], "a repeated key is ignored");
        let error = format!("{HEX}\ninvalid").parse::<Keyring>().unwrap_err();
        assert!(matches!(error, KeyError::InvalidLine { line: 2 }), "{error}");
        assert!(matches!(" # none\n".parse::<Keyring>(), Err(KeyError::Empty)));
    }

    #[test]
    fn file_errors_contain_the_path_and_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("gossip.keys");
        let error = Keyring::from_file(&path).unwrap_err().to_string();
        assert!(error.contains(&path.display().to_string()), "{error}");
        std::fs::write(&path, "x").unwrap();
        let error = Keyring::from_file(&path).unwrap_err().to_string();
        assert!(error.contains("line 1"), "{error}");
        std::fs::write(&path, HEX).unwrap();
        assert_eq!(Keyring::from_file(&path).unwrap().keys().len(), 1);
    }

    #[test]
    fn rejects_removing_the_primary_key_and_adding_a_ninth_key() {
        let keyring = Keyring::new(key(0));
        let (first, second) = (key(0).id(), key(1).id());
        assert!(matches!(keyring.use_primary(second), Err(KeyError::Unknown { id }) if id == second));
        keyring.add(key(1)).unwrap();
        assert!(matches!(keyring.remove(first), Err(KeyError::IsPrimary { id }) if id == first));
        keyring.use_primary(second).unwrap();
        assert_eq!(keyring.keys(), [second, first]);
        keyring.remove(first).unwrap();
        assert!(matches!(keyring.remove(first), Err(KeyError::Unknown { .. })));
        (2..9).for_each(|n| keyring.add(key(n)).unwrap());
        assert!(matches!(keyring.add(key(9)), Err(KeyError::Full)));
        keyring.add(key(8)).expect("the keyring already contains the key");
        assert_eq!((keyring.primary(), keyring.keys().len()), (second, 8));
    }

    #[test]
    fn reads_the_key_files_of_all_releases() {
        for release in RELEASES {
            let keyring = Keyring::from_file(fixture_path(release).join("gossip.keys")).unwrap();
            Fixture(&format!("{release}/keys.txt")).assert_value("key_ids", keyring.keys());
        }
    }

    #[test]
    fn rejects_a_key_list_of_a_newer_version() {
        for keys in [HEX, "another syntax"] {
            let error =
                format!("# keys\nversion 2 # new\n{keys}").parse::<Keyring>().unwrap_err().to_string();
            assert!(error.contains("format version 2"), "{error}");
        }
        assert_eq!(format!("version 1\n{HEX}").parse::<Keyring>().unwrap().keys().len(), 1);
    }
}
