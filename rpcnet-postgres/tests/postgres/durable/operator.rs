//! The lists and the changes of operators.

use std::{sync::Arc, time::Duration};

use rpcnet::{
    Code,
    requests::{Obstacle, RequestFilter, RequestInfo, RequestState, RequestsClient, StepState},
    workspace::OpenSummary,
};
use serde::{Deserialize, Serialize};

use super::*;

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
    assert_eq!(
        worker.requests.show(Uuid::from_u128(6)).await.unwrap().unwrap().state,
        RequestState::Finished
    );

    let mut first = RequestFilter::default();
    first.limit = Some(3);
    let next = worker.requests.list(&first).await.unwrap().next;
    assert_eq!(worker.listed(|filter| filter.after = next).await, [4]);

    let [summary] = &worker.durable_store().summarize("prod").await.unwrap()[..] else {
        panic!("one method has requests")
    };
    let OpenSummary { open, delayed, needing_operator, at_step, step, error, oldest_age, .. } = summary;
    assert_eq!([*open, *delayed, *needing_operator, *at_step, oldest_age.as_secs() / 3600], [4, 3, 2, 3, 2]);
    assert!(step.as_deref() == Some("ship") && error.as_ref().unwrap().contains("down"), "{summary:?}");
    assert_eq!(worker.durable_store().summarize("staging").await.unwrap(), []);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_retry_continues_a_held_request() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order(ID).await;
    update(&postgres, "UPDATE rpcnet.requests SET run_at = NULL, crashes = 10");

    let mut worker = Worker::start(&postgres.url()).await;
    let order = worker.requests.retry(ID).await.unwrap();

    assert_eq!((order.state, steps_of(&order)), (RequestState::Held, OPEN_STEPS.into()));
    assert_eq!(order.caller.as_deref(), Some(CALLER));
    worker.finish_order(ID).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn sql_cancels_too_and_also_a_request_whose_record_was_deleted() {
    for deletes_record in [false, true] {
        let postgres = start_postgres();
        let mut worker = Worker::without_runner(&postgres.url()).await;
        worker.open_order(ID).await;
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

    Worker::without_runner(&postgres.url()).await.open_order(ID).await;
    for (methods, expected) in [("*", 1), ("Orders", 1), ("Orders/place", 1), ("Order", 0), ("%", 0)] {
        assert_eq!(count(methods).await, expected, "{methods}");
    }

    let requests = RequestsClient::new(channel.clone(), "*");
    assert_eq!(requests.clone().except(vec!["Orders".into()]).show(ID).await.unwrap(), None);
    assert_eq!(requests.show(ID).await.unwrap().unwrap().arguments, None);
    assert_eq!(requests.cancel(ID).await.unwrap_err().code(), Some(Code::PermissionDenied));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn orders_finish_while_a_statement_of_an_operator_stays_uncommitted() {
    for statement in [
        "UPDATE rpcnet.requests SET run_at = NULL".to_owned(),
        format!("UPDATE rpcnet.requests SET run_at = now(), crashes = 0 WHERE request_id = '{ID}'"),
        format!(
            "SELECT rpcnet.cancel_request(id, 'ann') FROM rpcnet.open_requests WHERE request_id = '{ID}'"
        ),
    ] {
        let postgres = start_postgres();
        let mut first = Worker::without_runner(&postgres.url()).await;
        first.open_order(ID).await;
        make_due(&postgres);
        let (running, call) = first.place(Uuid::from_u128(8)).await;

        let uncommitted = begin(&postgres, "READ COMMITTED", &statement).await;
        running.charge(5).await;
        running.end(Ok(5));
        assert_eq!(call.await.unwrap().unwrap(), 5, "{statement}");

        let mut second = Worker::start(&postgres.url()).await;
        second.open_order(Uuid::from_u128(9)).await;
        second.finish_order(Uuid::from_u128(9)).await;

        uncommitted.rollback().await.unwrap();
        second.finish_order(ID).await;
    }
}

/// Starts a worker for the open order, and returns its run. After a failure of that run, the next one waits for most of a minute.
async fn deploy(postgres: &TestPostgres) -> (Worker, Run) {
    update(postgres, "UPDATE rpcnet.requests SET failures = 10, run_at = now()");

    let mut worker = Worker::start(&postgres.url()).await;
    let run = worker.next_run().await;
    (worker, run)
}

/// Returns the obstacle and the step of the order, once its run has failed.
async fn wait_for_obstacle(postgres: &TestPostgres, worker: &Worker) -> (Obstacle, String) {
    wait_until(postgres, "failures = 11 FROM rpcnet.open_requests").await;

    let order = worker.requests.show(ID).await.unwrap().unwrap();
    (order.obstacle.unwrap(), order.step.unwrap())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_operator_skips_a_begun_step_but_none_with_a_value() {
    let postgres = start_postgres();
    Worker::without_runner(&postgres.url()).await.open_order(ID).await;

    let (mut worker, run) = deploy(&postgres).await;
    run.charge(6).await;
    run.end(Ok(5));
    assert_eq!(wait_for_obstacle(&postgres, &worker).await, (Obstacle::UnreachedStep, "ship".into()));

    let refused = worker.requests.skip_step(ID, "charge").await.unwrap_err();
    assert!(refused.to_string().contains("has taken effect"), "{refused}");
    worker.requests.skip_step(ID, "ship").await.unwrap();

    let run = worker.next_run().await;
    assert_eq!(run.charge(6).await, 5);
    run.end(Ok(5));
    assert_eq!(worker.client.place(ID, NOTE.into()).await.unwrap(), 5);
}

/// The column `step` has the type `text`, which cannot contain NUL.
const STEP_NAMES: [&str; 2] = ["prüfen", "check\0"];

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_operator_allows_a_new_step() {
    for name in STEP_NAMES {
        let postgres = start_postgres();
        Worker::without_runner(&postgres.url()).await.open_order(ID).await;

        let (mut worker, run) = deploy(&postgres).await;
        let blocked = run.step(name, 1).await;
        run.end(blocked);
        assert_eq!(wait_for_obstacle(&postgres, &worker).await, (Obstacle::NewStep, name.replace('\0', " ")));

        worker.requests.allow_step(ID, "pack").await.unwrap_err();
        worker.requests.allow_step(ID, name).await.unwrap();

        let run = worker.next_run().await;
        assert_eq!(run.step(name, 2).await, Ok(2), "{name:?}");
        worker.finish_run(run, ID).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_operator_accepts_a_dropped_field_of_a_value() {
    #[derive(Serialize, Deserialize)]
    struct NewPrice {
        cents: i64,
        discount: i64,
    }
    #[derive(Serialize, Deserialize)]
    struct Price {
        cents: i64,
    }

    for name in STEP_NAMES {
        let postgres = start_postgres();
        let (run, call) = Worker::without_runner(&postgres.url()).await.place(ID).await;
        run.ctx.run_infallible_step(name, |_| async { NewPrice { cents: 5, discount: 1 } }).await.unwrap();
        run.end(Err(PayError::Declined));
        call.await.unwrap().unwrap_err();

        let end_without_discount = async |run: Run| {
            let price = run.ctx.run_infallible_step(name, |_| async { Price { cents: 6 } }).await;
            run.end(price.map(|price| price.cents).map_err(PayError::from));
        };
        let (mut worker, run) = deploy(&postgres).await;
        end_without_discount(run).await;
        assert_eq!(wait_for_obstacle(&postgres, &worker).await.0, Obstacle::DroppedField);

        worker.requests.accept_dropped_field(ID).await.unwrap();
        end_without_discount(worker.next_run().await).await;
        assert_eq!(worker.client.place(ID, NOTE.into()).await.unwrap(), 5);
    }
}
