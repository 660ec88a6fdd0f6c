//! Tests with the databases that releases have written.

#[path = "../../../rpcnet/fixtures/aliases.rs"]
mod aliases;
mod imported;
mod journals;
mod operator;
mod orders;
#[path = "../../../rpcnet/fixtures/payments.rs"]
#[expect(dead_code, reason = "only `2b7d8f3` has further encodings")]
mod payments;
#[path = "../../fixtures/requests.rs"]
mod requests;
mod since_0_2_5;
mod sources;
#[path = "../../fixtures/steps.rs"]
mod steps;

use std::time::Duration;

use rpcnet::*;
use rpcnet_cluster::lease::{LeaseRequest, LeaseStore};
use rpcnet_postgres::{PostgresLeases, PostgresSettings, PostgresStore, test_server::TestPostgres};

use self::payments::{
    Case, Encoding, PaymentsClient, TOKEN, TestServer, call, calls, recorded_result, request_id,
};

const HOUR: Duration = Duration::from_secs(3600);

fn read_fixture(release: &str, name: &str) -> String {
    std::fs::read_to_string(format!("{}/fixtures/{release}/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap()
}

fn restore() -> TestPostgres {
    let postgres = TestPostgres::spawn();
    postgres.sql(include_str!("../../fixtures/f9a3adc4/database.sql"));
    postgres
}

async fn start_server(url: &str) -> TestServer {
    let mut settings = PostgresSettings::default();
    (settings.lease, settings.timeout) = (HOUR, Duration::from_secs(120));
    settings.may_lose_writes = true;
    let store = PostgresStore::connect(url, settings).await.unwrap();

    let builder = || Server::builder().cluster_name("orders").store(store.clone());
    let bearer = layer::AuthorizeLayer::bearer([("shop", TOKEN)]).unwrap();
    TestServer::start(builder(), builder().layer(bearer), Context::is_rerun).await
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_of_f9a3adc4_are_replayed() {
    let postgres = restore();
    assert_replays(&postgres, "rpcnet", &postgres.url()).await;
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn records_since_17f69c7e_are_replayed_also_in_a_namespace_after_a_failover() {
    check_records_and_namespace("17f69c7e").await;
    check_records_and_namespace("f715cfd7").await;
    check_records_and_namespace("71c31bd5").await;
}

async fn check_records_and_namespace(release: &str) {
    let mut postgres = TestPostgres::spawn();
    postgres.sql(&read_fixture(release, "database.sql"));
    assert_replays(&postgres, "rpcnet", &postgres.url()).await;

    postgres.fail_over();
    postgres.sql(&read_fixture(release, "namespace.sql"));
    let read_versions = || postgres.sql("SELECT * FROM rpcnet_shop.versions ORDER BY 1, 2");
    let versions = read_versions();

    assert_replays(&postgres, "rpcnet_shop", &format!("{}&namespace=shop", postgres.url())).await;

    // The timeline and the name of the cluster stay, and the server adds its owner and its window.
    let versions = versions.replace("\nrecords|", "\nowner orders|0\nrecords|");
    let window = PostgresSettings::default().window.as_millis();
    assert_eq!(read_versions(), format!("{versions}\nwindow {window}|0"));

    let store = PostgresStore::connect(
        &format!("{}&namespace=shop", postgres.url()),
        crate::bank::patient_settings(),
    )
    .await;
    let store = store.unwrap();
    assert_eq!(rpcnet::workspace::Ownership::claim_owner(&store, "other").await.unwrap(), "orders");
}

async fn assert_replays(postgres: &TestPostgres, schema: &str, url: &str) {
    // The leases of the unfinished calls have ended, whatever the clock of this host shows.
    postgres.sql(&format!(
        "UPDATE {schema}.records SET ends_at = now() WHERE state = 'running'; TRUNCATE {schema}.renewals"
    ));
    let server = start_server(url).await;

    for (caller, cases) in calls(Encoding::Bincode) {
        let client = PaymentsClient::new(server.channel(caller).connect_lazy());
        for &case in cases {
            let executions = server.executions() + usize::from(case == Case::UnfinishedRerun);
            for _ in 0..2 {
                let result = call(&client, request_id(Encoding::Bincode, caller, case), case).await;
                assert_eq!(
                    (result, server.executions()),
                    (recorded_result(case), executions),
                    "{caller:?} {case:?}"
                );
            }
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn same_calls_write_the_same_rows_as_f9a3adc4_with_further_value_fingerprints() {
    const ROWS: &str = "SELECT id, fingerprint, is_rerun, state, response FROM rpcnet.records ORDER BY id";
    const VALUES: &str =
        "SELECT id, value_fingerprint FROM rpcnet.records WHERE value_fingerprint <> fingerprint";

    let postgres = restore();
    let (released, released_values) = (postgres.sql(ROWS), postgres.sql(VALUES));
    postgres.sql("TRUNCATE rpcnet.records, rpcnet.renewals");

    let server = start_server(&postgres.url()).await;
    server.record(Encoding::Bincode, &|channel| channel).await;
    assert_eq!(postgres.sql(ROWS), released);

    let values = postgres.sql(VALUES);
    assert_eq!(released_values.lines().count(), 3, "only the orders contain a map");
    assert!(released_values.lines().all(|row| values.contains(row)), "{released_values}\n\n{values}");
    assert_eq!(values.lines().count(), released.lines().count());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn leases_of_f9a3adc4_keep_their_holders_and_tokens() {
    let postgres = restore();
    let token = |name| postgres.sql(&format!("SELECT token FROM rpcnet.leases WHERE name = '{name}'"));
    let (held, released) = (token("report"), token("cleanup"));
    postgres.sql("UPDATE rpcnet.leases SET expires_at = least(expires_at, now()) WHERE name = 'cleanup'");

    let store = PostgresLeases::connect(&postgres.url()).await.unwrap();
    let acquire = async |name| store.acquire(&LeaseRequest::new(name, "worker-2", HOUR)).await.unwrap();

    assert!(acquire("report").await.is_none());
    // The fence would otherwise take the duration of the lease, a century, as this timeout.
    postgres.sql(&format!(
        "SET idle_in_transaction_session_timeout = '1h'; SELECT rpcnet.fence('report', {held})"
    ));
    assert!(acquire("cleanup").await.unwrap().token() > released.parse().unwrap());

    // The statement of that release.
    assert_eq!(postgres.sql("SELECT rpcnet.acquire_lease('cleanup', 'worker-1', '1 hour') IS NULL"), "t");
}

#[test]
fn the_schema_of_leases_starts_with_the_statements_of_f9a3adc4() {
    let steps = include_str!("../../fixtures/f9a3adc4/leases.sql").strip_suffix("END $rpcnet$;\n").unwrap();
    assert!(PostgresLeases::schema_sql().starts_with(steps));
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn open_orders_since_f715cfd7_continue_from_their_log_of_steps() {
    for release in ["f715cfd7", "71c31bd5", "90640fc8"] {
        let postgres = TestPostgres::spawn();
        postgres.sql(&read_fixture(release, "orders.sql"));

        orders::check_retries(connect(&postgres, "orders").await).await;
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn open_orders_of_71c31bd5_continue_from_their_journals() {
    let postgres = TestPostgres::spawn();
    postgres.sql(&read_fixture("71c31bd5", "journals.sql"));

    // The clock of the generator was set to 2020, but not that of its database. A store that is younger than a journal has lost writes.
    postgres.sql(
        "UPDATE rpcnet_journals.record_store SET forgotten = to_timestamp(1500000000); \
         UPDATE rpcnet_journals.versions SET part = 'lost 1500000000000000' WHERE part LIKE 'lost %'",
    );

    journals::check_retries(connect(&postgres, "journals").await).await;
}

/// Runs a worker until `work` ends. The end of its runtime then ends all its tasks.
fn run_worker<T: Send>(work: impl AsyncFnOnce() -> T + Send) -> T {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap().block_on(work());
    std::thread::scope(|scope| scope.spawn(run).join().unwrap())
}

async fn connect(postgres: &TestPostgres, namespace: &str) -> PostgresStore {
    let url = format!("{}&namespace={namespace}&lease=1h&timeout=2min&may_lose_writes=true", postgres.url());
    PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap()
}
