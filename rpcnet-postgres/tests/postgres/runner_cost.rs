//! The load that a runner puts on the database, in rows and queries.

use std::{fs, time::Duration};

use rpcnet::{
    Result,
    prelude::*,
    store::RecordStore,
    workspace::{Demand, Lane},
};
use rpcnet_postgres::{PostgresStore, test_server::TestPostgres};
use tokio::time::{Instant, sleep};

use crate::bank::*;

/// The requests that a runner takes from each lane, 16 per query. PostgreSQL can change the plan of a statement after its fifth run.
const TAKEN: usize = 8 * 16;

const FEW: u32 = 4000;

const ANALYZE: &str = "ANALYZE rpcnet.records, rpcnet.requests";

/// Adds open requests of the method 1 in all lanes, each with a pinned record.
fn add_open_requests(postgres: &TestPostgres, count: u32, run_at: &str) {
    postgres.sql(&format!(
        "WITH pinned AS (INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, n, now(), \
             rpcnet.pin(), '1h', false, 'unknown' FROM generate_series(1, {count}) n RETURNING id, token) \
         INSERT INTO rpcnet.requests (id, cluster, method, request_id, arguments, opened_at, run_at, method_id, lane, steps_in) \
             SELECT id, '', 'Orders/place', id, '{{}}', now(), {run_at}, 1, token % 3, 'steps' FROM pinned"
    ));
}

/// The state of the statistics from which PostgreSQL plans its queries.
#[derive(Debug, Clone, Copy, PartialEq)]
enum Statistics {
    Missing,
    /// From before the outage that has left the requests open.
    Outdated,
    Current,
}

/// Returns the rows and index entries that the queries of a runner read, if half of `open` requests are due.
async fn count_rows_read(postgres: &TestPostgres, open: u32, statistics: Statistics) -> u32 {
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    store.durable_requests().unwrap().prepare().await.unwrap();

    postgres.sql(
        "INSERT INTO rpcnet.records SELECT gen_random_uuid(), gen_random_uuid(), gen_random_uuid(), 1, 1, now(), \
         clock_timestamp() + '1h', '1h', false, 'responded' FROM generate_series(1, 1000)",
    );
    if statistics == Statistics::Outdated {
        postgres.sql(ANALYZE);
    }
    add_open_requests(postgres, open / 2, "now() + '1h'");
    add_open_requests(postgres, open / 2, "clock_timestamp()");
    if statistics == Statistics::Current {
        postgres.sql(ANALYZE);
    }

    for lane in Lane::ALL {
        let mut left = TAKEN;
        while left > 0 {
            let demand = Demand { method_id: 1, lane, room: left.min(16) };
            let taken = store.durable_requests().unwrap().take_due("", &[demand], true).await.unwrap();

            assert!(!taken.is_empty());
            left -= taken.len();
        }
    }

    // A session reports its counters at its end.
    drop(store);
    end_sessions(postgres).await;

    // Before PostgreSQL 15, another process collects them, in the order of their arrival.
    postgres.sql("CREATE TABLE rpcnet.last_report AS SELECT 1");
    wait_until(postgres, "n_tup_ins = 1 FROM pg_stat_user_tables WHERE relname = 'last_report'").await;
    let rows = postgres.sql(
        "SELECT (SELECT sum(seq_tup_read) FROM pg_stat_user_tables) + (SELECT sum(idx_tup_read) FROM pg_stat_user_indexes)",
    );

    postgres.sql("DROP SCHEMA rpcnet CASCADE");
    rows.parse().unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_runner_reads_no_more_rows_with_ten_times_the_open_requests() {
    let postgres = TestPostgres::spawn_with(&["autovacuum=off"]);

    for statistics in [Statistics::Current, Statistics::Outdated, Statistics::Missing] {
        let few = count_rows_read(&postgres, FEW, statistics).await;
        let many = count_rows_read(&postgres, 10 * FEW, statistics).await;

        // The planner and the clean-up of the store read a few rows too.
        println!("{statistics:?}: {few} rows, and then {many}");
        assert!(
            few as usize >= 3 * TAKEN && many <= few + few / 10,
            "{statistics:?}: {few} rows, and then {many}"
        );
    }
}

#[rpc_trait]
trait Orders {
    #[rpc(durable)]
    async fn place(&self, request_id: Uuid) -> Result<Uuid> {
        Ok(request_id)
    }

    #[rpc(durable)]
    async fn refund(&self, request_id: Uuid) -> Result<Uuid> {
        Ok(request_id)
    }
}

impl Orders for () {}

/// Returns the number of queries that look for due requests. The log has one line for all statements of a query.
fn count_runner_queries(postgres: &TestPostgres) -> u64 {
    let log = fs::read_to_string(postgres.socket_folder().join("log")).unwrap();
    let is_of_runner = |line: &&str| line.contains("claim_due(");
    log.lines().filter(is_of_runner).count() as u64
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_idle_runner_sends_one_query_per_second_for_all_methods_and_open_requests() {
    let postgres = TestPostgres::spawn_with(&["log_statement=all"]);
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    let server = Server::builder().service(OrdersServer::new(())).store(store);
    let server = server.bind("127.0.0.1:0").await.unwrap();
    add_open_requests(&postgres, FEW, "now() + '1h'");

    let before = count_runner_queries(&postgres);
    let started_at = Instant::now();
    tokio::spawn(server.serve());

    // A busy machine can only delay the queries, so the test waits for a number of them.
    let mut queries = 0;
    while queries < 4 {
        assert!(started_at.elapsed() < PATIENCE, "{queries} queries");
        sleep(Duration::from_millis(100)).await;

        queries = count_runner_queries(&postgres) - before;
        assert!(queries <= 1 + started_at.elapsed().as_secs(), "{queries} in {:?}", started_at.elapsed());
    }
}
