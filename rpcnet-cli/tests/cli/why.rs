//! `rpcnet why`, with a real worker for each mistake.

use crate::test_cluster::{Output, TestCluster};

/// Checks that the worker has exactly one problem.
#[track_caller]
fn assert_finds(mistake: &str, kind: &str, texts: &[&str]) {
    let mut cluster = TestCluster::new();
    let _workers = [cluster.start("shop-1", "worker"), cluster.start("shop-2", mistake)];

    let output = cluster.run(&["why", "shop-2", "--json"]);
    let problems = output.expect(1, texts).json()["problems"].take();
    assert!(problems[0]["kind"] == kind && problems[1].is_null(), "{problems}");
}

#[test]
fn finds_no_problem_with_a_healthy_worker() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "worker");
    let _client = cluster.start("gateway", "client role=shop");

    cluster
        .wait_for(&["why", "shop-1"], &["2 of 2 nodes responded: 1 connected"])
        .expect(0, &["No problem found with shop-1"]);
    Output::of(cluster.command(&["why", &worker.rpc]).env("RPCNET_SEEDS", ""))
        .expect(0, &["No problem found with shop-1"]);
    cluster.run(&["why", "shop-7"]).expect(2, &["no node `shop-7`", "gateway, shop-1"]);
}

#[test]
fn finds_that_a_worker_is_only_starting() {
    assert_finds("starting app", "starting", &["is starting"]);
}

#[test]
fn finds_a_missing_advertise() {
    assert_finds("no advertise", "no_rpc_address", &[".advertise(server.local_addr())"]);
}

#[test]
fn finds_a_server_that_no_node_advertises() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "no advertise");

    cluster.run(&["why", &worker.rpc]).expect(1, &["is advertised by no node", "fix: add `.advertise"]);
}

#[test]
fn finds_a_missing_service() {
    assert_finds("no service", "no_service", &[".service("]);
    assert_finds("no service without status", "no_callable_method", &[".service("]);
}

#[test]
fn finds_two_services_with_one_name() {
    let mut cluster = TestCluster::new();
    let _shops = [cluster.start("shop-1", "worker"), cluster.start("shop-2", "next version")];

    cluster
        .wait_for(&["why", "Orders/double", "--json"], &["same_name", "differs in each method"])
        .expect(1, &["shop-2"]);
}

#[test]
fn finds_white_space_in_a_tag() {
    assert_finds("padded tag", "tag_whitespace", &["`role=shop` does not match"]);
}

#[test]
fn finds_a_wrong_access_rule() {
    assert_finds(
        "denies orders",
        "access_rule",
        &["only spiffe://prod/client/*", "spiffe://prod/clients/client"],
    );
    assert_finds("denies all", "access_denied", &["spiffe://prod/clients/client", "`allow`"]);
}

#[test]
fn finds_a_server_without_tls() {
    assert_finds("plaintext", "plaintext", &[".transport(security.tls())"]);
}

/// `top` and the live page try no other protocols.
#[test]
fn the_error_of_a_connection_alone_points_to_missing_tls() {
    let mut cluster = TestCluster::new();
    let _workers = [cluster.start("shop-1", "plaintext"), cluster.start("shop-2", "http port")];

    for worker in cluster.run(&["top", "-n", "1", "--json"]).json()["workers"].as_array().unwrap() {
        assert_eq!(worker["problems"][0]["kind"], "not_tls", "{worker}");
    }
}

#[test]
fn finds_an_advertised_http_port() {
    assert_finds("http port", "http_port", &[".advertise(server.local_addr())"]);
}

#[test]
fn finds_the_certificate_of_a_client() {
    assert_finds("client's certificate", "wrong_certificate", &["spiffe://prod/clients/client", "--worker"]);
}

#[test]
fn finds_a_certificate_that_expires_soon() {
    let mut cluster = TestCluster::new();
    let read = |name| std::fs::read_to_string(cluster.secrets.path().join(name)).unwrap();
    let key = |name| rcgen::KeyPair::from_pem(&read(name)).unwrap();
    let issuer = rcgen::Issuer::from_ca_cert_pem(&read("ca.crt"), key("ca.key")).unwrap();

    let (now, day) = (std::time::SystemTime::now(), std::time::Duration::from_secs(86_400));
    let mut params = rcgen::CertificateParams::default();
    params.subject_alt_names.push(rcgen::SanType::URI("spiffe://prod/workers/worker".try_into().unwrap()));
    (params.not_before, params.not_after) = ((now - 88 * day).into(), (now + 2 * day).into());
    let certificate = params.signed_by(&key("worker/tls.key"), &issuer).unwrap();
    std::fs::write(cluster.secrets.path().join("worker/tls.crt"), certificate.pem()).unwrap();
    let _worker = cluster.start("shop-1", "worker");

    cluster.run(&["why", "shop-1"]).expect(1, &["warning: shop-1 has a certificate that expires in 47 h"]);
}

#[test]
fn asks_a_client_for_its_view() {
    let mut cluster = TestCluster::new();
    let _workers = [("shop-1", "worker"), ("shop-2", "worker"), ("shop-3", "broken")]
        .map(|(label, kind)| cluster.start(label, kind));
    let _client = cluster.start("gateway", "client role=shop");

    let output =
        cluster.wait_for(&["why", "shop-3"], &["is ejected for Orders/worker by gateway: APP_ERROR"]);
    assert!(
        !output.stdout.contains("password"),
        "the gossip port has no access rules, so it must not return errors of methods"
    );

    cluster.wait_for(&["why", "shop-3"], &["1 avoiding it (ejected for 1)"]);

    let _confused = cluster.start("reports", "client role=shpo");
    cluster.wait_for(
        &["why", "shop-1", "--client", "reports"],
        &["selector `role=shpo` of reports", "role=shop"],
    );
}

#[test]
fn reports_a_killed_worker() {
    let mut cluster = TestCluster::new();
    let _first = cluster.start("shop-1", "worker");
    drop(cluster.start("shop-2", "worker"));

    cluster.wait_for(&["why", "shop-2"], &["shop-2 has failed"]).expect(1, &["fix: restart it"]);
}

#[test]
fn names_the_workers_and_services_that_a_port_forward_does_not_reach() {
    let mut cluster = TestCluster::new();
    let forwarded = cluster.start("shop-1", "unreachable Orders");
    let _other = cluster.start("clock-1", "unreachable Clock");
    let run = |arguments: &[&str]| Output::of(cluster.command(arguments).env("RPCNET_SEEDS", &forwarded.rpc));

    run(&["services"]).expect(0, &["Orders", "forward one of their ports: Clock"]);
    run(&["call", "Orders/get", "--all"]).expect(2, &["--all needs each worker"]);
    run(&["why", "clock-1"]).expect(1, &["not checked; its reports come through"]);
}
