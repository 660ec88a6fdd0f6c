//! The rules of the store and of the fence, one at a time.

use std::time::Duration;

use rpcnet_cluster::lease::{Grant, LeaseRequest, LeaseStore, Leases};
use rpcnet_postgres::{FenceError, PostgresLeases, fence, test_proxy::TestProxy, test_server::TestPostgres};
use sqlx::{AssertSqlSafe, Executor, PgPool};

pub(crate) const BEGIN_AT_EACH_LEVEL: [&str; 3] = [
    "BEGIN ISOLATION LEVEL READ COMMITTED",
    "BEGIN ISOLATION LEVEL REPEATABLE READ",
    "BEGIN ISOLATION LEVEL SERIALIZABLE",
];

const HOUR: Duration = Duration::from_secs(3600);
const EXPIRE: &str = "UPDATE rpcnet.leases SET expires_at = clock_timestamp()";

async fn start() -> (TestPostgres, PostgresLeases, PgPool) {
    let postgres = TestPostgres::spawn_with(&["default_transaction_isolation=serializable"]);
    let store = PostgresLeases::connect(&format!("{}\n", postgres.url())).await.unwrap();
    let pool = PgPool::connect(&postgres.url()).await.unwrap();
    (postgres, store, pool)
}

async fn acquire(store: &PostgresLeases, name: &str) -> Option<Box<dyn Grant>> {
    store.acquire(&LeaseRequest::new(name, name, HOUR)).await.unwrap()
}

fn fence_sql(grant: &dyn Grant) -> AssertSqlSafe<String> {
    AssertSqlSafe(format!("SELECT rpcnet.fence('report', {})", grant.token()))
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn grants_a_lease_to_one_holder_with_increasing_tokens() {
    let (postgres, store, _) = start().await;
    let name = "zöne's \\ report'); --";

    let (a, b, c) = tokio::join!(acquire(&store, name), acquire(&store, name), acquire(&store, name));
    let mut grants: Vec<_> = [a, b, c].into_iter().flatten().collect();
    let mut first = grants.pop().unwrap();
    assert!(grants.is_empty() && first.renew().await.unwrap());
    assert_eq!(
        postgres.sql("SELECT name = holder, octet_length(name), duration FROM rpcnet.leases"),
        "t|22|01:00:00"
    );

    postgres.sql(EXPIRE);
    assert!(!first.renew().await.unwrap());
    let second = acquire(&store, name).await.unwrap();
    assert!(second.token() > first.token() && !first.renew().await.unwrap());

    first.release().await.unwrap();
    assert!(acquire(&store, name).await.is_none(), "an old grant cannot release the lease");

    let second_token = second.token();
    second.release().await.unwrap();
    let third = acquire(&store, name).await.unwrap();
    assert!(third.token() > second_token);

    postgres.sql("TRUNCATE rpcnet.leases");
    assert!(acquire(&store, name).await.unwrap().token() > third.token(), "as after a restored backup");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_fenced_transaction_delays_the_next_holder_but_no_renewal() {
    let (postgres, store, pool) = start().await;

    for begin in BEGIN_AT_EACH_LEVEL {
        let mut grant = acquire(&store, "report").await.unwrap();
        let mut transaction = pool.begin_with(begin).await.unwrap();
        transaction.execute("SELECT 'takes the snapshot'").await.unwrap();

        assert!(grant.renew().await.unwrap());
        transaction.execute(fence_sql(&*grant)).await.expect(begin);
        assert!(grant.renew().await.unwrap());

        postgres.sql(EXPIRE);
        assert!(acquire(&store, "report").await.is_none(), "{begin}");
        transaction.commit().await.expect(begin);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_old_token_writes_nothing_even_if_the_error_is_ignored() {
    let (postgres, store, pool) = start().await;
    postgres.sql("CREATE TABLE reports (id integer)");
    // A new handle does not wait for its turn.
    let leases = || Leases::new(store.clone()).duration(HOUR);

    for begin in BEGIN_AT_EACH_LEVEL {
        let old = leases().run_while_held("report", async |lease| lease).await.unwrap();
        let mut transaction = pool.begin_with(begin).await.unwrap();
        transaction.execute("INSERT INTO reports VALUES (1)").await.unwrap();

        leases().run_while_held("report", async |_| ()).await.unwrap();
        fence(&mut transaction, &old).await.expect_err(begin);
        let _ = transaction.commit().await;
    }

    assert_eq!(postgres.sql("SELECT count(*) FROM reports"), "0");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_fence_limits_the_idle_time_of_its_transaction_only() {
    let (postgres, store, _) = start().await;
    let fence = fence_sql(&*acquire(&store, "report").await.unwrap()).0;

    let setting = "idle_in_transaction_session_timeout";
    for (configured, expected) in [("0", "1h"), ("5min", "5min"), ("1d", "1h")] {
        let script = format!(
            "SET {setting} = '{configured}'; BEGIN; {fence}; CREATE TEMP TABLE seen AS SELECT current_setting('{setting}'); COMMIT; \
             SELECT *, current_setting('{setting}') FROM seen"
        );
        assert_eq!(postgres.sql(&script).trim(), format!("{expected}|{configured}"));
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn works_with_a_printed_schema_and_a_user_that_cannot_create_tables() {
    let postgres = TestPostgres::spawn();
    postgres.sql("CREATE USER shop");
    let url = postgres.url().replace("postgres@", "shop:secret@");

    let error = PostgresLeases::connect(&url).await.unwrap_err().to_string();
    assert!(error.contains("denied a permission") && !error.contains("secret"), "{error}");

    postgres.sql(&PostgresLeases::schema_sql());
    postgres.sql(
        "GRANT USAGE ON SCHEMA rpcnet TO shop; GRANT SELECT ON rpcnet.versions TO shop; \
         GRANT SELECT, INSERT, UPDATE ON rpcnet.leases TO shop",
    );
    assert!(acquire(&PostgresLeases::connect(&url).await.unwrap(), "report").await.is_some());
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn namespaces_separate_the_leases_of_applications_and_of_their_users() {
    let (postgres, default, pool) = start().await;
    postgres.sql("CREATE USER shop; GRANT CREATE ON DATABASE postgres TO shop");
    postgres.sql(&PostgresLeases::namespace_schema_sql("billing").unwrap());
    assert_eq!(postgres.sql("SELECT count(*) FROM rpcnet_billing.leases"), "0");

    let shop = PostgresLeases::connect(&format!("{}&user=shop&namespace=shop&window=24h", postgres.url()))
        .await
        .unwrap();
    let billing = PostgresLeases::from_pool_in_namespace(&pool, "billing").await.unwrap();
    let _in_default = acquire(&default, "report").await.unwrap();
    let mut in_shop = acquire(&shop, "report").await.unwrap();

    let other_shop = PostgresLeases::from_pool_in_namespace(&pool, "shop").await.unwrap();
    assert!(in_shop.renew().await.unwrap() && acquire(&other_shop, "report").await.is_none());
    in_shop.release().await.unwrap();
    assert!(acquire(&other_shop, "report").await.is_some());

    let leases = || Leases::new(billing.clone()).duration(HOUR);
    let old = leases().run_while_held("report", async |lease| lease).await.unwrap();
    let new = leases().run_while_held("report", async |lease| lease).await.unwrap();
    let mut transaction = pool.begin().await.unwrap();
    fence(&mut transaction, &new).await.unwrap();
    assert!(matches!(fence(&mut transaction, &old).await, Err(FenceError::Stale { .. })));

    let error = PostgresLeases::from_pool_in_namespace(&pool, "a;b").await.unwrap_err().to_string();
    assert!(error.contains("`namespace` is invalid"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_first_request_after_a_switchover_reaches_the_new_primary() {
    let (mut postgres, store, _) = start().await;
    let (held, ..) = tokio::join!(acquire(&store, "report"), acquire(&store, "a"), acquire(&store, "b"));

    let _former_primary = postgres.switch_over();
    assert!(held.unwrap().renew().await.unwrap());

    postgres.sql(EXPIRE);
    assert!(acquire(&store, "report").await.is_some());
}

#[tokio::test]
#[ignore = "needs PostgreSQL, and waits long in real time"]
async fn long_test_a_job_outlasts_connections_that_go_silent() {
    let postgres = TestPostgres::spawn();
    let proxy = TestProxy::start(postgres.socket(), Duration::ZERO);
    let store =
        PostgresLeases::connect(&format!("postgres://postgres@{}/postgres", proxy.address())).await.unwrap();
    tokio::join!(acquire(&store, "a"), acquire(&store, "b"), acquire(&store, "c"));

    let duration = Duration::from_secs(6);
    let job = async |_| {
        proxy.silence_open_connections();
        tokio::time::sleep(duration).await;
    };
    Leases::new(store).duration(duration).run_while_held("report", job).await.unwrap();
}
