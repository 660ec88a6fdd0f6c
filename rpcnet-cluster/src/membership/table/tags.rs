//! The tags and the label of a node, with limits that keep its record within one datagram.

use std::collections::BTreeMap;
use std::sync::Arc;

use thiserror::Error;

use crate::membership::limits::{LABEL_BYTES_MAX, TAG_KEY_BYTES_MAX, TAGS_BYTES_MAX, TAGS_MAX};

/// The reason why a label or a tag was rejected. Nothing has changed.
///
/// ```
/// # #[tokio::main(flavor = "current_thread")] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// use rpcnet_cluster::{ClusterMembership, TagError};
///
/// let node = ClusterMembership::builder().join().await?;
/// assert_eq!(node.set_tag("", "worker").await, Err(TagError::EmptyKey));
/// # Ok(()) }
/// ```
#[derive(Clone, Debug, Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum TagError {
    /// The key is empty.
    #[error("tag key is empty")]
    EmptyKey,
    /// The key is too long.
    #[error("tag key `{key}` is too long: {bytes} bytes (limit: {TAG_KEY_BYTES_MAX})")]
    KeyTooLong {
        /// The key of the rejected tag.
        key: String,
        /// The length of the key in bytes.
        bytes: usize,
    },
    /// All tags together would exceed the space for tags in a gossip datagram.
    #[error(
        "tag `{key}` does not fit: all tags of the node would have {bytes} bytes (limit: {TAGS_BYTES_MAX}); store \
         large values elsewhere and set a tag with their address"
    )]
    TooLarge {
        /// The key of the rejected tag.
        key: String,
        /// The total size with the rejected tag, in bytes.
        bytes: usize,
    },
    /// The node already has the maximum number of tags.
    #[error("too many tags: a node can have {TAGS_MAX}")]
    TooMany,
    /// The node has left the cluster or its task has ended.
    #[error("this node is no longer a member of the cluster")]
    NotRunning,
    /// The label is too long.
    #[error("label is too long: {bytes} bytes (limit: {LABEL_BYTES_MAX})")]
    LabelTooLong {
        /// The length of the label in bytes.
        bytes: usize,
    },
}

/// The data that a node can change while it runs: its tags and its seniority. The version counts the changes in this
/// generation.
///
/// The version is compared first, so the greater of two values is the newer one and merging takes the maximum.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Tags {
    pub(crate) version: u64,
    pub(crate) map: Arc<BTreeMap<String, String>>,
    /// The node is younger than all nodes that started up to this logical time; see [`MemberRecord::started_at`]. 0 if the
    /// node's clock orders it correctly.
    ///
    /// [`MemberRecord::started_at`]: super::record::MemberRecord::started_at
    pub(crate) joined_after: u64,
}

impl Tags {
    /// Makes this node younger than all nodes that started up to the logical time `joined_after`.
    pub(crate) fn set_joined_after(&mut self, joined_after: u64) {
        self.joined_after = joined_after;
        self.version += 1;
    }

    /// Sets a tag. Returns `Ok(false)` if it already has that value.
    pub(crate) fn set(&mut self, key: &str, value: &str) -> Result<bool, TagError> {
        if self.map.get(key).is_some_and(|current| current == value) {
            return Ok(false);
        }
        let mut map = BTreeMap::clone(&self.map);
        map.insert(key.to_owned(), value.to_owned());
        check_tags(&map, key)?;
        self.replace(map);
        Ok(true)
    }

    /// Removes a tag. Returns `false` if it does not exist.
    pub(crate) fn remove(&mut self, key: &str) -> bool {
        if !self.map.contains_key(key) {
            return false;
        }
        let mut map = BTreeMap::clone(&self.map);
        map.remove(key);
        self.replace(map);
        true
    }

    fn replace(&mut self, map: BTreeMap<String, String>) {
        self.map = Arc::new(map);
        self.version += 1;
    }
}

/// Checks all limits. `key` is the tag that an error names.
fn check_tags(map: &BTreeMap<String, String>, key: &str) -> Result<(), TagError> {
    if key.is_empty() {
        return Err(TagError::EmptyKey);
    }
    if key.len() > TAG_KEY_BYTES_MAX {
        return Err(TagError::KeyTooLong { key: key.to_owned(), bytes: key.len() });
    }
    if map.len() > TAGS_MAX {
        return Err(TagError::TooMany);
    }
    let bytes = tags_bytes(map);
    if bytes > TAGS_BYTES_MAX {
        return Err(TagError::TooLarge { key: key.to_owned(), bytes });
    }
    Ok(())
}

/// Returns the size that counts against `TAGS_BYTES_MAX`: keys, values and two bytes of framing per tag.
pub(crate) fn tags_bytes(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(key, value)| key.len() + value.len() + 2).sum()
}

/// Checks the length of a label.
pub(crate) fn check_label(label: &str) -> Result<(), TagError> {
    if label.len() > LABEL_BYTES_MAX { Err(TagError::LabelTooLong { bytes: label.len() }) } else { Ok(()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejects_a_tag_over_the_limit_without_a_change() {
        let mut tags = Tags::default();
        tags.set("role", "worker").unwrap();
        let before = tags.clone();
        let error = tags.set("blob", &"x".repeat(TAGS_BYTES_MAX)).unwrap_err();
        assert!(error.to_string().contains("`blob`"), "{error}");
        assert!(error.to_string().contains(&TAGS_BYTES_MAX.to_string()), "{error}");
        assert_eq!(tags, before);
    }

    #[test]
    fn setting_the_same_value_changes_nothing() {
        let mut tags = Tags::default();
        assert_eq!(tags.set("zone", "a"), Ok(true));
        assert_eq!(tags.set("zone", "a"), Ok(false));
        assert_eq!(tags.version, 1);
    }
}
