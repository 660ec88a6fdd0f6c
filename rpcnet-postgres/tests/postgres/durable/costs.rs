//! The work of the database for durable requests, in transactions, statements and blocks.

use rpcnet::{
    requests::RequestFilter,
    workspace::{Demand, Lane},
};

use super::*;

/// Parts of the statements of each kind.
const POLLS: &str = "claim_due";
const RUNS: &str = r"open_request\(|write_steps|leave_open|respond\(|ORDER BY s.number";
const OPERATOR: &str = "request_state|ORDER BY s.number|head_start";
const COUNTS_AND_SWEEPS: &str = "by_step|mark_ended|forget_requests|sweep_pins";

pub(super) fn start_counting_postgres() -> TestPostgres {
    let postgres =
        TestPostgres::spawn_with(&["shared_preload_libraries=pg_stat_statements", "autovacuum=off"]);
    postgres.sql("CREATE EXTENSION pg_stat_statements");
    postgres
}

/// Starts a worker with one connection. The first call of a function in each session reads hundreds of blocks of the catalog, and with more
/// connections, the number of such calls would depend on the timing.
async fn start_counted_worker(postgres: &TestPostgres) -> Worker {
    Worker::without_runner(&format!("{}&connections=1", postgres.url())).await
}

fn reset_counts(postgres: &TestPostgres) {
    postgres.sql("SELECT pg_stat_statements_reset()");
}

pub(super) fn statements_of(kind: &str) -> String {
    format!("pg_stat_statements WHERE query ~ '{kind}' AND query !~ 'pg_stat_statements'")
}

/// Returns the blocks that the statements of a kind have used since the last reset.
fn count_blocks(postgres: &TestPostgres, kind: &str) -> u64 {
    let blocks = format!("SELECT sum(shared_blks_hit + shared_blks_read) FROM {}", statements_of(kind));
    postgres.sql(&blocks).parse().unwrap()
}

/// Makes all open requests overdue, and returns the blocks of one count of them and one sweep.
async fn count_background_blocks(postgres: &TestPostgres) -> u64 {
    let statements = statements_of(COUNTS_AND_SWEEPS);

    // A sweep comes at a random time, and reads each request that is overdue by then.
    update(postgres, "UPDATE rpcnet.requests SET run_at = now() - interval '1 h' WHERE run_at IS NOT NULL");

    // Only the second round counts, because the first one may also plan the statements.
    for _ in 0..2 {
        reset_counts(postgres);
        wait_until(postgres, &format!("count(*) = 4 FROM {statements}")).await;
    }

    let blocks =
        format!("SELECT ceil(sum((shared_blks_hit + shared_blks_read)::numeric / calls)) FROM {statements}");
    postgres.sql(&blocks).parse().unwrap()
}

/// Returns the blocks of the next poll, which has a statement for each of three lanes of four methods.
async fn count_poll_blocks(postgres: &TestPostgres) -> u64 {
    let statements = statements_of(POLLS);
    reset_counts(postgres);
    wait_until(postgres, &format!("sum(calls) >= 12 FROM {statements}")).await;

    let blocks =
        format!("SELECT ceil(12 * sum(shared_blks_hit + shared_blks_read) / sum(calls)) FROM {statements}");
    postgres.sql(&blocks).parse().unwrap()
}

/// Compares the blocks for some amount of data and for ten times as much. A larger index adds some blocks to each look-up.
#[track_caller]
fn assert_grows_at_most(factor: u64, work: &str, blocks: [u64; 2]) {
    let [few, many] = blocks;
    println!("{work}: {few} blocks, and then {many}");

    assert!(few > 0 && many <= factor * (few + few / 10) + 20, "{work}: {few} blocks, and then {many}");
}

/// Lists all open requests in pages of 100.
async fn list_all(worker: &Worker) -> Vec<Uuid> {
    let (mut keys, mut filter) = (Vec::new(), RequestFilter::default());
    loop {
        let page = worker.requests.list(&filter).await.unwrap();
        keys.extend(page.requests.iter().map(|request| request.key));

        filter.after = page.next;
        if filter.after.is_none() {
            return keys;
        }
    }
}

/// Returns the blocks of a list of all open requests, and those of `rpcnet requests retry --all`.
async fn count_operator_blocks(postgres: &TestPostgres, worker: &Worker, open: u32) -> [u64; 2] {
    reset_counts(postgres);
    let keys = list_all(worker).await;
    let list = count_blocks(postgres, OPERATOR);
    assert_eq!(keys.len(), open as usize);

    for key in keys {
        worker.requests.retry(key).await.unwrap();
    }
    [list, count_blocks(postgres, OPERATOR)]
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn three_steps_take_five_commits_and_four_flushes() {
    let postgres = start_postgres();
    let worker = Worker::without_runner(&postgres.url()).await;

    // The trigger runs at the commit of each transaction that has written.
    postgres.sql(
        "CREATE TABLE commits (id xid8 PRIMARY KEY, is_flushed boolean); \
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
             INSERT INTO public.commits VALUES (pg_current_xact_id(), current_setting('synchronous_commit') <> 'off') ON CONFLICT DO NOTHING; \
             RETURN NULL; \
         END $$",
    );
    for table in ["records", "renewals", "requests", "steps"] {
        postgres.sql(&format!(
            "CREATE CONSTRAINT TRIGGER note AFTER INSERT OR UPDATE OR DELETE ON rpcnet.{table} INITIALLY DEFERRED \
             FOR EACH ROW EXECUTE FUNCTION note()"
        ));
    }

    assert_eq!(worker.client.pack(ID, 3, false).await.unwrap(), 6);
    assert_eq!(postgres.sql("SELECT array_agg(is_flushed ORDER BY id) FROM commits"), "{f,t,t,t,t}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_value_is_flushed_also_if_it_shares_its_write_with_the_mark_of_a_keyed_call() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    postgres.sql(
        "CREATE TABLE writes (id xid8, number integer, has_value boolean, has_mark boolean, is_flushed boolean); \
         CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN \
             INSERT INTO public.writes VALUES (pg_current_xact_id(), NEW.number, NEW.value IS NOT NULL, NEW.call_state IS NOT NULL, \
                 current_setting('synchronous_commit') <> 'off'); \
             RETURN NULL; \
         END $$; \
         CREATE TRIGGER note AFTER UPDATE ON rpcnet.steps FOR EACH ROW EXECUTE FUNCTION note()",
    );

    // Both steps start with one write, and so continue in one poll. The result of the call does not matter.
    let (run, _call) = worker.place(ID).await;
    let invoice = run.ctx.run_step("invoice", |id| worker.client.print_invoice(id, 1));
    let _ = tokio::join!(biased; invoice, run.charge(5));

    let first_value = "SELECT id FROM writes WHERE has_value AND number = 1 ORDER BY id LIMIT 1";
    let write =
        format!("SELECT bool_or(has_mark) AND bool_and(is_flushed) FROM writes WHERE id = ({first_value})");
    assert_eq!(postgres.sql(&write), "t");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_searches_after_a_retry_of_all_requests_do_not_grow_beside_a_long_transaction() {
    const ROOM: usize = 16;
    const SEARCHES: usize = 20;

    let postgres = start_counting_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_order(ID).await;
    copy_request(&postgres, ID, (ROOM * SEARCHES) as u32 - 1);

    // Like `rpcnet requests retry --all`, a minute ago.
    let _report = begin(&postgres, "REPEATABLE READ", "SELECT 1").await;
    for key in list_all(&worker).await {
        worker.requests.retry(key).await.unwrap();
    }
    update(&postgres, "UPDATE rpcnet.requests SET run_at = run_at - interval '1 min'");

    let method_id =
        postgres.sql("SELECT min(method_id) FROM rpcnet.requests").parse::<i64>().unwrap().cast_unsigned();
    let demand = [Demand { method_id, lane: Lane::Recent, room: ROOM }];
    let (mut claimed, mut blocks) = (0, Vec::new());
    while claimed < ROOM * SEARCHES {
        reset_counts(&postgres);
        let count = worker.durable_store().take_due("prod", &demand, true).await.unwrap().len();

        claimed += count;
        blocks.push(count_blocks(&postgres, POLLS) / count as u64);
    }

    // One search in each 15 s starts from the beginning.
    let last = *blocks[blocks.len() - 2..].iter().min().unwrap();
    assert!(last <= blocks[1] + blocks[1] / 10, "blocks per request: {blocks:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and takes long"]
async fn long_test_12_000_steps_with_a_rerun_run_once_and_cost_ten_times_as_much_as_1_200() {
    let mut blocks = [0; 2];

    for (blocks, items) in blocks.iter_mut().zip([1_200, 12_000]) {
        let postgres = start_counting_postgres();
        let worker = Worker::start(&postgres.url()).await;
        reset_counts(&postgres);

        // Each step waits for the database, and a busy machine needs minutes for all of them.
        let client = worker.client.with(CallOptions::new().timeout(10 * PATIENCE));
        assert_eq!(reason(client.pack(ID, items, true).await), Reason::StepIncomplete);
        let sum = client.pack(ID, items, true).await.unwrap();

        assert_eq!((sum, worker.work_count()), ((1..=i64::from(items)).sum(), items));
        *blocks = count_blocks(&postgres, RUNS);
    }
    assert_grows_at_most(10, "steps", blocks);
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and takes long"]
async fn long_test_ten_times_the_open_requests_cost_operators_and_counts_ten_times_as_much() {
    let mut blocks = Vec::new();

    for open in [400, 4_000] {
        let postgres = start_counting_postgres();
        let mut worker = start_counted_worker(&postgres).await;
        worker.open_order(ID).await;
        copy_request(&postgres, ID, open - 1);

        let background = count_background_blocks(&postgres).await;
        let [list, retry] = count_operator_blocks(&postgres, &worker, open).await;
        blocks.push([background, list, retry]);
    }

    for (index, work) in ["counts and sweeps", "list", "retry --all"].into_iter().enumerate() {
        assert_grows_at_most(10, work, [blocks[0][index], blocks[1][index]]);
    }
}

/// Adds requests whose rows have had the same changes as those of finished ones.
async fn add_finished_requests(postgres: &TestPostgres, worker: &mut Worker, count: u32) {
    let (run, call) = worker.place(ID).await;
    update(postgres, "UPDATE rpcnet.requests SET run_at = now() - interval '1 min'");
    copy_request(postgres, ID, count - 1);

    run.end(Ok(5));
    call.await.unwrap().unwrap();
    update(
        postgres,
        "UPDATE rpcnet.records SET state = 'responded' WHERE state = 'running'; \
         UPDATE rpcnet.requests SET run_at = NULL, kept_until = now() + '24h' WHERE kept_until IS NULL",
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and takes long"]
async fn long_test_ten_times_the_finished_requests_cost_orders_operators_and_counts_no_more() {
    let mut blocks = Vec::new();

    for finished in [2_000, 20_000] {
        let postgres = start_counting_postgres();
        let mut worker = start_counted_worker(&postgres).await;
        add_finished_requests(&postgres, &mut worker, finished).await;
        postgres.sql("VACUUM");

        reset_counts(&postgres);
        for number in 100..150 {
            worker.open_order(Uuid::from_u128(number)).await;
        }
        let orders = count_blocks(&postgres, RUNS);

        let background = count_background_blocks(&postgres).await;
        let [list, retry] = count_operator_blocks(&postgres, &worker, 50).await;
        blocks.push([orders, background, list, retry]);
    }

    for (index, work) in ["orders", "counts and sweeps", "list", "retry --all"].into_iter().enumerate() {
        assert_grows_at_most(1, work, [blocks[0][index], blocks[1][index]]);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and takes long"]
async fn long_test_idle_polls_do_not_grow_with_the_requests_that_finish_beside_a_long_transaction() {
    let mut blocks = [0; 2];

    for (blocks, finished) in blocks.iter_mut().zip([10_000, 100_000]) {
        let postgres = start_counting_postgres();
        let mut first = Worker::without_runner(&postgres.url()).await;
        let _report = begin(&postgres, "REPEATABLE READ", "SELECT 1").await;
        add_finished_requests(&postgres, &mut first, finished).await;

        let _idle = Worker::start(&postgres.url()).await;
        let mut polls = [0; 9];
        for poll in &mut polls {
            *poll = count_poll_blocks(&postgres).await;
        }

        // The first poll reads the whole index, and so does one in each 15 s.
        polls.sort_unstable();
        *blocks = polls[polls.len() / 2];
    }
    assert_grows_at_most(1, "idle poll", blocks);
}
