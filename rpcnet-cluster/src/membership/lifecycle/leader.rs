//! Selects the leader, and keeps it when nodes join or come back.
//!
//! The leader is the oldest node with a tag. The age is the generation, which is the start time by the node's own clock. A node
//! whose clock is late would therefore replace a working leader when it joins. Two rules prevent this:
//!
//! * A node that joins a running cluster checks whether it is younger than all members that it finds. If not, it publishes
//!   the start time of the youngest one, and counts as younger. The same applies to a node that was in the minority of a
//!   partition, so that the leader of the other side stays.
//! * The other nodes do not select a node in its first five seconds, in which it publishes this correction.

use std::collections::BTreeMap;

use tracing::debug;

use crate::base::{Node, NodeId};
use crate::membership::table::{MemberRecord, MemberTable};

/// Returns the oldest visible node whose tags match. Skips the nodes that are `is_recent`.
pub(crate) fn oldest_matching(
    table: &MemberTable,
    matches: impl Fn(&BTreeMap<String, String>) -> bool,
    is_recent: impl Fn(NodeId) -> bool,
) -> Option<Node> {
    let candidates =
        table.visible_records().filter(|record| matches(&record.tags.map) && !is_recent(record.id));
    candidates.min_by_key(|record| (record.started_at(), record.id)).map(MemberRecord::to_node)
}

/// Returns the record that makes this node younger than all other members, or `None` if it already is.
pub(crate) fn as_youngest(table: &MemberTable) -> Option<MemberRecord> {
    let others = table.visible_records().filter(|record| record.id != table.local_id());
    let youngest = others.map(MemberRecord::started_at).max()?;
    if table.local_record().started_at() > youngest {
        return None;
    }

    debug!(node = ?table.local_id(), "this node counts as the youngest one, so that it does not replace a leader");
    let mut record = MemberRecord::clone(table.local_record());
    record.tags.set_joined_after(youngest);
    Some(record)
}
