//! Tests of the import from Redis and redb.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use rpcnet::{
    CacheLimits, CallError, CallOptions, InProcessChannel, Reason, Server,
    prelude::Uuid,
    rpc_trait,
    store::{RecordStore, RedbStore, RedisSettings, RedisStore},
    workspace::{ExportError, Ownership, StoreExport},
};
use rpcnet_postgres::{ImportError, Imported, PostgresStore, import, test_server::TestPostgres};

use super::{
    aliases, assert_replays, connect, journals, orders, read_fixture, run_worker,
    sources::{KINDS, Kind, NAMESPACE, TestSource, target_url},
    steps,
};

const LAST_RELEASE: &str = "90640fc8";
const TICKET: Uuid = Uuid::from_u128(1);

fn sql(postgres: &TestPostgres, statements: &str) -> String {
    postgres.sql(&format!("SET search_path = rpcnet_{NAMESPACE}; {statements}"))
}

/// Returns a database with the data of a fixture, and its store.
async fn import_fixture(kind: Kind, release: &str, name: &str) -> (TestPostgres, PostgresStore) {
    let postgres = TestPostgres::spawn();
    TestSource::restore(kind, release, name).import(&postgres).await.unwrap();

    let store = connect(&postgres, NAMESPACE).await;
    (postgres, store)
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn records_since_92f950c_are_replayed() {
    let postgres = TestPostgres::spawn();

    for release in ["92f950c", "f9a3adc4", "17f69c7e", "f715cfd7", "71c31bd5", LAST_RELEASE] {
        for kind in KINDS {
            let namespace = format!("{kind:?}_{release}").to_lowercase();

            // The records of 92f950c have no window of their own, and must not expire before the calls.
            let url = format!("{}&namespace={namespace}&timeout=2min&window=99years", postgres.url());

            let imported = import(&TestSource::restore(kind, release, "records").url, &url).await.unwrap();
            assert_eq!(imported, Imported { records: 19, journals: 0, journals_with_gap: 0 }, "{namespace}");
            assert_replays(&postgres, &format!("rpcnet_{namespace}"), &url).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn records_of_2b7d8f3_are_refused() {
    let postgres = TestPostgres::spawn();

    for kind in KINDS {
        let result = TestSource::restore(kind, "2b7d8f3", "records").import(&postgres).await;

        assert!(
            matches!(result, Err(ImportError::Source(ExportError::FormerRecords))),
            "{kind:?}: {result:?}"
        );
        assert_eq!(sql(&postgres, "SELECT count(*) FROM records"), "0");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn records_of_2b7d8f3_are_refused_also_if_none_has_a_response() {
    let (postgres, source) = (TestPostgres::spawn(), TestSource::restore(Kind::Redis, "2b7d8f3", "records"));
    for record in source.query::<Vec<String>>(&["KEYS", "*:r:*"]) {
        source.query::<()>(&["HSET", &record, "s", "0"]);
    }

    let result = source.import(&postgres).await;
    assert!(matches!(result, Err(ImportError::Source(ExportError::FormerRecords))), "{result:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn aliases_lead_to_their_records() {
    let (_postgres, store) = import_fixture(Kind::Redb, LAST_RELEASE, "aliases").await;
    let server = aliases::start_server(store).await;

    for (id, _, name) in aliases::CALLS {
        assert!(aliases::look_up(&server, id, name).await, "{name:?}");
    }
    aliases::call_as_each_client(&server).await;
    assert_eq!(server.executions(), 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn open_orders_since_f715cfd7_continue_from_their_log_of_steps() {
    for release in ["f715cfd7", "71c31bd5", LAST_RELEASE] {
        for kind in KINDS {
            let (_postgres, store) = import_fixture(kind, release, "orders").await;
            orders::check_retries(store).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn open_orders_since_71c31bd5_continue_from_their_journals() {
    for release in ["71c31bd5", LAST_RELEASE] {
        for kind in KINDS {
            let (_postgres, store) = import_fixture(kind, release, "journals").await;
            journals::check_retries(store).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn open_orders_of_90640fc8_continue_with_the_values_of_run_step() {
    for kind in KINDS {
        let (_postgres, store) = import_fixture(kind, LAST_RELEASE, "steps").await;

        // The generator has checked that all stores lead to the same ids.
        steps::check_retries(store, &read_fixture(LAST_RELEASE, "steps.txt")).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_loss_of_the_source_holds_its_open_orders() {
    for release in ["71c31bd5", LAST_RELEASE] {
        for kind in KINDS {
            let (postgres, source) = (TestPostgres::spawn(), TestSource::restore(kind, release, "journals"));
            match kind {
                Kind::Redb => {
                    RedbStore::open(source.path(), CacheLimits::default()).unwrap().mark_restored().unwrap();
                }
                // No worker has seen this restart.
                Kind::Redis => source.query(&["HSET", "{rpcnet}:meta", "history", "earlier"]),
            }

            let imported = source.import(&postgres).await.unwrap();
            assert_eq!((imported.journals, imported.journals_with_gap), (6, 6), "{release} {kind:?}");
            journals::check_gap(connect(&postgres, NAMESPACE).await).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn an_order_whose_whole_journal_was_lost_is_held() {
    let (postgres, source) =
        (TestPostgres::spawn(), TestSource::restore(Kind::Redis, LAST_RELEASE, "journals"));

    // Redis has returned to a snapshot from just after the claims.
    source.query::<()>(&["HSET", "{rpcnet}:meta", "history", "earlier"]);
    for record in source.query::<Vec<String>>(&["ZRANGE", "{rpcnet}:journals", "0", "-1"]) {
        let key = format!("{{rpcnet}}:r:{record}");
        source
            .query::<()>(&["DEL", &format!("{{rpcnet}}:r:{}", source.query::<String>(&["HGET", &key, "k"]))]);

        let fields: Vec<String> = source.query(&["HKEYS", &key]);
        for field in fields.iter().filter(|field| field.starts_with(['j', 'k', 'l', 'm'])) {
            source.query::<()>(&["HDEL", &key, field]);
        }
        source.query::<()>(&["HSET", &key, "s", "0"]);
    }

    assert_eq!(source.import(&postgres).await.unwrap().journals, 0);
    journals::check_held(connect(&postgres, NAMESPACE).await).await;
}

/// The journals of the fixtures have times of 2020, as if the clock of their worker were far behind that of Redis.
#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_loss_before_the_last_write_of_a_journal_is_no_gap() {
    let (postgres, source) =
        (TestPostgres::spawn(), TestSource::restore(Kind::Redis, LAST_RELEASE, "journals"));

    let lost_at: String = source.query(&["HGET", "{rpcnet}:meta", "forgotten"]);
    source.query::<()>(&["HSET", "{rpcnet}:meta", "lost_at", &lost_at, "loss", "restart"]);
    for record in source.query::<Vec<String>>(&["ZRANGE", "{rpcnet}:journals", "0", "-1"]) {
        source.query::<()>(&["HSET", &format!("{{rpcnet}}:r:{record}"), "l", &format!("{lost_at}::")]);
    }

    assert_eq!(source.import(&postgres).await.unwrap().journals_with_gap, 0);
    journals::check_retries(connect(&postgres, NAMESPACE).await).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn workers_that_run_calls_without_a_record_leave_a_gap_in_each_journal() {
    let mut source = TestSource::restore(Kind::Redis, LAST_RELEASE, "journals");
    source.url += "&when_unavailable=run_unrecorded";

    assert_eq!(source.import(&TestPostgres::spawn()).await.unwrap().journals_with_gap, 6);
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn an_earlier_failover_of_the_target_and_later_expiries_are_no_loss() {
    let mut postgres = TestPostgres::spawn();
    postgres.fail_over();
    TestSource::restore(Kind::Redis, LAST_RELEASE, "journals").import(&postgres).await.unwrap();

    // The clean-up looks at each entry, and removes the rollback records. Their responses start with a time of 16 bytes.
    let is_rollback_record = "state = 'responded' AND substr(response, 1, 9) = '\\x000000000000000000'";
    sql(
        &postgres,
        &format!(
            "UPDATE records SET check_at = now(); UPDATE records SET ends_at = now(), kept_for = '0' WHERE {is_rollback_record}"
        ),
    );

    let store = connect(&postgres, NAMESPACE).await;
    let deadline = Instant::now() + Duration::from_secs(120);
    while sql(&postgres, "SELECT count(*) FROM records WHERE check_at <= now() OR check_at = 'infinity'")
        != "0"
    {
        assert!(Instant::now() < deadline, "the clean-up does not run");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    journals::check_retries(store).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn the_cluster_of_the_source_owns_the_target() {
    let mut source = TestSource::restore(Kind::Redis, LAST_RELEASE, "namespace");
    source.url += "&namespace=shop";

    let postgres = TestPostgres::spawn();
    connect(&postgres, NAMESPACE).await.claim_owner("other").await.unwrap();
    let result = source.import(&postgres).await;
    assert!(matches!(result, Err(ImportError::OtherOwner { .. })), "{result:?}");

    let postgres = TestPostgres::spawn();
    source.import(&postgres).await.unwrap();
    assert_eq!(connect(&postgres, NAMESPACE).await.claim_owner("other").await.unwrap(), "orders");
}

#[rpc_trait]
trait Tickets {
    /// Returns a new number in each run.
    async fn issue(&self, request_id: Uuid) -> rpcnet::Result<Uuid>;
}

impl Tickets for () {
    async fn issue(&self, _: Uuid) -> rpcnet::Result<Uuid> {
        Ok(Uuid::new_v4())
    }
}

fn serve(store: impl RecordStore) -> TicketsClient<InProcessChannel> {
    TicketsClient::new(Server::builder().service(TicketsServer::new(())).store(store).in_process().unwrap())
}

async fn open(kind: Kind, source: &TestSource) -> Arc<dyn RecordStore> {
    match kind {
        Kind::Redb => Arc::new(RedbStore::open(source.path(), CacheLimits::default()).unwrap()),
        Kind::Redis => Arc::new(RedisStore::connect(&source.url, RedisSettings::default()).await.unwrap()),
    }
}

/// Runs a worker that issues the tickets with the ids from 1, and stops it.
fn issue_tickets(kind: Kind, source: &TestSource, count: u128) -> Vec<Uuid> {
    run_worker(async || {
        let tickets = serve(open(kind, source).await);
        let mut numbers = Vec::new();
        for id in 1..=count {
            numbers.push(tickets.issue(Uuid::from_u128(id)).await.unwrap());
        }
        numbers
    })
}

async fn retry(
    tickets: &TicketsClient<InProcessChannel>,
    first_sent_at: Instant,
) -> Result<(), Option<Reason>> {
    let result = tickets.with(CallOptions::new().first_sent_at(first_sent_at)).issue(Uuid::new_v4()).await;
    result.map(drop).map_err(|error: CallError| error.reason())
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn records_of_several_batches_keep_their_responses_ages_and_windows() {
    for kind in KINDS {
        let (postgres, source) = (TestPostgres::spawn(), TestSource::empty(kind));
        let numbers = issue_tickets(kind, &source, 250);
        assert_eq!(source.import(&postgres).await.unwrap().records, 250);

        let tickets = serve(connect(&postgres, NAMESPACE).await);
        for (id, number) in (1..).zip(numbers) {
            assert_eq!(tickets.issue(Uuid::from_u128(id)).await.unwrap(), number, "{kind:?}");
        }

        let times = "SELECT DISTINCT kept_for, check_at - ends_at = kept_for, ends_at BETWEEN now() - interval '10 min' AND now() FROM records";
        assert_eq!(sql(&postgres, times), "48:00:00|t|t");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_retry_without_a_record_runs_only_if_the_source_proves_that_it_has_not_run() {
    let minutes_ago = |minutes| Instant::now() - Duration::from_mins(minutes);
    let refused = Err(Some(Reason::DedupWindowExceeded));

    for (kind, expected) in [(Kind::Redis, [Ok(()), refused]), (Kind::Redb, [refused, refused])] {
        let (postgres, source) = (TestPostgres::spawn(), TestSource::empty(kind));
        issue_tickets(kind, &source, 1);
        if kind == Kind::Redis {
            source.query::<()>(&["HINCRBY", "{rpcnet}:meta", "forgotten", "-3600000"]);
        }
        source.import(&postgres).await.unwrap();

        let tickets = serve(connect(&postgres, NAMESPACE).await);
        assert_eq!(
            [retry(&tickets, minutes_ago(30)).await, retry(&tickets, minutes_ago(90)).await],
            expected
        );
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_source_with_an_idle_worker_is_refused() {
    let postgres = TestPostgres::spawn();

    for kind in KINDS {
        let source = TestSource::empty(kind);
        let builder = Server::builder().service(TicketsServer::new(())).store(open(kind, &source).await);
        let worker = tokio::spawn(builder.bind("127.0.0.1:0").await.unwrap().serve());

        let result = source.import(&postgres).await;
        assert!(matches!(result, Err(ImportError::Source(ExportError::InUse))), "{kind:?}: {result:?}");
        worker.abort();
    }
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn a_worker_that_starts_during_the_export_fails_it() {
    let source = TestSource::restore(Kind::Redis, LAST_RELEASE, "journals");
    let (mut export, _) = StoreExport::open(&source.url).await.unwrap();
    export.next_batch().await.unwrap().unwrap();

    issue_tickets(Kind::Redis, &source, 1);
    loop {
        match export.next_batch().await {
            Ok(batch) => assert!(batch.is_some(), "the export has ended"),
            Err(error) => return assert!(matches!(error, ExportError::InUse), "{error}"),
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_target_with_present_or_expired_records_is_refused() {
    let (postgres, source) =
        (TestPostgres::spawn(), TestSource::restore(Kind::Redb, LAST_RELEASE, "records"));
    let tickets = serve(connect(&postgres, NAMESPACE).await);
    let number = tickets.issue(TICKET).await.unwrap();

    assert!(matches!(source.import(&postgres).await, Err(ImportError::Used)));
    assert_eq!(tickets.issue(TICKET).await.unwrap(), number);

    sql(&postgres, "UPDATE records SET check_at = now(), kept_for = '0'");
    let deadline = Instant::now() + Duration::from_secs(120);
    while sql(&postgres, "SELECT count(*) FROM records") != "0" {
        assert!(Instant::now() < deadline, "the record does not expire");
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    assert!(matches!(source.import(&postgres).await, Err(ImportError::Used)));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_that_has_opened_the_target_before_the_import_runs_nothing() {
    let postgres = TestPostgres::spawn();
    let tickets = serve(connect(&postgres, NAMESPACE).await);
    TestSource::restore(Kind::Redb, LAST_RELEASE, "records").import(&postgres).await.unwrap();

    assert_eq!(tickets.issue(TICKET).await.unwrap_err().reason(), Some(Reason::StoreUnavailable));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_interrupted_import_leaves_nothing_and_succeeds_once() {
    let (postgres, source) =
        (TestPostgres::spawn(), TestSource::restore(Kind::Redb, LAST_RELEASE, "journals"));
    drop(connect(&postgres, NAMESPACE).await);
    let read_state =
        || sql(&postgres, "SELECT secret, forgotten, (SELECT count(*) FROM records) FROM record_store");
    let before = read_state();

    // The last statement before the commit fails.
    sql(&postgres, "ALTER TABLE versions ADD CONSTRAINT fault CHECK (part NOT LIKE 'expired %')");
    assert!(matches!(source.import(&postgres).await, Err(ImportError::Target(_))));
    assert_eq!(read_state(), before);

    sql(&postgres, "ALTER TABLE versions DROP CONSTRAINT fault");
    assert_eq!(source.import(&postgres).await.unwrap().journals, 6);
    assert!(matches!(source.import(&postgres).await, Err(ImportError::Repeated)));
}

#[tokio::test]
#[ignore = "needs PostgreSQL and Redis"]
async fn a_wrong_url_gets_an_error_without_its_password_and_creates_no_source() {
    let postgres = TestPostgres::spawn();
    let (target, redis, missing) =
        (target_url(&postgres), TestSource::empty(Kind::Redis), TestSource::empty(Kind::Redb));
    let file = TestSource::restore(Kind::Redb, LAST_RELEASE, "records");

    for (source, target, expected) in [
        (&*format!("{target}&password=hunter2"), &*target, "write `redis://HOST`"),
        (&file.url, &format!("{}&pass=hunter2", redis.url), "write `postgres://HOST/DATABASE`"),
        (&format!("{}&pass=hunter2", redis.url), &target, "cannot open the request store"),
        (&format!("{}&hunter2", redis.url), &target, "parameter 3 of the URL is unknown"),
        (&file.url, &format!("{target}&hunter2"), "of the URL is unknown"),
        (&redis.url, &target, "Redis has no keys with this prefix"),
        (&missing.url, &target, "the file does not exist"),
        (&format!("redb:{}", file.path().display()), &target, "does not contain its window"),
    ] {
        let error = import(source, target).await.unwrap_err().to_string();
        assert!(error.contains(expected) && !error.contains("hunter2"), "{expected}: {error}");
    }

    assert!(!missing.path().exists());
    assert_eq!(redis.query::<u64>(&["DBSIZE"]), 0);
}
