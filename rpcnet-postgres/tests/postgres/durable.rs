//! The requests of durable methods, and their steps.

mod commits;
mod costs;
mod expiry;
mod locks;
mod operator;
mod requirements;
mod schema;
mod shared_writes;
mod undo;
mod worker;

use std::{collections::BTreeSet, time::Instant};

use rpcnet::{
    Reason,
    prelude::*,
    store::StoreError,
    workspace::{CallState, StepCallMark, StepRow, StepValue, StepWrite, WriteKind, Written},
};
use rpcnet_postgres::{PostgresStore, test_server::TestPostgres};

use self::worker::*;
use crate::bank::*;

/// Charges an order on a worker that then counts as crashed. Its handler still runs.
async fn crash_after_charge(postgres: &TestPostgres) -> Run {
    let (run, call) = Worker::without_runner(&postgres.url()).await.place(ID).await;
    run.charge(5).await;
    wait_for_values(postgres, 1).await;
    call.abort();

    expire_leases(postgres);
    make_due(postgres);
    run
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn another_worker_continues_a_request_whose_claim_has_expired() {
    let postgres = start_postgres();
    let paused = crash_after_charge(&postgres).await;

    Worker::start(&postgres.url()).await.finish_order(ID).await;

    let late = paused.ctx.run_infallible_step("mail", |_| async { panic!("the step has run") }).await;
    assert!(matches!(late, Err::<(), _>(StepError::Incomplete(_))));
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.steps"), "2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_running_request_is_left_to_its_worker() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let (run, call) = first.place(ID).await;
    run.charge(5).await;

    make_due(&postgres);
    let second = Worker::start(&postgres.url()).await;
    wait_until(&postgres, "run_at > now() AND crashes = 0 FROM rpcnet.requests").await;

    run.end(Ok(5));
    assert_eq!(call.await.unwrap().unwrap(), 5);
    assert!(second.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_error_before_the_first_step_leaves_the_request_open_unless_it_is_final() {
    let postgres = start_postgres();
    let mut worker = Worker::start(&postgres.url()).await;

    let (run, call) = worker.place(ID).await;
    run.end(Err(PayError::Declined));
    assert_eq!(reason(call.await.unwrap()), Reason::StepIncomplete);

    let rerun = worker.next_run().await;
    let declined = rerun.ctx.final_error(PayError::Declined);
    rerun.end(Err(declined));
    assert!(matches!(worker.client.place(ID, NOTE.into()).await, Err(CallError::App(PayError::Declined))));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_continues_after_a_failover() {
    let mut postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order(ID).await;

    postgres.fail_over();
    Worker::start(&postgres.url()).await.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_held_request_waits_until_an_operator_sets_its_time() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order(ID).await;
    postgres.sql("UPDATE rpcnet.requests SET run_at = NULL");

    let mut second = Worker::start(&postgres.url()).await;
    let error = second.client.place(ID, NOTE.into()).await.unwrap_err();
    assert!(error.to_string().contains("waits for an operator"), "{error}");

    make_due(&postgres);
    second.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_tenth_crash_in_a_row_and_a_deleted_record_hold_a_request() {
    for (change, error) in [
        (
            "UPDATE rpcnet.requests SET crashes = 9, value_count = 1",
            "its worker has stopped during 10 runs in a row",
        ),
        ("DELETE FROM rpcnet.records", "its record was deleted"),
    ] {
        let postgres = start_postgres();
        let _paused = crash_after_charge(&postgres).await;
        update(&postgres, change);

        let second = Worker::start(&postgres.url()).await;
        wait_until(&postgres, &format!("run_at IS NULL AND error = '{error}' FROM rpcnet.open_requests"))
            .await;
        assert!(second.runs.is_empty());
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_new_value_resets_the_count_of_crashes() {
    let postgres = start_postgres();
    let _paused = crash_after_charge(&postgres).await;
    update(&postgres, "UPDATE rpcnet.requests SET crashes = 9");

    Worker::start(&postgres.url()).await.finish_order(ID).await;
    assert_eq!(postgres.sql("SELECT crashes FROM rpcnet.requests"), "1");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_retry_of_a_deleted_request_keeps_its_steps_unless_its_record_is_deleted_too() {
    for (deletion, charge) in
        [("DELETE FROM rpcnet.requests", 5), ("DELETE FROM rpcnet.requests; DELETE FROM rpcnet.records", 6)]
    {
        let postgres = start_postgres();
        Worker::without_runner(&postgres.url()).await.open_order(ID).await;
        update(&postgres, deletion);

        let (run, call) = Worker::start(&postgres.url()).await.place(ID).await;
        assert_eq!(run.charge(6).await, charge, "{deletion}");
        run.step("ship", 0).await.unwrap();
        run.end(Ok(charge));
        assert_eq!(call.await.unwrap().unwrap(), charge);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_worker_continues_only_the_requests_of_its_cluster_in_its_namespace() {
    let postgres = start_postgres();
    let url = format!("{}&namespace=shop", postgres.url());
    Worker::without_runner(&url).await.open_order(ID).await;

    // This order fails later than that of production, so its second run shows that the runner has passed the other one.
    let mut staging = Worker::start_as(&url, Host { cluster: "staging", may_continue: true }).await;
    update(&postgres, "UPDATE rpcnet_shop.requests SET run_at = now()");
    let (run, _call) = staging.place(Uuid::from_u128(8)).await;
    run.fail_to_ship().await;

    let run = staging.next_run().await;
    assert_eq!(run.ctx.request_id(), Some(Uuid::from_u128(8)));
    Worker::start(&url).await.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_marked_retry_that_is_older_than_the_records_is_refused_unless_it_has_one() {
    let postgres = start_postgres();
    let mut worker = Worker::start(&postgres.url()).await;
    let first_sent_at = Instant::now();
    worker.open_order(ID).await;
    worker.finish_order(ID).await;

    worker.store.mark_restored().await.unwrap();
    let other = Worker::start(&postgres.url()).await;
    let retrying = other.client.with(CallOptions::new().first_sent_at(first_sent_at));

    assert_eq!(retrying.place(ID, NOTE.into()).await.unwrap(), 5);
    assert_eq!(reason(retrying.pack(Uuid::from_u128(8), 1, false).await), Reason::DedupWindowExceeded);
    assert_eq!((other.work_count(), &*postgres.sql(&format!("SELECT {ROW_COUNTS}"))), (0, "1 1 2"));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn another_worker_returns_a_result_of_2_mb() {
    let postgres = start_postgres();

    for runs in [1, 0] {
        let worker = Worker::start(&postgres.url()).await;
        let invoice = worker.client.print_invoice(ID, 2_000_000).await.unwrap();
        assert_eq!((invoice.len(), worker.work_count()), (2_000_000, runs));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_rerun_gets_large_arguments_and_values_and_all_characters_of_names_and_values() {
    let postgres = start_postgres();
    let mut worker = Worker::start(&postgres.url()).await;
    let large = NOTE.repeat(20_000);
    let steps = [("a\0b", NOTE), ("a b", "名前 🚚"), ("名前 \\x00 '", &large)];

    let (client, note) = (worker.client.clone(), large.clone());
    let call = tokio::spawn(async move { client.place(ID, note).await });
    let run = worker.next_run().await;
    for (name, value) in steps {
        run.ctx.run_infallible_step(name, |_| async { value.to_owned() }).await.unwrap();
    }
    run.end(Err(PayError::Declined));
    assert_eq!(reason(call.await.unwrap()), Reason::StepIncomplete);

    let rerun = worker.next_run().await;
    assert!(rerun.note == large);
    for (name, value) in steps {
        let stored = rerun.ctx.run_infallible_step(name, |_| async { String::new() }).await.unwrap();
        assert!(stored == value, "{name:?}");
    }

    let shown = worker.requests.show(ID).await.unwrap().unwrap();
    assert_eq!(Vec::from_iter(shown.steps.iter().map(|step| &*step.name)), steps.map(|(name, _)| name));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_late_or_repeated_write_removes_no_value_and_no_doubt_and_fails_after_a_cancel() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_order(ID).await;

    let store = worker.durable_store();
    let record = worker.first_record().await;
    let fence = store.take(record).await.unwrap().unwrap().fence;
    let write = async |step: &StepRow| {
        store.write(&StepWrite { record, fence, steps: vec![step.clone()], kind: WriteKind::Progress }).await
    };

    let blank = StepRow::new(2, "mail".into(), ID);
    let call = Some(StepCallMark { method: 1, state: CallState::Sent });
    let sent = StepRow { in_doubt_since: Some(Instant::now()), call, ..blank.clone() };
    let done = StepRow { value: Some(StepValue { json: "1".into(), is_error: false }), ..sent.clone() };

    let stored = "SELECT in_doubt_since, called_method, call_state, value FROM rpcnet.steps WHERE number = 2";
    for (latest, earlier) in [(&sent, &blank), (&done, &sent)] {
        assert_eq!(write(latest).await.unwrap(), Written::Stored);
        let row = postgres.sql(stored);

        for late in [latest, earlier, &blank] {
            assert_eq!(write(late).await.unwrap(), Written::Stored);
            assert_eq!(postgres.sql(stored), row);
        }
    }
    assert!(postgres.sql(stored).ends_with(r"|1|sent|\x31"));

    worker.requests.cancel(ID).await.unwrap();
    assert!(matches!(write(&StepRow::new(3, "thank".into(), ID)).await, Err(StoreError::Fenced)));
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and takes long"]
async fn long_test_10_000_requests_that_fail_for_ever_delay_no_other_one_and_all_keep_running() {
    const FAILING: u32 = 10_000;

    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let failing = Uuid::from_u128(8);
    first.open_order(failing).await;
    update(
        &postgres,
        "UPDATE rpcnet.requests SET opened_at = now() - interval '1h', run_at = now() - interval '1 min', failures = 60, lane = 2",
    );
    copy_request(&postgres, failing, FAILING - 1);

    first.open_order(ID).await;
    update(&postgres, &format!("UPDATE rpcnet.requests SET run_at = now() WHERE request_id = '{ID}'"));

    let mut worker = Worker::start(&postgres.url()).await;
    let (mut failed, mut failed_before_order) = (BTreeSet::new(), None);
    while failed.len() < FAILING as usize {
        let run = worker.next_run().await;
        if run.ctx.request_id() == Some(ID) {
            failed_before_order = Some(failed.len());
            worker.finish_run(run, ID).await;
            continue;
        }

        failed.insert(run.ctx.request_id());
        assert_eq!(run.charge(6).await, 5);
        run.end(Err(PayError::Declined));
    }

    // The first query of the runner takes the order, and at most 16 others.
    assert!(failed_before_order.is_some_and(|count| count <= 16), "{failed_before_order:?}");
    let waiting = "FROM rpcnet.open_requests WHERE failures > 60 AND run_at IS NOT NULL";
    wait_until(&postgres, &format!("count(*) = {FAILING} {waiting}")).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_retry_with_a_further_field_gets_the_result_if_that_field_has_its_default() {
    #[derive(serde::Serialize, serde::Deserialize)]
    struct Cart {
        cents: i64,
    }
    #[derive(serde::Serialize, serde::Deserialize)]
    struct NewCart {
        cents: i64,
        #[serde(default)]
        is_gift: bool,
    }

    #[rpc_trait]
    trait Carts {
        #[rpc(durable)]
        async fn buy(&self, ctx: Context, request_id: Uuid, cart: Cart) -> Result<i64, PayError> {
            Ok(ctx
                .run_step("charge", |_| async { Payment::Ok(cart.cents + i64::from(request_id.is_nil())) })
                .await?)
        }
    }
    #[rpc_trait(name = "Carts")]
    trait NewCarts {
        #[rpc(durable)]
        async fn buy(&self, request_id: Uuid, cart: NewCart) -> Result<i64, PayError> {
            panic!("{request_id} runs again with {}", cart.cents)
        }
    }
    impl Carts for () {}
    impl NewCarts for () {}

    let postgres = start_postgres();
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    let options = || CallOptions::new().timeout(PATIENCE);

    let old = Server::builder().service(CartsServer::new(())).store(store.clone()).in_process().unwrap();
    CartsClient::new(old).with(options()).buy(ID, Cart { cents: 5 }).await.unwrap();

    let new = Server::builder().service(NewCartsServer::new(())).store(store).in_process().unwrap();
    let carts = NewCartsClient::new(new).with(options());
    assert_eq!(carts.buy(ID, NewCart { cents: 5, is_gift: false }).await.unwrap(), 5);
    assert_eq!(reason(carts.buy(ID, NewCart { cents: 5, is_gift: true }).await), Reason::RequestIdReused);
}
