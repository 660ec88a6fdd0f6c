//! A draining worker finishes what runs, and returns what it cannot finish.

use super::*;

async fn start_jobs(
    cluster: &TestCluster,
    client: &AnyChannel,
    count: usize,
) -> JoinSet<Result<(), CallError>> {
    let mut jobs = JoinSet::new();
    for _ in 0..count {
        let (model, id) = (ModelClient::new(client.clone()), cluster.request_id());
        jobs.spawn(async move { model.train(id, "x".repeat(20_000)).await });
    }
    sleep(SECOND).await;
    jobs
}

#[tokio::test(start_paused = true)]
async fn no_queued_job_fails() {
    let (cluster, program) = (new_cluster(), Program::with_slots(2, "Model/train"));
    let [first, ..] = program.start(&cluster, ["a", "b", "c"]).await;
    let jobs = start_jobs(&cluster, &caller(&cluster).await, 36).await;

    assert_eq!(first.drain().await.unwrap().calls_aborted, 0);
    jobs.join_all().await.into_iter().for_each(Result::unwrap);
    assert_eq!(*program.handler.started_jobs.lock(), 36);
}

#[tokio::test(start_paused = true)]
async fn the_only_worker_runs_the_jobs_that_fit_and_returns_the_others_as_not_executed() {
    for (grace, finished, returned) in [(20, 2, 3), (2, 0, 4), (0, 0, 4)] {
        let (cluster, program) = (new_cluster(), Program::with_slots(1, "Model/train"));
        let worker = cluster.app("a").var("RPCNET_DRAIN_SECONDS", grace);
        let worker = worker.start(|settings| program.wire(settings)).await.unwrap();
        let jobs = start_jobs(&cluster, &channel(&cluster, &worker), 5).await;

        worker.drain().await.unwrap();
        let errors = Vec::from_iter(jobs.join_all().await.into_iter().filter_map(Result::err));
        let not_executed = errors.iter().filter(|error| error.executed() == Executed::No).count();
        assert_eq!((5 - errors.len(), not_executed), (finished, returned), "{errors:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_http_port_finishes_the_running_job_and_returns_the_waiting_ones_as_not_executed() {
    let (cluster, program) = (new_cluster(), Program::with_slots(1, "Model/train"));
    let [worker] = program.start(&cluster, ["a"]).await;
    let jobs = ["1", "2", "3", "4", "5"]
        .map(|key| http_call(&worker, "Model/train", &[("idempotency-key", key)], r#"{"data":""}"#));
    sleep(SECOND).await;

    assert_eq!(worker.drain().await.unwrap().calls_aborted, 0);
    let mut bodies = String::new();
    for job in jobs {
        bodies += &job.await.unwrap();
    }
    let returned = bodies.matches(r#""executed":"no""#).count();
    assert_eq!((*program.handler.started_jobs.lock(), returned), (1, 4), "{bodies}");
}

#[tokio::test(start_paused = true)]
async fn answers_finish_on_the_only_worker() {
    let cluster = new_cluster();
    let [worker] = Program::default().start(&cluster, ["a"]).await;
    let of_caller = Readers::start(&caller(&cluster).await, 20, 8).await;
    let of_channel = Readers::start(&channel(&cluster, &worker), 20, 8).await;
    let of_http = http_stream(&worker, "Model/answer", r#"{"seconds":8}"#).await;

    Program::loading(60).spawn(&cluster, "b");
    assert_eq!(worker.drain().await.unwrap().calls_aborted, 0);
    of_caller.finish(SECOND / 2).await;
    of_channel.finish(SECOND / 2).await;
    assert_contains(of_http.await.unwrap(), &["event: move\n\n", "data: [39,", "event: end"]);
}

#[tokio::test(start_paused = true)]
async fn no_answer_freezes_while_all_slots_are_in_use() {
    let cluster = new_cluster();
    let [first, ..] = Program::with_slots(4, "Model/answer").start(&cluster, ["a", "b", "c"]).await;
    let of_http = http_stream(&first, "Model/answer", r#"{"seconds":10}"#).await;
    let of_channel = Readers::start(&channel(&cluster, &first), 1, 10).await;
    let of_caller = Readers::start(&caller(&cluster).await, 34, 10).await;

    first.drain().await.unwrap();
    of_caller.finish(SECOND * 2 / 3).await;
    of_channel.finish(SECOND * 2 / 3).await;
    assert_contains(of_http.await.unwrap(), &["data: [49,", "event: end"]);
}

#[tokio::test(start_paused = true)]
async fn a_continuation_passes_the_waiting_calls() {
    let cluster = new_cluster();
    let [first, ..] = Program::with_slots(4, "Model/answer").start(&cluster, ["a", "b", "c"]).await;
    let readers = Readers::start(&caller(&cluster).await, 36, 10).await;

    first.kill();
    readers.finish(10 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn all_continuations_start_before_the_new_calls_of_their_priority() {
    let cluster = new_cluster();
    let [worker] = Program::with_slots(1, "Model/answer").start(&cluster, ["a"]).await;
    let new_calls = Readers::start(&channel(&cluster, &worker), 5, 10).await;

    let arguments = format!(r#"{{"seconds":1,"after":[3,"{0}","{0}"]}}"#, Uuid::nil());
    let continuations =
        [(); 5].map(|()| http_call(&worker, "Model/answer", &[("rpcnet-resume", "after")], &arguments));

    let started_at = Instant::now();
    for continuation in continuations {
        assert_contains(continuation.await.unwrap(), &["data: [4,", "event: end"]);
    }
    assert!(started_at.elapsed() < 11 * SECOND, "{:?}", started_at.elapsed());
    new_calls.finish(SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn continuations_leave_another_method_its_share_of_the_slots() {
    let (cluster, program) = (new_cluster(), Program::with_slots(1, "Model/*"));
    let [worker] = program.start(&cluster, ["a"]).await;
    let arguments = format!(r#"{{"seconds":2,"after":[4,"{0}","{0}"]}}"#, Uuid::nil());
    for _ in 0..10 {
        http_call(&worker, "Model/answer", &[("rpcnet-resume", "after")], &arguments);
    }
    sleep(TOKEN_TIME).await;

    let _job = start_jobs(&cluster, &channel(&cluster, &worker), 1).await;
    sleep(2 * SECOND).await;
    assert_eq!(*program.handler.started_jobs.lock(), 1);
}

#[tokio::test(start_paused = true)]
async fn an_idle_app_without_a_drain_time_stops_at_once_and_without_a_warning() {
    let cluster = new_cluster();
    let worker = cluster.app("a").var("RPCNET_DRAIN_SECONDS", 0);
    let worker = worker.start(|settings| Program::default().wire(settings)).await.unwrap();

    let (warnings, started_at) = (Warnings::capture(), Instant::now());
    worker.drain().await.unwrap();
    assert_eq!((started_at.elapsed().as_secs(), &*warnings.text()), (0, ""));
}

#[tokio::test(start_paused = true)]
async fn five_rolling_deployments_lose_no_job_and_no_item() {
    let cluster = new_cluster();
    let program = Program { load_time: 10 * SECOND, ..Program::with_slots(2, "Model/train") };
    let mut workers = program.start(&cluster, ["a", "b", "c"]).await;
    let client = caller(&cluster).await;
    let readers = Readers::start(&client, 1, 400).await;

    for round in 0..5 {
        let jobs = start_jobs(&cluster, &client, 24).await;
        for (index, worker) in workers.iter_mut().enumerate() {
            assert_eq!(worker.drain().await.unwrap().calls_aborted, 0);
            [*worker] = program.start(&cluster, [&format!("{round}-{index}")]).await;
        }
        jobs.join_all().await.into_iter().for_each(Result::unwrap);
    }
    readers.finish(SECOND / 2).await;
    assert_eq!(*program.handler.started_jobs.lock(), 5 * 24);
}
