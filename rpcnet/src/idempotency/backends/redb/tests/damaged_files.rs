//! Tests files that are unfinished or damaged.

use std::{
    fs::{self, File},
    io::{Error, ErrorKind},
    sync::atomic::{AtomicUsize, Ordering},
};

use redb::{Database, StorageBackend, backends::FileBackend};

use super::{cache_over, open_store, temp_dir};
use crate::idempotency::store::conformance::{begin_execution, keyed_call, replay, responded, response};

const FILE_NAME: &str = "records.redb";
const PAGE_BYTES: usize = 4_096;

/// A file on a disk that is full after a number of writes. Setting the size needs no space.
#[derive(Debug)]
struct FillingDisk {
    file: FileBackend,
    writes_left: AtomicUsize,
}

impl StorageBackend for FillingDisk {
    fn len(&self) -> Result<u64, Error> {
        self.file.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), Error> {
        self.file.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), Error> {
        self.file.set_len(len)
    }

    fn sync_data(&self) -> Result<(), Error> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), Error> {
        let left =
            self.writes_left.fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1));
        left.map_err(|_| ErrorKind::StorageFull)?;
        self.file.write(offset, data)
    }
}

#[test]
fn file_whose_creation_failed_on_a_full_disk_opens_later() {
    for writes in 0.. {
        let folder = temp_dir();
        let file = FileBackend::new(File::create_new(folder.path().join(FILE_NAME)).unwrap()).unwrap();
        let disk = FillingDisk { file, writes_left: writes.into() };
        if Database::builder().create_with_backend(disk).is_ok() {
            assert!(writes >= 2, "the creation has several steps");
            break;
        }

        open_store(&folder).unwrap_or_else(|error| panic!("after {writes} writes: {error}"));
    }
}

#[tokio::test(start_paused = true)]
async fn zeroed_page_causes_an_error_or_loses_no_record() {
    let folder = temp_dir();
    let path = folder.path().join(FILE_NAME);

    let cache = cache_over(&open_store(&folder).unwrap());
    for id in 1..=3 {
        begin_execution(&cache, &keyed_call(id, b"")).await.finish(&responded(3)).await;
    }
    drop(cache);

    let intact = fs::read(&path).unwrap();
    let used_pages =
        intact.chunks(PAGE_BYTES).enumerate().filter(|(_, page)| page.iter().any(|byte| *byte != 0));
    let mut errors = Vec::new();
    for (page, _) in used_pages {
        let mut damaged = intact.clone();
        damaged[page * PAGE_BYTES..][..PAGE_BYTES].fill(0);
        fs::write(&path, damaged).unwrap();

        match open_store(&folder).map(|store| cache_over(&store)) {
            Ok(cache) => {
                for id in 1..=3 {
                    assert_eq!(replay(&cache, &keyed_call(id, b"")).await, Ok(response(3)), "page {page}");
                }
            }
            Err(error) => errors.push(error.to_string()),
        }
    }

    assert!(errors.iter().all(|error| error.contains(FILE_NAME)), "{errors:#?}");
    assert!(errors.iter().any(|error| error.contains("damaged") && error.contains("backup")), "{errors:#?}");
}

#[cfg(unix)]
#[test]
fn only_the_owner_can_read_a_new_file() {
    use std::os::unix::fs::PermissionsExt as _;

    let folder = temp_dir();
    open_store(&folder).unwrap();

    let mode = fs::metadata(folder.path().join(FILE_NAME)).unwrap().permissions().mode();
    assert_eq!(mode & 0o777, 0o600);
}
