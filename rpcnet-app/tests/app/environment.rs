//! The environment variables.

use rpcnet_app::App;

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
        ("RPCNET_GOSSIP_ADDRESS", "7946", "a host and a port"),
        ("RPCNET_RPC_ADDRESS", "127.0.0.1", "port"),
        ("RPCNET_HTTP_ADDRESS", "127.0.0.1:99999", "port"),
        ("RPCNET_HTTP_ADDRESS", "9090", "`127.0.0.1:9090`"),
        ("RPCNET_SECURITY", ".", "`security.toml`"),
        ("RPCNET_REACHABLE_AT", "127.0.0.1:7946", "without a port"),
        ("RPCNET_LABEL", &"x".repeat(65), "65 bytes"),
        ("RPCNET_TAGS", "role:shop", "got `role:shop`"),
        ("RPCNET_TAGS", "role=shop zone=eu-1", "commas between them"),
        ("RPCNET_MONITORING_TOKEN", "two words", "token"),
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
    let names =
        ["SECURITY", "SEEDS", "GOSSIP_ADDRESS", "RPC_ADDRESS", "HTTP_ADDRESS", "REACHABLE_AT", "TAGS"];
    let key = "5a1e".repeat(16);

    for name in names.map(|name| format!("RPCNET_{name}")) {
        for (value, secret) in [(&*key, "5a1e"), ("postgres://shop:hunter2@db:5432", "hunter2")] {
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
async fn the_security_and_state_files_of_17f69c7e_start_a_worker_and_a_caller() {
    let fixtures =
        std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../rpcnet-cluster/fixtures/17f69c7e");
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
