//! Writes a set of files completely or not at all.

use std::{
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use crate::output;

/// The changes to the file system so far. A drop without [`keep`](Self::keep) reverts them.
#[derive(Default)]
pub(super) struct Changes(Vec<(PathBuf, Change)>);

enum Change {
    CreatedFolder,
    CreatedFile,
    Edited { original: Vec<u8> },
}

impl Changes {
    /// Creates a file and its folders. Fails if the file exists.
    pub(super) fn create(&mut self, path: &Path, text: &str) -> Result<(), String> {
        self.create_file(path, text).map_err(|error| cannot_write(path, &error))
    }

    /// Replaces the content of a file by the result of `edit`.
    pub(super) fn edit(&mut self, path: &Path, edit: impl FnOnce(&[u8]) -> Vec<u8>) -> Result<(), String> {
        self.edit_file(path, edit).map_err(|error| cannot_write(path, &error))
    }

    pub(super) fn keep(mut self) {
        self.0.clear();
    }

    fn create_file(&mut self, path: &Path, text: &str) -> io::Result<()> {
        let folders = Vec::from_iter(path.ancestors().skip(1));
        for folder in folders.into_iter().rev() {
            if !folder.as_os_str().is_empty() && !folder.is_dir() {
                fs::create_dir(folder)?;
                self.0.push((folder.to_owned(), Change::CreatedFolder));
            }
        }

        let mut file = File::create_new(path)?;
        self.0.push((path.to_owned(), Change::CreatedFile));
        file.write_all(text.as_bytes())
    }

    fn edit_file(&mut self, path: &Path, edit: impl FnOnce(&[u8]) -> Vec<u8>) -> io::Result<()> {
        let original = fs::read(path)?;
        let edited = edit(&original);
        if edited == original {
            return Ok(());
        }

        let file = open(path)?;
        self.0.push((path.to_owned(), Change::Edited { original }));
        overwrite(file, &edited)
    }
}

impl Drop for Changes {
    fn drop(&mut self) {
        for (path, change) in self.0.drain(..).rev() {
            let reverted = match change {
                Change::CreatedFolder => fs::remove_dir(&path),
                Change::CreatedFile => fs::remove_file(&path),
                Change::Edited { original } => open(&path).and_then(|file| overwrite(file, &original)),
            };
            if let Err(error) = reverted {
                output::error(format_args!("cannot revert the change of {}: {error}", path.display()));
            }
        }
    }
}

fn open(path: &Path) -> io::Result<File> {
    File::options().write(true).open(path)
}

/// Writes in place, so that the file keeps its owner, mode and links. It also keeps its blocks, which a revert on a full disk needs.
fn overwrite(mut file: File, content: &[u8]) -> io::Result<()> {
    file.write_all(content)?;
    file.set_len(content.len() as u64)
}

fn cannot_write(path: &Path, error: &io::Error) -> String {
    format!("cannot write {}: {error}", path.display())
}
