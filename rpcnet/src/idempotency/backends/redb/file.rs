//! Opens the file of a store, and rejects a damaged one.

use std::{
    fs::{File, OpenOptions},
    io::{self, BufReader, Read as _},
    path::Path,
};

use redb::{Database, DatabaseError, ReadOnlyDatabase, StorageError, backends::FileBackend};

use super::{tables::FORMAT_VERSION, transaction};
use crate::idempotency::values::unknown_version_cause;

/// Opens or creates the database. Returns the cause of a failure.
pub(super) fn open_database(path: &Path) -> Result<Database, String> {
    open_file(path)
        .and_then(|file| discard_unfinished_creation(&file, path))
        .map_err(|error| error.to_string())?;

    if let Some(version) = unknown_version(path) {
        return Err(unknown_version_cause(version, FORMAT_VERSION));
    }

    let file = open_file(path).map_err(|error| error.to_string())?;
    let backend = FileBackend::new(file).map_err(|error| error.to_string())?;

    // Without the check, redb trusts a file that was closed properly, and panics when it reaches a damaged page.
    Database::builder().set_check_integrity_on_open(true).create_with_backend(backend).map_err(|error| match error {
        DatabaseError::Storage(StorageError::Corrupted(cause)) => {
            format!("the file is damaged ({cause}): restore it from a backup, or delete it to start without its data")
        }
        error => error.to_string(),
    })
}

fn open_file(path: &Path) -> io::Result<File> {
    let mut options = OpenOptions::new();
    options.read(true).write(true).create(true).truncate(false);

    // The file contains responses and the secret of the store.
    #[cfg(unix)]
    std::os::unix::fs::OpenOptionsExt::mode(&mut options, 0o600);

    options.open(path)
}

/// Empties a file whose creation has failed, for example on a full disk.
fn discard_unfinished_creation(file: &File, path: &Path) -> io::Result<()> {
    // If another process has the lock, redb reports that the file is open.
    if file.try_lock().is_err() {
        return Ok(());
    }

    if is_unfinished(file)? {
        tracing::warn!(path = %path.display(), "the file of the request store contains no data: creating the store again");
        file.set_len(0)?;
    }

    // Closing the file is not enough: a child process that another thread is starting shares the lock until its `exec`.
    file.unlock()
}

/// redb first sets the size, then writes its header, and last the magic number at the start. It rejects a file that has a size but no
/// magic number.
fn is_unfinished(file: &File) -> io::Result<bool> {
    const MAGIC_NUMBER_BYTES: usize = 9;
    const HEADER_PAGE_BYTES: usize = 4_096;
    /// Above the size of a new database, which is about 1 MiB.
    const NEW_FILE_BYTES_MAX: u64 = 2 << 20;

    if !(HEADER_PAGE_BYTES as u64..NEW_FILE_BYTES_MAX).contains(&file.metadata()?.len()) {
        return Ok(false);
    }

    for (offset, byte) in BufReader::new(file).bytes().enumerate() {
        if byte? != 0 && !(MAGIC_NUMBER_BYTES..HEADER_PAGE_BYTES).contains(&offset) {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Returns the format version of the file if this release cannot read it. Reads only, because opening a file for writing changes
/// its bytes. If the file is new or needs a repair, `RedbStore::with_database` checks the version.
fn unknown_version(path: &Path) -> Option<u128> {
    let read = || transaction::unknown_version(&ReadOnlyDatabase::open(path).ok()?).ok()?;

    // redb cannot check the integrity of a file that it only reads. The next step reports the damage.
    std::panic::catch_unwind(read).ok()?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_file_opens_while_a_child_process_has_the_descriptor_of_its_check() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("records.redb");

        let inherited = open_file(&path).unwrap();
        discard_unfinished_creation(&inherited, &path).unwrap();

        open_database(&path).unwrap();
    }
}
