//! Handlers that commit their result with their own transaction.

use std::time::Duration;

use rpcnet::Code;
use rpcnet_postgres::sqlx::{self, PgPool};

use super::*;

const INSERT: &str = "INSERT INTO ledger VALUES (1)";

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_transaction_from_before_the_first_step_commits() {
    for level in ISOLATION_LEVELS {
        let postgres = start_postgres();
        let mut worker = Worker::start(&postgres.url()).await;
        let (run, call) = worker.place(ID).await;
        let transaction = begin(&postgres, level, INSERT).await;

        run.charge(5).await;
        wait_for_values(&postgres, 1).await;
        make_due(&postgres);
        wait_until(&postgres, "run_at > now() FROM rpcnet.requests").await;

        let result = worker.store.complete(&run.ctx, transaction, Payment::Ok(5)).await;
        run.end(result);
        assert_eq!((call.await.unwrap().unwrap(), &*ledger(&postgres)), (5, "1"), "{level}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn no_run_follows_a_crash_right_after_the_commit() {
    let postgres = start_postgres();
    let mut first = Worker::without_runner(&postgres.url()).await;
    let (run, _call) = first.place(ID).await;
    let transaction = begin(&postgres, "READ COMMITTED", INSERT).await;
    run.charge(5).await;

    // The handler never returns.
    assert_eq!(first.store.complete(&run.ctx, transaction, Payment::Ok(5)).await, Ok(5));
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "0");
    make_due(&postgres);

    // An open order waits behind many such requests.
    copy_request(&postgres, ID, 1600);
    let open = Uuid::from_u128(8);
    first.open_order(open).await;
    let mut second = Worker::start(&postgres.url()).await;
    second.finish_order(open).await;

    wait_until(&postgres, "bool_and(run_at IS NULL AND kept_until > now() + '23h') FROM rpcnet.requests")
        .await;
    assert_eq!(second.client.place(ID, NOTE.into()).await.unwrap(), 5);
    assert!(second.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_committed_error_ends_a_request_only_if_each_begun_step_has_a_value() {
    let postgres = start_postgres();
    let mut worker = Worker::start(&postgres.url()).await;

    let (run, call) = worker.place(ID).await;
    run.ctx.run_step("charge", |_| async { Payment::Err(PayError::Declined) }).await.unwrap_err();
    for result in [Ok(1), Err(PayError::Declined)] {
        let transaction = begin(&postgres, "READ COMMITTED", INSERT).await;
        let refused = worker.store.complete(&run.ctx, transaction, result).await;
        assert!(matches!(refused, Err(PayError::Failed(_))), "{refused:?}");
    }
    run.end(Err(PayError::Declined));
    assert_eq!((reason(call.await.unwrap()), &*ledger(&postgres)), (Reason::StepIncomplete, ""));

    let rerun = worker.next_run().await;
    rerun.charge(0).await;
    let transaction = begin(&postgres, "READ COMMITTED", INSERT).await;
    let declined = worker.store.complete(&rerun.ctx, transaction, Err(PayError::Declined)).await;
    rerun.end(declined);

    assert!(matches!(worker.client.place(ID, NOTE.into()).await, Err(CallError::App(PayError::Declined))));
    assert_eq!(ledger(&postgres), "1");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_handler_cannot_commit_after_the_cancel() {
    for level in ISOLATION_LEVELS {
        let postgres = start_postgres();
        let mut worker = Worker::start(&postgres.url()).await;
        let (run, call) = worker.place(ID).await;
        run.charge(5).await;

        let transaction = begin(&postgres, level, INSERT).await;
        worker.requests.cancel(ID).await.unwrap();

        let result = worker.store.complete(&run.ctx, transaction, Payment::Ok(5)).await;
        run.end(result);

        assert_eq!(reason(call.await.unwrap()), Reason::RequestCancelled, "{level}");
        assert_eq!(ledger(&postgres), "");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancel_waits_for_a_commit_that_has_begun_and_then_fails() {
    let postgres = start_postgres();
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    let mut worker = Worker::start(&postgres.url()).await;
    let (run, call) = worker.place(ID).await;
    run.charge(5).await;

    // The commit of the handler stops at this lock, after it has changed its record.
    postgres.sql(
        "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_advisory_xact_lock(1); RETURN NULL; END'; \
         CREATE CONSTRAINT TRIGGER pause AFTER INSERT ON ledger INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pause()",
    );
    let mut gate = pool.begin().await.unwrap();
    sqlx::query("SELECT pg_advisory_xact_lock(1)").execute(&mut *gate).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    sqlx::query("INSERT INTO ledger VALUES (1)").execute(&mut *transaction).await.unwrap();

    let commit_waits =
        "count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%COMMIT%'";
    let cancel = async {
        wait_until(&postgres, commit_waits).await;
        let mut cancel = std::pin::pin!(worker.requests.cancel(ID));
        tokio::time::timeout(Duration::from_millis(300), &mut cancel).await.unwrap_err();

        gate.rollback().await.unwrap();
        cancel.await
    };
    let (result, cancelled) =
        tokio::join!(worker.store.complete(&run.ctx, transaction, Payment::Ok(5)), cancel);
    run.end(result);

    assert_eq!(cancelled.unwrap_err().code(), Some(Code::NotFound));
    assert_eq!((call.await.unwrap().unwrap(), ledger(&postgres)), (5, "1".to_owned()));
}
