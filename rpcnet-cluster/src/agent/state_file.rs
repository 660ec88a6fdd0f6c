//! The file in which a node stores its id and its generation across restarts.

use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use std::str::FromStr;
use std::time::SystemTime;

use thiserror::Error;
use uuid::Uuid;

use crate::{
    base::{Generation, NodeId},
    membership::CLOCK_GENERATION_MAX,
};

/// The first line of each state file. It identifies the format.
const FILE_HEADER: &str = "rpcnet node";

/// The newest version of the format that this release reads. A later version has the line `version N` after the header.
///
/// Version 1 is written without this line, as in the files of all releases.
const FORMAT_VERSION: u32 = 1;

/// The maximum size of a state file. Only the start of a larger file is read, to find its version.
const FILE_BYTES_MAX: usize = 256;

/// The maximum length of a chain of symbolic links, as on Linux.
const LINKS_MAX: usize = 40;

/// The reason why a state file cannot be used. The file is not changed.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, JoinError, StateFileError};
///
/// # let directory = tempfile::tempdir()?;
/// # let file = directory.path().join("notes");
/// std::fs::write(&file, "notes for Monday")?;
/// let node = ClusterMembership::builder().state_file(&file).join().await;
/// assert!(matches!(node, Err(JoinError::StateFile { cause: StateFileError::NotAStateFile, .. })), "{node:?}");
/// # Ok(()) }
/// ```
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum StateFileError {
    /// The file cannot be read, or its directory does not exist.
    #[error("read failed: {0}")]
    ReadFailed(io::Error),
    /// The file has other contents.
    #[error("the file has other contents; configure another path, or remove the file if it is not needed")]
    NotAStateFile,
    /// The file contains another id than the one set by [`node_id`](super::ClusterMembershipBuilder::node_id).
    #[error("the file belongs to node {0}; use a separate state file for each node")]
    NodeIdMismatch(NodeId),
    /// A later release of RpcNet wrote the file in a format that this one cannot read.
    #[error(
        "the file has format version {version}, but this release of RpcNet reads up to version {FORMAT_VERSION}; upgrade \
         RpcNet, or configure another path to start as a new node"
    )]
    #[non_exhaustive]
    NewerVersion {
        /// The version of the file.
        version: u32,
    },
}

/// The contents of the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct PersistedState {
    pub(super) id: NodeId,
    pub(super) generation: Generation,
}

impl PersistedState {
    /// Returns the state for a new start of the node.
    ///
    /// The generation is the Unix time in milliseconds, or the previous generation plus one if that is greater. It therefore
    /// increases even if the clock was set back.
    ///
    /// `id` is the configured node id. Without it, the node keeps its previous id, or gets a random id at its first start.
    pub(super) fn next_start(
        previous: Option<PersistedState>,
        id: Option<NodeId>,
        now: SystemTime,
    ) -> Result<Self, StateFileError> {
        let millis = now.duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default().as_millis() as u64;
        let Some(previous) = previous else {
            let id = id.unwrap_or_else(|| NodeId::new(Uuid::new_v4()));
            return Ok(Self { id, generation: Generation(millis) });
        };
        if id.is_some_and(|id| id != previous.id) {
            return Err(StateFileError::NodeIdMismatch(previous.id));
        }
        let generation = Generation(millis).max(previous.generation.next());
        Ok(Self { id: previous.id, generation })
    }

    fn to_text(self) -> String {
        format!("{FILE_HEADER}\nid {}\ngeneration {}\n", self.id, self.generation.0)
    }

    fn from_bytes(bytes: &[u8]) -> Result<Self, StateFileError> {
        let text = String::from_utf8_lossy(bytes);
        let mut lines = text.lines().map(rpcnet::workspace::text::trim);
        if lines.next() != Some(FILE_HEADER) {
            return Err(StateFileError::NotAStateFile);
        }

        let parse_version = |line: &str| line.strip_prefix("version ")?.parse::<u32>().ok();
        let version = lines.clone().find_map(parse_version).unwrap_or(1);
        if version > FORMAT_VERSION {
            return Err(StateFileError::NewerVersion { version });
        }
        if bytes.len() > FILE_BYTES_MAX || str::from_utf8(bytes).is_err() {
            return Err(StateFileError::NotAStateFile);
        }

        Self::from_fields(lines.filter(|line| parse_version(line).is_none()))
            .ok_or(StateFileError::NotAStateFile)
    }

    fn from_fields<'a>(mut lines: impl Iterator<Item = &'a str>) -> Option<Self> {
        let id = lines.next().and_then(|line| line.strip_prefix("id "));
        let generation = lines.next().and_then(|line| line.strip_prefix("generation "));
        let id = NodeId::new(Uuid::from_str(id?).ok()?);
        // A node needs its id, but not its generation: the other nodes report the last one if it is higher than the clock's.
        // They reject a generation above the range of the clock unless they know one that is close to it.
        let generation = generation.and_then(|generation| generation.parse().ok());
        let generation = generation.filter(|&generation| generation <= CLOCK_GENERATION_MAX).unwrap_or(0);
        Some(Self { id, generation: Generation(generation) })
    }
}

/// The path of a state file.
#[derive(Clone, Debug)]
pub(super) struct StateFile {
    path: PathBuf,
}

impl StateFile {
    pub(super) fn new(path: PathBuf) -> Self {
        Self { path }
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// Reads the state. Returns `None` if the file is missing or empty.
    pub(super) fn read(&self) -> Result<Option<PersistedState>, StateFileError> {
        // A missing directory is a configuration error. Only a missing file means a first start.
        fs::metadata(directory_of(&self.path)).map_err(StateFileError::ReadFailed)?;
        let file = match File::open(&self.path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(StateFileError::ReadFailed)?,
        };

        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX as u64 + 1).read_to_end(&mut bytes).map_err(StateFileError::ReadFailed)?;
        if bytes.is_empty() { Ok(None) } else { PersistedState::from_bytes(&bytes).map(Some) }
    }

    /// Replaces the file atomically. After a power failure, it contains either the old or the new state.
    ///
    /// Fails unless the file is missing, is empty, or contains a state of the same node.
    pub(super) fn write(&self, state: PersistedState) -> io::Result<()> {
        let path = follow_links(&self.path);
        // A device such as `/dev/null` reads like an empty file.
        if fs::symlink_metadata(&path).is_ok_and(|metadata| !metadata.is_file()) {
            return Err(io::Error::other("the path is not a regular file"));
        }

        // Another file may have taken the place of the one that the node read at its start.
        let stored = self.read().map_err(io::Error::other)?;
        if let Some(other) = stored.filter(|stored| stored.id != state.id) {
            return Err(io::Error::other(StateFileError::NodeIdMismatch(other.id)));
        }

        replace_file(&path, state.to_text().as_bytes())
    }
}

/// Returns the path that symbolic links lead to. Unlike with [`fs::canonicalize`], it does not have to exist.
fn follow_links(path: &Path) -> PathBuf {
    let mut path = path.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(target) = fs::read_link(&path) else { break };
        path = directory_of(&path).join(target);
    }
    path
}

/// Writes `bytes` to a new file with a random name, and renames it to `path`.
fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = path.with_added_extension(format!("{:08x}.new", getrandom::u32()?));
    let mut file = File::create_new(&temporary)?;

    let written = file.write_all(bytes).and_then(|()| file.sync_all());
    if let Err(error) = written.and_then(|()| fs::rename(&temporary, path)) {
        let _ = fs::remove_file(&temporary);
        return Err(error);
    }

    // The rename survives a power failure only after the directory is synced. Only Unix can open a directory.
    if cfg!(unix) { File::open(directory_of(path))?.sync_all() } else { Ok(()) }
}

fn directory_of(path: &Path) -> &Path {
    path.parent().filter(|parent| !parent.as_os_str().is_empty()).unwrap_or(Path::new("."))
}

/// Updates the state file while the node runs.
///
/// A node increases its generation if other nodes already know a newer one. The new generation must survive a restart too.
#[derive(Debug)]
pub(super) struct StatePersister {
    file: StateFile,
    last_written: PersistedState,
    write_in_progress: bool,
}

impl StatePersister {
    /// Creates a persister. `state` is the state that was written when the node started.
    pub(super) fn new(file: StateFile, state: PersistedState) -> Self {
        Self { file, last_written: state, write_in_progress: false }
    }

    /// Returns the state that must be written now, and the file for it.
    ///
    /// Returns `None` while a write is in progress. Concurrent writes could otherwise replace a new state by an old one.
    pub(super) fn take_due_write(&mut self, generation: Generation) -> Option<(StateFile, PersistedState)> {
        if self.write_in_progress || self.last_written.generation == generation {
            return None;
        }
        self.write_in_progress = true;
        self.last_written.generation = generation;
        Some((self.file.clone(), self.last_written))
    }

    pub(super) fn handle_write_result(&mut self, result: io::Result<()>) {
        self.write_in_progress = false;
        if let Err(error) = result {
            warn_write_failed(&self.file, &error);
        }
    }
}

/// Logs that the state file cannot be written. The node keeps running.
///
/// If its id is random, the node has a new id after a restart. If its id is fixed and the clock was set back, it needs
/// about one second after a restart to learn its last generation from the other nodes.
pub(super) fn warn_write_failed(file: &StateFile, error: &io::Error) {
    tracing::warn!(
        path = ?file.path(),
        %error,
        "cannot write the state file; the node keeps running, and its next start uses the old state"
    );
}

#[cfg(test)]
mod tests {
    use std::time::Duration;
    use tempfile::TempDir;

    use super::*;

    fn state_file(dir: &TempDir) -> StateFile {
        StateFile::new(dir.path().join("node"))
    }

    fn unix_time(millis: u64) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_millis(millis)
    }

    fn state(id: u128, generation: u64) -> PersistedState {
        PersistedState { id: NodeId::new(Uuid::from_u128(id)), generation: Generation(generation) }
    }

    #[test]
    fn the_generation_increases_with_each_start_even_if_the_clock_was_set_back() {
        let next = |previous, now| PersistedState::next_start(Some(previous), None, now).unwrap();
        let first = PersistedState::next_start(None, None, unix_time(5_000)).unwrap();
        assert_eq!(first.generation, Generation(5_000));
        let clocks = [
            unix_time(9_000),
            unix_time(9_000),
            unix_time(100),
            unix_time(8_000),
            SystemTime::UNIX_EPOCH,
            unix_time(20_000),
        ];
        let before_epoch = SystemTime::UNIX_EPOCH - Duration::from_secs(1);
        let mut last = first;
        for now in clocks.into_iter().chain([before_epoch]) {
            let state = next(last, now);
            assert!(state.generation > last.generation && state.id == first.id, "{state:?} after {last:?}");
            last = state;
        }
        assert_eq!(last.generation, Generation(20_001));
    }

    #[test]
    fn rejects_the_file_of_another_node() {
        let error =
            PersistedState::next_start(Some(state(1, 5)), Some(state(2, 0).id), unix_time(1)).unwrap_err();
        assert!(matches!(error, StateFileError::NodeIdMismatch(id) if id == state(1, 0).id), "{error}");
        assert!(error.to_string().contains(&state(1, 0).id.to_string()), "{error}");
    }

    #[test]
    fn reads_the_written_state_and_leaves_no_temporary_file() {
        let dir = TempDir::new().unwrap();
        let file = state_file(&dir);
        assert!(file.read().unwrap().is_none());
        for generation in [1, u64::from(u32::MAX), CLOCK_GENERATION_MAX] {
            file.write(state(7, generation)).unwrap();
            assert_eq!(file.read().unwrap(), Some(state(7, generation)));
        }
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }

    #[test]
    fn rejects_files_with_other_contents_and_does_not_change_them() {
        let dir = TempDir::new().unwrap();
        let valid = state(7, 5).to_text();
        let (too_large, without_id) = ("x".repeat(1 << 20), &valid[..FILE_HEADER.len() + 8]);
        for text in ["7", "root:x:0:0", &too_large, without_id, "\0\0\0"] {
            fs::write(state_file(&dir).path(), text).unwrap();
            let error = state_file(&dir).read().unwrap_err();
            assert!(matches!(error, StateFileError::NotAStateFile), "{error} for {text:.40}");
            assert_eq!(fs::read_to_string(state_file(&dir).path()).unwrap(), *text);
        }
        fs::write(state_file(&dir).path(), "").unwrap();
        assert!(state_file(&dir).read().unwrap().is_none(), "an empty file means a first start");
    }

    #[test]
    fn keeps_the_id_of_a_file_with_an_unusual_generation() {
        let dir = TempDir::new().unwrap();
        let valid = state(7, 5).to_text();
        for generation in
            ["", "generation", "generation 5x", "generation 18446744073709551615", "generation -1"]
        {
            fs::write(state_file(&dir).path(), valid.replace("generation 5", generation)).unwrap();
            let previous = state_file(&dir).read().unwrap();
            assert_eq!(previous, Some(state(7, 0)), "{generation}");
            let next = PersistedState::next_start(previous, None, unix_time(9_000)).unwrap();
            assert_eq!(next, state(7, 9_000));
        }
    }

    #[test]
    fn a_missing_directory_is_an_error_and_a_failed_write_keeps_the_old_state() {
        let dir = TempDir::new().unwrap();
        let missing = StateFile::new(dir.path().join("missing").join("node"));
        assert!(matches!(missing.read(), Err(StateFileError::ReadFailed(_))));
        // The write fails, because the name of the temporary file is too long.
        let file = StateFile::new(dir.path().join("n".repeat(255)));
        fs::write(file.path(), state(7, 5).to_text()).unwrap();
        file.write(state(7, 6)).unwrap_err();
        assert_eq!(file.read().unwrap(), Some(state(7, 5)));
    }

    #[test]
    fn a_running_node_writes_one_state_at_a_time_and_each_generation_once() {
        let mut persister = StatePersister::new(StateFile::new("node".into()), state(7, 5));
        assert!(persister.take_due_write(Generation(5)).is_none());
        assert_eq!(persister.take_due_write(Generation(6)).unwrap().1, state(7, 6));
        assert!(persister.take_due_write(Generation(9)).is_none(), "a write is in progress");
        persister.handle_write_result(Ok(()));
        assert_eq!(persister.take_due_write(Generation(9)).unwrap().1, state(7, 9));
        persister.handle_write_result(Err(io::ErrorKind::StorageFull.into()));
        assert!(persister.take_due_write(Generation(9)).is_none(), "a failed write is not retried");
    }

    #[test]
    fn a_write_keeps_other_files_in_the_directory() {
        let dir = TempDir::new().unwrap();
        let neighbour = dir.path().join("node.new");
        fs::write(&neighbour, "notes").unwrap();

        state_file(&dir).write(state(7, 5)).unwrap();

        assert_eq!(fs::read_to_string(neighbour).unwrap(), "notes");
    }

    #[test]
    fn a_write_keeps_a_file_that_has_replaced_the_state_file() {
        let dir = TempDir::new().unwrap();
        let file = state_file(&dir);
        file.write(state(7, 5)).unwrap();

        for text in ["notes", "rpcnet node\nversion 2\n", &state(8, 5).to_text()] {
            fs::write(file.path(), text).unwrap();
            file.write(state(7, 6)).unwrap_err();
            assert_eq!(fs::read_to_string(file.path()).unwrap(), text);
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_write_keeps_a_symbolic_link_and_updates_its_target() {
        let dir = TempDir::new().unwrap();
        let file = state_file(&dir);
        std::os::unix::fs::symlink("target", file.path()).unwrap();

        for generation in [5, 6] {
            file.write(state(7, generation)).unwrap();
            assert!(file.path().is_symlink());
            assert_eq!(
                fs::read_to_string(dir.path().join("target")).unwrap(),
                state(7, generation).to_text()
            );
        }
    }

    #[cfg(unix)]
    #[test]
    fn a_write_keeps_a_special_file() {
        let dir = TempDir::new().unwrap();
        let file = state_file(&dir);
        let _socket = std::os::unix::net::UnixListener::bind(file.path()).unwrap();

        let error = file.write(state(7, 5)).unwrap_err();

        assert!(error.to_string().contains("not a regular file"), "{error}");
        assert!(file.path().exists() && !file.path().is_file());
    }
}
