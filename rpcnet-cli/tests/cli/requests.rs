//! `rpcnet requests`. Without `RPCNET_STORE`, each worker has its own store in memory.

use rpcnet::prelude::*;
use rpcnet_app::App;
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::test_cluster::{Output, TestCluster, rpcnet};

const CALLER: &str = "spiffe://prod/clients/*";

/// A text that would clear the screen.
const HOSTILE: &str = "\u{1b}[2J\u{202e}";

#[rpc_trait]
trait Jobs {
    #[rpc(durable)]
    async fn translate(&self, ctx: Context, request_id: Uuid, text: String) -> rpcnet::Result<u128>;

    /// Fails in its first run. Its later runs are those of a changed handler.
    #[rpc(durable)]
    async fn revise(&self, ctx: Context, request_id: Uuid, change: String) -> rpcnet::Result<()>;
}

#[derive(Serialize, Deserialize)]
struct Quote {
    cents: u32,
}

#[derive(Serialize, Deserialize)]
struct DiscountedQuote {
    cents: u32,
    discount: u32,
}

impl Jobs for () {
    async fn translate(&self, ctx: Context, _: Uuid, text: String) -> rpcnet::Result<u128> {
        let debit = ctx.run_step("debit", |_| async { rpcnet::Result::<_>::Ok(u128::MAX) }).await?;
        ctx.run_step("deliver", |_| async { Err::<(), _>(format!("no translator for {text}")) }).await?;
        Ok(debit)
    }

    async fn revise(&self, ctx: Context, _: Uuid, change: String) -> rpcnet::Result<()> {
        let is_changed = |name| ctx.is_rerun() && change == name;

        if is_changed("new step") {
            ctx.run_infallible_step("check", |_| async {}).await?;
        }
        if is_changed("dropped field") {
            ctx.run_infallible_step("quote", |_| async { Quote { cents: 5 } }).await?;
        } else {
            ctx.run_infallible_step("quote", |_| async { DiscountedQuote { cents: 5, discount: 1 } }).await?;
        }
        if !is_changed("removed step") {
            let delivery = if ctx.is_rerun() { Ok(()) } else { Err("no editor") };
            ctx.run_step("deliver", |_| async { delivery }).await?;
        }
        Ok(())
    }
}

#[rpc_trait]
trait Images {
    async fn count(&self) -> rpcnet::Result<u8> {
        Ok(0)
    }
}

impl Images for () {}

/// Runs a worker that opens the jobs in `TEST_JOBS`. With `TEST_CHANGE`, they are revisions.
pub(crate) async fn run(kind: &str, stop: impl Future<Output = ()>) {
    if kind == " with hidden texts" {
        rpcnet::hide_error_texts();
    }
    let mut settings = App::from_env().unwrap();
    if std::env::var_os("RPCNET_STORE").is_none() {
        let store = rpcnet_app::testkit::TestStore::of_one_worker(&std::env::var("RPCNET_LABEL").unwrap());
        settings = settings.with_server(|server| server.store(store));
    }

    let app = settings.bind().await.unwrap();
    let (gossip, rpc) = (app.node().local_addr(), app.server().unwrap().local_addr());

    if kind == " of images" {
        let app =
            app.service(ImagesServer::new(())).task(async move { println!("\nlistening {gossip} {rpc}") });
        app.run_until(stop).await.unwrap();
        return;
    }

    let security = rpcnet_cluster::Security::from_file(std::env::var("RPCNET_SECURITY").unwrap()).unwrap();
    let channel = Channel::builder(&rpc).transport(security.tls()).connect_lazy();
    let open_jobs = async move {
        let jobs = JobsClient::new(channel);
        for number in std::env::var("TEST_JOBS").unwrap().split(' ') {
            let id = id(number).parse().unwrap();
            match std::env::var("TEST_CHANGE") {
                Ok(change) => drop(jobs.revise(id, change).await.unwrap_err()),
                Err(_) => drop(jobs.translate(id, format!("Welsh{HOSTILE}")).await.unwrap_err()),
            }
        }
        println!("\nlistening {gossip} {rpc}");
    };

    let mut app = app.service(JobsServer::new(())).allow("*", ["spiffe://prod/*"]).task(open_jobs);
    if kind != " without rights" {
        app = app.allow("rpcnet/*", [CALLER]).allow("rpcnet/change_request", [CALLER]);
    }
    app.run_until(stop).await.unwrap();
}

fn id(number: &str) -> String {
    format!("00000000-0000-0000-0000-{number:0>12}")
}

fn start(cluster: &mut TestCluster, label: &str, kind: &str, jobs: &str) -> crate::test_cluster::TestNode {
    cluster.start_with(label, kind, |command| command.env("TEST_JOBS", jobs).env_remove("RPCNET_STORE"))
}

#[test]
fn lists_shows_retries_and_cancels_a_job() {
    let mut cluster = TestCluster::new();
    let _worker = start(&mut cluster, "jobs-1", "jobs", "1 2");
    let first = &*id("1");

    cluster
        .run(&["requests", "list"])
        .expect(0, &[first, &id("2"), "Jobs/translate", "deliver", "no translator for Welsh"]);
    cluster.run(&["requests", "list", "--older-than", "1h"]).expect(0, &["no request matches"]);
    cluster
        .run(&["requests", "show", first])
        .expect(0, &["spiffe://prod/workers/", r#"{"text":"Welsh"#, "debit", "last error"]);
    cluster.wait_for(&["why", "Jobs"], &[r#"2 wait for step "deliver": no translator for Welsh"#]);

    let shown = cluster.run(&["requests", "show", first, "--json"]);
    shown.expect(0, &[&format!(r#""value":{}}}"#, u128::MAX)]);
    assert_eq!(shown.json()["arguments"]["text"], format!("Welsh{HOSTILE}"));

    // While a runner has the request, the command prints another line.
    cluster.wait_for(&["requests", "retry", first], &["runs again now"]).expect(0, &[]);
    cluster.run(&["requests", "retry", first, "--allow", "debit"]).expect(2, &["needs no permission"]);
    cluster.run(&["requests", "cancel", first]).expect(0, &["nothing was undone", r#"check "deliver""#]);

    cluster.run(&["requests", "retry", "--all", "--step", "deliver"]).expect(0, &["retried 1 request\n"]);
    cluster.run(&["requests", "list", "--state", "Cancelled"]).expect(0, &[first]);
    cluster
        .run(&["requests", "cancel", &id("3"), "--json"])
        .expect(2, &["no request has the id", r#"{"failure":"#]);
    cluster.run(&["requests", "list", "--method", "Job"]).expect(0, &["no worker serves `Job`"]);
    cluster.run(&["requests", "list", "--after", "page 2"]).expect(2, &["no position"]);
}

#[test]
fn the_advised_command_finishes_a_job_whose_handler_has_changed() {
    let first = &*id("1");

    for (change, cause, permission, wrong_permission) in [
        ("new step", r#"step "check" is new"#, "--allow='check'", "--accept-dropped-field"),
        ("removed step", r#"step "deliver" was begun"#, "--skip='deliver'", "--skip=quote"),
        ("dropped field", "the field `discount`", "--accept-dropped-field", "--allow=quote"),
    ] {
        let mut cluster = TestCluster::new();
        let _worker = cluster.start_with("jobs-1", "jobs", |command| {
            command.env("TEST_JOBS", "1").env("TEST_CHANGE", change).env_remove("RPCNET_STORE")
        });

        let advice = format!("rpcnet requests retry {first} {permission}");
        cluster.wait_for(&["requests", "show", first], &[cause]).expect(0, &["Deploy code", &advice]);
        cluster.run(&["requests", "retry", first, wrong_permission]).expect(2, &["was not changed"]);

        // A shell removes the quotes.
        cluster
            .run(&["requests", "retry", first, &permission.replace('\'', "")])
            .expect(0, &["runs again now"]);
        cluster.wait_for(&["requests", "list", "--json"], &[r#""requests":[]"#]);
    }
}

#[test]
fn pages_cover_all_stores_and_an_id_in_two_of_them_needs_a_key() {
    let mut cluster = TestCluster::new();
    let _workers =
        [("jobs-1", "1 2"), ("jobs-2", "2 3")].map(|(label, jobs)| start(&mut cluster, label, "jobs", jobs));
    cluster.wait_for(&["requests", "list"], &[&id("3")]);

    for (limit, expected_sizes) in [("1", &[1, 1, 1, 1][..]), ("2", &[2, 2]), ("3", &[3, 1]), ("4", &[4])] {
        let (mut sizes, mut ids, mut after) = (Vec::new(), Vec::new(), Value::Null);
        while sizes.is_empty() || !after.is_null() {
            let mut command = cluster.command(&["requests", "list", "--json", "--limit", limit]);
            let page =
                Output::of(command.args(after.as_str().map(|position| format!("--after={position}")))).json();

            let requests = page["requests"].as_array().unwrap();
            sizes.push(requests.len());
            ids.extend(requests.iter().map(|request| request["request_id"].as_str().unwrap().to_owned()));
            after = page["next"].clone();
        }

        ids.sort();
        assert_eq!((&*sizes, ids), (expected_sizes, ["1", "2", "2", "3"].map(id).to_vec()));
    }
    cluster.run(&["requests", "cancel", &id("2")]).expect(2, &["several requests", "pass the other id"]);
}

#[test]
#[cfg(unix)]
#[ignore = "needs PostgreSQL"]
fn reads_a_shared_store_through_the_workers_of_each_service() {
    let postgres = rpcnet_postgres::test_server::TestPostgres::spawn_with(&["fsync=on"]);
    let mut cluster = TestCluster::new();
    let mut start = |label, kind| {
        cluster.start_with(label, kind, |command| {
            command.env("TEST_JOBS", "1 2").env("RPCNET_STORE", postgres.url())
        })
    };
    let (_images, jobs) = (start("images", "jobs of images"), start("jobs", "jobs"));

    let listed = cluster.wait_for(&["requests", "list", "--json"], &[&id("1")]).json();
    assert_eq!(listed["requests"].as_array().unwrap().len(), 2);
    cluster.run(&["requests", "cancel", &id("1")]).expect(0, &["Welsh", "is cancelled"]);

    drop(jobs);
    cluster
        .run(&["requests", "list"])
        .expect(1, &["Jobs/translate", "are hidden", "the requests of jobs can be missing"]);
}

#[tokio::test]
#[cfg(unix)]
#[ignore = "needs PostgreSQL"]
async fn a_retry_of_all_requests_continues_after_a_locked_one() {
    let postgres = rpcnet_postgres::test_server::TestPostgres::spawn_with(&["fsync=on"]);
    let mut cluster = TestCluster::new();
    let _jobs = cluster.start_with("jobs", "jobs", |command| {
        command.env("TEST_JOBS", "1 2").env("RPCNET_STORE", postgres.url())
    });
    cluster.wait_for(&["requests", "list"], &[&id("2")]);

    let pool = rpcnet_postgres::sqlx::PgPool::connect(&postgres.url()).await.unwrap();
    let lock = "BEGIN; SELECT FROM rpcnet.requests ORDER BY opened_at LIMIT 1 FOR UPDATE";
    let _uncommitted = pool.begin_with(lock).await.unwrap();

    cluster
        .run(&["requests", "retry", "--all"])
        .expect(1, &["another transaction has locked it", "retried 1 request\n"]);
}

#[test]
fn arguments_follow_the_rule_for_error_texts_and_a_change_needs_its_right() {
    for (kind, status, text) in
        [("jobs without rights", 2, "rpcnet/change_request"), ("jobs with hidden texts", 0, "cancelled")]
    {
        let mut cluster = TestCluster::new();
        let _worker = start(&mut cluster, "jobs-1", kind, "1");

        for command in [&["requests", "show", &id("1")][..], &["requests", "list"]] {
            let output = cluster.run(command);
            output.expect(0, &["Jobs/translate", "deliver"]);
            assert!(
                !output.stdout.contains("Welsh") && !output.stdout.contains(&u128::MAX.to_string()),
                "{output:?}"
            );
        }
        cluster.run(&["requests", "cancel", &id("1")]).expect(status, &[text]);
    }
}

#[test]
fn rejects_arguments_that_could_change_the_wrong_requests() {
    let first = &*id("1");
    for (arguments, text) in [
        (&["cancel", " "][..], "it is empty"),
        (&["cancel"], "<ID>"),
        (&["retry"], "<ID|--all>"),
        (&["retry", "--all", "--allow", "debit"], "cannot be used with"),
        (&["retry", "--all", "--skip", "debit"], "cannot be used with"),
        (&["retry", "--all", "--accept-dropped-field"], "cannot be used with"),
        (&["retry", first, "--allow", "debit", "--skip", "deliver"], "cannot be used with"),
        (&["retry", first, "--state", "held"], "cannot be used with"),
        (&["retry", first, "--new-id"], "--allow"),
        (&["retry", "--all", "--new-id"], "cannot be used with"),
        (&["list", "--limit", "0"], "1..=1000"),
    ] {
        Output::of(rpcnet(&["requests"]).args(arguments)).expect(2, &[text]);
    }
}
