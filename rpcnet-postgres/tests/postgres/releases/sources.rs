//! The fixtures of Redis and redb, as sources of an import.

#[path = "../../../../rpcnet/fixtures/redis_dump.rs"]
#[expect(dead_code, reason = "the generator uses the rest")]
mod redis_dump;

use std::{
    fs,
    io::{BufRead as _, BufReader},
    path::PathBuf,
    process::{Child, Command, Stdio},
};

use rpcnet_postgres::{ImportError, Imported, test_server::TestPostgres};
use tempfile::TempDir;

/// The namespace into which the tests import.
pub(super) const NAMESPACE: &str = "moved";

#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Kind {
    Redb,
    Redis,
}

pub(super) const KINDS: [Kind; 2] = [Kind::Redb, Kind::Redis];

/// A file, or a Redis on its own Unix socket that is stopped on drop.
pub(super) struct TestSource {
    folder: TempDir,
    redis: Option<Child>,
    pub(super) url: String,
}

impl TestSource {
    pub(super) fn empty(kind: Kind) -> Self {
        let folder = TempDir::new().unwrap();
        let path = folder.path().join("source");

        match kind {
            Kind::Redb => Self { folder, redis: None, url: format!("redb:{}?window=48h", path.display()) },
            Kind::Redis => {
                let url = format!("redis+unix://{}?window=48h&timeout=2min", path.display());
                Self { folder, redis: Some(start_redis(path)), url }
            }
        }
    }

    /// Returns the store of a release, whose workers have just stopped. `name` is that of the fixture, without its extension.
    pub(super) fn restore(kind: Kind, release: &str, name: &str) -> Self {
        const GZIP_HEADER_BYTES: usize = 10;

        let source = Self::empty(kind);
        let fixture = format!("{}/../rpcnet/fixtures/{release}/{name}", env!("CARGO_MANIFEST_DIR"));

        if kind == Kind::Redb {
            let packed = fs::read(format!("{fixture}.redb.gz")).unwrap();
            let file = miniz_oxide::inflate::decompress_to_vec(&packed[GZIP_HEADER_BYTES..]).unwrap();
            fs::write(source.path(), file).unwrap();
            return source;
        }

        redis_dump::load(&source.url, &fs::read_to_string(format!("{fixture}.redis")).unwrap());

        // An upgrade does not restart Redis. The history of the generator's instance would look like a restart.
        let replication: String = source.query(&["INFO", "replication"]);
        let history = replication.lines().find_map(|line| line.strip_prefix("master_replid:")).unwrap();
        for meta in source.query::<Vec<String>>(&["KEYS", "*:meta"]) {
            source.query::<()>(&["HSET", &meta, "history", history, "evictions", "0"]);
        }
        source
    }

    pub(super) fn path(&self) -> PathBuf {
        self.folder.path().join("source")
    }

    /// Runs a command in Redis.
    pub(super) fn query<T: redis::FromRedisValue>(&self, command: &[&str]) -> T {
        redis_dump::query(&self.url, command)
    }

    pub(super) async fn import(&self, postgres: &TestPostgres) -> Result<Imported, ImportError> {
        rpcnet_postgres::import(&self.url, &target_url(postgres)).await
    }
}

impl Drop for TestSource {
    fn drop(&mut self) {
        if let Some(redis) = &mut self.redis {
            let _ = redis.kill();
            let _ = redis.wait();
        }
    }
}

pub(super) fn target_url(postgres: &TestPostgres) -> String {
    format!("{}&namespace={NAMESPACE}&timeout=2min", postgres.url())
}

fn start_redis(socket: PathBuf) -> Child {
    let mut command = Command::new("redis-server");
    command.args(["--port", "0", "--save", "", "--unixsocket"]).arg(socket);
    let mut process = command.stdout(Stdio::piped()).spawn().expect("cannot start `redis-server`");

    let mut lines = BufReader::new(process.stdout.take().unwrap()).lines();
    let is_ready = lines.any(|line| line.unwrap().to_lowercase().contains("ready to accept connections"));
    assert!(is_ready, "redis-server has stopped");
    process
}
