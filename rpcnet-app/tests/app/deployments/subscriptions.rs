//! A subscription outlasts passing trouble.

use tokio::sync::watch;

use super::*;

#[tokio::test(start_paused = true)]
async fn outlasts_a_slow_restart_of_all_workers() {
    let cluster = new_cluster();
    let workers = Program::default().start(&cluster, ["a", "b", "c"]).await;
    let of_caller = Readers::start(&caller(&cluster).await, 30, 5).await;
    let of_channel = Readers::start(&channel(&cluster, &workers[0]), 3, 5).await;

    workers.iter().for_each(TestApp::kill);
    let _restarted = ["a", "b", "c"].map(|label| Program::loading(45).spawn(&cluster, label));
    of_caller.finish(50 * SECOND).await;
    of_channel.finish(55 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn outlasts_a_minute_without_a_network() {
    // A single stream finds connections that no other one has shown to be dead.
    for count in [1, 30] {
        let cluster = new_cluster();
        Program::default().start(&cluster, ["a", "b", "c", "d", "e"]).await;
        let caller = cluster.app("caller").connect().await.unwrap();
        let client = AnyChannel::new(caller.client());
        Readers::start(&client, 30, 1).await.finish(SECOND).await;
        let readers = Readers::start(&client, count, 5).await;

        caller.cut_off();
        sleep(60 * SECOND).await;
        cluster.heal();
        readers.finish(70 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn outlasts_a_minute_without_the_server_of_its_channel() {
    let cluster = new_cluster();
    let [worker] = Program::default().start(&cluster, ["a"]).await;
    let readers = Readers::start(&channel(&cluster, &worker), 3, 5).await;

    worker.cut_off();
    sleep(60 * SECOND).await;
    cluster.heal();
    readers.finish(70 * SECOND).await;
}

/// Returns a layer that refuses all calls in this period from now.
fn refusing(reason: Reason, seconds: std::ops::Range<u64>) -> AuthorizeLayer {
    let epoch = Instant::now();
    AuthorizeLayer::new(move |request| {
        if request.method().starts_with("Model/") && seconds.contains(&epoch.elapsed().as_secs()) {
            return Err(Status::new(reason, Executed::No, "too fast").with_retry_after(SECOND / 10));
        }
        Ok(())
    })
}

#[tokio::test(start_paused = true)]
async fn does_not_believe_a_method_while_the_second_worker_refuses_for_the_moment() {
    for reason in [Reason::QuotaExceeded, Reason::Overloaded, Reason::StoreUnavailable] {
        let (cluster, broken) = (new_cluster(), Program::default());
        let [first] = Program::default().start(&cluster, ["a"]).await;
        let readers = Readers::start(&caller(&cluster).await, 10, 5).await;

        *broken.handler.trouble.lock() = Some(Trouble::RejectsCalls);
        broken.start(&cluster, ["b"]).await;
        Program { layer: Some(refusing(reason, 0..20)), ..Program::default() }.start(&cluster, ["c"]).await;

        first.kill();
        readers.finish(40 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn tries_a_second_worker_although_all_have_rejected_another_stream() {
    let cluster = new_cluster();
    let [silent, programs @ ..] = [(); 3].map(|()| Program::default());
    *silent.handler.trouble.lock() = Some(Trouble::Silent);
    let [first] = silent.start(&cluster, ["a"]).await;
    let model = ModelClient::new(caller(&cluster).await);
    let mut streams = Vec::new();
    for _ in 0..10 {
        streams.push(model.answer(1, None).await.unwrap());
    }

    for (program, label) in programs.iter().zip(["b", "c"]) {
        *program.handler.trouble.lock() = Some(Trouble::RejectsCalls);
        program.start(&cluster, [label]).await;
    }
    first.kill();
    assert_contains(streams.remove(0).next().await.unwrap().unwrap_err(), &["no database"]);

    *programs[1].handler.trouble.lock() = None;
    let readers =
        streams.into_iter().map(|mut tokens| async move { tokens.next().await.unwrap().unwrap().0 });
    assert_eq!(JoinSet::from_iter(readers).join_all().await, [0; 9]);
}

#[tokio::test(start_paused = true)]
async fn waits_for_the_rate_limit_of_the_server_of_its_channel() {
    let cluster = new_cluster();
    let program = Program { layer: Some(refusing(Reason::QuotaExceeded, 2..40)), ..Program::default() };
    let [worker] = program.start(&cluster, ["a"]).await;
    let readers = Readers::start(&channel(&cluster, &worker), 3, 5).await;

    worker.kill();
    program.start(&cluster, ["a"]).await;
    readers.finish(40 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn passes_a_worker_without_its_database() {
    for is_killed in [true, false] {
        let (cluster, broken) = (new_cluster(), Program::default());
        let [first, _] = Program::default().start(&cluster, ["a", "b"]).await;
        broken.start(&cluster, ["c"]).await;
        let readers = Readers::start(&caller(&cluster).await, 60, 10).await;

        *broken.handler.trouble.lock() = Some(Trouble::RejectsCalls);
        if is_killed {
            first.kill();
        } else {
            timeout(5 * SECOND, first.drain()).await.unwrap().unwrap();
        }
        readers.finish(SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waits_for_a_rate_limit_or_an_overload() {
    for reason in [Reason::QuotaExceeded, Reason::Overloaded] {
        let cluster = new_cluster();
        let [first] = Program::default().start(&cluster, ["a"]).await;
        let readers = Readers::start(&caller(&cluster).await, 50, 5).await;

        let next_at = Mutex::new(Instant::now());
        let limit = AuthorizeLayer::new(move |_| {
            if Instant::now() < *next_at.lock() {
                return Err(Status::new(reason, Executed::No, "too fast").with_retry_after(SECOND / 10));
            }
            *next_at.lock() = Instant::now() + SECOND / 10;
            Ok(())
        });
        Program { layer: Some(limit), ..Program::default() }.start(&cluster, ["b"]).await;

        first.kill();
        readers.finish(30 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn waits_while_its_handler_is_unavailable() {
    let (cluster, program) = (new_cluster(), Program::default());
    let [worker] = program.start(&cluster, ["a"]).await;
    let of_caller = Readers::start(&caller(&cluster).await, 3, 5).await;
    let of_channel = Readers::start(&channel(&cluster, &worker), 3, 5).await;

    *program.handler.trouble.lock() = Some(Trouble::FailsStreams);
    sleep(60 * SECOND).await;
    *program.handler.trouble.lock() = None;
    of_caller.finish(62 * SECOND).await;
    of_channel.finish(62 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn leaves_a_worker_that_is_not_ready() {
    let (cluster, silent) = (new_cluster(), Program::default());
    let [first] = silent.start(&cluster, ["a"]).await;
    let readers = Readers::start(&caller(&cluster).await, 10, 5).await;
    Program::default().start(&cluster, ["b"]).await;

    *silent.handler.trouble.lock() = Some(Trouble::Silent);
    first.node().set_not_ready("no events");
    readers.finish(3 * SECOND).await;
}

#[tokio::test(start_paused = true)]
async fn stays_if_no_worker_is_ready() {
    let cluster = new_cluster();
    let workers = Program::default().start(&cluster, ["a", "b"]).await;
    let of_http = http_stream(&workers[0], "Model/answer", r#"{"seconds":5}"#).await;
    workers.iter().for_each(|worker| worker.node().set_not_ready("no cache"));
    sleep(SECOND).await;

    Readers::start(&caller(&cluster).await, 10, 10).await.finish(TOKEN_TIME * 11 / 10).await;
    assert_contains(of_http.await.unwrap(), &["event: move", "event: end"]);
}

#[tokio::test(start_paused = true)]
async fn a_port_that_is_not_ready_asks_each_stream_to_move_and_takes_none_over() {
    let cluster = new_cluster();
    let [worker] = Program::default().start(&cluster, ["a"]).await;
    let headers = [("rpcnet-resume", "*"), ("rpcnet-move", "yes")];
    let try_move = || http_call(&worker, "Model/answer", &headers, r#"{"seconds":1}"#);
    assert_contains(try_move().await.unwrap(), &["event: end"]);

    worker.node().set_not_ready("no cache");
    let events = http_stream(&worker, "Model/answer", r#"{"seconds":5}"#).await;
    assert_contains(events.await.unwrap(), &["event: move", "event: end"]);
    assert_contains(try_move().await.unwrap(), &["unavailable", "not ready"]);
}

#[tokio::test(start_paused = true)]
async fn outlasts_short_credentials_and_rare_crashes_while_it_is_idle() {
    for lifetime in [SECOND / 2, 2 * SECOND] {
        let cluster = new_cluster();
        let authenticate = AuthorizeLayer::new(move |request| {
            request.set_credentials_lifetime(lifetime);
            Ok(())
        });
        let program = Program { layer: Some(authenticate), ..Program::default() };
        *program.handler.trouble.lock() = Some(Trouble::Silent);

        let [mut worker] = program.start(&cluster, ["a"]).await;
        let of_caller = Readers::start(&caller(&cluster).await, 1, 1).await;
        let of_channel = Readers::start(&channel(&cluster, &worker), 1, 1).await;
        for _ in 0..3 {
            sleep(25 * lifetime).await;
            worker.kill();
            [worker] = program.start(&cluster, ["a"]).await;
        }

        *program.handler.trouble.lock() = None;
        of_caller.finish(160 * SECOND).await;
        of_channel.finish(160 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn ends_if_a_layer_keeps_accepting_expired_credentials() {
    let cluster = new_cluster();
    let authenticate = AuthorizeLayer::new(|request| {
        request.set_credentials_lifetime(Duration::ZERO);
        Ok(())
    });
    let [worker] = Program { layer: Some(authenticate), ..Program::default() }.start(&cluster, ["a"]).await;

    let mut tokens = ModelClient::new(channel(&cluster, &worker)).answer(1, None).await.unwrap();
    assert_contains(timeout(60 * SECOND, tokens.next()).await.unwrap().unwrap().unwrap_err(), &["expired"]);
}

#[tokio::test(start_paused = true)]
async fn lasts_only_while_its_credentials_are_renewed() {
    let (cluster, revoked_at) = (new_cluster(), Instant::now() + 20 * SECOND);
    let authenticate = AuthorizeLayer::new(move |request| {
        request.set_credentials_lifetime(3 * SECOND);
        match Instant::now() < revoked_at {
            true => Ok(()),
            false => Err(Status::new(Reason::Unauthenticated, Executed::No, "revoked")),
        }
    });
    let [worker] = Program { layer: Some(authenticate), ..Program::default() }.start(&cluster, ["a"]).await;

    let of_http = http_stream(&worker, "Model/answer", r#"{"seconds":5}"#).await;
    Readers::start(&caller(&cluster).await, 3, 10).await.finish(SECOND / 2).await;
    assert_contains(of_http.await.unwrap(), &["data: [0,", "unavailable", "Unauthenticated"]);

    let mut tokens = ModelClient::new(channel(&cluster, &worker)).answer(60, None).await.unwrap();
    let error = loop {
        if let Err(error) = tokens.next().await.unwrap() {
            break error;
        }
    };
    assert_contains(error, &["revoked"]);
    assert!(revoked_at.elapsed() <= 3 * SECOND);
}

#[rpc_trait]
pub(super) trait Versions {
    /// Without a position, returns the versions from now on.
    #[rpc(read, resume = "after")]
    async fn watch(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>>;
}

struct Publisher(watch::Receiver<u64>);

impl Versions for Publisher {
    async fn watch(&self, after: Option<u64>) -> rpcnet::Result<Streaming<u64>> {
        let mut latest = self.0.clone();
        let start = after.unwrap_or_else(|| *latest.borrow());

        let (sender, versions) = Streaming::channel(1);
        tokio::spawn(async move {
            let mut next = start + 1;
            while latest.wait_for(|latest| *latest >= next).await.is_ok() && sender.send(next).await.is_ok() {
                next += 1;
            }
            sender.finish();
        });
        Ok(versions.starting_after(start))
    }
}

/// Starts a worker with a task that publishes a new version every 10 s since `epoch`.
pub(super) async fn start_publisher(cluster: &TestCluster, label: &str, epoch: Instant) -> TestApp {
    let (latest, receiver) = watch::channel(0);
    let publish = async move {
        while latest.send(epoch.elapsed().as_secs() / 10).is_ok() {
            sleep(SECOND).await;
        }
    };

    let wire = async |settings: AppBuilder| {
        settings
            .with_http(|http| Ok(http.allow_anonymous()))
            .bind()
            .await
            .map(|app| app.service(VersionsServer::new(Publisher(receiver))).task(publish))
    };
    cluster.app(label).start(wire).await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn loses_nothing_before_its_first_item() {
    let (cluster, epoch) = (new_cluster(), Instant::now());
    let worker = start_publisher(&cluster, "a", epoch).await;
    let mut versions = VersionsClient::new(caller(&cluster).await).watch(None).await.unwrap();
    let mut of_channel = VersionsClient::new(channel(&cluster, &worker)).watch(None).await.unwrap();
    let of_http = http_stream(&worker, "Versions/watch", "{}").await;

    worker.kill();
    sleep(25 * SECOND).await;
    start_publisher(&cluster, "a", epoch).await;
    assert_eq!(versions.next().await.unwrap().unwrap(), 1);
    assert_eq!(of_channel.next().await.unwrap().unwrap(), 1);
    assert_contains(of_http.await.unwrap(), &["event: position\ndata: 0\n"]);
}

#[tokio::test(start_paused = true)]
async fn does_not_look_complete_when_a_task_feeds_it() {
    for successor_delay in [Duration::ZERO, 30 * SECOND] {
        let (cluster, epoch) = (new_cluster(), Instant::now());
        let first = start_publisher(&cluster, "a", epoch).await;
        let mut versions = VersionsClient::new(caller(&cluster).await).watch(None).await.unwrap();

        let replace = async {
            sleep(successor_delay).await;
            start_publisher(&cluster, if successor_delay.is_zero() { "b" } else { "a" }, epoch).await;
        };
        let read = async {
            for version in 1..5 {
                assert_eq!(timeout(60 * SECOND, versions.next()).await.unwrap().unwrap().unwrap(), version);
            }
        };
        assert_eq!(tokio::join!(first.drain(), replace, read).0.unwrap().calls_aborted, 0);
    }
}

#[tokio::test(start_paused = true)]
async fn does_not_look_complete_to_a_channel_or_over_http_when_a_task_feeds_it() {
    let (cluster, epoch) = (new_cluster(), Instant::now());
    let worker = start_publisher(&cluster, "a", epoch).await;
    let mut versions = VersionsClient::new(channel(&cluster, &worker)).watch(None).await.unwrap();
    worker.drain().await.unwrap();

    let worker = start_publisher(&cluster, "a", epoch).await;
    for version in 1..5 {
        assert_eq!(versions.next().await.unwrap().unwrap(), version);
    }
    drop(versions);

    let of_http = http_stream(&worker, "Versions/watch", "{}").await;
    worker.drain().await.unwrap();
    assert_contains(of_http.await.unwrap(), &["data: 5\n", "event: error", "Draining"]);
}

#[tokio::test(start_paused = true)]
async fn waits_while_its_method_returns_errors_that_are_not_executed() {
    for outage in [SECOND, 45 * SECOND] {
        let (cluster, program) = (new_cluster(), Program::default());
        let [first, ..] = program.start(&cluster, ["a", "b", "c"]).await;
        let of_caller = Readers::start(&caller(&cluster).await, 30, 5).await;
        let of_channel = Readers::start(&channel(&cluster, &first), 3, 5).await;

        *program.handler.trouble.lock() = Some(Trouble::DoesNotExecute);
        first.kill();
        program.start(&cluster, ["a"]).await;
        sleep(outage).await;
        *program.handler.trouble.lock() = None;

        of_caller.finish(outage + 10 * SECOND).await;
        of_channel.finish(outage + 10 * SECOND).await;
    }
}

#[tokio::test(start_paused = true)]
async fn gets_the_error_of_a_method_that_never_executes_it() {
    let (cluster, program) = (new_cluster(), Program::default());
    let [first] = program.start(&cluster, ["a"]).await;
    let mut tokens = ModelClient::new(caller(&cluster).await).answer(5, None).await.unwrap();

    *program.handler.trouble.lock() = Some(Trouble::DoesNotExecute);
    first.kill();
    program.start(&cluster, ["a"]).await;

    timeout(50 * SECOND, tokens.next()).await.unwrap_err();
    assert_contains(tokens.interruption().unwrap(), &["no database"]);
    let error = timeout(30 * SECOND, tokens.next()).await.unwrap().unwrap().unwrap_err();
    assert_contains(error, &["cannot resume the stream", "no database"]);
}
