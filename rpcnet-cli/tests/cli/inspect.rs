//! `rpcnet members`, `services`, `describe` and `completions`.

use rpcnet_cluster::ClusterMembership;
use serde_json::json;

use crate::{
    node::HOSTILE,
    test_cluster::{Output, Running, TestCluster, rpcnet},
};

#[test]
fn members_lists_workers_and_clients() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "padded tag");
    let _client = cluster.start("gateway", "client role=shop");

    cluster
        .run(&["members", &worker.rpc])
        .expect(0, &["NAME", "gateway", &worker.rpc, r#"role="shop ""#, "as seen by shop-1"]);

    let members = &cluster.run(&["members", "--json"]).json()["members"];
    assert_eq!((&members[0]["name"], &members[0]["rpc_address"]), (&json!("gateway"), &json!(null)));
    assert_eq!(members[1]["identity"], "spiffe://prod/workers/worker");
}

#[test]
fn an_app_serves_all_that_the_command_reads() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start("shop-1", "app");
    cluster.wait_for(&["members", &worker.rpc], &["1 alive", "Orders", env!("CARGO_PKG_VERSION")]);

    cluster.run(&["why", "shop-1"]).expect(0, &["- calls       0 in"]);
    cluster.run(&["describe", "Orders/place"]).expect(0, &["Example"]);
    cluster.run(&["call", "Orders/worker"]).expect(0, &["shop-1"]);
    cluster.run(&["call", "Stock/count"]).expect(2, &["the services are: Orders"]);
}

#[tokio::test]
async fn members_reads_all_pages_of_a_large_cluster() {
    // The node of another test can get the port of a stopped one.
    let node = || ClusterMembership::builder().cluster_name("large");
    let first = node().join().await.unwrap();

    let mut nodes = Vec::new();
    for number in 1..=41 {
        let node = node().label(format!("node-{number}")).tag("padding", "\x01".repeat(600));
        nodes.push(node.seeds([first.local_addr()]).join().await.unwrap());
    }
    while first.members().await.len() < 42 {
        tokio::time::sleep(std::time::Duration::from_millis(10)).await;
    }

    // They stay in the list. Their gossip shares one thread with the responses, which a busy machine would delay past their deadline.
    drop(nodes);

    let mut command = rpcnet(&["members", "--json", "--cluster", "large", &first.local_addr().to_string()]);
    let output = tokio::task::spawn_blocking(move || Output::of(&mut command)).await.unwrap();
    output.expect(0, &[]);

    let json = output.json();
    let padded =
        json["members"].as_array().unwrap().iter().filter(|member| member["tags"]["padding"].is_string());
    let names = Vec::from_iter(padded.map(|member| member["name"].as_str().unwrap()));
    assert_eq!(names, Vec::from_iter((1..=41).map(|number| format!("node-{number}"))));
}

#[tokio::test]
async fn members_lists_the_running_nodes_first_and_only_a_few_departed_ones() {
    // The node of another test can get the port of a departed one.
    let node = || ClusterMembership::builder().cluster_name("jobs");
    let first = node().label("shop").join().await.unwrap();
    for number in 1..=8 {
        let node = node().label(format!("job-{number}")).seeds([first.local_addr()]);
        let node = node.join().await.unwrap();
        node.joined().await;
        node.leave().await;
    }

    let mut events = first.subscribe();
    while first.visible_nodes().len() > 1 {
        events.recv().await;
    }

    let members = async |flags: &[&str]| {
        let mut command =
            rpcnet(&[&["members", "--cluster", "jobs", &*first.local_addr().to_string()], flags].concat());
        tokio::task::spawn_blocking(move || Output::of(&mut command)).await.unwrap()
    };
    let output = members(&[]).await;
    assert!(output.stdout.lines().nth(1).unwrap().starts_with("shop"), "{output:?}");
    assert_eq!(output.expect(0, &["3 more", "--all"]).stdout.matches("job-").count(), 5);

    for flag in ["--all", "--json"] {
        assert_eq!(members(&[flag]).await.stdout.matches("job-").count(), 8);
    }
}

#[test]
fn watch_prints_changes_even_after_the_death_of_its_seed() {
    let mut cluster = TestCluster::new();
    let seed = cluster.start("shop-1", "worker");
    let watch = Running::start(&mut cluster.command(&["members", "--watch"]));
    watch.wait_for_line(|line| line.contains("1 alive"));

    let _others = [cluster.start("shop-2", "worker"), cluster.start("shop-3", "worker")];
    watch.wait_for_line(|line| line.contains("shop-3  joined"));

    drop(seed);
    watch.wait_for_line(|line| line.ends_with("shop-1  failed"));
}

#[test]
fn services_and_describe_show_which_workers_have_which_version() {
    let mut cluster = TestCluster::new();
    let kinds =
        [("shop-1", "worker"), ("shop-2", "worker"), ("shop-3", "next version"), ("shop-4", "denies all")];
    let _workers = kinds.map(|(label, kind)| cluster.start(label, kind));

    let texts = [
        "Takes orders.",
        "place(order: Order)",
        "keyed",
        "missing on shop-3\n",
        ": shop-1, shop-2\n",
        ": shop-3\n",
        "schema of shop-4",
        "may not call",
    ];
    cluster.run(&["services"]).expect(0, &texts);
    assert_eq!(
        cluster.run(&["services", "--json"]).json()["services"]["Orders"][1]["workers"],
        json!(["shop-3"])
    );

    cluster
        .run(&["describe", "Orders/double"])
        .expect(0, &["(number: u128) ->", "(number: u128, offset: Option<u128>) ->"]);
    cluster
        .run(&["describe", "Orders/place"])
        .expect(0, &["Places an order", "struct Order {", "enum OrderError {", "// optional"]);
    cluster.run(&["describe", "Orders"]).expect(0, &["Streaming<u64>", "enum Shipping {"]);
    cluster.run(&["describe", "Orders/plaec"]).expect(2, &["Orders has double"]);
}

#[cfg(unix)]
#[test]
fn the_example_of_describe_works_in_a_shell() {
    let mut cluster = TestCluster::new();
    let _worker = cluster.start("shop-1", "worker");

    for method in ["Orders/place", "Orders/worker", "Orders/metadata", "Orders/scale", "Orders/sum"] {
        let description = cluster.run(&["describe", method]);
        let example = description.stdout.lines().last().unwrap().replace("rpcnet call", "\"$0\" call");

        let command = cluster.command(&[]);
        let mut shell = std::process::Command::new("sh");
        shell.args(["-c", &example]).arg(command.get_program());
        shell.envs(command.get_envs().filter_map(|(name, value)| Some((name, value?))));
        assert!(!Output::of(&mut shell).expect(0, &[]).stdout.is_empty());
    }
}

/// `Output` checks that there are no control characters.
#[test]
fn text_from_the_network_cannot_control_the_terminal() {
    let mut cluster = TestCluster::new();
    let worker = cluster.start(HOSTILE, "worker");

    let commands: [&[&str]; 7] = [
        &["members"],
        &["services"],
        &["describe", "Orders/place"],
        &["why", &worker.rpc],
        &["top", "-n", "1", "--interval", "50ms"],
        &["call", "Orders/worker", "--verbose"],
        &["call", "Orders/worker", "--all"],
    ];
    for command in commands {
        cluster.run(command).expect(0, &["[2J"]);
        cluster.run(&[command, &["--json"]].concat()).expect(0, &[r"\u009b"]).json();
    }
    assert_eq!(cluster.run(&["call", "Orders/worker"]).json(), HOSTILE);
}

#[test]
fn prints_completions() {
    for shell in ["bash", "zsh", "fish"] {
        Output::of(&mut rpcnet(&["completions", shell])).expect(0, &["describe", "request-id"]);
    }
}

#[tokio::test]
async fn why_reports_a_node_that_has_reached_no_seed() {
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let node = ClusterMembership::builder().label("alone").seeds([silent.local_addr().unwrap()]);
    let node = node.join().await.unwrap();

    let mut command = rpcnet(&["why", "alone", "--seeds", &node.local_addr().to_string()]);
    let output = tokio::task::spawn_blocking(move || Output::of(&mut command)).await.unwrap();
    output.expect(1, &["has reached none of its seeds"]);
}
