//! Tests a disk that becomes full while the store is open.

use std::{
    io::{Error, ErrorKind},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
};

use redb::{Database, StorageBackend, backends::InMemoryBackend};

use super::{RedbStore, cache_over, simulate_crash};
use crate::{
    base::{Executed, Reason},
    idempotency::{
        CacheLimits,
        store::RecordStore as _,
        store::conformance::{OUTCOME_UNKNOWN, begin_execution, keyed_call, replay, responded, response},
    },
};

/// A disk in memory that keeps its content when the database is closed, and can be full.
#[derive(Debug, Clone, Default)]
struct TestDisk {
    backend: Arc<InMemoryBackend>,
    is_full: Arc<AtomicBool>,
}

impl TestDisk {
    fn check_space(&self) -> Result<(), Error> {
        match self.is_full.load(Ordering::SeqCst) {
            true => Err(ErrorKind::StorageFull.into()),
            false => Ok(()),
        }
    }

    fn open_store(&self) -> RedbStore {
        let database = Database::builder().create_with_backend(self.clone()).expect("the database is intact");
        RedbStore::with_database(Arc::new(database), CacheLimits::default()).expect("cannot open the tables")
    }
}

impl StorageBackend for TestDisk {
    fn len(&self) -> Result<u64, Error> {
        self.backend.len()
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> Result<(), Error> {
        self.backend.read(offset, out)
    }

    fn set_len(&self, len: u64) -> Result<(), Error> {
        self.check_space().and_then(|()| self.backend.set_len(len))
    }

    fn sync_data(&self) -> Result<(), Error> {
        self.check_space().and_then(|()| self.backend.sync_data())
    }

    fn write(&self, offset: u64, data: &[u8]) -> Result<(), Error> {
        self.check_space().and_then(|()| self.backend.write(offset, data))
    }
}

#[tokio::test(start_paused = true)]
async fn full_disk_rejects_new_requests_until_the_store_is_reopened() {
    let disk = TestDisk::default();
    let store = disk.open_store();
    let cache = cache_over(&store);
    begin_execution(&cache, &keyed_call(1, b"")).await.finish(&responded(3)).await;
    let lease = begin_execution(&cache, &keyed_call(2, b"")).await;
    disk.is_full.store(true, Ordering::SeqCst);
    let unavailable = Err((Reason::StoreUnavailable, Executed::No));
    assert_eq!(replay(&cache, &keyed_call(3, b"")).await, unavailable);
    lease.finish(&responded(3)).await;
    disk.is_full.store(false, Ordering::SeqCst);
    store.check_health().await.expect_err("the store must be reopened");
    assert_eq!(replay(&cache, &keyed_call(3, b"")).await, unavailable, "the store must be reopened");
    assert_eq!(replay(&cache, &keyed_call(2, b"")).await, unavailable, "its response was not recorded");
    drop((cache, store));
    let cache = cache_over(&disk.open_store());
    assert_eq!(replay(&cache, &keyed_call(1, b"")).await, Ok(response(3)));
    assert_eq!(replay(&cache, &keyed_call(2, b"")).await, OUTCOME_UNKNOWN, "its response was not recorded");
    simulate_crash(begin_execution(&cache, &keyed_call(3, b"")).await);
}
