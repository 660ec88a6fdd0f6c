//! The code of the page about leases.

use rpcnet_cluster::lease::{Lease, Leases};
use rpcnet_postgres::{FenceError, PostgresLeases, fence, sqlx, sqlx::PgPool, test_server::TestPostgres};

// ANCHOR: job
async fn run_report(pool: &PgPool) -> Result<(), Box<dyn std::error::Error>> {
    let leases = Leases::new(PostgresLeases::from_pool(pool).await?);
    leases.run_while_held("nightly-report", |lease| write_report(pool, lease)).await??;
    Ok(())
}

async fn write_report(pool: &PgPool, lease: Lease) -> Result<(), FenceError> {
    let mut transaction = pool.begin().await?;
    fence(&mut transaction, &lease).await?; // fails if another node has acquired the lease since

    let report = "INSERT INTO reports SELECT current_date, count(*) FROM orders ON CONFLICT (day) DO NOTHING";
    sqlx::query(report).execute(&mut *transaction).await?;
    Ok(transaction.commit().await?)
}
// ANCHOR_END: job

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_holder_writes_the_report_and_an_earlier_holder_cannot() {
    let postgres = TestPostgres::spawn();
    postgres
        .sql("CREATE TABLE orders AS SELECT 1; CREATE TABLE reports (day date PRIMARY KEY, orders bigint)");
    let pool = PgPool::connect(&postgres.url()).await.unwrap();

    run_report(&pool).await.unwrap();
    assert_eq!(postgres.sql("DELETE FROM reports RETURNING orders"), "1");

    let leases = Leases::new(PostgresLeases::from_pool(&pool).await.unwrap());
    // ANCHOR: stale
    let old = leases.run_while_held("nightly-report", async |lease| lease).await.unwrap();
    let _new = leases.run_while_held("nightly-report", async |lease| lease).await.unwrap();

    assert!(matches!(write_report(&pool, old).await, Err(FenceError::Stale { .. })));
    // ANCHOR_END: stale
    assert_eq!(postgres.sql("SELECT count(*) FROM reports"), "0");
}
