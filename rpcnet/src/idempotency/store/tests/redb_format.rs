//! Tests of the content of a redb file, and of files that this release must not change.

use std::{collections::BTreeSet, fs, sync::Arc};

use redb::{
    Database, Key, ReadableDatabase as _, ReadableTable as _, TableDefinition, TableHandle as _, Value,
};
use tempfile::TempDir;

use super::{Encoding, RECORDS, aliases, limits, read_fixture, start_server};
use crate::{
    CacheLimits,
    store::{RecordStore as _, RedbStore, StoreError},
};

const HEADER: TableDefinition<'_, &str, u128> = TableDefinition::new("rpcnet.facts");
const VALUES: TableDefinition<'_, u128, (u128, u128)> = TableDefinition::new("rpcnet.values");

fn unpack(release: &str) -> Vec<u8> {
    unpack_file(release, "records.redb.gz")
}

pub(super) fn unpack_file(release: &str, name: &str) -> Vec<u8> {
    const GZIP_HEADER_BYTES: usize = 10;
    miniz_oxide::inflate::decompress_to_vec(&read_fixture(release, name)[GZIP_HEADER_BYTES..]).unwrap()
}

pub(super) fn restore(folder: &TempDir, release: &str, limits: CacheLimits) -> RedbStore {
    fs::write(folder.path().join(release), unpack(release)).unwrap();
    RedbStore::open(folder.path().join(release), limits).unwrap()
}

fn insert(database: &Database, table: TableDefinition<'_, &'static str, u128>, key: &str, value: u128) {
    let transaction = database.begin_write().unwrap();
    transaction.open_table(table).unwrap().insert(key, value).unwrap();
    transaction.commit().unwrap();
}

pub(super) fn rows<K: Key + 'static, V: Value + 'static>(
    database: &Database,
    name: &str,
    format: impl Fn(K::SelfType<'_>, V::SelfType<'_>) -> String,
) -> BTreeSet<String> {
    let table = database.begin_read().unwrap().open_table(TableDefinition::<K, V>::new(name)).unwrap();
    table.iter().unwrap().map(Result::unwrap).map(|(key, value)| format(key.value(), value.value())).collect()
}

/// Returns the names and the rows of the tables that `92f950c` knows, without the times.
fn dump(database: &Database) -> [BTreeSet<String>; 9] {
    let transaction = database.begin_read().unwrap();
    let tables = transaction.list_tables().unwrap();
    [
        tables
            .map(|table| table.name().to_owned())
            .filter(|name| name != VALUES.name() && name != "rpcnet.journals")
            .collect(),
        rows::<&str, u128>(database, "rpcnet.facts", |name, value| {
            format!("{name} {:?}", (name != "clock").then_some(value))
        })
        .into_iter()
        .filter(|row| !row.starts_with("stat_"))
        .collect(),
        rows::<u128, (u8, u128, u64, u64, u64, Vec<u8>)>(database, "rpcnet.records", |id, row| {
            format!("{id} {:?}", (row.0, row.1, row.2, row.3, row.5))
        }),
        rows::<u128, ()>(database, "rpcnet.running", |id, ()| id.to_string()),
        rows::<(u64, u128), ()>(database, "rpcnet.ended", |(_, id), ()| id.to_string()),
        rows::<(u64, u64, u128), ()>(database, "rpcnet.ended_of", |(caller, _, id), ()| {
            format!("{caller} {id}")
        }),
        rows::<(u64, u64, u128), u64>(database, "rpcnet.answers", |(caller, _, id), bytes| {
            format!("{caller} {id} {bytes}")
        }),
        rows::<u64, (u64, u64)>(database, "rpcnet.callers", |caller, usage| format!("{caller} {usage:?}")),
        rows::<(u64, u64), ()>(database, "rpcnet.keepers", |key, ()| format!("{key:?}")),
    ]
}

/// Returns a database in which this release has recorded the calls of the fixtures, and that of `release`.
async fn record_beside(folder: &TempDir, release: &str) -> (Arc<Database>, Database) {
    let secret = restore(folder, release, limits()).secret();
    let database = Arc::new(Database::create(folder.path().join("new")).unwrap());
    insert(&database, HEADER, "secret", u128::from_le_bytes(secret));

    let store = RedbStore::with_database(Arc::clone(&database), limits()).unwrap();
    start_server(Arc::new(store)).await.record(Encoding::Bincode, &|channel| channel).await;

    fs::write(folder.path().join("released"), unpack(release)).unwrap();
    (database, Database::open(folder.path().join("released")).unwrap())
}

#[tokio::test]
async fn same_calls_write_the_same_tables_as_92f950c() {
    let folder = TempDir::new().unwrap();
    let (written, released) = record_beside(&folder, "92f950c").await;
    assert_eq!(dump(&written), dump(&released));
}

#[tokio::test]
async fn same_calls_write_the_same_tables_as_f9a3adc4_with_further_value_fingerprints() {
    let folder = TempDir::new().unwrap();
    let (written, released) = record_beside(&folder, "f9a3adc4").await;
    assert_eq!(dump(&written), dump(&released));

    let values =
        |database| rows::<u128, (u128, u128)>(database, VALUES.name(), |id, row| format!("{id} {row:?}"));
    assert_eq!(values(&released).len(), 3, "only the orders contain a map");
    assert_eq!(&values(&written) & &values(&released), values(&released));
    assert_eq!(values(&written).len(), RECORDS);
}

#[test]
fn fingerprints_of_records_that_92f950c_has_removed_or_replaced_are_removed() {
    let folder = TempDir::new().unwrap();
    fs::write(folder.path().join("released"), unpack("92f950c")).unwrap();
    let database = Arc::new(Database::open(folder.path().join("released")).unwrap());

    let records = rows::<u128, (u8, u128, u64, u64, u64, Vec<u8>)>(&database, "rpcnet.records", |id, row| {
        format!("{id} {}", row.1)
    });
    let mut records = records.iter().map(|row| row.split(' ').map(|number| number.parse().unwrap()));
    let kept: Vec<u128> = records.next().unwrap().collect();
    let replaced: Vec<u128> = records.next().unwrap().collect();

    let transaction = database.begin_write().unwrap();
    for (record, fingerprint) in [(kept[0], kept[1]), (replaced[0], 0), (7, 0)] {
        transaction.open_table(VALUES).unwrap().insert(record, (fingerprint, 1)).unwrap();
    }
    transaction.commit().unwrap();

    let _store = RedbStore::with_database(Arc::clone(&database), limits()).unwrap();
    let values = rows::<u128, (u128, u128)>(&database, VALUES.name(), |record, _| record.to_string());
    assert_eq!(values, [kept[0].to_string()].into());
}

#[test]
fn only_the_first_start_repairs_a_file() {
    let database =
        Arc::new(redb::Builder::new().create_with_backend(redb::backends::InMemoryBackend::new()).unwrap());
    let stale_rows_after_start = || {
        let transaction = database.begin_write().unwrap();
        transaction.open_table(VALUES).unwrap().insert(7, (0, 1)).unwrap();
        transaction.commit().unwrap();

        let _store = RedbStore::with_database(Arc::clone(&database), limits()).unwrap();
        rows::<u128, (u128, u128)>(&database, VALUES.name(), |record, _| record.to_string()).len()
    };

    assert_eq!([stale_rows_after_start(), stale_rows_after_start()], [0, 1]);
}

#[test]
fn file_of_a_newer_version_is_refused_and_unchanged() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("newer");
    let database = Arc::new(Database::create(&path).unwrap());
    insert(&database, HEADER, "form", 2);
    insert(&database, TableDefinition::new("rpcnet.records"), "another type", 0);
    let error = RedbStore::with_database(database, limits()).unwrap_err();
    assert!(matches!(error, StoreError::UnknownFormat), "{error}");

    let before = fs::read(&path).unwrap();
    let error = RedbStore::open(&path, limits()).unwrap_err().to_string();
    assert!(error.contains("format version 2") && error.contains("upgrade"), "{error}");
    assert!(fs::read(&path).unwrap() == before);
}

#[test]
fn foreign_file_is_refused_and_unchanged() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("foreign");
    let starts_with_zeros = [vec![0; 8192], vec![7; 100]].concat();
    let truncated = unpack("92f950c")[..5000].to_vec();
    for content in [b"x".to_vec(), b"port = 7000\n".repeat(1000), vec![0; 100], starts_with_zeros, truncated]
    {
        fs::write(&path, &content).unwrap();
        let result = RedbStore::open(&path, limits());
        assert!(matches!(result, Err(StoreError::Open { .. })), "{} bytes: {result:?}", content.len());
        assert!(fs::read(&path).unwrap() == content, "{} bytes", content.len());
    }

    RedbStore::open(folder.path(), limits()).unwrap_err();
    assert_eq!(fs::read_dir(folder.path()).unwrap().count(), 1);
}

#[test]
fn tables_of_the_application_are_kept() {
    let folder = TempDir::new().unwrap();
    let path = folder.path().join("ledger");
    insert(&Database::create(&path).unwrap(), TableDefinition::new("balances"), "ann", 5);

    let store = RedbStore::open(&path, limits()).unwrap();
    let balances = rows::<&str, u128>(store.database(), "balances", |name, cents| format!("{name} {cents}"));
    assert_eq!(balances, ["ann 5".to_owned()].into());
}

#[tokio::test]
async fn aliases_since_17f69c7e_lead_to_their_records() {
    check_aliases("17f69c7e").await;
    check_aliases("f715cfd7").await;
    check_aliases("71c31bd5").await;
    check_aliases("90640fc8").await;
}

async fn check_aliases(release: &str) {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("aliases");
    fs::write(&path, unpack_file(release, "aliases.redb.gz")).unwrap();
    let server = aliases::start_server(RedbStore::open(path, limits()).unwrap()).await;

    for (id, _, name) in aliases::CALLS {
        assert!(aliases::look_up(&server, id, name).await, "{name:?}");
        assert!(!aliases::look_up(&server, id, Some("spiffe://prod/other")).await);
    }
    aliases::call_as_each_client(&server).await;
    assert_eq!(server.executions(), 0);
}
