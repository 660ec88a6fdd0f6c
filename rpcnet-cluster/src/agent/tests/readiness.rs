//! Tests of the announcement that a node is not ready.

use tokio::time::sleep;

use super::*;
use crate::{base::DRAINING_TAG, test_support::log::TestLog};

/// Starts a node with a tag of this length.
async fn start_node(tag_bytes: usize) -> ClusterMembership {
    let builder = node_builder(&MemoryNetwork::new(7), 1).label("orders-1");
    builder.tag("x", "x".repeat(tag_bytes)).join().await.unwrap()
}

/// Returns the reason in the tags. Nodes of other releases depend on the name of the tag.
async fn announced_reason(node: &ClusterMembership) -> Option<String> {
    sleep(Duration::from_secs(1)).await;
    node.visible_nodes()[0].tags.get("rpcnet.not_ready").cloned()
}

#[tokio::test(start_paused = true)]
async fn only_changes_are_announced_and_logged() {
    let log = TestLog::start();
    let node = start_node(0).await;
    let mut events = node.subscribe();

    for reason in [None, None, Some("no database"), Some("no database"), Some("no disk"), None, None] {
        match reason {
            Some(reason) => node.set_not_ready(reason),
            None => node.set_ready(),
        }
        assert_eq!(announced_reason(&node).await.as_deref(), reason);
    }

    let mut change_count = 0;
    while let Ok(Some(event)) = timeout(Duration::from_secs(1), events.recv()).await {
        change_count += u32::from(matches!(event, ClusterEvent::TagsChanged(_)));
    }
    assert_eq!(change_count, 3);
    assert_eq!(log.count(&["WARN", "node is not ready", "orders-1", "no database"]), 1);
    assert_eq!(log.count(&["INFO", "node is ready", "orders-1"]), 1);
}

#[tokio::test(start_paused = true)]
async fn a_reason_becomes_one_line_of_limited_length() {
    let node = start_node(0).await;

    node.set_not_ready(format!("a\nb{}", "ä".repeat(1_000)));
    assert_eq!(announced_reason(&node).await, Some(format!("a b{}", "ä".repeat(62))));
}

#[tokio::test(start_paused = true)]
async fn a_reason_leaves_space_for_the_announcement_of_a_drain() {
    let node = start_node(597).await;

    node.set_not_ready("no database");
    assert_eq!(announced_reason(&node).await.as_deref(), Some("no"));
    node.set_tag(DRAINING_TAG, "yes").await.unwrap();
}

#[tokio::test(start_paused = true)]
async fn a_node_without_space_for_the_tag_logs_a_warning() {
    let log = TestLog::start();
    let node = start_node(630).await;

    node.set_not_ready("no database");
    assert_eq!(announced_reason(&node).await, None);
    assert_eq!(node.not_ready_reason().as_deref(), Some("no database"));
    log.assert_contains(&["WARN", "cannot announce", "no database", "limit: 640"]);
}
