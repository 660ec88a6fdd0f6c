//! TLS, ACLs, Sentinel and Redis Cluster.

use std::{fs, path::Path, time::Duration};

use rpcnet::{
    Reason,
    prelude::*,
    store::{RecordStore, RedisSettings, RedisStore, WhenUnavailable},
    transport::tls::development::CertificateAuthority,
};
use rpcnet_tests::{
    redis::{RedisNode, ReplicatedRedis},
    repository::read_file,
};

use crate::payments::{Log, TestServer, eventually};

fn with_one_replica() -> RedisSettings {
    let mut settings = RedisSettings::default();
    settings.replicas = 1;
    settings
}

async fn connect_error(url: &str, settings: RedisSettings) -> String {
    RedisStore::connect(url, settings).await.unwrap_err().to_string()
}

/// Returns the ACL of the book as a line of the configuration.
fn user_of_the_book() -> String {
    let page = read_file("book/src/service/redis.md");
    let (_, rest) = page.split_once("ACL SETUSER ").unwrap();
    format!("user {}", rest.split("```").next().unwrap().replace('\n', " "))
}

/// Uses the ACL of the book, and checks that failovers lose no record.
async fn check_failovers(mut redis: ReplicatedRedis, query: &str) {
    let url = redis.url().replace("://", "://rpcnet:PASSWORD@") + query;
    let server = TestServer::start_with(&url, with_one_replica()).await;

    let claim = async |cluster| {
        let store =
            eventually("the store connects", async || RedisStore::connect(&url, with_one_replica()).await)
                .await;
        eventually("Redis replies", async || store.ownership().unwrap().claim_owner(cluster).await).await
    };
    assert_eq!(claim("shop").await, "shop");

    let mut payments = vec![server.pay().await];
    for fail_over in [ReplicatedRedis::crash_primary, |redis: &mut ReplicatedRedis| redis.switch_over()] {
        tokio::task::block_in_place(|| fail_over(&mut redis));
        redis.wait_until_stable();

        payments.push(server.pay().await);
        for payment in &payments {
            server.assert_replays(payment).await;
        }
    }
    assert_eq!(claim("staging").await, "shop");
    assert!(
        redis.pair.iter().all(|node| !node.command("ACL LOG").contains("lua")),
        "the script was denied a command"
    );
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn store_follows_the_failovers_of_sentinel() {
    let redis = ReplicatedRedis::with_sentinels("");
    for node in &redis.pair {
        node.run(&user_of_the_book().replacen("user", "ACL SETUSER", 1));
        // The store works without this command, so a user can lack it.
        node.run("ACL SETUSER rpcnet -role");
        node.run("CONFIG REWRITE");
    }
    for sentinel in &redis.voters {
        sentinel.run("ACL SETUSER finder on >other +sentinel|masters");
    }

    let error = connect_error(&redis.voters[0].url(), RedisSettings::default()).await;
    assert!(error.contains("redis+sentinel://"), "{error}");
    let error = connect_error(
        &format!("{}?sentinel_user=finder&sentinel_pass=wrong", redis.url()),
        with_one_replica(),
    )
    .await;
    assert!(error.contains("auth") && !error.contains("wrong"), "{error}");

    check_failovers(redis, "?sentinel_user=finder&sentinel_pass=other").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn store_follows_the_failovers_of_a_cluster() {
    check_failovers(ReplicatedRedis::cluster(&user_of_the_book()), "").await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn records_are_unavailable_but_complete_while_their_slot_moves() {
    let redis = ReplicatedRedis::cluster("");
    let server = TestServer::start(&redis.voters[1].url()).await;
    let payment = server.pay().await;

    let (source, target) = (&redis.pair[redis.wait_until_stable()], &redis.voters[0]);
    let slot = source.command("CLUSTER KEYSLOT {rpcnet}");
    let [source_id, target_id] = [source, target].map(|node| node.command("CLUSTER MYID"));
    target.run(&format!("CLUSTER SETSLOT {slot} IMPORTING {source_id}"));
    source.run(&format!("CLUSTER SETSLOT {slot} MIGRATING {target_id}"));

    let (ip, port) = (target.address().ip(), target.address().port());
    for key in source.command(&format!("CLUSTER GETKEYSINSLOT {slot} 100")).lines() {
        source.run(&format!("MIGRATE {ip} {port} {key} 0 60000"));

        let error = server.client().pay(payment.id, 0).await.unwrap_err();
        assert_eq!(error.reason(), Some(Reason::StoreUnavailable), "{error}");
        assert!(!error.to_string().contains(&ip.to_string()), "{error}");
    }

    for node in [target, source] {
        node.run(&format!("CLUSTER SETSLOT {slot} NODE {target_id}"));
    }
    server.assert_replays(&payment).await;

    let mut settings = RedisSettings::default();
    settings.prefix = "payments".to_owned();
    assert!(connect_error(&redis.url(), settings).await.contains("hash tag"));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn nothing_runs_without_the_confirmation_of_the_replica() {
    let primary = RedisNode::start("repl-diskless-sync-delay 0");
    let mut replica =
        RedisNode::start(&format!("replicaof {} {}", primary.address().ip(), primary.address().port()));
    let server = TestServer::start_with(&primary.url(), with_one_replica()).await;

    let id = Uuid::new_v4();
    replica.pause();
    assert_eq!(server.client().pay(id, 0).await.unwrap_err().reason(), Some(Reason::StoreUnavailable));
    replica.kill();
    assert_eq!(server.client().pay(id, 0).await.unwrap_err().reason(), Some(Reason::StoreUnavailable));
    assert_eq!(server.ledger.executions(id), 0);

    replica.start_again();
    server.send(id, None).await.unwrap();
}

/// Writes certificates, and returns the settings for servers that accept only mutual TLS, and for their clients.
fn mutual_tls(folder: &Path) -> (String, RedisSettings) {
    let authority = CertificateAuthority::new().unwrap();
    let addresses: Vec<_> = RedisNode::addresses().map(|ip| ip.to_string()).collect();
    let issued = authority.issue(addresses.iter().map(String::as_str)).unwrap();

    let [roots, certificate, key] = ["ca.crt", "tls.crt", "tls.key"].map(|name| folder.join(name));
    fs::write(&roots, authority.roots().to_vec().unwrap()).unwrap();
    fs::write(&certificate, issued.chain.to_vec().unwrap()).unwrap();
    fs::write(&key, issued.key.to_vec().unwrap()).unwrap();

    let of_servers = format!(
        "port 0\ntls-port $PORT\ntls-replication yes\ntls-cluster yes\ntls-ca-cert-file {}\ntls-cert-file {}\ntls-key-file {}",
        roots.display(),
        certificate.display(),
        key.display()
    );
    let mut of_clients = RedisSettings::default();
    of_clients.tls_roots = Some(roots);
    of_clients.tls_certificate_and_key = Some((certificate, key));
    (of_servers, of_clients)
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs Redis"]
async fn tls_works_with_a_server_sentinels_and_a_cluster() {
    let folder = tempfile::tempdir().unwrap();
    let (of_servers, settings) = mutual_tls(folder.path());
    let check = async |url: String| {
        let server = TestServer::start_with(&url.replacen("redis", "rediss", 1), settings.clone()).await;
        server.assert_replays(&server.pay().await).await;
    };

    let single = RedisNode::start(&of_servers);
    check(single.url()).await;
    check(ReplicatedRedis::with_sentinels(&of_servers).url()).await;
    check(ReplicatedRedis::cluster(&of_servers).url()).await;

    let mut with_system_roots = settings.clone();
    with_system_roots.tls_roots = None;
    with_system_roots.timeout *= 60;
    let error = connect_error(&format!("rediss://{}", single.address()), with_system_roots).await;
    assert!(error.contains("certificate"), "{error}");

    // The server has read these files at its start.
    for name in ["ca.crt", "tls.crt", "tls.key"] {
        let path = folder.path().join(name);
        fs::write(&path, format!("\u{feff}{}", fs::read_to_string(&path).unwrap())).unwrap();
    }
    check(single.url()).await;

    let error = connect_error(&single.url(), settings).await;
    assert!(error.contains("`rediss`"), "{error}");
}

#[tokio::test]
async fn timeout_of_a_handshake_names_tls() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("rediss://{}?timeout=50ms", silent.local_addr().unwrap());

    let error = connect_error(&url, RedisSettings::default()).await;
    assert!(error.contains("offers TLS"), "{error}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn errors_and_logs_contain_no_password() {
    let (log, mut redis) = (Log::capture(), RedisNode::start("requirepass other"));
    let urls = [
        format!("redis+unix://{}?pass=secret", redis.socket().display()),
        format!("redis://:secret@{}", redis.address()),
        format!("redis+sentinel://:secret@{}/records?sentinel_pass=secret", redis.address()),
    ];

    // First the login fails, then the connection.
    for _ in 0..2 {
        for url in &urls {
            let error = RedisStore::connect(url, RedisSettings::default()).await.unwrap_err();
            assert!(!format!("{error} {error:?}").contains("secret"), "{error}");
        }
        redis.kill();
    }
    assert!(!log.contains("secret"));
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn namespaces_separate_applications_and_an_unknown_parameter_is_an_error() {
    let redis = RedisNode::start("user shop on >secret ~{rpcnet_shop}* +@all");
    let payment = TestServer::start(&redis.url()).await.pay().await;

    let shop = TestServer::start(&format!("redis://shop:secret@{}?namespace=shop", redis.address())).await;
    assert_ne!(shop.send(payment.id, None).await.unwrap(), payment.receipt);

    let url = format!("{}?prefix=secret", redis.url());
    let error = RedisStore::connect(&url, RedisSettings::default()).await.unwrap_err().to_string();
    assert!(
        error.contains("is unknown") && error.contains("namespace") && !error.contains("secret"),
        "{error}"
    );
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn url_carries_each_setting() {
    let folder = tempfile::tempdir().unwrap();
    let (of_server, mut expected) = mutual_tls(folder.path());
    let redis = RedisNode::start(&of_server);

    expected.prefix = "{a}".to_owned();
    expected.limits = rpcnet::CacheLimits::with_window(Duration::from_secs(3_600));
    (expected.may_lose_writes, expected.owner) = (true, Some("shop".to_owned()));
    [expected.lease, expected.timeout, expected.finish_timeout] = [7, 60, 9].map(Duration::from_secs);
    expected.when_unavailable = WhenUnavailable::RunUnrecorded;

    let url = format!(
        "rediss://{}?key_prefix=%7Ba%7D&window=1h&lease=7s&timeout=60&finish_timeout=9s&when_unavailable=run_unrecorded\
         &may_lose_writes=true&owner=shop&tls_roots={folder}/ca.crt&tls_certificate={folder}/tls.crt&tls_key={folder}/tls.key",
        redis.address(),
        folder = folder.path().display()
    );
    let store = RedisStore::connect(&url, RedisSettings::default()).await.unwrap();
    assert!(format!("{store:?}").contains(&format!("{expected:?}")), "{store:?}");

    let error = connect_error(&format!("{url}&replicas=1"), RedisSettings::default()).await;
    assert!(error.contains("0 replicas are online"), "{error}");
}

#[tokio::test]
#[ignore = "needs Redis"]
async fn replica_or_user_that_can_only_read_is_refused() {
    let primary = RedisNode::start("user reader on >secret ~* +@all -@write");
    let replica =
        RedisNode::start(&format!("replicaof {} {}", primary.address().ip(), primary.address().port()));

    for (url, cause) in
        [(replica.url(), "read only"), (format!("redis://reader:secret@{}", primary.address()), "can't run")]
    {
        let error = connect_error(&url, RedisSettings::default()).await;
        assert!(error.contains(cause), "{error}");
    }
}
