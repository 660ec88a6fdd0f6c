//! Clusters secured by a security file: certificates for calls and keys for gossip.

use std::time::Duration;

use rpcnet_cluster::{
    ClusterMembership, ClusterMembershipBuilder, Key, Keyring, LoadBalancing, ResilientClient, Security,
    SecurityError, WorkerRegistry, health_dashboard, membership::IDENTITY_TAG,
};

use super::*;
use crate::test_server::deployed_server;

/// Returns the settings that a node would load from its security file, for the memory network.
fn security(fixture: &TlsTestNetwork, host: u8, identity: &str) -> Security {
    let tls = fixture
        .tls_builder(host, &[identity])
        .server_identity("spiffe://prod/*".parse().unwrap())
        .build()
        .unwrap();
    Security::new(tls, Keyring::new(Key::from_bytes([7; 32])))
}

fn node_builder(fixture: &TlsTestNetwork, host: u8, security: &Security) -> ClusterMembershipBuilder {
    let memory_host = fixture.network.host([10, 0, 0, host]);
    ClusterMembership::builder()
        .memory_host(memory_host)
        .bind_addr("0.0.0.0:7946")
        .seeds(["10.0.0.1:7946"])
        .security(security)
}

#[tokio::test(start_paused = true)]
async fn encrypts_cluster_calls_and_authenticates_the_client() {
    let fixture = TlsTestNetwork::new();
    let worker = security(&fixture, 1, "spiffe://prod/worker");
    let server =
        deployed_server().service(DoorServer::new(DoorHandler)).allow("Door/*", ["spiffe://prod/web"]);
    let server = server.transport(worker.tls()).bind("10.0.0.1:0").await.unwrap();
    let addr = server.local_addr();
    let _node =
        node_builder(&fixture, 1, &worker).advertise(&addr).tag("role", "worker").join().await.unwrap();
    let _serving = tokio::spawn(server.serve());

    let web = security(&fixture, 2, "spiffe://prod/web");
    let member = node_builder(&fixture, 2, &web).join().await.unwrap();
    let registry = WorkerRegistry::new(&member, LoadBalancing::RoundRobin);
    let client = DoorClient::new(ResilientClient::new(registry).select("role=worker").unwrap());
    assert_eq!(client.knock().await.unwrap(), "spiffe://prod/web");

    // A client without a certificate cannot connect.
    let plain = Channel::builder(addr).transport(fixture.network.host([10, 0, 0, 3])).connect().await;
    assert!(plain.is_err());
}

/// A process with another valid certificate has taken over the address of a worker.
#[tokio::test(start_paused = true)]
async fn calls_only_a_server_with_the_identity_that_the_worker_announced() {
    let fixture = TlsTestNetwork::new();
    let worker = security(&fixture, 1, "spiffe://prod/worker");
    let impostor = security(&fixture, 1, "spiffe://prod/web");
    let server = deployed_server().service(DoorServer::new(DoorHandler)).transport(impostor.tls());
    let server = server.bind("10.0.0.1:0").await.unwrap();
    let node = node_builder(&fixture, 1, &worker).advertise(server.local_addr()).join().await.unwrap();
    let _serving = tokio::spawn(server.serve());

    let member = security(&fixture, 2, "spiffe://prod/web");
    let member = node_builder(&fixture, 2, &member).join().await.unwrap();
    let registry = WorkerRegistry::new(&member, LoadBalancing::RoundRobin);
    let client = DoorClient::new(ResilientClient::new(registry.clone()));
    let error = client.knock().await.unwrap_err().to_string();
    let reason = "has the identity spiffe://prod/web, but this server must be spiffe://prod/worker";
    assert!(error.contains(reason), "{error}");
    let dashboard = health_dashboard(&registry);
    assert_eq!(dashboard.workers()[0].reason, Some("connecting failed"));
    assert!(dashboard.to_string().contains(reason), "{dashboard}");

    // The worker can announce that its server has a certificate of its own.
    node.set_tag(IDENTITY_TAG, "spiffe://prod/web").await.unwrap();
    tokio::time::sleep(Duration::from_secs(2)).await;
    assert_eq!(client.knock().await.unwrap(), "spiffe://prod/web");
}

struct SecurityFiles(tempfile::TempDir);

impl SecurityFiles {
    fn new(authority: &CertificateAuthority) -> Self {
        let files = Self(tempfile::tempdir().unwrap());
        let own = authority.issue(["spiffe://prod/x"]).unwrap();
        files.write("tls.crt", &pem_bytes(&own.chain));
        files.write("tls.key", &pem_bytes(&own.key));
        files.write("ca.crt", &pem_bytes(&authority.roots()));
        files.write("gossip.keys", "11".repeat(32).as_bytes());
        files.write(
            "security.toml",
            b"[tls]\ncertificate = 'tls.crt'\nkey = 'tls.key'\nroots = 'ca.crt'\nservers = ['spiffe://prod/*']\n\
              [gossip]\nkeys = 'gossip.keys'\n",
        );
        files
    }

    fn write(&self, name: &str, bytes: &[u8]) {
        replace_file(&self.0.path().join(name), bytes);
    }

    fn load(&self) -> Result<Security, SecurityError> {
        Security::from_file(self.0.path().join("security.toml"))
    }
}

#[test]
fn loads_and_reloads_all_files_named_in_the_security_file() {
    let authority = CertificateAuthority::new().unwrap();
    let files = SecurityFiles::new(&authority);
    let security = files.load().unwrap();
    assert_eq!(security.tls().identity().unwrap().as_str(), "spiffe://prod/x");
    let (keyring, old) = (security.keyring(), security.keyring().primary());
    assert!(!security.reload().unwrap());

    files.write("gossip.keys", format!("{}\n{}\n", "22".repeat(32), "11".repeat(32)).as_bytes());
    assert!(security.reload().unwrap());
    assert_ne!(keyring.primary(), old);
    assert_eq!(keyring.keys().last(), Some(&old), "the node's keyring was not updated");

    files.write("gossip.keys", b"nonsense");
    let error = security.reload().unwrap_err().to_string();
    assert!(error.contains("gossip.keys") && error.contains("invalid key on line 1"), "{error}");
    assert_eq!(keyring.keys().len(), 2, "the invalid file changed the keyring");

    files.write("gossip.keys", "22".repeat(32).as_bytes());
    assert!(security.reload().unwrap());
    assert_eq!(keyring.keys().len(), 1);
    let renewed = authority.issue(["spiffe://prod/y"]).unwrap();
    files.write("tls.crt", &pem_bytes(&renewed.chain));
    files.write("tls.key", &pem_bytes(&renewed.key));
    assert!(security.reload().unwrap());
    assert_eq!(security.tls().identity().unwrap().as_str(), "spiffe://prod/y");
}

#[test]
fn reports_the_location_of_an_error_in_the_security_file() {
    let files = SecurityFiles::new(&CertificateAuthority::new().unwrap());
    let assert_load_error = |toml: &str, words: &[&str]| {
        files.write("security.toml", toml.as_bytes());
        let error = files.load().map(drop).unwrap_err().to_string();
        words.iter().for_each(|word| assert!(error.contains(word), "{word}: {error}"));
    };
    let tls = "[tls]\ncertificate = 'tls.crt'\nkey = 'tls.key'\nroots = 'ca.crt'\n";
    assert_load_error(&format!("{tls}[gossip]\n"), &["security.toml", "missing field `keys`"]);
    assert_load_error(
        &format!("{tls}root = 'x'\n[gossip]\nkeys = 'gossip.keys'\n"),
        &["line 5", "unknown field, expected one of", "`roots`"],
    );
    assert_load_error(
        &format!("{tls}servers = ['*x']\n[gossip]\nkeys = 'gossip.keys'\n"),
        &["`*x` is not a valid identity pattern"],
    );
    assert_load_error(&tls.replace("tls.key", "hunter2"), &["<hidden: `key` needs a path"]);
    assert_load_error(&format!("{tls}servers = 7"), &["line 5: expected a string, or a list of strings"]);
    assert_load_error(&format!("gossip = 'hunter2'\n{tls}"), &["line 1: invalid type, expected"]);
    assert_load_error(&format!("{tls}[gossip]\nkeys = 'other.keys'\n"), &["other.keys"]);
    assert_load_error(
        &format!("{tls}[gossip]\nkeys = 'gossip.keys'\n").replace("tls.key", "gossip.keys"),
        &["holds no private key"],
    );
    std::fs::remove_file(files.0.path().join("security.toml")).unwrap();
    assert!(files.load().map(drop).unwrap_err().to_string().contains("cannot read"));
}

#[test]
fn names_the_cause_of_a_security_file_that_looks_correct() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("security.toml");

    let clean = "[tls]\ncertificate = 'a'\nkey = 'b'\nroots = 'c'\n[gossip]\nkeys = 'd'\n";
    let cases: [(Vec<u8>, _); _] = [
        (format!("\u{feff}{clean}").encode_utf16().flat_map(u16::to_le_bytes).collect(), "save it as UTF-8"),
        (clean.replace("key = ", "key =\u{a0}").into(), "a no-break space"),
        (clean.replace("'b'", "“b”").into(), "a typographic quote"),
        (format!("\u{feff}{}", clean.replace("'d'", "''")).into(), "`keys` is empty"),
    ];

    for (bytes, cause) in cases {
        std::fs::write(&path, bytes).unwrap();
        let error = rpcnet_cluster::Security::from_file(&path).unwrap_err().to_string();
        assert!(error.contains("security.toml") && error.contains(cause), "{error}");
    }
}
