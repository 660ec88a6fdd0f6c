//! The environment variables.

use std::time::Duration;

use rpcnet_app::{App, testkit::*};
use rpcnet_cluster::{ClusterMembershipBuilder, membership::MembershipConfig};

use crate::support::*;

async fn start_error(name: &str, value: &str) -> String {
    let error = match App::from_vars([(name, value)]) {
        Ok(_) => app(&[(name, value)]).bind().await.unwrap_err(),
        Err(error) => error,
    };

    assert_eq!(format!("{error:?}"), error.to_string(), "`main` prints the error with `Debug`");
    error.to_string()
}

#[tokio::test]
async fn an_invalid_value_is_an_error_that_names_the_variable_and_the_cause() {
    let cases = [
        ("RPCNET_SEEDS", "127.0.0.1", "port"),
        ("RPCNET_SECURITY", "missing.toml", "cannot read missing.toml"),
        ("RPCNET_STORE", "mysql://db", "use `redis://HOST`"),
        ("RPCNET_STORE", "redb:", "the path is missing"),
        ("RPCNET_STORE", "memory?window:1h", "parameter 1 of the URL is unknown"),
        ("RPCNET_STORE", "memory?entries_max=9#window=1h", "misplaced parameter"),
        ("RPCNET_STORE", "memory:window=1h", "`memory?window=1h`"),
        ("RPCNET_STORE", "redb:records&window=1h", "`redb:PATH?window=1h`"),
        ("RPCNET_GOSSIP_ADDRESS", "7946", "it has no host; use `host:port`"),
        ("RPCNET_RPC_ADDRESS", "127.0.0.1", "port"),
        ("RPCNET_HTTP_ADDRESS", "127.0.0.1:99999", "port"),
        ("RPCNET_HTTP_ADDRESS", "9090", "`127.0.0.1:9090`"),
        ("RPCNET_SECURITY", ".", "`security.toml`"),
        ("RPCNET_REACHABLE_AT", "127.0.0.1:7946", "without a port"),
        ("RPCNET_LABEL", &"x".repeat(65), "65 bytes"),
        ("RPCNET_TAGS", "zone=eu-1,role:shop", "entry 2: write tags"),
        ("RPCNET_TAGS", "role=shop zone=eu-1", "commas between them"),
        ("RPCNET_MONITORING_TOKEN", "two words", "token"),
        ("RPCNET_CLUSTER_SIZE", "0", "the most nodes that run at once"),
        ("RPCNET_CLUSTER_SIZE", "three", "such as `3`"),
        ("RPCNET_DRAIN_SECONDS", "20s", "a whole number"),
        ("RPCNET_DRAIN_SECONDS", "18446744073709551615", "a whole number"),
        ("RPCNET_ALLOW_PLAINTEXT", "maybe", "`true` or `false`"),
    ];

    for (name, value, cause) in cases {
        assert_contains(start_error(name, value).await, &[name, cause]);
    }
}

#[tokio::test]
async fn an_open_address_without_security_is_an_error_that_names_both_fixes() {
    for name in ["RPCNET_GOSSIP_ADDRESS", "RPCNET_RPC_ADDRESS"] {
        assert_contains(start_error(name, "0.0.0.0:0").await, &["RPCNET_SECURITY", "RPCNET_ALLOW_PLAINTEXT"]);
    }
}

#[tokio::test]
async fn errors_and_debug_output_contain_no_secret() {
    let cases = [
        ("RPCNET_STORE", "mysql://shop:hunter2@db"),
        ("RPCNET_STORE", "memory?hunter2"),
        ("RPCNET_STORE", "redis://shop:hunter2@127.0.0.1:99999"),
        ("RPCNET_STORE", "postgres://shop:hunter2@127.0.0.1:99999/shop"),
        ("RPCNET_MONITORING_TOKEN", "hunter2 !"),
    ];

    for (name, value) in cases {
        let text = format!("{} {:?}", start_error(name, value).await, app(&[(name, value)]));
        assert!(!text.contains("hunter2"), "{text}");
    }
}

#[tokio::test]
async fn a_secret_in_the_wrong_variable_is_not_in_the_error() {
    let names = [
        "SECURITY",
        "SEEDS",
        "RPC_SEEDS",
        "WORKERS",
        "GOSSIP_ADDRESS",
        "RPC_ADDRESS",
        "HTTP_ADDRESS",
        "REACHABLE_AT",
        "TAGS",
        "METHOD_LIMITS",
        "CLUSTER_SIZE",
        "DRAIN_SECONDS",
        "ALLOW_PLAINTEXT",
        "STORE",
    ];
    let key = "5a1e".repeat(16);

    for name in names.map(|name| format!("RPCNET_{name}")) {
        for (value, secret) in
            [(&*key, "5a1e"), ("postgres://shop:hunter2@db:5432", "hunter2"), ("hunter2!", "hunter2")]
        {
            let error = start_error(&name, value).await;
            assert!(error.contains(&name) && !error.contains(secret), "{error}");
        }
    }
}

#[tokio::test]
async fn an_ipv4_address_can_have_brackets_as_in_a_template_for_both_versions() {
    let vars = ["GOSSIP", "HTTP"].map(|port| format!("RPCNET_{port}_ADDRESS"));
    let worker = app(&vars.each_ref().map(|name| (&**name, "[127.0.0.1]:0"))).bind().await.unwrap();

    assert_contains(worker.server().unwrap().local_addr(), &["127.0.0.1:"]);
}

#[tokio::test]
async fn white_space_quotes_and_empty_values_have_no_effect() {
    let vars = [
        ("RPCNET_LABEL", "replaced"),
        ("RPCNET_LABEL", "\u{feff}\"shop-1\"\r\n"),
        ("RPCNET_GOSSIP_ADDRESS", " '127.0.0.1:0' "),
        ("RPCNET_TAGS", "role=\"shop\",\nzone='eu-1'"),
        ("RPCNET_SEEDS", " "),
        ("RPCNET_STORE", "\"\""),
        ("RPCNET_DRAIN_SECONDS", "5\n"),
    ];
    let worker = app(&vars).bind().await.unwrap();

    let node = &worker.node().visible_nodes()[0];
    assert_eq!(
        (&*worker.label(), node.tag("role"), node.tag("zone")),
        ("shop-1", Some("shop"), Some("eu-1"))
    );
}

#[tokio::test]
async fn a_misspelled_variable_is_a_warning() {
    let warnings = Warnings::capture();
    let _app =
        app(&[("RPCNET_SEED", "a:1"), ("RPCNET_SERVICE_HOST", "a"), ("PATH", "/bin")]).join().await.unwrap();

    assert_contains(warnings.text(), &["name=\"RPCNET_SEED\"", "\"RPCNET_SEEDS\""]);
    assert_eq!(warnings.text().lines().count(), 1);
}

#[tokio::test]
async fn only_nodes_with_the_same_cluster_name_join() {
    let first = app(&[("RPCNET_CLUSTER", "shop")]).join().await.unwrap();
    let seed = first.node().local_addr().to_string();

    let warnings = Warnings::capture();
    let stranger = app(&[("RPCNET_SEEDS", &seed)]).join().await.unwrap();
    let second = app(&[("RPCNET_SEEDS", &seed), ("RPCNET_CLUSTER", "shop")]).join().await.unwrap();
    wait_until(async || second.node().visible_nodes().len() == 2 && warnings.text().contains("cluster"))
        .await;

    assert_eq!(stranger.node().visible_nodes().len(), 1);
}

#[tokio::test]
async fn the_default_label_is_the_name_of_the_host_or_the_program() {
    let label = async |vars| app(vars).join().await.unwrap().label();

    assert_eq!(label(&[("HOSTNAME", "shop-7"), ("RPCNET_LABEL", "")]).await, "shop-7");
    assert!(label(&[("HOSTNAME", "")]).await.starts_with("app-"), "the name of this test program");
}

/// The ids must stay the same in all releases. Otherwise an upgrade would move the keys of each worker.
#[tokio::test]
async fn the_node_id_is_a_uuid_or_the_hash_of_a_name() {
    let id = async |text| {
        app(&[("RPCNET_NODE_ID", text)]).join().await.unwrap().node().local_node_id().to_string()
    };

    assert_eq!(id("shop-1").await, "0b45e706-bc5a-524a-930d-dce9e594d447");
    assert_eq!(id("0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f").await, "0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f");
}

#[tokio::test]
async fn each_seed_of_a_list_is_used() {
    let (first, second) = (app(&[]).join().await.unwrap(), app(&[]).join().await.unwrap());
    let seeds = format!("{}, {},\n", first.node().local_addr(), second.node().local_addr());

    let third = app(&[("RPCNET_SEEDS", &seeds)]).join().await.unwrap();
    wait_until(async || third.node().visible_nodes().len() == 3).await;
}

#[tokio::test]
async fn the_security_and_state_files_since_17f69c7e_start_a_worker_and_a_caller() {
    start_with_files_of("17f69c7e").await;
    start_with_files_of("f715cfd7").await;
    start_with_files_of("71c31bd5").await;
    start_with_files_of("90640fc8").await;
}

async fn start_with_files_of(release: &str) {
    let fixtures =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../rpcnet-cluster/fixtures").join(release);
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    for name in ["security.toml", "caller.toml", "gossip.keys", "node.state"] {
        std::fs::copy(fixtures.join(name), path(name)).unwrap();
    }

    let authority = rpcnet::transport::tls::development::CertificateAuthority::new().unwrap();
    let issued = authority.issue(["spiffe://prod/workers/1"]).unwrap();
    std::fs::write(path("ca.crt"), authority.roots().to_vec().unwrap()).unwrap();
    std::fs::write(path("tls.crt"), issued.chain.to_vec().unwrap()).unwrap();
    std::fs::write(path("tls.key"), issued.key.to_vec().unwrap()).unwrap();

    let state = path("node.state");
    let worker = app(&[("RPCNET_SECURITY", &path("security.toml"))]).with_node(|node| node.state_file(state));
    let worker = worker.bind().await.unwrap().service(InventoryServer::new(Stock(1)));
    assert_eq!(worker.node().local_node_id().as_uuid().to_string(), "a0a1a2a3-a4a5-a6a7-a8a9-aaabacadaeaf");
    let worker = RunningApp::start(worker).await;

    let caller = app(&[("RPCNET_SECURITY", &path("caller.toml")), ("RPCNET_SEEDS", &worker.rpc)]);
    assert_eq!(InventoryClient::new(patient(&caller.connect().await.unwrap())).count().await.unwrap(), 1);
}

#[tokio::test]
async fn an_existing_file_opens_although_its_name_looks_like_settings() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("records&window=1h");
    std::fs::write(&path, "").unwrap();

    let _worker = app(&[("RPCNET_STORE", &format!("redb:{}", path.display()))]).bind().await.unwrap();
    assert!(path.metadata().unwrap().len() > 0);
}

#[tokio::test]
async fn a_value_that_is_probably_a_mistake_starts_with_a_warning() {
    let cases = [
        ("RPCNET_NODE_ID", "$(POD_NAME)", "RPCNET_NODE_ID seems to have a placeholder"),
        ("RPCNET_RPC_SEEDS", "127.0.0.1:1", "only callers"),
        ("RPCNET_LABEL", "{{ .Release.Name }}", "placeholder"),
        ("RPCNET_CLUSTER", "shop # hunter2", "comment"),
        ("RPCNET_TAGS", "zone=${ZONE}", "placeholder"),
        ("RPCNET_TAGS", "role=shop;", "semicolon"),
        ("RPCNET_TAGS", "role=shop,role=bank", "repeats a key"),
        ("RPCNET_HTTP_PORT", "9090", "unknown environment variable"),
        ("rpcnet_label", "shop", "unknown environment variable"),
        ("\u{feff}RPCNET_LABEL", "shop", "unknown environment variable"),
        ("RPCNET_STORE", "memory?window=30M", "months"),
        ("RPCNET_STORE", "memory?window=1h&window=2h", "several values"),
        ("RPCNET_STORE", "memory?entries_max=0", "is 0"),
        ("RPCNET_STORE", "memory?bytes_max=0", "is 0"),
        ("RPCNET_STORE", "memory?caller_percent=0", "is 0"),
    ];

    for (name, value, cause) in cases {
        let warnings = Warnings::capture();
        let _worker = app(&[(name, value)]).bind().await.unwrap();
        assert!(
            warnings.text().contains(cause) && !warnings.text().contains("hunter2"),
            "{value}: {}",
            warnings.text()
        );
    }
}

#[tokio::test]
async fn correct_values_cause_no_warning() {
    let warnings = Warnings::capture();
    let vars = [
        ("RPCNET_STORE", "memory://?window=30m&entries_max=10"),
        ("RPCNET_NODE_ID", "{0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f}"),
        ("RPCNET_TAGS", "price=$5,rack=#4,unit=$US,load=5%-9%,range=<1>"),
        ("RPCNET_PORT", "tcp://127.0.0.1:7001"),
        ("RPCNET_PORT_7001_TCP_PORT", "7001"),
    ];
    let _worker = app(&vars).bind().await.unwrap();
    assert_eq!(warnings.text(), "");
}

#[test]
fn the_error_for_an_address_suggests_a_valid_one() {
    for (value, example) in [
        (r#"["host:1"]"#, "host:1"),
        (r#"["host:1", "other:2"]"#, "host:1"),
        ("[host:1]", "host:1"),
        ("dns:///host:1", "host:1"),
        ("$(WORKERS)", "orders.internal:7000"),
        ("[]", "orders.internal:7000"),
    ] {
        let error = App::from_vars([("RPCNET_WORKERS", value)]).unwrap_err();
        assert_contains(error, &[&format!("such as `{example}`")]);
    }
}

#[tokio::test]
async fn workers_and_callers_can_share_their_variables() {
    let first =
        RunningApp::start(app(&[]).bind().await.unwrap().service(InventoryServer::new(Stock(1)))).await;
    let vars = [("RPCNET_SEEDS", &*first.seed), ("RPCNET_RPC_SEEDS", &*first.rpc)];

    let second = app(&vars).bind().await.unwrap();
    wait_until(async || second.node().visible_nodes().len() == 2).await;

    let caller = app(&vars).connect().await.unwrap();
    assert_eq!(InventoryClient::new(patient(&caller)).count().await.unwrap(), 1);

    let error = app(&[vars[1], ("RPCNET_CLUSTER", "other")]).connect().await.unwrap_err();
    assert!(error.to_string().contains("RPCNET_RPC_SEEDS"), "{error}");
}

/// Returns the number of members that a node of the cluster `shop` sees, after a second one has started with this hook.
async fn members_with(hook: fn(ClusterMembershipBuilder) -> ClusterMembershipBuilder) -> usize {
    let cluster = TestCluster::new(1);
    let app = |label| cluster.app(label).var("RPCNET_CLUSTER", "shop");

    let first = app("first").start(|settings| settings.join()).await.unwrap();
    app("second").start(|settings| settings.with_node(hook).join()).await.unwrap();
    tokio::time::sleep(Duration::from_secs(10)).await;
    first.node().visible_nodes().len()
}

#[tokio::test(start_paused = true)]
async fn a_change_of_the_failure_detection_keeps_the_name_of_the_cluster() {
    let warnings = Warnings::capture();

    let members =
        members_with(|node| node.with_config(|config| config.acceptable_pause(Duration::from_secs(5))));
    assert_eq!((members.await, warnings.text()), (2, String::new()));
}

#[tokio::test(start_paused = true)]
async fn a_program_that_replaces_the_name_of_the_cluster_does_not_start() {
    let settings = app(&[("RPCNET_CLUSTER", "shop")]);
    let error = settings.with_node(|node| node.with_config(|_| MembershipConfig::new("rpcnet"))).join().await;

    assert_contains(error.unwrap_err(), &["RPCNET_CLUSTER", "in one place"]);
}
