//! The service, and the three measurements.

use std::time::Duration;

use rpcnet::{
    AppError,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore},
};
use rpcnet_postgres::{PostgresSettings, PostgresStore, test_server::TestPostgres};
use rpcnet_tests::redis::RedisNode;
use tokio::task::JoinSet;

/// The number of records over which a size is averaged.
const RECORDS: u64 = 10_000;
const CALLERS: u64 = 20;

/// The sizes of the responses in JSON. A store adds 6 bytes, and by default a compact hash of Redis has values of up to 64.
const RESPONSE_BYTES: [usize; 4] = [58, 59, 151, 1000];
const WAL_RESPONSE_BYTES: usize = 151;

/// The rates at which the WAL is measured. A window of 24 h then has 28 800 and 144 000 records.
const CALLS_PER_MINUTE: [u64; 2] = [20, 100];
const CHECKPOINT_MINUTES: [u64; 4] = [5, 15, 30, 60];
/// By default, autovacuum starts when a fifth of the rows are dead, which takes about 5 h of that window.
const VACUUM_MINUTES: u64 = 300;

#[rpc_trait]
trait Texts {
    #[rpc(keyed)]
    async fn create(&self, json_bytes: usize) -> rpcnet::Result<String>;
}

struct Letters;

impl Texts for Letters {
    async fn create(&self, json_bytes: usize) -> rpcnet::Result<String> {
        let quotes = 2;
        Ok((quotes..json_bytes).map(|_| fastrand::alphanumeric()).collect())
    }
}

/// A server with a store, which stops when this is dropped.
struct Service {
    client: TextsClient,
    _task: JoinSet<()>,
}

impl Service {
    async fn start(store: impl RecordStore) -> rpcnet::Result<Self> {
        let builder = Server::builder().service(TextsServer::new(Letters)).store(store);
        let server = builder.bind("127.0.0.1:0").await?;
        let address = server.local_addr();

        let mut task = JoinSet::new();
        task.spawn(async move { _ = server.serve().await });

        let client = TextsClient::connect(address).await?;
        Ok(Self { client: client.with(CallOptions::new().timeout(Duration::from_secs(60))), _task: task })
    }

    /// `calls` must be a multiple of `callers`.
    async fn add_records(&self, calls: u64, callers: u64, json_bytes: usize) -> rpcnet::Result<()> {
        let mut tasks = JoinSet::new();
        for _ in 0..callers {
            let client = self.client.clone();
            tasks.spawn(async move {
                for _ in 0..calls / callers {
                    client.create(json_bytes).await?;
                }
                Ok::<_, AppError>(())
            });
        }

        tasks.join_all().await.into_iter().collect()
    }
}

pub(super) async fn run() -> rpcnet::Result<()> {
    match std::env::args().nth(1).as_deref() {
        Some("redis") => print_redis_sizes().await,
        Some("postgres") => print_postgres_sizes().await,
        Some("wal") => {
            for calls_per_minute in CALLS_PER_MINUTE {
                print_wal_per_call(calls_per_minute).await?;
            }
            Ok(())
        }
        _ => Err("pass `redis`, `postgres` or `wal`".into()),
    }
}

async fn print_redis_sizes() -> rpcnet::Result<()> {
    for listpack_value_max in [64, 2048] {
        for json_bytes in RESPONSE_BYTES {
            let bytes = redis_record_bytes(listpack_value_max, json_bytes).await?;
            println!("hash-max-listpack-value={listpack_value_max} response={json_bytes} bytes={bytes}");
        }
    }
    Ok(())
}

async fn redis_record_bytes(listpack_value_max: usize, json_bytes: usize) -> rpcnet::Result<u64> {
    let redis = RedisNode::start(&format!("hash-max-listpack-value {listpack_value_max}"));
    let url = format!("{}?window=24h&timeout=30s&lease=60s", redis.url());
    let service = Service::start(RedisStore::connect(&url, RedisSettings::default()).await?).await?;

    // The first calls load the script, and allocate the buffers of the connection.
    service.add_records(10 * CALLERS, CALLERS, json_bytes).await?;
    let before = used_memory(&redis)?;

    service.add_records(RECORDS, CALLERS, json_bytes).await?;
    Ok((used_memory(&redis)? - before) / RECORDS)
}

fn used_memory(redis: &RedisNode) -> rpcnet::Result<u64> {
    let info = redis.command("INFO memory");
    let value = info.lines().find_map(|line| line.strip_prefix("used_memory:"));
    Ok(value.unwrap_or_default().trim().parse()?)
}

async fn start_postgres() -> rpcnet::Result<(TestPostgres, Service)> {
    // A checkpoint or a vacuum at a random time would change the WAL.
    let settings = ["full_page_writes=on", "checkpoint_timeout=1d", "max_wal_size=10GB", "autovacuum=off"];
    let postgres = TestPostgres::spawn_with(&settings);

    let url = format!("{}&window=24h&timeout=30s&lease=60s", postgres.url());
    let service = Service::start(PostgresStore::connect(&url, PostgresSettings::default()).await?).await?;
    Ok((postgres, service))
}

async fn print_postgres_sizes() -> rpcnet::Result<()> {
    for callers in [1, CALLERS] {
        for json_bytes in RESPONSE_BYTES {
            let bytes = postgres_record_bytes(callers, json_bytes).await?;
            println!("callers={callers} response={json_bytes} bytes={bytes}");
        }
    }
    Ok(())
}

async fn postgres_record_bytes(callers: u64, json_bytes: usize) -> rpcnet::Result<u64> {
    let (postgres, service) = start_postgres().await?;
    service.add_records(RECORDS, callers, json_bytes).await?;

    Ok(query_number(&postgres, "pg_total_relation_size('rpcnet.records')")? / RECORDS)
}

/// Fills a window of 24 h, and then measures one cycle of vacuum per checkpoint interval.
async fn print_wal_per_call(calls_per_minute: u64) -> rpcnet::Result<()> {
    let (postgres, service) = start_postgres().await?;
    let records = calls_per_minute * 60 * 24;
    service.add_records(records, CALLERS, WAL_RESPONSE_BYTES).await?;

    // After this cycle, new rows use the space of expired ones, as in a table that has run for days.
    run_until_vacuum(&postgres, &service, calls_per_minute, VACUUM_MINUTES).await?;

    let wal_position = || query_number(&postgres, "pg_current_wal_insert_lsn() - '0/0'");
    for minutes in CHECKPOINT_MINUTES {
        let before = wal_position()?;
        run_until_vacuum(&postgres, &service, calls_per_minute, minutes).await?;

        let bytes = (wal_position()? - before) / (calls_per_minute * VACUUM_MINUTES);
        println!("records={records} checkpoint_minutes={minutes} bytes_per_call={bytes}");
    }
    Ok(())
}

/// Emulates time by calls: a checkpoint precedes the calls of each interval, and as many old records expire.
async fn run_until_vacuum(
    postgres: &TestPostgres,
    service: &Service,
    calls_per_minute: u64,
    checkpoint_minutes: u64,
) -> rpcnet::Result<()> {
    let calls = calls_per_minute * checkpoint_minutes;
    let oldest = format!("SELECT id FROM rpcnet.records ORDER BY check_at LIMIT {calls}");

    for _ in 0..VACUUM_MINUTES / checkpoint_minutes {
        postgres.sql("CHECKPOINT");
        service.add_records(calls, CALLERS, WAL_RESPONSE_BYTES).await?;
        postgres.sql(&format!("DELETE FROM rpcnet.records WHERE id = ANY (ARRAY({oldest}))"));
    }

    postgres.sql("VACUUM ANALYZE rpcnet.records");
    Ok(())
}

fn query_number(postgres: &TestPostgres, expression: &str) -> rpcnet::Result<u64> {
    Ok(postgres.sql(&format!("SELECT {expression}")).trim().parse()?)
}
