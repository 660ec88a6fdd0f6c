//! The input: files of a folder in chunks, with the expected result of each chunk.

use std::{
    fmt, fs,
    io::{self, Read},
    path::{Path, PathBuf},
};

use bytes::Bytes;

use crate::compression::{CHUNK_BYTES_MAX, CompressedChunk};

/// The input chunks. Never empty.
#[derive(Debug)]
pub(crate) struct Corpus {
    pub(crate) folder: PathBuf,
    /// The chunks of all files, sorted by path.
    pub(crate) chunks: Vec<Chunk>,
    /// The number of files that were read.
    pub(crate) files: usize,
    /// The number of files and folders that could not be read.
    pub(crate) unreadable: usize,
    /// Whether a limit was reached, so that some files are missing.
    pub(crate) truncated: bool,
}

/// A chunk of a file.
#[derive(Debug)]
pub(crate) struct Chunk {
    pub(crate) bytes: Bytes,
    /// The expected result, computed in advance so that the check of a response is cheap.
    pub(crate) expected: CompressedChunk,
}

/// There is no input.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CorpusError {
    #[error("cannot read the input folder {}: {source}", folder.display())]
    Unreadable { folder: PathBuf, source: io::Error },
    #[error(
        "no input in {}: the folder contains no readable file with content (hidden files, folders that contain \
         {CACHE_TAG}, and links are skipped)",
        folder.display()
    )]
    Empty { folder: PathBuf },
}

/// The file that marks a folder as a cache, such as cargo's `target`: <https://bford.info/cachedir/>.
const CACHE_TAG: &str = "CACHEDIR.TAG";

impl Corpus {
    /// The maximum input size. The program compresses it at the start within half a second, and keeps it in memory.
    const BYTES_MAX: usize = 16 * 1024 * 1024;
    /// The maximum number of files and folders. Limits the time for folders with many empty files.
    const ENTRIES_MAX: usize = 100_000;

    /// Reads all files in a folder and its subfolders, and computes the expected results.
    pub(crate) fn read(folder: &Path) -> Result<Self, CorpusError> {
        let unreadable = |source| CorpusError::Unreadable { folder: folder.to_owned(), source };
        let folder = folder.canonicalize().map_err(unreadable)?;
        // Reads the folder itself even if it is hidden or a cache.
        let entries = sorted_entries(&folder).map_err(unreadable)?;
        let mut corpus = Self { folder, chunks: Vec::new(), files: 0, unreadable: 0, truncated: false };
        corpus.read_entries(entries);
        match corpus.chunks.is_empty() {
            true => Err(CorpusError::Empty { folder: corpus.folder }),
            false => Ok(corpus),
        }
    }

    /// Returns the total size of the chunks in bytes.
    pub(crate) fn bytes(&self) -> usize {
        self.chunks.iter().map(|chunk| chunk.bytes.len()).sum()
    }

    /// Reads files and folders in the order of their paths, so that each run has the same input.
    fn read_entries(&mut self, mut entries: Vec<fs::DirEntry>) {
        entries.reverse();
        let (mut seen, mut bytes) = (0, 0);
        while let Some(entry) = entries.pop() {
            seen += 1;
            if bytes >= Self::BYTES_MAX || seen > Self::ENTRIES_MAX {
                self.truncated = true;
                return;
            }
            if entry.file_name().as_encoded_bytes().starts_with(b".") {
                continue;
            }
            let bytes_read = match entry.file_type() {
                Ok(kind) if kind.is_dir() => folder_entries(&entry.path()).map(|children| {
                    entries.extend(children.into_iter().rev());
                    0
                }),
                Ok(kind) if kind.is_file() => self.read_file(&entry.path(), Self::BYTES_MAX - bytes),
                // Skips links, which can form a cycle, and pipes, which can be endless.
                Ok(_) => Ok(0),
                Err(error) => Err(error),
            };
            match bytes_read {
                Ok(bytes_read) => bytes += bytes_read,
                Err(_) => self.unreadable += 1,
            }
        }
    }

    /// Reads at most `bytes_max` bytes of a file. If an error occurs, the chunks before it are kept.
    fn read_file(&mut self, path: &Path, bytes_max: usize) -> io::Result<usize> {
        let length = fs::metadata(path)?.len();
        let mut file = fs::File::open(path)?.take(bytes_max as u64);
        let mut bytes_read = 0;
        loop {
            let mut bytes = Vec::new();
            file.by_ref().take(CHUNK_BYTES_MAX as u64).read_to_end(&mut bytes)?;
            if bytes.is_empty() {
                break;
            }
            self.files += usize::from(bytes_read == 0);
            bytes_read += bytes.len();
            self.chunks.push(Chunk { expected: CompressedChunk::from_bytes(&bytes), bytes: bytes.into() });
        }
        self.truncated |= length > bytes_read as u64;
        Ok(bytes_read)
    }
}

impl fmt::Display for Corpus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (chunks, files, kib) = (self.chunks.len(), self.files, self.bytes().div_ceil(1024));
        write!(f, "{chunks} chunks of {files} files, {kib} KiB, from {}", self.folder.display())?;
        if self.truncated {
            f.write_str("; the rest is skipped")?;
        }
        if self.unreadable > 0 {
            write!(f, "; {} files or folders could not be read", self.unreadable)?;
        }
        Ok(())
    }
}

/// Returns the entries of a folder, or none if it is a cache.
fn folder_entries(path: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let entries = sorted_entries(path)?;
    let is_cache = entries.iter().any(|entry| entry.file_name() == CACHE_TAG);
    Ok(if is_cache { Vec::new() } else { entries })
}

fn sorted_entries(folder: &Path) -> io::Result<Vec<fs::DirEntry>> {
    let mut entries: Vec<_> = fs::read_dir(folder)?.collect::<Result<_, _>>()?;
    entries.sort_by_key(fs::DirEntry::file_name);
    Ok(entries)
}

#[cfg(test)]
mod tests {
    use tempfile::TempDir;

    use super::*;

    fn folder_with(files: &[(&str, &[u8])]) -> TempDir {
        let folder = TempDir::new().unwrap();
        for (name, content) in files {
            let file = folder.path().join(name);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, content).unwrap();
        }
        folder
    }

    fn chunk_contents(corpus: &Corpus) -> Vec<&[u8]> {
        corpus.chunks.iter().map(|chunk| &chunk.bytes[..]).collect()
    }

    #[test]
    fn reads_files_in_path_order_and_skips_hidden_files_and_caches() {
        let folder = folder_with(&[
            ("b/two", b"2"),
            ("a", b"1"),
            ("c", b"3"),
            ("empty", b""),
            (".git/config", b"hidden"),
            ("b/.hidden", b"hidden"),
            ("target/CACHEDIR.TAG", b"Signature"),
            ("target/release/cluster", b"cached"),
        ]);
        let corpus = Corpus::read(folder.path()).unwrap();
        assert_eq!(chunk_contents(&corpus), [b"1", b"2", b"3"]);
        assert_eq!((corpus.files, corpus.bytes(), corpus.unreadable, corpus.truncated), (3, 3, 0, false));
    }

    #[test]
    fn splits_a_file_into_chunks() {
        let content: Vec<u8> = (0..CHUNK_BYTES_MAX * 2 + 1).map(|n| (n / 1000) as u8).collect();
        let folder = folder_with(&[("file", &content)]);
        let corpus = Corpus::read(folder.path()).unwrap();
        let sizes: Vec<_> = corpus.chunks.iter().map(|chunk| chunk.bytes.len()).collect();
        assert_eq!((sizes, corpus.files), (vec![CHUNK_BYTES_MAX, CHUNK_BYTES_MAX, 1], 1));
        assert_eq!(chunk_contents(&corpus).concat(), content);
        assert!(
            corpus.chunks.iter().all(|chunk| chunk.expected == CompressedChunk::from_bytes(&chunk.bytes))
        );
    }

    #[test]
    fn reports_input_beyond_the_size_limit_as_truncated() {
        let content = vec![7; Corpus::BYTES_MAX + 1];
        let folder = folder_with(&[("large", &content), ("more", b"more")]);
        let corpus = Corpus::read(folder.path()).unwrap();
        assert_eq!((corpus.bytes(), corpus.truncated), (Corpus::BYTES_MAX, true));
    }

    #[cfg(unix)]
    #[test]
    fn skips_cyclic_links() {
        let folder = folder_with(&[("a", b"1")]);
        std::os::unix::fs::symlink(folder.path(), folder.path().join("again")).unwrap();
        assert_eq!(chunk_contents(&Corpus::read(folder.path()).unwrap()), [b"1"]);
    }

    #[test]
    fn missing_input_is_an_error_with_the_folder() {
        let folder = folder_with(&[("empty", b""), (".hidden", b"hidden")]);
        let missing = folder.path().join("missing");
        for (path, expected) in [
            (missing.as_path(), "cannot read the input folder"),
            (&folder.path().join("empty"), "cannot read the input folder"),
            (folder.path(), "no input in"),
        ] {
            let error = Corpus::read(path).unwrap_err().to_string();
            assert!(error.starts_with(expected) && error.contains(path.to_str().unwrap()), "{error}");
        }
    }
}
