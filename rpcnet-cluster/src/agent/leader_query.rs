//! The argument of [`ClusterMembership::leader`](super::ClusterMembership::leader), and the log of its results.

use std::collections::BTreeMap;

use crate::base::{Node, NodeId, Selector, SelectorError};

/// The nodes that can be the leader.
#[derive(Debug)]
pub(super) struct LeaderQuery {
    text: String,
    selector: Result<Selector, SelectorError>,
}

impl LeaderQuery {
    pub(super) fn new(text: &str) -> Self {
        Self { text: text.to_owned(), selector: text.parse() }
    }

    pub(super) fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        // The text can also be one tag that no selector can express, such as `team=Data Science`.
        let is_single_tag = match self.text.split_once('=') {
            Some((name, value)) => tags.get(name.trim()).is_some_and(|tag| tag == value.trim()),
            None => tags.contains_key(self.text.trim()),
        };

        is_single_tag || self.selector.as_ref().is_ok_and(|selector| selector.matches(tags))
    }

    /// Returns why none of `nodes` matches, or `None` if one does.
    fn explain_mismatch(&self, nodes: &[Node]) -> Option<String> {
        let tags = nodes.iter().map(|node| &*node.tags);
        if tags.clone().any(|tags| self.matches(tags)) {
            return None;
        }

        Some(match &self.selector {
            Ok(selector) => format!("none of the nodes matches{}", selector.explain_mismatch(tags)),
            Err(error) => error.to_string(),
        })
    }
}

/// Logs changes of the leaders that the program requests, and why a query has none.
///
/// A leader is computed when the program requests it, so a change is logged at the next request.
#[derive(Debug, Default)]
pub(super) struct LeaderLog(BTreeMap<String, LastResult>);

#[derive(Debug, Default)]
struct LastResult {
    leader: Option<NodeId>,
    has_warned: bool,
}

impl LeaderLog {
    /// The maximum number of remembered queries. A program normally uses a few.
    const QUERIES_MAX: usize = 64;

    /// Logs `leader` if it differs from the last one. `nodes` returns the visible nodes, or `None` while this node has no quorum.
    pub(super) fn record(
        &mut self,
        query: &LeaderQuery,
        leader: Option<NodeId>,
        nodes: impl FnOnce() -> Option<Vec<Node>>,
    ) {
        let selector = query.text.as_str();
        if self.0.len() >= Self::QUERIES_MAX && !self.0.contains_key(selector) {
            self.0.clear();
        }

        let last = self.0.entry(selector.to_owned()).or_default();
        if last.leader != leader {
            tracing::debug!(selector, previous = ?last.leader, ?leader, "leader changed");
            *last = LastResult { leader, has_warned: false };
        }

        if leader.is_none()
            && !last.has_warned
            && let Some(cause) = nodes().and_then(|nodes| query.explain_mismatch(&nodes))
        {
            tracing::warn!(selector, %cause, "there is no leader");
            last.has_warned = true;
        }
    }
}
