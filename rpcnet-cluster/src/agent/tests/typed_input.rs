//! Settings as people type them give the result of clean input, or a message that names the cause.

use super::*;
use crate::{Balancer, Keyring, QuorumRule, ResilientClient, WorkerRegistry, test_support::log::TestLog};

async fn start_shop() -> ClusterMembership {
    let node = node_builder(&MemoryNetwork::new(1), 1).tag("role", "shop").tag("zone", "eu-1");
    let node = node.tag("team", "Data Science, EU").join().await.unwrap();

    tokio::time::sleep(Duration::from_secs(15)).await;
    node
}

#[tokio::test(start_paused = true)]
async fn the_leader_is_selected_by_a_selector_or_by_one_tag() {
    let node = start_shop().await;

    let selectors = ["role=shop, zone=eu-1", "zone in (eu-1, eu-2), !gpu", " role = shop\n", "role"];
    for text in selectors.into_iter().chain(["team=Data Science, EU"]) {
        assert_eq!(node.leader(text).await.map(|leader| leader.id), Some(node.local_node_id()), "{text}");
    }
    assert!(node.leader("role=shop, zone=eu-2").await.is_none());
}

#[tokio::test(start_paused = true)]
async fn a_node_logs_once_why_it_finds_no_leader() {
    let log = TestLog::start();
    let node = start_shop().await;

    for (text, cause) in
        [("role:shop", "did you mean `role=shop`?"), ("role==shop", "expected a value at character 6")]
    {
        assert!(node.leader(text).await.is_none() && node.leader(text).await.is_none());
        assert_eq!(log.count(&["WARN", "there is no leader", cause]), 1, "{text}");
    }
}

#[tokio::test(start_paused = true)]
async fn warns_about_white_space_in_names_that_must_equal_those_of_other_nodes() {
    let log = TestLog::start();

    let rule = QuorumRule::Tagged { key: "role".into(), value: "db ".into() };
    let node = node_builder(&MemoryNetwork::new(1), 1).cluster_name("prod\n").quorum(rule);
    let _node = node.join().await.unwrap();
    let registry = WorkerRegistry::static_list([""]).tag("role", "shop\r");
    let registry = registry.balancing(Balancer::default().zone("\u{feff}eu-1")).build();
    ResilientClient::new(registry).select("zone!=\"eu-1\"").unwrap();

    for value in [r#""prod\n""#, r#""db ""#, r#""shop\r""#, r#""\u{feff}eu-1""#] {
        log.assert_contains(&["WARN", "white space", value]);
    }
    log.assert_contains(&["WARN", "list of workers is empty"]);
    log.assert_contains(&["WARN", "quotes are part of the word"]);
}

#[tokio::test(start_paused = true)]
async fn a_line_break_in_a_label_splits_no_log_line_or_error() {
    let log = TestLog::start();
    let node = node_builder(&MemoryNetwork::new(1), 1).label("a\nb\u{1b}[2J");
    let node = node.advertise(SocketAddr::new(ip(1), 7_000)).join().await.unwrap();

    let client = ResilientClient::new(WorkerRegistry::new(&node, Balancer::default()));
    let error = client.call("echo", vec![]).await.unwrap_err().to_string();

    assert!(error.contains(r"a\nb\u{1b}[2J") && !error.contains(char::is_control), "{error:?}");
    log.assert_contains(&["worker ejected", r"worker=a\nb\u{1b}[2J at"]);
    assert_eq!(log.count(&["\n"]) + log.count(&["\u{1b}"]), 0);
}

#[tokio::test]
async fn registries_split_lists_of_addresses() {
    let registry = WorkerRegistry::static_list(["10.0.0.1:1, 10.0.0.2:1\n10.0.0.3:1,"]);
    assert_eq!(registry.transport(MemoryNetwork::new(1).host(ip(9))).build().workers().len(), 3);

    let mut server = rpcnet::Server::builder().bind("127.0.0.1:0\n").await.unwrap();
    let address = server.local_addr();
    let node = ClusterMembership::builder().advertise(format!(" {address}\n")).join().await.unwrap();
    server.service(WorkerRegistry::feed_service(&node)).unwrap();
    tokio::spawn(server.serve());

    let registry = WorkerRegistry::remote([format!("{address}, {address},")]).build();
    timeout(Duration::from_secs(60), registry.wait_until_fresh()).await.unwrap();
    assert_eq!(registry.workers().len(), 1);
}

#[test]
fn reads_key_files_as_editors_save_them() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("gossip.keys");
    let read = |bytes: &[u8]| {
        std::fs::write(&path, bytes).unwrap();
        Keyring::from_file(&path).map(|keyring| keyring.keys()).map_err(|error| error.to_string())
    };

    let (a, b) = ("ab".repeat(32), "cd".repeat(32));
    let clean = read(format!("{a}\n{b}\n").as_bytes()).unwrap();
    for text in [
        format!("\u{feff}{a}\r\n{b}"),
        format!("\u{feff}# keys\nversion 1\n{a}\n\u{feff}{b}\n"),
        format!("{a} # primary\r{b}\r"),
        format!("\"{a}\"\n\t'{b}'\u{a0}\n"),
    ] {
        assert_eq!(read(text.as_bytes()).as_ref(), Ok(&clean), "{text:?}");
    }

    let utf16: Vec<u8> = format!("\u{feff}{a}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    let error = read(&utf16).unwrap_err();
    assert!(error.contains("gossip.keys") && error.contains("save it as UTF-8"), "{error}");

    let error = Keyring::from_file(format!("{}\r", path.display())).unwrap_err().to_string();
    assert!(error.contains("white space or quotes"), "{error}");
}

#[tokio::test]
async fn reads_a_state_file_with_a_byte_order_mark() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("node.state");
    let join = || ClusterMembership::builder().state_file(&path).join();

    let first = join().await.unwrap();
    first.leave().await;
    let saved = std::fs::read_to_string(&path).unwrap().replace('\n', "\r\n");
    std::fs::write(&path, format!("\u{feff}{saved}")).unwrap();

    assert_eq!(join().await.unwrap().local_node_id(), first.local_node_id());
}
