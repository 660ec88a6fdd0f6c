//! Reloads the gossip keys of a security file when they change.

use std::{
    path::PathBuf,
    sync::{Arc, Weak},
    time::Duration,
};

use parking_lot::Mutex;
use tokio::task::JoinHandle;

use super::{keyring::Keyring, seal::KeyError};

/// The interval at which the key file is checked for changes. TLS checks its own files at the same interval.
const RELOAD_INTERVAL: Duration = Duration::from_secs(10);

/// The file of a keyring. The clones of the keyring own it, so the keys are reloaded for as long as a node uses them.
pub(super) struct KeyFile {
    path: PathBuf,
    /// Shares the keys of the owners, but has no file itself.
    keyring: Keyring,
    /// The keys that were read last, or the error.
    last_read: Mutex<Result<Keyring, String>>,
    watch_task: Mutex<Option<JoinHandle<()>>>,
}

impl KeyFile {
    /// Reads a file, and returns the keyring that owns it.
    pub(super) fn load(path: PathBuf) -> Result<Keyring, KeyError> {
        let keyring = Keyring::from_file(&path)?;
        let last_read = Mutex::new(Ok(keyring.deep_clone()));

        let file = Self { path, keyring: keyring.clone(), last_read, watch_task: Mutex::new(None) };
        Ok(keyring.with_file(file))
    }

    /// Starts the task that reloads the file when it changes, unless it is already running.
    pub(super) fn watch(self: &Arc<Self>) {
        let mut task = self.watch_task.lock();
        // The task ends with its runtime, and the program may have started a new runtime since.
        if task.as_ref().is_none_or(JoinHandle::is_finished) {
            *task = Some(tokio::spawn(reload_periodically(Arc::downgrade(self))));
        }
    }

    /// Reads the file and replaces the keys of the keyring if those in the file have changed. Returns whether they have.
    ///
    /// Keys that the program has added or removed itself are kept until the file changes.
    pub(super) fn reload(&self) -> Result<bool, KeyError> {
        let mut last = self.last_read.lock();
        let read = Keyring::from_file(&self.path).inspect_err(|error| *last = Err(error.to_string()))?;

        let has_changed = !last.as_ref().is_ok_and(|last| last.keys() == read.keys());
        if has_changed {
            self.keyring.replace_keys(&read);
        }
        *last = Ok(read);
        Ok(has_changed)
    }

    /// Reloads the keys and logs the result. An error that repeats is logged once.
    fn reload_and_log(&self) {
        let last_error = self.last_read.lock().as_ref().err().cloned();
        match self.reload() {
            Ok(true) => tracing::info!(keys = ?self.keyring, "gossip keys reloaded"),
            Ok(false) => {}
            Err(error) if last_error.is_some_and(|last| last == error.to_string()) => {}
            Err(error) => {
                tracing::warn!(%error, "cannot reload gossip keys; the previous keys stay in use");
            }
        }
    }
}

async fn reload_periodically(file: Weak<KeyFile>) {
    loop {
        tokio::time::sleep(RELOAD_INTERVAL).await;
        let Some(file) = file.upgrade() else { return };
        // Reading a file on a network volume can block for a long time.
        let _ = tokio::task::spawn_blocking(move || file.reload_and_log()).await;
    }
}
