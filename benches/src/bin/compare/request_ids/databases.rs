//! The servers of Redis and PostgreSQL, on Unix sockets. They end when they are dropped.

use std::{
    path::PathBuf,
    process::{Child, Command, Stdio},
    time::Duration,
};

use rpcnet_postgres::{
    PostgresStore,
    sqlx::{AssertSqlSafe, Connection, Executor, PgConnection},
    test_server::TestPostgres,
};
use tempfile::TempDir;

use crate::BoxError;

/// `requests` is the table of the handler that checks its request ids itself. A job would delete the old rows by the index.
const TABLES: &str = "
    CREATE TABLE accounts AS SELECT id, 0::bigint AS cents FROM generate_series(0::bigint, 999) id;
    ALTER TABLE accounts ADD PRIMARY KEY (id);
    CREATE TABLE ledger (id bigserial PRIMARY KEY, account bigint NOT NULL, cents bigint NOT NULL);
    CREATE TABLE requests (id uuid PRIMARY KEY, response bytea NOT NULL, created_at timestamptz NOT NULL DEFAULT now());
    CREATE INDEX ON requests (created_at)";

pub(super) struct Databases {
    postgres: TestPostgres,
    folder: TempDir,
    redis: Vec<(Child, TempDir)>,
}

impl Databases {
    pub(super) fn start() -> Result<Self, BoxError> {
        let settings = ["fsync=on", "shared_buffers=128MB", "max_connections=200"];
        Ok(Self { postgres: TestPostgres::spawn_with(&settings), folder: TempDir::new()?, redis: Vec::new() })
    }

    /// Creates an empty folder, which is removed together with the databases.
    pub(super) fn add_folder(&self) -> Result<PathBuf, BoxError> {
        Ok(TempDir::new_in(&self.folder)?.keep())
    }

    /// Starts an empty server without persistence, and returns its URL.
    pub(super) fn add_redis(&mut self) -> Result<String, BoxError> {
        let folder = TempDir::new()?;
        let socket = folder.path().join("socket");

        let mut command = Command::new("redis-server");
        command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(&socket).stdout(Stdio::null());
        let process = command.spawn().map_err(|error| format!("cannot start `redis-server`: {error}"))?;
        self.redis.push((process, folder));

        let url = format!("redis+unix://{}", socket.display());
        for _ in (0..100).take_while(|_| redis_keys(&url).is_err()) {
            std::thread::sleep(Duration::from_millis(100));
        }
        redis_keys(&url).map(|_| url)
    }

    /// Creates a database with this number of earlier requests, and returns its URL.
    pub(super) fn add_postgres(&self, records: u32) -> Result<String, BoxError> {
        let name = fastrand::u64(..);
        self.postgres.sql(&format!("CREATE DATABASE bench_{name}"));
        let url = format!("{}&dbname=bench_{name}", self.postgres.url());

        let fill = format!(
            "INSERT INTO requests SELECT gen_random_uuid(), repeat('x', 150)::bytea FROM generate_series(1, {records});
             INSERT INTO rpcnet.records SELECT id, id, id, 1, 1, now(), now() + '1 h', '1 h', false, 'responded', response FROM requests"
        );
        tokio::runtime::Runtime::new()?.block_on(async {
            let mut connection = PgConnection::connect(&url).await?;
            for statement in [&PostgresStore::schema(), TABLES, &fill, "VACUUM ANALYZE", "CHECKPOINT"] {
                connection.execute(AssertSqlSafe(statement.to_owned())).await?;
            }
            Ok(url)
        })
    }
}

impl Drop for Databases {
    fn drop(&mut self) {
        for (process, _) in &mut self.redis {
            // An error means that it has ended already.
            let _ = process.kill().and_then(|()| process.wait());
        }
    }
}

pub(super) fn redis_keys(url: &str) -> Result<u32, BoxError> {
    Ok(redis::cmd("DBSIZE").query(&mut redis::Client::open(url)?.get_connection()?)?)
}
