//! Compares a keyed call with the same transaction without a key: `cargo bench -p rpcnet-postgres --bench keyed_calls`.
//!
//! Two databases hold 100 000 and 1 000 000 records, and commit with `fsync`. The variants take turns, so that they share each change in
//! the speed of the machine. Then 200 handlers wait for a pool of 10 connections, for longer than their leases.

#[cfg(not(unix))]
fn main() {}

#[cfg(unix)]
#[tokio::main]
async fn main() -> rpcnet::Result<()> {
    unix::run().await
}

#[cfg(unix)]
mod unix {
    use std::time::{Duration, Instant};

    use rpcnet::{AppError, prelude::*};
    use rpcnet_postgres::{
        PostgresSettings, PostgresStore,
        sqlx::{self, Executor, PgPool, Postgres, Transaction},
        test_server::TestPostgres,
    };
    use tokio::task::JoinSet;

    const RECORDS: [u32; 2] = [100_000, 1_000_000];
    const ROUNDS: usize = 8;
    const CALLS_PER_ROUND: usize = 160;
    const HANDLERS: i64 = 200;

    const TABLES: &str = "
        CREATE TABLE accounts AS SELECT id, 0::bigint AS cents FROM generate_series(0::bigint, 999) id;
        ALTER TABLE accounts ADD PRIMARY KEY (id);
        CREATE TABLE ledger (id bigserial PRIMARY KEY, account bigint NOT NULL, cents bigint NOT NULL)";

    #[rpc_trait]
    trait Bank {
        async fn pay(&self, account: i64) -> rpcnet::Result<i64>;

        #[rpc(on_unknown = "rerun")]
        async fn pay_once(
            &self,
            ctx: Context,
            request_id: Uuid,
            account: i64,
            work: Duration,
        ) -> rpcnet::Result<i64>;
    }

    struct BankService {
        pool: PgPool,
        store: PostgresStore,
    }

    impl BankService {
        async fn book(&self, account: i64) -> sqlx::Result<(Transaction<'static, Postgres>, i64)> {
            let mut transaction = self.pool.begin().await?;
            let update = sqlx::query("UPDATE accounts SET cents = cents + 5 WHERE id = $1").bind(account);
            update.execute(&mut *transaction).await?;

            let insert =
                sqlx::query_scalar("INSERT INTO ledger (account, cents) VALUES ($1, 5) RETURNING id");
            let id = insert.bind(account).fetch_one(&mut *transaction).await?;
            Ok((transaction, id))
        }
    }

    impl Bank for BankService {
        async fn pay(&self, account: i64) -> rpcnet::Result<i64> {
            let (transaction, id) = self.book(account).await?;
            transaction.commit().await?;
            Ok(id)
        }

        async fn pay_once(&self, ctx: Context, _: Uuid, account: i64, work: Duration) -> rpcnet::Result<i64> {
            let (transaction, id) = self.book(account).await?;
            if !work.is_zero() {
                tokio::time::sleep(work).await;
            }
            self.store.commit(&ctx, transaction, Ok(id)).await?
        }
    }

    /// Creates a database with this number of records. Its pool has the default of 10 connections.
    async fn create_database(postgres: &TestPostgres, records: u32) -> rpcnet::Result<PgPool> {
        postgres.sql(&format!("CREATE DATABASE d{records}"));
        let pool = PgPool::connect(&format!("{}&dbname=d{records}", postgres.url())).await?;

        let fill = format!(
            "INSERT INTO rpcnet.records SELECT id, id, id, 1, 1, now(), now() + '1 h', '1 h', false, 'responded', '1234567890'
             FROM (SELECT gen_random_uuid() AS id FROM generate_series(1, {records})) ids"
        );
        for statement in [PostgresStore::schema(), TABLES.to_owned(), fill, "VACUUM ANALYZE".to_owned()] {
            pool.execute(sqlx::AssertSqlSafe(statement)).await?;
        }

        let size = sqlx::query_scalar::<_, i64>("SELECT pg_total_relation_size('rpcnet.records')");
        println!("{records} records of {} bytes", size.fetch_one(&pool).await? / i64::from(records));
        Ok(pool)
    }

    async fn start_server(pool: &PgPool, flush_claims: bool) -> rpcnet::Result<BankClient> {
        let mut settings = PostgresSettings::default();
        settings.flush_claims = flush_claims;
        let store = PostgresStore::with_pool(pool, settings).await?;

        let service = BankServer::new(BankService { pool: pool.clone(), store: store.clone() });
        let server = Server::builder().service(service).store(store).bind("127.0.0.1:0").await?;
        let address = server.local_addr();
        tokio::spawn(server.serve());

        Ok(BankClient::connect(address).await?.with(CallOptions::new().timeout(Duration::from_secs(60))))
    }

    /// Returns the durations of the calls of one round.
    async fn measure(bank: &BankClient, is_keyed: bool, callers: usize) -> rpcnet::Result<Vec<Duration>> {
        let mut tasks = JoinSet::new();
        for caller in 0..callers {
            let bank = bank.clone();
            tasks.spawn(async move {
                let mut durations = Vec::new();
                for account in (caller..CALLS_PER_ROUND).step_by(callers) {
                    let started_at = Instant::now();
                    match is_keyed {
                        true => bank.pay_once(Uuid::new_v4(), account as i64, Duration::ZERO).await?,
                        false => bank.pay(account as i64).await?,
                    };
                    durations.push(started_at.elapsed());
                }
                Ok::<_, AppError>(durations)
            });
        }

        let durations = tasks.join_all().await.into_iter().collect::<Result<Vec<_>, _>>()?;
        Ok(durations.concat())
    }

    /// Prints the median of each variant, and its ratio to the first one. A variant has a name, a client, and whether it is keyed.
    async fn compare(variants: &[(&str, &BankClient, bool)], callers: usize) -> rpcnet::Result<()> {
        let mut durations = vec![Vec::new(); variants.len()];
        for _ in 0..ROUNDS {
            for (all, (_, bank, is_keyed)) in durations.iter_mut().zip(variants) {
                all.extend(measure(bank, *is_keyed, callers).await?);
            }
        }

        durations.iter_mut().for_each(|all| all.sort_unstable());
        let medians: Vec<_> = durations.iter().map(|all| all[all.len() / 2]).collect();
        for ((name, ..), median) in variants.iter().zip(&medians) {
            println!(
                "callers={callers} {name}: {median:.2?} ({:.2} times)",
                median.div_duration_f64(medians[0])
            );
        }
        Ok(())
    }

    /// Runs 200 handlers that each hold a connection for 0.4 s, and looks for expired leases meanwhile.
    async fn exhaust_pool(bank: &BankClient, pool: &PgPool) -> rpcnet::Result<()> {
        let mut observer = pool.acquire().await?.detach();
        let mut calls = JoinSet::new();
        for account in 0..HANDLERS {
            let bank = bank.clone();
            calls.spawn(
                async move { bank.pay_once(Uuid::new_v4(), account, Duration::from_millis(400)).await },
            );
        }

        let started_at = Instant::now();
        let calls = tokio::spawn(calls.join_all());
        let mut lost_leases = 0;
        while !calls.is_finished() {
            let expired =
                "SELECT count(*) FROM rpcnet.records r WHERE state = 'running' AND rpcnet.end_of(r) < now()";
            lost_leases =
                lost_leases.max(sqlx::query_scalar::<_, i64>(expired).fetch_one(&mut observer).await?);
            tokio::time::sleep(Duration::from_millis(100)).await;
        }

        let failed = calls.await?.iter().filter(|result| result.is_err()).count();
        println!(
            "handlers={HANDLERS} pool=10 took={:.1?} lost_leases={lost_leases} failed={failed}",
            started_at.elapsed()
        );
        Ok(())
    }

    pub(super) async fn run() -> rpcnet::Result<()> {
        let postgres = TestPostgres::spawn_with(&["fsync=on", "shared_buffers=128MB"]);
        let pool = create_database(&postgres, RECORDS[0]).await?;
        let large_pool = create_database(&postgres, RECORDS[1]).await?;
        postgres.sql("CHECKPOINT");

        let small = start_server(&pool, true).await?;
        let variants = [
            ("without a key", &small, false),
            ("keyed", &small, true),
            ("keyed, ten times the records", &start_server(&large_pool, true).await?, true),
            ("keyed, flush_claims off", &start_server(&pool, false).await?, true),
        ];
        for callers in [1, 8] {
            compare(&variants, callers).await?;
        }

        exhaust_pool(&small, &pool).await
    }
}
