//! Opening the store: URLs, settings, rights, TLS and PgBouncer.

use std::{fs, process::Command, time::Duration};

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rpcnet::store::RecordStore;
use rpcnet_cluster::lease::Leases;
use rpcnet_postgres::{
    PostgresLeases, PostgresSettings, PostgresStore, test_proxy::TestProxy, test_server::TestPostgres,
};
use tokio::time::{sleep, timeout};

use crate::{bank::*, bouncer::Bouncer, log::TestLog};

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

    let form = "use a URL like postgres://";
    for (invalid, advice) in [
        ("", form),
        ("hunter2", form),
        (&url.replace("postgres:", "mysql:"), form),
        (&format!("{url}&sslmode=hunter2"), "`sslmode`"),
        (&url.replace("2@", "2/x@"), "in the password"),
    ] {
        let message = connect_error(invalid, patient_settings()).await;
        assert!(message.contains(advice), "{invalid}: {message}");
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
async fn an_unknown_parameter_is_an_error_with_the_known_names() {
    let (folder, log) = (tempfile::tempdir().unwrap(), TestLog::start());
    let url = format!("postgres://bank@localhost/bank?host={}&pasword=hunter2", folder.path().display());

    let leases_error = PostgresLeases::connect(&url).await.unwrap_err().to_string();
    for error in [connect_error(&url, patient_settings()).await, leases_error] {
        assert!(["parameter 2 ", "password", "window"].iter().all(|part| error.contains(part)), "{error}");
        assert!(!error.contains("hunter2"), "{error}");
    }
    assert_eq!(log.count(&["hunter2"]), 0);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_printed_schema_serves_a_user_that_cannot_create_tables() {
    let postgres = start_postgres();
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

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_standby_or_a_user_that_can_only_read_is_refused() {
    let postgres = start_postgres();
    postgres.sql(&PostgresStore::schema());
    postgres.sql("CREATE ROLE bank LOGIN; GRANT USAGE ON SCHEMA rpcnet TO bank");

    let log = TestLog::start();
    for rights in ["SELECT", "UPDATE, DELETE"] {
        postgres.sql(&format!("GRANT {rights} ON ALL TABLES IN SCHEMA rpcnet TO bank"));
        let message = connect_error(&format!("{}&user=bank", postgres.url()), patient_settings()).await;
        assert!(
            message.contains("grant ") && message.contains("INSERT") && message.contains("rpcnet.records"),
            "{message}"
        );
    }
    assert_eq!(log.count(&["WARN", "timeline"]), 0);

    let standby = postgres.start_standby();
    let message = connect_error(&standby.url(), patient_settings()).await;
    assert!(message.contains("connect to the primary"), "{message}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_user_that_cannot_write_the_table_of_versions_still_has_a_store() {
    let postgres = start_postgres();
    postgres.sql(&PostgresStore::schema());
    postgres.sql(
        "CREATE ROLE bank LOGIN; GRANT USAGE ON SCHEMA rpcnet TO bank; GRANT ALL ON ALL TABLES IN SCHEMA rpcnet TO bank; \
         REVOKE INSERT, UPDATE, DELETE ON rpcnet.versions FROM bank",
    );

    let mut server = TestServer::start(&format!("{}&user=bank", postgres.url())).await;
    assert_eq!(server.start_cheque(1).await.finish(Ok(1)).await.unwrap(), 1);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn namespaces_separate_the_records_of_applications_and_of_their_users() {
    let postgres = start_postgres();
    postgres.sql("CREATE ROLE shop LOGIN; GRANT CREATE ON DATABASE postgres TO shop");
    postgres.sql(&PostgresStore::namespace_schema("billing").unwrap());

    let mut servers = Vec::new();
    for (row, parameters) in (1..).zip(["", "&user=shop&namespace=shop", "&namespace=billing"]) {
        let mut server =
            TestServer::from_url(&format!("{}&{PATIENT}{parameters}", postgres.url()), &postgres).await;
        let call = server.start_payment(1).await;
        assert_eq!(server.pay(call, row).await.unwrap(), row);
        servers.push(server);
    }

    let mut settings = patient_settings();
    settings.namespace = Some("shop");
    assert_eq!(TestServer::start_with(&postgres.url(), settings).await.repeat_payment(1).await.unwrap(), 2);
    assert_eq!(servers[0].repeat_payment(1).await.unwrap(), 1);

    let message = connect_error(&format!("{}&namespace=hunter2;", postgres.url()), settings).await;
    assert!(message.contains("`namespace` is invalid"), "{message}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_url_carries_each_setting() {
    let postgres = start_postgres();
    let url = format!(
        "{}&{PATIENT}&window=2h&response_bytes_max=7&connections=3&flush_claims=false&may_lose_writes=true",
        postgres.url()
    );

    let mut expected = patient_settings();
    (expected.window, expected.response_bytes_max) = (Duration::from_secs(7_200), 7);
    (expected.connections, expected.flush_claims, expected.may_lose_writes) = (3, false, true);

    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();
    assert!(format!("{store:?}").contains(&format!("{expected:?}")), "{store:?}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn of_several_hosts_the_store_uses_the_current_primary() {
    let mut primary = start_postgres();
    let (standby, stopped) = (primary.start_standby(), tempfile::tempdir().unwrap());

    let hosts = [stopped.path().to_owned(), standby.socket_folder(), primary.socket_folder()];
    let hosts = hosts.map(|folder| format!("{}:5432", folder.display()).replace('/', "%2F")).join(",");
    let url = format!("postgres://postgres@{hosts}/postgres?target_session_attrs=read-write&{PATIENT}");
    let mut server = TestServer::from_url(&url, &primary).await;

    primary.require_standby();
    server.start_cheque(1).await.finish(Ok(1)).await.unwrap();
    primary.crash();

    let message = connect_error(&url, patient_settings()).await;
    assert!(
        message.contains("host 1: the connection") && message.contains("host 2: PostgreSQL is read-only"),
        "{message}"
    );
    standby.promote();

    assert_eq!(server.repeat_cheque(1).await.unwrap(), 1);
    assert_eq!(server.start_cheque(2).await.finish(Ok(2)).await.unwrap(), 2);
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_the_store_leaves_a_former_primary() {
    let primary = start_postgres();
    let standby = primary.start_standby();

    let hosts = [standby.socket_folder(), primary.socket_folder()];
    let hosts = hosts.map(|folder| format!("{}:5432", folder.display()).replace('/', "%2F")).join(",");
    let url = format!("postgres://postgres@{hosts}/postgres?connections=3&{PATIENT}");
    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();
    let insert = |id: i64| sqlx::query("INSERT INTO ledger VALUES ($1)").bind(id).execute(store.pool());

    assert_eq!(store.pool().options().get_max_connections(), 3);
    insert(1).await.unwrap();

    // The former primary keeps its sessions.
    primary.require_standby();
    primary.sql("ALTER SYSTEM SET default_transaction_read_only = on");
    primary.sql("SELECT pg_reload_conf()");
    standby.promote();
    while primary.sql("SHOW default_transaction_read_only") != "on" {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    // A write finds the new primary.
    store.mark_restored().await.unwrap();
    insert(2).await.unwrap();
    assert_eq!(ledger(&standby), "1 2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_the_store_connects_through_pgbouncer() {
    let postgres = start_postgres();
    let bouncer = Bouncer::start(&postgres).await;
    let store = PostgresStore::connect(bouncer.url(), patient_settings()).await.unwrap();

    for statement in ["INSERT INTO ledger VALUES (1)", "INSERT INTO ledger VALUES (2)"] {
        sqlx::raw_sql(statement).execute(store.pool()).await.unwrap();
    }
    assert_eq!(ledger(&postgres), "1 2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_check_of_the_pool_fails_only_behind_a_pooler_that_shares_prepared_statements() {
    let postgres = start_postgres();
    let direct = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    sqlx::query("SELECT 2").execute(direct.pool()).await.unwrap();
    direct.check_pool().await.unwrap();

    let bouncer = Bouncer::start(&postgres).await;
    for parameter in ["", "&statement-cache-capacity=0"] {
        let store = PostgresStore::connect(&format!("{}{parameter}", bouncer.url()), patient_settings())
            .await
            .unwrap();
        let error = store.check_pool().await.unwrap_err().to_string();
        assert!(error.contains("max_prepared_statements"), "{error}");

        // Each query gets the other one of the two sessions.
        for _ in 0..2 {
            let left = sqlx::raw_sql("SELECT FROM pg_prepared_statements").fetch_all(store.pool()).await;
            assert!(left.unwrap().is_empty());
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_rights_that_the_error_names_suffice_to_create_the_tables() {
    let postgres = start_postgres();
    postgres.sql("CREATE ROLE bank LOGIN; CREATE SCHEMA rpcnet; GRANT USAGE ON SCHEMA rpcnet TO bank");
    let url = format!("{}&user=bank", postgres.url());
    assert!(connect_error(&url, patient_settings()).await.contains("grant USAGE and CREATE on it"));

    postgres.sql("GRANT CREATE ON SCHEMA rpcnet TO bank");
    PostgresStore::connect(&url, patient_settings()).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_the_store_replaces_a_connection_that_goes_silent_during_a_query() {
    let postgres = start_postgres();
    // The short timeout below would not suffice to create the tables on a busy machine.
    PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();

    let proxy = TestProxy::start(postgres.socket(), Duration::ZERO);
    let url = format!("postgres://postgres@{}/postgres?connections=1&timeout=8s", proxy.address());
    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();

    let mut transaction = store.pool().begin().await.unwrap();
    proxy.silence_open_connections();
    let lost = sqlx::raw_sql("INSERT INTO ledger VALUES (1)").execute(&mut *transaction);
    timeout(Duration::from_millis(50), lost).await.unwrap_err();
    drop(transaction);

    sqlx::raw_sql("INSERT INTO ledger VALUES (2)").execute(store.pool()).await.unwrap();
    assert_eq!(ledger(&postgres), "2");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_the_store_returns_no_new_connection_that_is_read_only() {
    let postgres = start_postgres();
    let store = PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();
    postgres.sql("ALTER DATABASE postgres SET default_transaction_read_only = on");

    let mut acquire = std::pin::pin!(store.pool().acquire());
    timeout(Duration::from_secs(1), &mut acquire).await.unwrap_err();

    postgres.sql("BEGIN READ WRITE; ALTER DATABASE postgres RESET default_transaction_read_only; COMMIT");
    let mut connection = acquire.await.unwrap();
    sqlx::raw_sql("INSERT INTO ledger VALUES (1)").execute(&mut *connection).await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_a_quiet_store_reads_a_renewed_root_certificate() {
    let mut postgres = start_postgres();
    let roots = tempfile::NamedTempFile::new().unwrap();
    let (port, authority) = renew_certificate(&mut postgres, "current");
    fs::write(&roots, &authority).unwrap();

    let url = format!(
        "postgres://postgres:hunter2@localhost:{port}/postgres?sslmode=verify-full&sslrootcert={}",
        roots.path().display()
    );
    let store = PostgresStore::connect(&url, patient_settings()).await.unwrap();
    // By then, the store has opened the connections for its periodic work.
    sleep(Duration::from_secs(3)).await;

    fs::write(&roots, certificate_authority("outdated").pem()).unwrap();
    store.pool().acquire().await.unwrap_err();

    fs::write(&roots, authority).unwrap();
    let connected = timeout(Duration::from_secs(30), async {
        while store.pool().acquire().await.is_err() {
            sleep(Duration::from_millis(100)).await;
        }
    });
    connected.await.unwrap();
}

/// Gives the server a certificate of a new authority. Returns the port, and the certificate of the authority.
fn renew_certificate(postgres: &mut TestPostgres, name: &str) -> (u16, String) {
    let (authority, key) = (certificate_authority(name), KeyPair::generate().unwrap());
    let certificate =
        CertificateParams::new(["localhost".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();

    let port = postgres.listen_with_tls(&certificate.pem(), &key.serialize_pem());
    postgres.sql("ALTER ROLE postgres PASSWORD 'hunter2'");
    (port, authority.pem())
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn new_connections_read_a_renewed_root_certificate() {
    let mut postgres = start_postgres();
    let roots = tempfile::NamedTempFile::new().unwrap();
    let (port, authority) = renew_certificate(&mut postgres, "first");
    fs::write(&roots, authority).unwrap();

    let url = format!(
        "postgres://postgres:hunter2@localhost:{port}/postgres?sslmode=verify-full&sslrootcert={}",
        roots.path().display()
    );
    let from_url = PostgresStore::connect(&url, patient_settings()).await.unwrap();
    let from_pool = TestServer::start(&url).await;
    // The pool now has the certificates in its options.
    from_pool.pool.acquire().await.unwrap();

    fs::write(&roots, renew_certificate(&mut postgres, "second").1).unwrap();
    from_url.check_health().await.unwrap();
    from_pool.store.check_health().await.unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_roots_of_the_system_verify_the_server() {
    const URL_VARIABLE: &str = "URL_WITH_SYSTEM_ROOTS";
    if let Ok(url) = std::env::var(URL_VARIABLE) {
        return drop(PostgresStore::connect(&url, patient_settings()).await.unwrap());
    }

    let mut postgres = start_postgres();
    let (port, authority) = renew_certificate(&mut postgres, "ours");
    let url = format!("postgres://postgres:hunter2@localhost:{port}/postgres?sslrootcert=system");
    assert!(connect_error(&url, patient_settings()).await.contains("TLS handshake"));

    // In another process, because only its environment can replace the roots of the system.
    let roots = tempfile::NamedTempFile::new().unwrap();
    fs::write(&roots, authority).unwrap();
    let mut test = Command::new(std::env::current_exe().unwrap());
    test.args(["--ignored", "the_roots_of_the_system_verify_the_server"]).env("SSL_CERT_FILE", roots.path());

    let output = test.env(URL_VARIABLE, url).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stdout).contains("1 passed"), "{output:?}");
}

fn certificate_authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn tls_verifies_the_certificate_and_the_host_name() {
    let mut postgres = start_postgres();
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

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_url_that_psql_accepts_works_or_is_refused_with_its_cause() {
    let mut postgres = start_postgres();
    let (port, _) = renew_certificate(&mut postgres, "ours");
    postgres.sql("CREATE ROLE app LOGIN SUPERUSER PASSWORD 'a+b&c@'");

    let socket = format!("host={}&port={port}", postgres.socket_folder().display());
    let tcp = format!("app:a+b&c%40@localhost:{port}/postgres");
    for (rest, cause) in [
        (format!("app:hunter2@/postgres?{socket}"), ""),
        (format!("/postgres?{socket}&user=app"), ""),
        (format!("app:a+b&c%40@:{port}/postgres?host=localhost"), ""),
        (format!("app:a+b&c%40@:{port}/postgres?hostaddr=127.0.0.1"), ""),
        (format!("{tcp}?connect_timeout=10&keepalives=1&keepalives_idle=30&client_encoding=utf8"), ""),
        (format!("{tcp}?sslmode=require&channel_binding=prefer&gssencmode=disable"), ""),
        (
            format!("{tcp}?sslmode=require&channel_binding=require"),
            "`channel_binding` of the URL: remove it, and set",
        ),
        (format!("{tcp}?ssl=true"), "`ssl`"),
        (format!("{tcp}?sslmode=require&sslcert=missing&sslkey=missing"), "the file of `sslcert`"),
    ] {
        let url = format!("postgresql://{rest}");
        let psql = Command::new("psql").args([&url, "--no-psqlrc", "--command", "SELECT"]).output().unwrap();
        assert!(psql.status.success(), "{rest}: {psql:?}");

        let store = PostgresStore::connect(&url, patient_settings())
            .await
            .map(drop)
            .map_err(|error| error.to_string());
        let leases = PostgresLeases::connect(&url).await.map(drop).map_err(|error| error.to_string());
        for result in [store, leases] {
            assert_eq!(result.is_ok(), cause.is_empty(), "{rest}: {result:?}");
            assert!(result.as_ref().err().is_none_or(|error| error.contains(cause)), "{rest}: {result:?}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn an_error_names_the_parameter_of_a_missing_file_or_socket() {
    let mut postgres = start_postgres();
    let (port, _) = renew_certificate(&mut postgres, "ours");

    let url = format!(
        "postgres://postgres:hunter2@localhost:{port}/postgres?sslmode=verify-full&sslrootcert=missing"
    );
    let from_pool =
        PostgresStore::with_pool(&sqlx::PgPool::connect_lazy(&url).unwrap(), patient_settings()).await;
    for error in [connect_error(&url, patient_settings()).await, from_pool.unwrap_err().to_string()] {
        assert!(error.contains("the file of `sslrootcert`"), "{error}");
    }

    let error = connect_error(&format!("{}/missing", postgres.url()), patient_settings()).await;
    assert!(error.contains("Unix socket does not exist") && error.contains("`host`"), "{error}");
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_root_file_is_used_as_psql_uses_it() {
    let mut postgres = start_postgres();
    let (port, authority) = renew_certificate(&mut postgres, "ours");

    let folder = tempfile::tempdir().unwrap();
    fs::write(folder.path().join("ours"), authority).unwrap();
    fs::write(folder.path().join("theirs"), certificate_authority("theirs").pem()).unwrap();

    // The certificate has only the name `localhost`.
    for (mode, file, connects) in [
        ("&sslmode=require", "ours", true),
        ("&sslmode=require", "theirs", false),
        ("&sslmode=prefer", "ours", true),
        ("&sslmode=prefer", "theirs", false),
        ("", "ours", true),
        ("", "theirs", false),
        ("&sslmode=verify-ca", "ours", true),
        ("&sslmode=verify-ca", "theirs", false),
        ("&sslmode=verify-full", "ours", false),
    ] {
        let roots = folder.path().join(file);
        let url = format!(
            "postgres://postgres:hunter2@127.0.0.1:{port}/postgres?sslrootcert={}{mode}",
            roots.display()
        );

        let psql = Command::new("psql").args([&url, "--no-psqlrc", "--command", "SELECT"]).output().unwrap();
        let store = PostgresStore::connect(&url, patient_settings()).await;
        let leases = PostgresLeases::connect(&url).await;
        assert_eq!([psql.status.success(), store.is_ok(), leases.is_ok()], [connects; 3], "{mode} {file}");

        if mode == "&sslmode=require" {
            let pool = sqlx::PgPool::connect_lazy(&url).unwrap();
            assert_eq!(PostgresStore::with_pool(&pool, patient_settings()).await.is_ok(), connects, "{file}");
        }
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_environment_sets_the_verification_of_the_store_and_the_leases() {
    const URL_VARIABLE: &str = "URL_WITHOUT_A_MODE";
    if let Ok(url) = std::env::var(URL_VARIABLE) {
        let store = PostgresStore::connect(&url, patient_settings()).await;
        let leases = PostgresLeases::connect(&url).await;
        return println!("connected: {} {}", store.is_ok(), leases.is_ok());
    }

    let mut postgres = start_postgres();
    let (port, authority) = renew_certificate(&mut postgres, "ours");
    let [ours, theirs] = [authority, certificate_authority("theirs").pem()].map(|pem| {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, pem).unwrap();
        file
    });
    let public = ("SSL_CERT_FILE", ours.path().to_str().unwrap());
    let [ours, theirs] = [&ours, &theirs].map(|file| ("PGSSLROOTCERT", file.path().to_str().unwrap()));
    let (secured, require) = (("RPCNET_SECURITY", "security.toml"), ("PGSSLMODE", "require"));

    // 0.0.0.0 leads to the same loopback port, but counts as a remote host.
    let cases: [(_, &[_], _); _] = [
        ("0.0.0.0", &[], true),
        ("0.0.0.0", &[secured], false),
        ("0.0.0.0", &[secured, require], true),
        ("0.0.0.0", &[("PGSSLMODE", "verify_full")], false),
        ("0.0.0.0", &[theirs], false),
        // A public authority has issued the certificate, for another host.
        ("0.0.0.0", &[public, theirs], false),
        ("0.0.0.0", &[public, require, theirs], false),
        ("0.0.0.0", &[("PGSSLMODE", "verify-ca"), ours], true),
        ("localhost", &[secured, theirs], true),
        ("localhost", &[require, theirs], false),
        ("localhost", &[require, ours], true),
    ];
    for (host, variables, connects) in cases {
        let mut test = Command::new(std::env::current_exe().unwrap());
        test.args(["--ignored", "--nocapture", "the_environment_sets_the_verification"]);
        test.env(URL_VARIABLE, format!("postgres://postgres:hunter2@{host}:{port}/postgres"));

        let output =
            String::from_utf8(test.envs(variables.iter().copied()).output().unwrap().stdout).unwrap();
        assert!(
            output.contains(&format!("connected: {connects} {connects}")),
            "{host} {variables:?}: {output}"
        );
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL and PgBouncer"]
async fn the_store_and_the_leases_work_through_pgbouncer_in_transaction_mode() {
    let postgres = start_postgres();
    let bouncer = Bouncer::start(&postgres).await;

    let url = bouncer.url();
    let mut servers = [TestServer::start(url).await, TestServer::start(url).await];
    for id in 1..10 {
        servers[0].start_cheque(id).await.finish(Ok(7)).await.unwrap();
        assert_eq!(servers[1].repeat_cheque(id).await.unwrap(), 7);
    }

    // Each connection would prepare its first statement under the same name.
    let pools = [(); 3].map(|()| {
        sqlx::PgPool::connect_lazy_with(
            servers[0]
                .store
                .pool()
                .connect_options()
                .as_ref()
                .clone()
                .extra_float_digits(None)
                .statement_cache_capacity(0),
        )
    });
    for (id, pool) in (10..50).zip(pools.iter().cycle()) {
        let (call, mut transaction) = (servers[0].start_payment(id).await, pool.begin().await.unwrap());
        sqlx::query("INSERT INTO ledger VALUES ($1)")
            .bind(id as i64)
            .execute(&mut *transaction)
            .await
            .unwrap();
        assert_eq!(call.commit(&servers[0].store, transaction, Ok(7)).await.unwrap(), 7);
    }

    let leases = Leases::new(PostgresLeases::connect(url).await.unwrap()).duration(PATIENCE);
    for id in 50..60 {
        let store = PostgresStore::connect(url, patient_settings()).await.unwrap();
        let (call, mut transaction) =
            (servers[0].start_payment(id).await, store.pool().begin().await.unwrap());

        let fenced = leases.run_while_held("report", async |lease| {
            rpcnet_postgres::fence(&mut transaction, &lease).await.unwrap();
            call.commit(&servers[0].store, transaction, Ok(7)).await
        });
        assert_eq!(fenced.await.unwrap().unwrap(), 7);
    }
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn the_pool_of_the_store_returns_no_connection_that_has_gone_silent_after_a_short_pause() {
    let postgres = start_postgres();
    // The short timeout below would not suffice to create the tables on a busy machine.
    PostgresStore::connect(&postgres.url(), patient_settings()).await.unwrap();

    let proxy = TestProxy::start(postgres.socket(), Duration::ZERO);
    let url = format!("postgres://postgres@{}/postgres?connections=1&timeout=8s", proxy.address());
    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();

    sqlx::raw_sql("INSERT INTO ledger VALUES (1)").execute(store.pool()).await.unwrap();
    while store.pool().num_idle() == 0 {
        sleep(Duration::from_millis(1)).await;
    }
    sleep(Duration::from_millis(2)).await;
    proxy.silence_open_connections();

    let insert = sqlx::raw_sql("INSERT INTO ledger VALUES (2)").execute(store.pool());
    timeout(PATIENCE, insert).await.unwrap().unwrap();
}

#[tokio::test]
#[ignore = "needs PostgreSQL"]
async fn a_pool_whose_connections_are_never_idle_notices_a_read_only_server() {
    let postgres = start_postgres();
    let url = format!("{}&connections=1&{PATIENT}", postgres.url());
    let store = PostgresStore::connect(&url, PostgresSettings::default()).await.unwrap();

    let mut connection = store.pool().acquire().await.unwrap();
    sqlx::raw_sql("SET default_transaction_read_only = on").execute(&mut *connection).await.unwrap();

    let insert = sqlx::raw_sql("INSERT INTO ledger VALUES (1)").execute(store.pool());
    tokio::join!(insert, async { drop(connection) }).0.unwrap();
}
