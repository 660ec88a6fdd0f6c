//! The line between development and a deployment, and the list of the settings that a deployed process lacks.

use std::time::Duration;

use rpcnet::{BindError, CacheLimits, MissingSettings, ServerBuilder, prelude::*};
use rpcnet_app::{AppBuilder, StartError, testkit::*};
use rpcnet_cluster::{ClusterMembership, JoinError};
use rpcnet_http::{HttpError, HttpExt, HttpServer};

use crate::support::{
    ANY_PORT, RunningApp, Secrets, assert_contains, bare_app as app, discard_other_logs, patient,
};

const NAME: &str = "RPCNET_CLUSTER=NAME";
const STORE: &str = "RPCNET_STORE=postgres://USER:PASSWORD@HOST/DATABASE";
const STORE_IN_CODE: &str = ".store(STORE) for `Server::builder()`";
const NAMESPACE: &str = "namespace=NAME in the URL of the store";
const PLAINTEXT: (&str, &str) = ("RPCNET_ALLOW_PLAINTEXT", "true");
const SHOP: (&str, &str) = ("RPCNET_CLUSTER", "shop");
const FIVE_MINUTES: Duration = Duration::from_secs(300);

#[rpc_trait]
trait Payments {
    async fn charge(&self, request_id: Uuid) -> rpcnet::Result<()>;
}

#[rpc_trait]
trait Prices {
    async fn get(&self) -> rpcnet::Result<u32>;
}

struct Shop;

impl Payments for Shop {
    async fn charge(&self, _: Uuid) -> rpcnet::Result<()> {
        Ok(())
    }
}

impl Prices for Shop {
    async fn get(&self) -> rpcnet::Result<u32> {
        Ok(5)
    }
}

fn lines(missing: &MissingSettings) -> Vec<String> {
    missing.lines().map(str::to_owned).collect()
}

#[track_caller]
fn missing<T>(result: Result<T, StartError>) -> Vec<String> {
    match result {
        Ok(_) => Vec::new(),
        Err(StartError::Missing(missing)) => lines(&missing),
        Err(other) => panic!("{other}"),
    }
}

/// Starts and stops a worker with a keyed method, and returns the lines that it lacks.
async fn missing_for_payments(settings: AppBuilder) -> Vec<String> {
    let run = async { settings.bind().await?.service(PaymentsServer::new(Shop)).run_until(async {}).await };
    missing(Box::pin(run).await)
}

async fn missing_for_server(server: ServerBuilder) -> Vec<String> {
    discard_other_logs();
    match server.service(PaymentsServer::new(Shop)).bind(ANY_PORT).await {
        Ok(_) => Vec::new(),
        Err(BindError::Missing(missing)) => lines(&missing),
        Err(other) => panic!("{other}"),
    }
}

#[tokio::test]
async fn development_needs_no_setting() {
    assert_eq!(missing_for_payments(app(&[])).await, [""; 0]);
    assert_eq!(missing_for_server(Server::builder()).await, [""; 0]);
}

#[tokio::test]
async fn each_sign_of_a_deployment_gives_the_whole_list() {
    let secrets = Secrets::new();
    let file = secrets.file("workers");
    let tls = secrets.security("workers").tls();

    let deployments = [
        app(&[("RPCNET_SECURITY", &file)]),
        app(&[PLAINTEXT]),
        app(&[("RPCNET_MONITORING_TOKEN", "a-token-of-prometheus")]),
        app(&[("RPCNET_HTTP_ADDRESS", "0.0.0.0:0")]),
        app(&[]).with_http(|http| http.bearer_tokens([("web", "a-token-of-the-web")])),
        app(&[]).with_server(ServerBuilder::allow_plaintext),
        app(&[]).with_server(|server| server.transport(tls)),
        app(&[]).with_node(|node| node.allow_plaintext()),
    ];
    for (number, settings) in deployments.into_iter().enumerate() {
        assert_eq!(missing_for_payments(settings).await, [NAME, STORE], "deployment {number}");
    }
}

#[tokio::test]
async fn an_open_port_without_encryption_is_in_the_same_list() {
    for variable in ["RPCNET_GOSSIP_ADDRESS", "RPCNET_RPC_ADDRESS"] {
        let lines = missing_for_payments(app(&[(variable, "0.0.0.0:0")])).await;
        assert_eq!(lines, ["RPCNET_SECURITY=FILE", NAME, STORE], "{variable}");
    }

    let http = [("RPCNET_HTTP_ADDRESS", "0.0.0.0:0"), ("RPCNET_CALL_TOKEN", "a-token-of-the-web")];
    assert_eq!(missing_for_payments(app(&http)).await, ["RPCNET_SECURITY=FILE", NAME, STORE]);

    let member = app(&[("RPCNET_GOSSIP_ADDRESS", "0.0.0.0:0")]).join().await;
    assert_eq!(missing(member), ["RPCNET_SECURITY=FILE", NAME]);
}

#[tokio::test]
async fn the_listed_lines_are_enough() {
    assert_eq!(missing_for_payments(app(&[PLAINTEXT, SHOP])).await, [STORE]);

    let memory = ("RPCNET_STORE", "memory?window=5m");
    assert_eq!(missing_for_payments(app(&[PLAINTEXT, memory])).await, [NAME]);
    assert_eq!(missing_for_payments(app(&[PLAINTEXT, SHOP, memory])).await, [""; 0]);

    let in_code = app(&[PLAINTEXT])
        .with_node(|node| node.cluster_name("rpcnet"))
        .with_server(|server| server.cache_limits(CacheLimits::with_window(FIVE_MINUTES)));
    assert_eq!(missing_for_payments(in_code).await, [""; 0]);
}

#[test]
fn a_placeholder_is_no_name() {
    let error = rpcnet_app::App::from_vars([("RPCNET_CLUSTER", "shop-$(NAMESPACE)")]).unwrap_err();
    assert_contains(error, &["RPCNET_CLUSTER", "placeholder"]);
}

#[tokio::test]
async fn a_name_in_the_code_does_not_replace_that_of_the_variable() {
    let settings = |name| app(&[("RPCNET_CLUSTER", name)]).with_node(|node| node.cluster_name("shop"));

    assert_contains(
        settings("staging").bind().await.unwrap_err(),
        &["RPCNET_CLUSTER", "`with_node`", "\"shop\""],
    );
    assert_eq!(missing_for_payments(settings("shop")).await, [""; 0]);
}

#[tokio::test]
async fn a_deployed_gateway_with_rules_needs_clients_with_an_identity() {
    let gateway = app(&[SHOP])
        .with_node(|node| node.allow_plaintext())
        .with_http(|http| Ok(http.forwarded_services(rpcnet::schema::Schema::of::<PricesClient>())));

    let result = gateway.join().await.unwrap().allow("Prices/*", ["web"]).run_until(async {}).await;
    assert!(matches!(result, Err(StartError::RulesWithoutTls)), "{result:?}");
}

#[tokio::test]
async fn a_port_whose_only_caller_was_the_monitoring_token_needs_a_call_token() {
    let vars =
        [PLAINTEXT, SHOP, ("RPCNET_STORE", "memory?window=5min"), ("RPCNET_MONITORING_TOKEN", "a-token")];
    let settings = app(&vars).with_http(|http| http.allow_calls(["monitoring"]));

    assert_eq!(missing_for_payments(settings).await, ["RPCNET_CALL_TOKEN=NAME:TOKEN"]);
}

#[tokio::test]
async fn a_worker_without_keyed_methods_needs_no_store() {
    let worker = app(&[PLAINTEXT, SHOP]).bind().await.unwrap().service(PricesServer::new(Shop));
    RunningApp::start(worker).await.stop().await;
}

#[tokio::test]
async fn a_deployed_caller_or_member_needs_a_name() {
    let worker = RunningApp::start(app(&[]).bind().await.unwrap().service(PricesServer::new(Shop))).await;

    for source in ["RPCNET_RPC_SEEDS", "RPCNET_WORKERS"] {
        let vars = [PLAINTEXT, (source, &worker.rpc)];
        assert_eq!(missing(app(&vars).connect().await), [NAME]);
        assert_eq!(missing(app(&vars).connect_lazy()), [NAME]);

        let client = app(&[vars[0], vars[1], ("RPCNET_CLUSTER", "rpcnet")]).connect().await.unwrap();
        assert_eq!(PricesClient::new(patient(&client)).get().await.unwrap(), 5);
    }
    assert_eq!(missing(app(&[PLAINTEXT]).join().await), [NAME]);
}

#[tokio::test]
async fn a_deployed_node_needs_a_name() {
    let node = || ClusterMembership::builder().allow_plaintext();

    let Err(JoinError::Missing(missing)) = node().join().await else { panic!("the node has started") };
    assert_contains(missing, &[".cluster_name(NAME)", "`rpcnet`"]);
    node().cluster_name("rpcnet").join().await.unwrap().leave().await;
}

#[tokio::test]
async fn a_deployed_server_needs_a_store_or_a_window() {
    let deployed = || Server::builder().allow_plaintext();
    let mut limits = CacheLimits::default();
    limits.entries_max = 10;

    assert_eq!(missing_for_server(deployed()).await, [STORE_IN_CODE]);
    assert_eq!(missing_for_server(deployed().cache_limits(limits)).await, [STORE_IN_CODE]);

    limits.window = 12 * FIVE_MINUTES;
    for limits in [limits, CacheLimits::with_window(FIVE_MINUTES)] {
        assert_eq!(missing_for_server(deployed().cache_limits(limits)).await, [""; 0]);
    }
}

#[tokio::test]
async fn a_service_that_is_added_after_bind_needs_a_store_too() {
    let mut server = Server::builder().allow_plaintext().bind(ANY_PORT).await.unwrap();

    server.service(PricesServer::new(Shop)).unwrap();
    assert_contains(
        server.service(PaymentsServer::new(Shop)).unwrap_err(),
        &[STORE_IN_CODE, "Payments/charge"],
    );
}

#[tokio::test]
async fn the_tokens_of_its_http_port_make_a_server_deployed() {
    let http = HttpServer::builder().bearer_tokens([("web", "a-token-of-the-web")]).unwrap();
    let http = http.bind(ANY_PORT).await.unwrap();

    let server = Server::builder().service(PaymentsServer::new(Shop)).http(&http).bind(ANY_PORT).await;
    assert!(matches!(server, Err(HttpError::Bind(BindError::Missing(_)))), "{server:?}");
}

#[cfg(unix)]
#[tokio::test]
async fn a_server_on_a_unix_socket_is_deployed() {
    let folder = tempfile::tempdir().unwrap();
    let address = format!("unix:{}/rpc", folder.path().display());

    let server = Server::builder().service(PaymentsServer::new(Shop)).bind(address).await;
    assert!(matches!(server, Err(BindError::Missing(_))), "{server:?}");
}

#[tokio::test]
async fn the_first_deployed_server_owns_a_shared_store() {
    let store = TestStore::new("orders");
    let server = || Server::builder().store(store.clone());
    let deployed = |name: &str| server().allow_plaintext().cluster_name(name);

    assert_eq!(missing_for_server(server().cluster_name("laptop")).await, [""; 0]);
    assert_eq!(
        missing_for_server(server().allow_plaintext()).await,
        [".cluster_name(NAME) for `Server::builder()`"]
    );

    assert_eq!(missing_for_server(deployed("production")).await, [""; 0]);
    assert_eq!(missing_for_server(deployed("production")).await, [""; 0]);
    assert_eq!(missing_for_server(deployed("staging")).await, [NAMESPACE]);
}

#[tokio::test]
async fn a_process_in_development_does_not_use_the_store_of_a_deployment() {
    let store = TestStore::new("orders");
    let worker = |vars: &[(&str, &str)]| {
        let store = store.clone();
        app(vars).with_server(|server| server.store(store))
    };
    let name = ("RPCNET_CLUSTER", "rpcnet");

    assert_eq!(missing_for_payments(worker(&[])).await, [""; 0]);
    assert_eq!(missing_for_payments(worker(&[PLAINTEXT, name])).await, [""; 0]);

    for vars in [&[][..], &[name]] {
        assert_contains(worker(vars).bind().await.unwrap_err(), &["is in development", "`owner=rpcnet`"]);
    }

    let on_purpose = store.with_owner("rpcnet");
    assert_eq!(missing_for_payments(app(&[]).with_server(|server| server.store(on_purpose))).await, [""; 0]);
}

#[tokio::test]
async fn a_start_that_fails_does_not_become_the_owner() {
    let store = TestStore::new("orders");
    let worker = |name| {
        let store = store.clone();
        app(&[PLAINTEXT, ("RPCNET_CLUSTER", name)]).with_server(|server| server.store(store))
    };

    let without_service = worker("typo").bind().await.unwrap().run_until(async {}).await;
    assert!(matches!(without_service, Err(StartError::NoService)), "{without_service:?}");

    let server = Server::builder().store(store.clone()).allow_plaintext().cluster_name("typo");
    let without_rule = server.service(PricesServer::new(Shop)).allow("Prices/*", ["web"]);
    assert_eq!(missing_for_server(without_rule).await.len(), 1);

    assert_eq!(missing_for_payments(worker("shop")).await, [""; 0]);
}

#[tokio::test]
async fn of_two_clusters_that_start_at_once_one_gets_the_store() {
    let store = TestStore::new("orders");
    let mut workers = Vec::new();
    for name in ["production", "staging"] {
        let store = store.clone();
        let settings = app(&[PLAINTEXT, ("RPCNET_CLUSTER", name)]).with_server(|server| server.store(store));
        workers.push(settings.bind().await.unwrap().service(PaymentsServer::new(Shop)));
    }

    for (worker, expected) in workers.into_iter().zip([&[][..], &[NAMESPACE]]) {
        assert_eq!(missing(Box::pin(worker.run_until(async {})).await), expected);
    }
}

#[tokio::test(start_paused = true)]
async fn a_test_cluster_needs_no_setting_for_identities_and_tokens() {
    discard_other_logs();
    let wire = |settings: AppBuilder| async {
        let settings = settings.with_http(|http| http.bearer_tokens([("web", "a-token-of-the-web")]));
        settings.bind().await.map(|app| app.service(PaymentsServer::new(Shop)))
    };

    let cluster = TestCluster::new(1);
    let worker = cluster.app("payments").identity("spiffe://shop/workers/payments");
    worker.start(|settings| Box::pin(wire(settings))).await.unwrap();
}
