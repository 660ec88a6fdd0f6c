//! `rpcnet call`.

use serde_json::{Value, json};

use crate::test_cluster::{Output, Running, TestCluster};

fn order(count: u32) -> String {
    let customer = "6f1c2a9e-0b7d-4c55-9a3e-2d8f41b7c0aa";
    json!({ "order": { "customer_id": customer, "item": "lamp", "count": count, "shipping": "Pickup" } })
        .to_string()
}

#[test]
fn calls_a_method_through_a_gossip_or_an_rpc_address_without_joining() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "worker");
    let large = r#"{"number": 100000000000000000000000000000000000001}"#;

    for seeds in [&worker.gossip, &worker.rpc, &format!(" {}, {},\n", worker.gossip, worker.rpc)] {
        let output = cluster.run(&["call", "Orders/double", large, "--seeds", seeds]);
        assert_eq!(output.expect(0, &[]).stdout, "200000000000000000000000000000000000002\n");
    }

    let from_stdin =
        Output::with_input(&mut cluster.command(&["call", "Orders/double", "-", "--json"]), "\u{feff}[4]\n");
    assert_eq!(from_stdin.json(), json!({ "result": 8 }));
    assert_eq!(cluster.run(&["members", "--json"]).json()["members"].as_array().unwrap().len(), 1);
}

#[test]
fn the_exit_status_tells_whether_the_method_ran() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "worker");

    cluster
        .run(&["call", "Orders/place", &order(100)])
        .expect(1, &[r#"returned an error: {"SoldOut":"lamp"}"#]);
    assert_eq!(
        cluster.run(&["call", "Orders/place", &order(100), "--json"]).json(),
        json!({ "error": { "SoldOut": "lamp" } })
    );

    cluster.run(&["call", "Orders/double", "{number: 1}"]).expect(2, &["not JSON", "column 2"]);
    cluster
        .run(&["call", "Orders/double", r#"{"number": "one"}"#])
        .expect(2, &["number: u128", "rpcnet describe Orders/double"]);
    cluster.run(&["call", "Orders/duble"]).expect(2, &["Orders has double, hang, metadata"]);
    let failure = &cluster.run(&["call", "Orders/duble", "--json"]).json()["failure"];
    assert!(failure["message"].as_str().unwrap().contains("Orders has double"), "{failure}");
    cluster
        .run(&["call", "Orders/double", r#"{"number": 1, "nubmer": 2}"#])
        .expect(2, &[r#"Orders/double(number) has no argument "nubmer""#]);
    cluster.run(&["call", "Order/double"]).expect(2, &["the services are: Orders"]);
    cluster.run(&["call", "Orders/worker", "--worker", "shop-9"]).expect(2, &["no node `shop-9`", "shop-1"]);
    cluster
        .run(&["call", "Orders/worker", "--select", "role=bank"])
        .expect(2, &["no worker matches `role=bank`"]);

    cluster.run(&["call", "Orders/hang", "--timeout", "2s"]).expect(3, &["may have run"]);
}

#[test]
fn a_repeated_request_id_gets_the_first_response() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "worker");
    let id = "0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f";

    let place = |flags: &[&str]| cluster.run(&[&["call", "Orders/place", &order(1)], flags].concat()).json();
    assert_eq!(
        [place(&["--request-id", id]), place(&["--request-id", id]), place(&[]), place(&[])],
        [1, 1, 2, 3]
    );

    cluster.run(&["call", "Orders/hang", "--request-id", id]).expect(2, &["is not keyed"]);
}

#[test]
fn workers_with_the_same_label_are_named_with_their_addresses() {
    let mut cluster = TestCluster::new();
    let workers = [cluster.start("shop", "worker"), cluster.start("shop", "worker")];

    let names = workers.each_ref().map(|worker| format!("shop ({})", worker.rpc));
    cluster.wait_for(&["call", "Orders/worker", "--all"], &[&names[0], &names[1]]);
}

#[test]
fn calls_one_worker_or_all_and_shows_each_attempt() {
    let mut cluster = TestCluster::new();
    let _first = cluster.start("shop-1", "worker");
    let second = cluster.start("shop-2", "worker");
    let _other_version = cluster.start("shop-3", "next version");

    for name in ["shop-2", &second.rpc, &second.gossip] {
        cluster
            .run(&["call", "Orders/worker", "--worker", name, "-v"])
            .expect(0, &["\"shop-2\"", "attempt 1: shop-2 at"]);
    }

    let all = cluster.run(&["call", "Orders/worker", "--all", "--json"]);
    let mut lines = Vec::from_iter(
        all.expect(0, &[]).stdout.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()),
    );
    lines.sort_by_key(Value::to_string);
    assert_eq!(lines, ["shop-1", "shop-2"].map(|name| json!({ "worker": name, "result": name })));

    let unknown = cluster.run(&["call", "unknown", "--all", "--json"]);
    assert_eq!(unknown.expect(2, &[]).json()["failure"]["message"], "no worker has unknown");

    // Load balancing is random, so the test repeats the call until its first attempt goes to the worker without the method.
    let retried = (0..200)
        .map(|_| cluster.run(&["call", "Orders/worker", "-v"]))
        .find(|output| output.stderr.contains("attempt 2"));
    retried.unwrap().expect(0, &["attempt 1: shop-3 at", "failed after", "responded after"]);

    let _broken = cluster.start("shop-4", "broken");
    cluster
        .run(&["call", "Orders/worker", "--all"])
        .expect(1, &["shop-1  \"shop-1\"", "shop-4: ", "password is wrong"]);
}

#[test]
fn streams_are_lines_in_both_directions() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "worker");

    let mut scale = Running::start(&mut cluster.command(&["call", "Orders/scale", r#"{"factor": 3}"#]));
    for (sent, received) in [("1", "3"), ("20", "60")] {
        scale.send_line(sent);
        scale.wait_for_line(|line| line == received);
    }

    let sum = |input| Output::with_input(&mut cluster.command(&["call", "Orders/sum"]), input);
    assert_eq!(sum("1\r\n\n2\n3").json(), 6);

    let aborted = sum("1\ntwo\n3\n");
    assert!(
        aborted.status != 0 && aborted.stdout.is_empty() && aborted.stderr.contains("line 2"),
        "{aborted:?}"
    );
}

#[test]
fn calls_a_server_that_serves_neither_its_members_nor_its_schema() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "bare without status");
    let run = |arguments: &[&str]| cluster.run(&[arguments, &["--seeds", &worker.rpc]].concat());

    assert_eq!(run(&["call", "Orders/double", "[21]"]).json(), 42);
    run(&["call", "Orders/place", &order(1)]).expect(2, &["pass --request-id"]);
    run(&["members"]).expect(2, &["serve_status", "gossip address"]);
    run(&["services"]).expect(2, &["serve_schema"]);
    cluster.run(&["top", "-n", "1"]).expect(2, &["serve_status"]);

    let schema = cluster.secrets.path().join("schema.json");
    std::fs::write(&schema, rpcnet::schema::Schema::of::<crate::node::OrdersClient>().to_json()).unwrap();
    assert_eq!(run(&["call", "Orders/place", &order(1), "--schema", schema.to_str().unwrap()]).json(), 1);
}

#[test]
fn sends_metadata_beside_the_token() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "worker");
    let token = cluster.secrets.path().join("token");
    std::fs::write(&token, "secret\n").unwrap();

    let session = r#"{"session": "0c9d1f0e-5b7a-4f7e-8f55-3a1b2c3d4e5f"}"#;
    let call = |flags: &[&str]| cluster.run(&[&["call", "Orders/metadata", session], flags].concat());

    let flags =
        ["--metadata", "tenant=acme", "--metadata", "X-Query=a=b", "--token-file", token.to_str().unwrap()];
    for route in [&[][..], &["--worker", "shop-1"]] {
        let expected = json!(["authorization: Bearer secret", "tenant: acme", "x-query: a=b"]);
        assert_eq!(call(&[&flags, route].concat()).json(), expected);
    }

    for invalid in ["authorization: Bearer hunter2", "authorization: Bearer hunter2=="] {
        assert!(!call(&["--metadata", invalid]).expect(2, &["NAME=VALUE"]).stderr.contains("hunter2"));
    }
}

#[test]
fn calls_a_worker_that_becomes_ready_while_the_call_waits() {
    let mut cluster = TestCluster::new();
    // The command reads the members before the schema, so its first view has no ready worker.
    let _worker = cluster.start("shop-1", "starting until its schema is read");

    cluster.run(&["call", "Orders/worker"]).expect(0, &["shop-1"]);
}

#[test]
fn a_worker_that_becomes_ready_later_gets_no_call_without_a_schema() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "starting until its schema is denied");

    cluster.run(&["call", "Orders/worker"]).expect(2, &["no worker is available", "1 starting"]);
}

#[test]
fn resumes_a_stream_on_a_worker_that_has_joined_since_its_start() {
    let mut cluster = TestCluster::new();
    let first = cluster.start("first", "clock");
    let call = Running::start(&mut cluster.command(&["call", "Ticks/follow"]));
    assert_eq!(call.wait_for_line(|_| true), r#"[0,"first"]"#);

    // The command reads the members twice per second. After that, it needs no node that it knew at its start.
    let _second = cluster.start("second", "clock");
    std::thread::sleep(std::time::Duration::from_secs(4));
    drop(first);
    for tick in 1.. {
        let line = call.wait_for_line(|_| true);
        if line == format!(r#"[{tick},"second"]"#) {
            break;
        }
        assert_eq!(line, format!(r#"[{tick},"first"]"#));
    }
}

#[test]
fn resumes_a_stream_with_the_new_token_of_its_file() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("first", "clock with tokens");
    let token = cluster.secrets.path().join("token");
    std::fs::write(&token, "old").unwrap();

    let call = Running::start(&mut cluster.command(&[
        "call",
        "Ticks/follow",
        "--token-file",
        token.to_str().unwrap(),
    ]));
    assert_eq!(call.wait_for_line(|_| true), r#"[0,"Bearer old"]"#);

    std::fs::write(&token, "new").unwrap();
    assert!((0..1000).any(|_| call.wait_for_line(|_| true).contains("Bearer new")));
}

#[tokio::test]
async fn a_routed_call_goes_to_the_same_worker_as_that_of_a_program() {
    use rpcnet_cluster::{ResilientClient, Security, WorkerRegistry};

    let mut cluster = TestCluster::new();
    let workers = ["a", "b", "c"].map(|label| cluster.start(label, "rooms without status"));
    let list = workers.each_ref().map(|worker| &*worker.rpc).join(",");

    let tls = Security::from_file(cluster.security_file("client")).unwrap().tls();
    let registry = WorkerRegistry::static_list([&list]).transport(tls).build();
    let rooms = crate::node::RoomsClient::new(ResilientClient::new(registry));

    for room in 0..6 {
        let host = rooms.host(room).await.unwrap();
        cluster.run(&["call", "Rooms/host", &format!(r#"{{"room": {room}}}"#)]).expect(0, &[&host]);
        cluster
            .run(&["call", "Rooms/host", &format!("[{room}]"), "--seeds", &list])
            .expect(0, &[&host, "only its seeds"]);
    }
    cluster.run(&["call", "Rooms/host", "[1]", "--all"]).expect(0, &["ignore the route"]);
    cluster.run(&["call", "Rooms/host"]).expect(2, &["`room`"]);
    cluster.run(&["describe", "Rooms/host"]).expect(0, &["same `room`"]);
}
