//! Readiness checks.

use std::{future::pending, time::Duration};

use tokio::{sync::watch, time::sleep};

use crate::support::*;

#[tokio::test(start_paused = true)]
async fn a_worker_gets_no_call_before_its_check_has_passed_and_then_follows_it() {
    let worker = TestNetwork::new().app(1, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let (inventory, node) = (InventoryClient::new(worker.client()), worker.node().clone());

    let (database, state) = watch::channel(Err("refused"));
    let check = move || std::future::ready(*state.borrow());
    tokio::spawn(worker.ready_when("database", check).run_until(pending()));

    assert_contains(inventory.count().await.unwrap_err(), &["no worker is available"]);
    assert_eq!(node.not_ready_reason().as_deref(), Some("database: refused"));

    for (result, reason) in [(Ok(()), None), (Err("lost"), Some("database: lost")), (Ok(()), None)] {
        database.send(result).unwrap();
        sleep(Duration::from_secs(2)).await;
        assert_eq!((node.not_ready_reason().as_deref(), inventory.count().await.unwrap()), (reason, 1));
    }

    node.set_not_ready("maintenance");
    sleep(Duration::from_secs(2)).await;
    assert_eq!(node.not_ready_reason().as_deref(), Some("maintenance"));
}

#[tokio::test(start_paused = true)]
async fn a_worker_whose_check_hangs_starts_only_its_jobs_and_can_be_stopped() {
    let network = TestNetwork::new();
    let observer = network.app(1, &[]).join().await.unwrap();
    let worker = network.app(2, &[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    let node = worker.node().clone();

    let (by_job, mut started) = tokio::sync::mpsc::unbounded_channel();
    let by_task = by_job.clone();
    let worker = worker
        .job(|_| async move { Ok(by_job.send("job")?) })
        .task(async move { by_task.send("task").unwrap() });

    let worker = worker.ready_when("cache", pending::<Result<(), String>>);
    worker.run_until(sleep(Duration::from_secs(10))).await.unwrap();

    assert_eq!(node.not_ready_reason().as_deref(), Some("cache: no result within 2s"));
    assert_eq!((started.recv().await, started.recv().await), (Some("job"), None));
    assert_eq!(observer.node().visible_nodes().len(), 1);
}
