//! `start`, `status` and the undo of a cancelled request.

use std::time::Duration;

use rpcnet::{
    RequestStatus,
    requests::{RequestState, UndoState},
};

use super::*;

const WITHOUT_FLUSHES: [&str; 3] =
    ["wal_writer_delay=10s", "wal_writer_flush_after=1GB", "bgwriter_lru_maxpages=0"];

impl Worker {
    async fn status(&self, id: Uuid) -> RequestStatus<i64, PayError> {
        self.client.status().place(id).await.unwrap()
    }

    /// Starts a booking that has the value 5 for its charge, and whose step `ship` has failed.
    async fn open_booking(&mut self, postgres: &TestPostgres) {
        self.client.start().book(ID).await.unwrap();

        let run = self.next_run().await;
        run.charge(5).await;
        run.fail_to_ship().await;
        wait_until(postgres, "failures = 1 FROM rpcnet.requests").await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_that_a_start_or_a_status_has_confirmed_survives_a_crash_of_the_database() {
    for confirmation in ["start", "repeated start", "status"] {
        let mut postgres = TestPostgres::spawn_with(&WITHOUT_FLUSHES);
        let mut worker = Worker::without_runner(&postgres.url()).await;
        let other = Worker::without_runner(&postgres.url()).await;

        let _call = if confirmation == "start" { None } else { Some(worker.place(ID).await) };
        if confirmation == "status" {
            assert!(matches!(other.status(ID).await, RequestStatus::Open { step: None }));
        } else {
            other.client.start().place(ID, NOTE.into()).await.unwrap();
        }

        postgres.crash();
        postgres.start_again();
        assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "1", "{confirmation}");
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn another_worker_returns_each_status_and_a_large_result() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    let other = Worker::without_runner(&postgres.url()).await;
    assert!(matches!(other.status(ID).await, RequestStatus::Unknown));

    worker.client.start().place(ID, NOTE.into()).await.unwrap();
    let run = worker.next_run().await;
    run.step(NOTE, 5).await.unwrap();
    assert!(matches!(other.status(ID).await, RequestStatus::Open { step: Some(step) } if step == NOTE));

    let declined = run.ctx.final_error(PayError::Declined);
    run.end(Err(declined));
    let status = other.client.status_within(PATIENCE).place(ID).await.unwrap();
    assert!(matches!(status, RequestStatus::Finished(Err(PayError::Declined))));

    let shown = other.requests.show(ID).await.unwrap().unwrap();
    assert_eq!((shown.state, shown.result.as_deref()), (RequestState::Finished, Some(r#""Declined""#)));
    assert_eq!((shown.has_failed, shown.last_step.as_deref()), (true, Some(NOTE)));

    let id = Uuid::from_u128(8);
    worker.client.start().print_invoice(id, 2_000_000).await.unwrap();
    let status = other.client.status_within(PATIENCE).print_invoice(id).await.unwrap();
    assert!(matches!(status, RequestStatus::Finished(Ok(invoice)) if invoice.len() == 2_000_000));
    assert_eq!(other.requests.show(id).await.unwrap().unwrap().result, None);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancel_in_sql_finishes_the_step_in_doubt_and_the_undo_commits_with_the_end_of_the_request() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_booking(&postgres).await;

    let cancel = "SELECT rpcnet.cancel_request(id, 'ann', NULL) FROM rpcnet.open_requests";
    assert_eq!([postgres.sql(cancel), postgres.sql(cancel)], ["t", "f"]);

    let mut worker = Worker::start(&postgres.url()).await;
    assert!(matches!(worker.client.status().book(ID).await.unwrap(), RequestStatus::Cancelled));
    assert_eq!(reason(worker.client.book(ID).await), Reason::RequestCancelled);

    // The test plays the handler, which gets no value.
    let settling = worker.next_run().await;
    assert_eq!(settling.charge(6).await, 5);
    settling.step("ship", 9).await.unwrap_err();

    let undo = worker.next_run().await;
    assert_eq!(undo.note, "undo");
    assert_eq!(["charge", "ship"].map(|name| undo.ctx.step_value::<i64>(name).unwrap()), [Some(5), Some(9)]);
    undo.step("refund", 1).await.unwrap();

    let pending = worker.requests.show(ID).await.unwrap().unwrap();
    assert_eq!((pending.state, pending.undo), (RequestState::Running, Some(UndoState::Pending)));

    let transaction = worker.store.pool().begin().await.unwrap();
    let refused = worker.store.commit(&undo.ctx, transaction, Err::<(), _>(PayError::Declined)).await;
    assert!(refused.unwrap_err().to_string().contains("an undo can commit only `Ok`"));

    let transaction = worker.store.pool().begin().await.unwrap();
    worker.store.commit(&undo.ctx, transaction, Ok::<_, PayError>(())).await.unwrap().unwrap();
    undo.end(Ok(0));
    wait_for_values(&postgres, 3).await;

    let done = worker.requests.show(ID).await.unwrap().unwrap();
    assert_eq!(
        (done.state, done.undo, done.cancelled_by.as_deref()),
        (RequestState::Cancelled, Some(UndoState::Done), Some("ann"))
    );
    assert_eq!(Vec::from_iter(done.steps.iter().map(|step| step.is_undo)), [false, false, true]);

    // A worker of an earlier release reads only this.
    assert!(
        postgres
            .sql("SELECT encode(response, 'escape') FROM rpcnet.records")
            .contains("has cancelled this request")
    );
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancel_keeps_a_running_handler_from_its_commit_and_the_undo_waits_for_its_lease() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.client.start().book(ID).await.unwrap();
    let run = worker.next_run().await;

    worker.requests.cancel(ID).await.unwrap();
    let transaction = worker.store.pool().begin().await.unwrap();
    worker.store.commit(&run.ctx, transaction, Ok::<_, PayError>(5)).await.unwrap_err();
    assert!(worker.durable_store().take(worker.first_record().await).await.unwrap().is_none());

    let ended = worker.requests.cancel_without_undo(ID).await.unwrap();
    assert_eq!((ended.state, ended.undo), (RequestState::Cancelled, None));
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn only_the_run_that_a_cancel_has_stopped_can_delay_the_undo() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_booking(&postgres).await;
    let (store, record) = (worker.durable_store(), worker.first_record().await);
    let write = async |fence, kind| store.write(&StepWrite { record, fence, steps: Vec::new(), kind }).await;
    let is_fenced = async |fence| matches!(write(fence, WriteKind::DelayUndo).await, Err(StoreError::Fenced));

    let crashed = store.take(record).await.unwrap().unwrap().fence;
    update(
        &postgres,
        "UPDATE rpcnet.records SET ends_at = now() - interval '1 h', fence = fence + 1000000000000000",
    );
    let (crashed, stopped) =
        (crashed + 1_000_000_000_000_000, store.take(record).await.unwrap().unwrap().fence);
    assert!(is_fenced(crashed).await && is_fenced(stopped).await);

    worker.requests.cancel(ID).await.unwrap();
    assert!(is_fenced(crashed).await && !is_fenced(stopped).await);
    assert!(store.take(record).await.unwrap().is_none());

    write(stopped, WriteKind::ReleaseToUndo).await.unwrap();
    assert!(is_fenced(stopped).await);
    let undo = store.take(record).await.unwrap().unwrap();
    assert!(undo.is_cancelled && !undo.has_crashed);

    worker.requests.cancel_without_undo(ID).await.unwrap();
    assert!(is_fenced(stopped).await && is_fenced(undo.fence).await);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_request_has_an_undo_if_another_stored_one_of_its_method_has() {
    for (other_method, is_pending) in [("method_id", "1"), ("method_id + 1", "0")] {
        let postgres = start_postgres();
        let mut worker = Worker::without_runner(&postgres.url()).await;
        worker.open_booking(&postgres).await;
        worker.client.start().book(Uuid::from_u128(99)).await.unwrap();

        update(&postgres, &format!("UPDATE rpcnet.requests SET has_undo = false WHERE request_id = '{ID}'"));
        update(&postgres, &format!("UPDATE rpcnet.requests SET method_id = {other_method} WHERE has_undo"));
        postgres.sql("SELECT rpcnet.cancel_request(id, 'ann', NULL) FROM rpcnet.requests WHERE NOT has_undo");

        assert_eq!(postgres.sql("SELECT count(cancelled_by) FROM rpcnet.open_requests"), is_pending);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_cancel_of_0_2_5_starts_no_undo_beside_a_refund_by_hand() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;
    worker.open_booking(&postgres).await;

    let cancel = "SELECT rpcnet.cancel_request(id, 'ann') FROM rpcnet.requests";
    let error = sqlx::raw_sql(cancel).execute(worker.store.pool()).await.unwrap_err();
    assert!(error.to_string().contains("the request has an undo"), "{error}");
    assert_eq!(postgres.sql("SELECT count(cancelled_by) FROM rpcnet.requests"), "0");

    // A request that 0.2.5 has stored.
    worker.client.start().book(Uuid::from_u128(99)).await.unwrap();
    let own = format!("WHERE request_id = '{ID}'");
    update(&postgres, &format!("UPDATE rpcnet.requests SET has_undo = false, steps_in = 'journal' {own}"));

    assert_eq!(postgres.sql(&format!("{cancel} {own}")), "t");
    assert_eq!(postgres.sql(&format!("SELECT count(*) FROM rpcnet.open_requests {own}")), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_functions_of_0_2_5_leave_their_own_request_alone_once_its_undo_is_pending() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_booking(&postgres).await;
    update(&postgres, "UPDATE rpcnet.requests SET steps_in = 'journal', run_at = now()");

    let take = "SELECT count(*) FROM rpcnet.requests q, rpcnet.take_requests('prod', q.method_id, q.lane, 1, 9, '0 s', '1 day')";
    assert_eq!(postgres.sql(take), "1");

    postgres.sql("SELECT rpcnet.cancel_request(id, 'ann', NULL) FROM rpcnet.open_requests");
    assert_eq!(postgres.sql(take), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_thousand_callers_that_wait_in_status_share_a_few_queries_per_second() {
    let postgres = costs::start_counting_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;

    let mut callers = tokio::task::JoinSet::new();
    for id in (1..=1000).map(Uuid::from_u128) {
        worker.client.start().place(id, String::new()).await.unwrap();
        worker.next_run().await.end(Err(PayError::Declined));

        let client = worker.client.clone();
        callers.spawn(async move { client.status_within(Duration::from_secs(3600)).place(id).await });
    }

    // The pauses of the last callers still grow in the first queries.
    let queries = format!("sum(calls) FROM {}", costs::statements_of("found_state"));
    let count = || postgres.sql(&format!("SELECT {queries}")).parse::<u64>().unwrap();
    wait_until(&postgres, &queries.replace("sum(calls)", &format!("sum(calls) >= {}", count() + 12))).await;

    let (before, started_at) = (count(), Instant::now());
    wait_until(&postgres, &queries.replace("sum(calls)", &format!("sum(calls) >= {}", before + 6))).await;

    // A slow machine only lowers the rate.
    let rate = (count() - before - 2) as f64 / started_at.elapsed().as_secs_f64();
    println!("queries per second: {rate:.1}");
    assert!(rate <= 4.0, "{rate}");
}
