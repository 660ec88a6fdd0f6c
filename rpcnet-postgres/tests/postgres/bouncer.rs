//! PgBouncer in transaction mode, in front of the test's PostgreSQL.

use std::{
    fs,
    process::{Child, Stdio},
    time::Duration,
};

use rpcnet_postgres::test_server::TestPostgres;

const PGBOUNCER: &str = "/usr/sbin/pgbouncer";

/// Ends PgBouncer with the test.
pub(crate) struct Bouncer {
    process: Child,
    url: String,
}

impl Bouncer {
    pub(crate) async fn start(postgres: &TestPostgres) -> Self {
        assert!(fs::exists(PGBOUNCER).unwrap(), "install the package `pgbouncer`");
        let folder = postgres.socket_folder();

        // Two connections in turn: each transaction gets another session than the one before.
        let configuration = format!(
            "[databases]\npostgres = host={0} user=postgres\n[pgbouncer]\nunix_socket_dir = {0}\nlisten_port = 6432\nauth_type = any\n\
             pool_mode = transaction\ndefault_pool_size = 2\nmin_pool_size = 2\nserver_round_robin = 1\n",
            folder.display()
        );
        fs::write(folder.join("pgbouncer.ini"), configuration).unwrap();

        let process = postgres.unprivileged(PGBOUNCER).arg("pgbouncer.ini").stderr(Stdio::null()).spawn();
        let mut bouncer = Self { process: process.unwrap(), url: format!("{}&port=6432", postgres.url()) };
        while tokio::net::UnixStream::connect(folder.join(".s.PGSQL.6432")).await.is_err() {
            assert!(bouncer.process.try_wait().unwrap().is_none(), "PgBouncer did not start");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        bouncer
    }

    pub(crate) fn url(&self) -> &str {
        &self.url
    }
}

impl Drop for Bouncer {
    fn drop(&mut self) {
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}
