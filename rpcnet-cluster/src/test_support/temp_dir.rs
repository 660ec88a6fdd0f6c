//! A temporary directory.

use std::fs;
use std::path::PathBuf;

use uuid::Uuid;

/// A directory that is removed at the end of the test.
pub(crate) struct TempDir(pub(crate) PathBuf);

impl TempDir {
    pub(crate) fn new() -> Self {
        // The name is short, because the path of a Unix domain socket is limited to about 100 bytes.
        let path = std::env::temp_dir().join(format!("rpcnet-{:x}", Uuid::new_v4().as_u64_pair().1));
        fs::create_dir(&path).expect("the temporary directory is writable");
        Self(path)
    }
}

impl Drop for TempDir {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}
