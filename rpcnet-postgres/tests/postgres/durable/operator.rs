//! The lists and the changes of operators.

use std::time::Duration;

use rpcnet::{
    Code,
    requests::{RequestFilter, RequestInfo, RequestState, StepState},
    workspace::{AnonymousCalls, OpenSummary},
};

use super::*;

/// Serves, and returns a channel whose calls have the rights of an operator.
pub(super) fn serve(mut server: Server) -> Channel {
    for methods in ["*", "rpcnet/*", "rpcnet/change_request"] {
        server.allow(methods, ["*"]).unwrap();
    }
    server.worker_settings().anonymous_calls = AnonymousCalls::Accepted;

    let channel = Channel::builder(server.local_addr()).connect_lazy();
    tokio::spawn(server.serve());
    channel.with(CallOptions::new().timeout(PATIENCE))
}

fn steps_of(request: &RequestInfo) -> Vec<(&str, StepState, Option<&str>)> {
    request.steps.iter().map(|step| (&*step.name, step.state, step.value.as_deref())).collect()
}

const OPEN_STEPS: [(&str, StepState, Option<&str>); 2] =
    [("charge", StepState::Done, Some("5")), ("ship", StepState::Started, None)];

impl Worker {
    async fn listed(&self, set: impl FnOnce(&mut RequestFilter)) -> Vec<u128> {
        let mut filter = RequestFilter::default();
        set(&mut filter);

        let page = self.requests.list(&filter).await.unwrap();
        page.requests.iter().map(|request| request.request_id.unwrap().as_u128()).collect()
    }

    async fn assert_cancelled(&self) {
        assert_eq!(reason(self.client.place(ID, NOTE.into()).await), Reason::RequestCancelled);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn lists_have_the_states_the_filters_and_the_pages() {
    let postgres = start_postgres();
    let mut worker = Worker::without_runner(&postgres.url()).await;

    let mut running = Vec::new();
    for number in 1..=6 {
        let (run, call) = worker.place(Uuid::from_u128(number)).await;
        run.charge(5).await;
        match number {
            1 => running.push(run),
            6 => run.end(Ok(5)),
            _ => run.fail_to_ship().await,
        }
        if number > 1 {
            call.await.unwrap().ok();
        }
    }
    let change = |set, number| {
        update(
            &postgres,
            &format!("UPDATE rpcnet.requests SET {set} WHERE request_id = '{}'", Uuid::from_u128(number)),
        );
    };
    change("run_at = NULL", 3);
    change("is_refused = true", 4);
    change("opened_at = opened_at - interval '2 hours'", 1);
    worker.requests.cancel(Uuid::from_u128(5)).await.unwrap();

    use RequestState::{Cancelled, Held, Refused, Running, Waiting};
    for (number, state) in (1..).zip([Running, Waiting, Held, Refused, Cancelled]) {
        assert_eq!(worker.listed(|filter| filter.state = Some(state)).await, [number], "{state:?}");
    }
    assert_eq!(worker.listed(|filter| filter.step = Some("ship".into())).await, [2, 3, 4]);
    assert_eq!(worker.listed(|filter| filter.caller = Some(CALLER.into())).await, [1, 2, 3, 4]);
    assert_eq!(worker.listed(|filter| filter.caller = Some(NOTE.into())).await, [0; 0]);
    assert_eq!(worker.listed(|filter| filter.older_than = Some(Duration::from_secs(3600))).await, [1]);
    assert_eq!(worker.listed(|filter| filter.older_than = Some(Duration::MAX)).await, [0; 0]);
    assert_eq!(worker.requests.show(Uuid::from_u128(6)).await.unwrap(), None);

    let mut first = RequestFilter::default();
    first.limit = Some(3);
    let next = worker.requests.list(&first).await.unwrap().next;
    assert_eq!(worker.listed(|filter| filter.after = next).await, [4]);

    let [summary] = &worker.store.summarize("prod").await.unwrap()[..] else {
        panic!("one method has requests")
    };
    let OpenSummary { open, delayed, needing_operator, at_step, step, error, oldest_age, .. } = summary;
    assert_eq!([*open, *delayed, *needing_operator, *at_step, oldest_age.as_secs() / 3600], [4, 3, 2, 3, 2]);
    assert!(step.as_deref() == Some("ship") && error.as_ref().unwrap().contains("down"), "{summary:?}");
    assert_eq!(worker.store.summarize("staging").await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_retry_continues_a_held_request() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order().await;
    update(&postgres, "UPDATE rpcnet.requests SET run_at = NULL, crashes = 10");

    let mut worker = Worker::start(&postgres.url()).await;
    let order = worker.requests.retry(ID).await.unwrap();

    assert_eq!((order.state, steps_of(&order)), (RequestState::Held, OPEN_STEPS.into()));
    assert_eq!(order.caller.as_deref(), Some(CALLER));
    worker.finish_order().await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_cancelled_request_keeps_its_steps_and_its_error_for_a_day() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order().await;
    update(&postgres, "UPDATE rpcnet.requests SET run_at = NULL");

    let worker = Worker::start(&postgres.url()).await;
    assert_eq!(steps_of(&worker.requests.cancel(ID).await.unwrap()), OPEN_STEPS);

    // The statement that releases all held requests.
    make_due(&postgres);
    let_days_pass(&postgres, 0.9).await;
    wait_until(&postgres, "run_at > now() FROM rpcnet.requests").await;

    worker.assert_cancelled().await;
    assert_eq!(steps_of(&worker.requests.show(ID).await.unwrap().unwrap()), OPEN_STEPS);
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet.open_requests"), "0");

    let_days_pass(&postgres, 0.2).await;
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.requests").await;
    wait_until(&postgres, "count(*) = 0 FROM rpcnet.records").await;
    assert!(worker.runs.is_empty());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_handler_cannot_commit_after_the_cancel() {
    for level in ISOLATION_LEVELS {
        let postgres = start_postgres();
        let pool = PgPool::connect(&postgres.url()).await.unwrap();
        let mut worker = Worker::start(&postgres.url()).await;
        let (run, call) = worker.place(ID).await;
        run.charge(5).await;

        let mut transaction =
            pool.begin_with(AssertSqlSafe(format!("BEGIN ISOLATION LEVEL {level}"))).await.unwrap();
        sqlx::query("INSERT INTO ledger VALUES (1)").execute(&mut *transaction).await.unwrap();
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

    let waits_in = |text| {
        format!("count(*) > 0 FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND query LIKE '%{text}%'")
    };
    let cancel = async {
        wait_until(&postgres, &waits_in("COMMIT")).await;
        let open_gate = async {
            wait_until(&postgres, &waits_in("cancel_request")).await;
            gate.rollback().await.unwrap();
        };
        tokio::join!(worker.requests.cancel(ID), open_gate).0
    };
    let (result, cancelled) =
        tokio::join!(worker.store.complete(&run.ctx, transaction, Payment::Ok(5)), cancel);
    run.end(result);

    assert_eq!(cancelled.unwrap_err().code(), Some(Code::NotFound));
    assert_eq!((call.await.unwrap().unwrap(), ledger(&postgres)), (5, "1".to_owned()));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sql_cancels_too_and_also_a_request_whose_record_was_deleted() {
    for deletes_record in [false, true] {
        let postgres = start_postgres();
        let mut worker = Worker::without_runner(&postgres.url()).await;
        worker.open_order().await;
        if deletes_record {
            update(&postgres, "DELETE FROM rpcnet.records WHERE id IN (SELECT id FROM rpcnet.requests)");
        }
        assert_eq!(worker.listed(|_| {}).await, [ID.as_u128()]);

        update(
            &postgres,
            &format!(
                "SELECT rpcnet.cancel_request(id, 'ann') FROM rpcnet.open_requests WHERE request_id = '{ID}'"
            ),
        );

        worker.assert_cancelled().await;
        let order = worker.requests.show(ID).await.unwrap().unwrap();
        assert_eq!((order.cancelled_by.as_deref(), steps_of(&order)), (Some("ann"), OPEN_STEPS.into()));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_server_without_durable_methods_creates_no_table_and_lists_those_of_a_removed_method() {
    let postgres = start_postgres();
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    let mut server = Server::builder().store(store).bind("127.0.0.1:0").await.unwrap();
    server.worker_settings().durable_host = Some(Arc::new(Host { cluster: "prod", may_continue: true }));
    server.serve_requests().unwrap();

    let channel = serve(server);
    let count = async |methods| {
        RequestsClient::new(channel.clone(), methods)
            .list(&RequestFilter::default())
            .await
            .unwrap()
            .requests
            .len()
    };

    assert_eq!(count("*").await, 0);
    assert_eq!(postgres.sql("SELECT to_regclass('rpcnet.requests') IS NULL"), "t");

    Worker::without_runner(&postgres.url()).await.open_order().await;
    for (methods, expected) in [("*", 1), ("Orders", 1), ("Orders/place", 1), ("Order", 0), ("%", 0)] {
        assert_eq!(count(methods).await, expected, "{methods}");
    }

    let requests = RequestsClient::new(channel.clone(), "*");
    assert_eq!(requests.clone().except(vec!["Orders".into()]).show(ID).await.unwrap(), None);
    assert_eq!(requests.show(ID).await.unwrap().unwrap().arguments, None);
    assert_eq!(requests.cancel(ID).await.unwrap_err().code(), Some(Code::PermissionDenied));
}
