//! `without_automatic_limit`, the variable that overrides the limits, and its line in the diagnosis.

use std::time::Duration;

use rpcnet::{Server, ServerHandle, prelude::*};
use rpcnet_app::{App, AppBuilder, testkit::*};
use rpcnet_cluster::{
    ResilientClient,
    status::{CallCounts, Evidence, ServerStatus, diagnose},
};
use tokio::{
    sync::{Semaphore, oneshot},
    time::sleep,
};

use crate::support::*;

const VARIABLE: &str = "RPCNET_METHOD_LIMITS";
const QUERY_TIME: Duration = Duration::from_millis(100);

#[rpc_trait]
trait Reports {
    async fn daily(&self) -> rpcnet::Result<()>;
    async fn monthly(&self) -> rpcnet::Result<()>;
}

struct Database(Semaphore);

impl Reports for Database {
    async fn daily(&self) -> rpcnet::Result<()> {
        let _connection = self.0.acquire().await?;
        sleep(QUERY_TIME).await;
        Ok(())
    }

    async fn monthly(&self) -> rpcnet::Result<()> {
        self.daily().await
    }
}

#[rpc_trait]
trait Ledger {
    async fn sum(&self) -> rpcnet::Result<()>;
    async fn audit(&self) -> rpcnet::Result<()>;
}

impl Ledger for Database {
    async fn sum(&self) -> rpcnet::Result<()> {
        self.daily().await
    }

    async fn audit(&self) -> rpcnet::Result<()> {
        self.sum().await
    }
}

/// Holds a connection of its own pool during a call of the next tier.
struct OuterTier(Semaphore, LedgerClient<ResilientClient>);

impl Reports for OuterTier {
    async fn daily(&self) -> rpcnet::Result<()> {
        let _connection = self.0.acquire().await?;
        Ok(self.1.sum().await?)
    }

    async fn monthly(&self) -> rpcnet::Result<()> {
        self.daily().await
    }
}

fn with_two_tiers(app: App, outer_pool: usize, inner_pool: usize) -> App {
    let outer = OuterTier(Semaphore::new(outer_pool), LedgerClient::new(app.client()));
    app.service(ReportsServer::new(outer)).service(LedgerServer::new(Database(Semaphore::new(inner_pool))))
}

fn reports() -> ReportsServer<Database> {
    ReportsServer::new(Database(Semaphore::new(4)))
}

/// The settings in the code of a program.
type Code = fn(App) -> App;

const DEFAULTS: Code = |app| app;
const TWO_SLOTS: Code = |app| app.slots("database", 2, ["Reports/daily", "Reports/monthly"]);
const UNLIMITED: Code = |app| app.without_automatic_limit([" Reports/* "]);

struct TestWorker {
    server: ServerHandle,
    client: ReportsClient<ResilientClient>,
    _cluster: TestCluster,
}

impl TestWorker {
    async fn start(value: &str, code: Code) -> Self {
        Self::with_services(value, move |app| code(app).service(reports())).await
    }

    async fn with_services(value: &str, add: impl FnOnce(App) -> App + Send + 'static) -> Self {
        discard_other_logs();
        let cluster = TestCluster::new(1);
        let (sender, server) = oneshot::channel();

        let wire = move |settings: AppBuilder| async move {
            let app = settings.bind().await?;
            sender.send(app.server().unwrap().handle()).unwrap();
            rpcnet::Result::<_>::Ok(add(app).service(InventoryServer::new(Stock(1))))
        };
        let app = cluster.app("a").var(VARIABLE, value).start(wire).await.unwrap();

        let client = ReportsClient::new(app.client());
        client.daily().await.unwrap();
        Self { server: server.await.unwrap(), client, _cluster: cluster }
    }

    /// Returns the limits of `Reports/daily`, `Reports/monthly` and `Inventory/count`.
    fn limits(&self) -> [Option<usize>; 3] {
        let loads = self.server.load().methods();
        ["Reports/daily", "Reports/monthly", "Inventory/count"]
            .map(|name| loads.iter().find(|load| &*load.method == name).unwrap().limit)
    }

    /// Starts 20 calls of each report, and returns the number that runs.
    async fn burst(&self) -> usize {
        for _ in 0..20 {
            let client = self.client.clone();
            tokio::spawn(async move { tokio::join!(client.daily(), client.monthly()) });
        }

        sleep(QUERY_TIME / 2).await;
        self.server.load().running()
    }

    /// Sends twice the capacity for up to a minute, and returns whether the method gets a limit.
    async fn is_limited_in_overload(&self) -> bool {
        for _ in 0..4_800 {
            let client = self.client.clone();
            tokio::spawn(async move { client.daily().await });

            sleep(QUERY_TIME / 8).await;
            if self.limits()[0].is_some() {
                return true;
            }
        }
        false
    }
}

fn first_fix(status: ServerStatus) -> String {
    diagnose(&Evidence { server: Some(status), ..Evidence::default() }).remove(0).fix
}

#[tokio::test(start_paused = true)]
async fn the_code_and_the_variable_turn_the_automatic_limit_off_for_their_methods() {
    let cases: [(_, Code, _); _] = [
        ("", UNLIMITED, false),
        ("*=off", DEFAULTS, false),
        ("Reports/daily=off", TWO_SLOTS, false),
        ("Reports/monthly=off", |app| app.without_automatic_limit(["Inventory/*"]), true),
    ];

    for (value, code, is_limited) in cases {
        let worker = TestWorker::start(value, code).await;
        assert_eq!(worker.is_limited_in_overload().await, is_limited, "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_outer_tier_gets_a_limit_only_for_its_own_line() {
    for (outer_pool, inner_pool, is_limited) in [(10_000, 4, false), (4, 10_000, true)] {
        let worker =
            TestWorker::with_services("", move |app| with_two_tiers(app, outer_pool, inner_pool)).await;
        assert_eq!(worker.is_limited_in_overload().await, is_limited, "a pool of {outer_pool}");
    }
}

#[tokio::test(start_paused = true)]
async fn slots_still_apply_without_the_automatic_limit() {
    assert_eq!(TestWorker::start("", |app| UNLIMITED(TWO_SLOTS(app))).await.burst().await, 2);
}

#[test]
fn a_pattern_in_code_must_match_a_method_unless_it_names_all() {
    let misspelled = Server::builder().without_automatic_limit(["Report/*"]).service(reports());
    assert_contains(misspelled.in_process().unwrap_err(), &["`Report/*`", "Reports/daily"]);

    assert!(Server::builder().without_automatic_limit(["*"]).in_process().is_ok());
}

#[tokio::test(start_paused = true)]
async fn the_methods_of_one_entry_share_its_slots() {
    let huge = format!("*={}", usize::MAX);
    let cases = [
        ("Reports/daily+Reports/monthly=3", 3),
        ("Reports/*=3", 3),
        ("Reports/daily=3,Reports/monthly=3", 6),
        (&huge, 40),
    ];

    for (value, running) in cases {
        assert_eq!(TestWorker::start(value, DEFAULTS).await.burst().await, running, "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn the_variable_wins_over_the_code_and_warns_of_replaced_slots() {
    let warnings = Warnings::capture();
    assert_eq!(TestWorker::start("*=5", UNLIMITED).await.limits(), [Some(5); 3]);
    assert!(!warnings.text().contains(VARIABLE));

    assert_eq!(TestWorker::start("Reports/daily=5", TWO_SLOTS).await.limits(), [Some(5), Some(2), None]);
    assert_contains(warnings.text(), &["replaces the slots", "Reports/daily"]);
    assert!(!warnings.text().contains("Reports/monthly"));

    assert_eq!(TestWorker::start("*=off", TWO_SLOTS).await.burst().await, 40);
}

#[tokio::test(start_paused = true)]
async fn the_most_specific_pattern_wins_and_then_the_last() {
    for value in ["*=9,Reports/*=3,Reports/daily=off", "Reports/daily=off,*=1,Reports/*=3,*=9"] {
        assert_eq!(TestWorker::start(value, DEFAULTS).await.limits(), [None, Some(3), Some(9)], "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn spaces_quotes_and_other_separators_change_nothing() {
    let values = [
        " Reports/daily + Inventory/* = 3 , Reports/monthly = OFF, ",
        "\u{feff}'Reports/daily+Inventory/*=3';“Reports/monthly=off”",
        "\"Reports/daily\"+\"Inventory/*\"=\"3\"\r\n\r\nReports/monthly=\u{a0}Off\r\n",
    ];

    for value in values {
        assert_eq!(TestWorker::start(value, TWO_SLOTS).await.limits(), [Some(3), None, Some(3)], "{value}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_pattern_of_another_program_is_only_a_warning() {
    let warnings = Warnings::capture();
    let worker = TestWorker::start("Search/*+Reports/daily=3,rpcnet/*=1", DEFAULTS).await;

    assert_eq!(worker.limits(), [Some(3), None, None]);
    assert_contains(warnings.text(), &[VARIABLE, "Search/*", "rpcnet/*", "Reports/daily, Reports/monthly"]);
}

#[tokio::test(start_paused = true)]
async fn a_process_without_a_server_starts_with_a_warning() {
    let warnings = Warnings::capture();
    TestCluster::new(1).app("web").var(VARIABLE, "*=3").start(AppBuilder::join).await.unwrap();
    assert_contains(warnings.text(), &[VARIABLE, "has no effect"]);
}

#[test]
fn an_invalid_entry_is_an_error_with_its_position() {
    let cases = [
        (["off", "Reports/daily", "Reports/daily:3", "a=1 b=2", "a==1"], "commas between them"),
        (["=3", "a+=3", "a b=3", "Reports*=3", "*/daily=3"], "before the `=`"),
        (["a=", "a=0", "a=-1", "a=1.5", "a=of"], "after the `=`"),
    ];

    for (entries, fix) in cases {
        for entry in entries {
            let error = App::from_vars([(VARIABLE, format!("*=9,{entry},Search/*=off"))]).unwrap_err();
            assert_contains(error, &[VARIABLE, "entry 2:", fix]);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_diagnosis_shows_a_line_that_keeps_shared_slots_together() {
    let cases =
        [("", "Reports/daily+Reports/monthly=2"), ("Reports/* + Search/* = 2", "Reports/*+Search/*=2")];

    for (value, entry) in cases {
        let worker = TestWorker::start(value, TWO_SLOTS).await;
        worker.burst().await;
        assert_contains(first_fix(ServerStatus::of(&worker.server)), &[&format!("`{VARIABLE}='{entry}'`")]);

        let extended = format!("{value},{}", entry.replace('2', "4"));
        assert_eq!(TestWorker::start(&extended, TWO_SLOTS).await.burst().await, 4);
    }
}

#[tokio::test(start_paused = true)]
async fn the_line_of_the_diagnosis_leaves_out_patterns_that_another_entry_overrides() {
    let two_services: Code = |app| app.slots("database", 2, ["Reports/*", "Inventory/count"]);
    let cases = [
        ("Reports/daily+Reports/monthly=2,Reports/monthly=off", DEFAULTS, "Reports/daily=2"),
        ("Reports/*=2,Reports/monthly=off,*=9", DEFAULTS, "Reports/*=2"),
        ("Reports/monthly=30", TWO_SLOTS, "Reports/daily=2"),
        ("Inventory/*=off", two_services, "Reports/*=2"),
    ];

    for (value, code, entry) in cases {
        let worker = TestWorker::start(value, code).await;
        worker.burst().await;
        assert_contains(first_fix(ServerStatus::of(&worker.server)), &[&format!("='{entry}'`")]);

        assert_eq!(TestWorker::start(&format!("{value},{entry}"), code).await.limits(), worker.limits());
    }
}

#[tokio::test(start_paused = true)]
async fn the_status_has_the_pattern_of_a_method_with_an_automatic_limit() {
    let worker = TestWorker::start("", DEFAULTS).await;
    assert!(worker.is_limited_in_overload().await);
    assert_eq!(ServerStatus::of(&worker.server).limit_patterns["Reports/daily"], "Reports/daily");
}

#[tokio::test(start_paused = true)]
async fn the_diagnosis_of_a_client_names_the_variable_for_a_method_that_times_out() {
    discard_other_logs();
    rpcnet::metrics::enable();

    let cluster = TestCluster::new(1);
    let wire = |settings: AppBuilder| async move {
        rpcnet::Result::<_>::Ok(
            settings.bind().await?.service(LedgerServer::new(Database(Semaphore::new(0)))),
        )
    };
    let app = cluster.app("a").start(wire).await.unwrap();

    let audit = |client: LedgerClient<_>| async move { client.audit().await.unwrap_err() };
    tokio::task::JoinSet::from_iter((0..50).map(|_| audit(LedgerClient::new(app.client())))).join_all().await;

    // The counts belong to the process, and no other test calls this method.
    let counts = CallCounts::of_this_process(rpcnet::metrics::Side::Client);
    let mut recent_calls = counts.since(&CallCounts::default());
    recent_calls.retain(|method, _| method == "Ledger/audit");

    let problems = diagnose(&Evidence { recent_calls, ..Evidence::default() });
    assert_contains(&problems[0].fix, &["raise the timeout", VARIABLE]);
}

#[tokio::test(start_paused = true)]
async fn the_diagnosis_has_no_line_for_a_worker_without_patterns_or_a_name_that_a_shell_would_interpret() {
    let worker = TestWorker::start("", TWO_SLOTS).await;
    worker.burst().await;

    let mut status = ServerStatus::of(&worker.server);
    status.limit_patterns.insert("Reports/daily".to_owned(), "a'; echo '".to_owned());
    assert!(first_fix(status.clone()).ends_with("set `slots` in its code"));

    status.limit_patterns.clear();
    assert!(first_fix(status).ends_with("set `slots` in its code"));
}

#[tokio::test(start_paused = true)]
async fn the_diagnosis_advises_separate_groups_only_if_methods_share_their_slots() {
    for (value, is_shared) in [("", true), ("Reports/monthly=30", false)] {
        let worker = TestWorker::start(value, TWO_SLOTS).await;
        worker.burst().await;

        assert_eq!(
            first_fix(ServerStatus::of(&worker.server)).contains("separate groups"),
            is_shared,
            "{value}"
        );
    }
}
