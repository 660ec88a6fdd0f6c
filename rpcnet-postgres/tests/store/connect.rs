//! Opening the store: URLs, settings, rights, TLS and PgBouncer.

use std::{fs, process::Stdio, time::Duration};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rpcnet::store::RecordStore;
use rpcnet_postgres::{PostgresSettings, PostgresStore};

use crate::bank::*;

const PGBOUNCER: &str = "/usr/sbin/pgbouncer";

async fn connect_error(url: &str, settings: PostgresSettings) -> String {
    let error = PostgresStore::connect(url, settings).await.unwrap_err();

    let message = format!("{error} {error:?}");
    for private in ["hunter2", "127.0.0.1", "/tmp"] {
        assert!(!message.contains(private), "{message}");
    }
    message
}

#[tokio::test]
async fn invalid_urls_and_settings_are_rejected_without_repeating_the_url() {
    let folder = tempfile::tempdir().unwrap();
    let url = format!("postgres://bank:hunter2@localhost/bank?host={}", folder.path().display());

    for invalid in [
        "",
        "hunter2",
        &url.replace("postgres:", "mysql:"),
        &format!("{url}&sslmode=hunter2"),
        &url.replace("2@", "2/x@"),
    ] {
        let message = connect_error(invalid, patient_settings()).await;
        assert!(message.contains("use a URL like postgres://"), "{invalid}: {message}");
    }
    assert!(connect_error(&url, patient_settings()).await.contains("connection to PostgreSQL failed"));

    let changes: [(_, fn(&mut PostgresSettings)); 4] = [
        ("`window`", |settings| settings.window = Duration::MAX),
        ("`lease`", |settings| settings.lease = Duration::ZERO),
        ("`timeout`", |settings| settings.timeout = Duration::ZERO),
        ("`connections`", |settings| settings.connections = 0),
    ];
    for (name, change) in changes {
        let mut settings = patient_settings();
        change(&mut settings);
        assert!(connect_error(&url, settings).await.contains(name));
    }
}

#[tokio::test]
async fn the_printed_schema_serves_a_user_that_cannot_create_tables() {
    let Some(postgres) = start_postgres() else { return };
    postgres.sql("CREATE ROLE bank LOGIN; GRANT INSERT ON ledger TO bank");
    let url = format!("{}&user=bank", postgres.url());
    assert!(connect_error(&url, patient_settings()).await.contains("let an administrator create the schema"));

    postgres.sql(&PostgresStore::schema());
    postgres.sql("GRANT USAGE ON SCHEMA rpcnet TO bank; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA rpcnet TO bank");

    // The limits of the settings fit the types of PostgreSQL.
    let mut settings = patient_settings();
    settings.window = Duration::from_secs(100 * 365 * 24 * 3600);
    let mut server = TestServer::start_with(&url, settings).await;
    let call = server.start_payment(1).await;
    assert_eq!(server.pay(call, 1).await.unwrap(), 1);
    server.store.check_health().await.unwrap();
}

fn certificate_authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

#[tokio::test]
async fn tls_verifies_the_certificate_and_the_host_name() {
    let Some(mut postgres) = start_postgres() else { return };
    let folder = tempfile::tempdir().unwrap();
    let authority = certificate_authority("ours");
    fs::write(folder.path().join("ours"), authority.pem()).unwrap();
    fs::write(folder.path().join("theirs"), certificate_authority("theirs").pem()).unwrap();

    let key = KeyPair::generate().unwrap();
    let certificate =
        CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let port = postgres.listen_with_tls(&certificate.pem(), &key.serialize_pem());
    postgres.sql("ALTER ROLE postgres PASSWORD 'hunter2'");

    let roots = folder.path().display();
    let url = format!(
        "postgres://postgres:hunter2@localhost:{port}/postgres?sslmode=verify-full&sslrootcert={roots}/ours"
    );
    let mut server = TestServer::start(&url).await;
    let call = server.start_payment(1).await;
    assert_eq!(server.pay(call, 1).await.unwrap(), 1);
    assert!(!format!("{:?}", server.store).contains("hunter2"));

    for (from, to, expected) in [
        ("/ours", "/theirs", "TLS handshake"),
        ("localhost", "127.0.0.1", "TLS handshake"),
        ("verify-full", "disable", "rejected the login"),
        ("hunter2", "hunter22", "rejected the login"),
    ] {
        let message = connect_error(&url.replace(from, to), patient_settings()).await;
        assert!(message.contains(expected), "{to}: {message}");
    }
}

/// Ends PgBouncer with the test.
struct Bouncer(std::process::Child);

impl Drop for Bouncer {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[tokio::test]
async fn the_connections_of_the_store_work_through_pgbouncer_in_transaction_mode() {
    if !fs::exists(PGBOUNCER).unwrap() {
        assert!(std::env::var_os("CI").is_none(), "install the package `pgbouncer`");
        return eprintln!("skipped: PgBouncer is not installed");
    }
    let Some(postgres) = start_postgres() else { return };
    let folder = postgres.socket_folder();

    // Two connections in turn: each transaction gets another session than the one before.
    let configuration = format!(
        "[databases]\npostgres = host={0} user=postgres\n[pgbouncer]\nunix_socket_dir = {0}\nlisten_port = 6432\nauth_type = any\n\
         pool_mode = transaction\ndefault_pool_size = 2\nmin_pool_size = 2\nserver_round_robin = 1\n",
        folder.display()
    );
    fs::write(folder.join("pgbouncer.ini"), configuration).unwrap();
    let mut bouncer =
        Bouncer(postgres.unprivileged(PGBOUNCER).arg("pgbouncer.ini").stderr(Stdio::null()).spawn().unwrap());
    while tokio::net::UnixStream::connect(folder.join(".s.PGSQL.6432")).await.is_err() {
        assert!(bouncer.0.try_wait().unwrap().is_none(), "PgBouncer did not start");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let url = format!("{}&port=6432", postgres.url());
    let mut servers = [TestServer::start(&url).await, TestServer::start(&url).await];
    for id in 1..10 {
        servers[0].start_cheque(id).await.finish(Ok(7)).await.unwrap();
        assert_eq!(servers[1].repeat_cheque(id).await.unwrap(), 7);
    }
}
