//! Finds the values in serde's buffers that their types need in another form: a string as a number, `5.0` as an integer, or a
//! key as the JSON that it contains.
//!
//! Only a value that its type has rejected is converted, so a `String` or a `Value` beside it stays as it is. The members with
//! the same name and depth are converted with it, or each element of a list would need another decoding.

use crate::codec::{error::RejectedValue, position::Position};

/// The number of converted members from which an object counts as a map, whose values all have one type.
const MAP_MEMBERS_MIN: usize = 8;

const GROUPS_MAX: usize = 64;

#[derive(Default)]
pub(super) struct Conversions {
    /// The values that the last decoding has rejected.
    pub(super) rejected: Vec<RejectedValue>,
    groups: Vec<Group>,
}

/// The values, or the keys, that have the same depth and the same names around them.
struct Group {
    depth: usize,
    parent: String,
    /// `None` for keys.
    name: Option<String>,
}

impl Conversions {
    pub(super) fn group_count(&self) -> usize {
        self.groups.len()
    }

    /// Returns whether a value is converted. `is_rejected` recognizes it in an error.
    pub(super) fn includes<'t>(
        &mut self,
        positions: impl DoubleEndedIterator<Item = Position<'t>> + ExactSizeIterator,
        is_key: bool,
        is_rejected: impl Fn(&RejectedValue) -> bool,
    ) -> bool {
        let depth = positions.len();
        let mut names = positions.rev().filter_map(|position| position.key);
        let name = Some(names.next().unwrap_or_default()).filter(|_| !is_key);
        let parent = names.next().unwrap_or_default();

        let is_sibling =
            |group: &&Group| group.depth == depth && group.parent == parent && group.name.is_none() == is_key;
        let mut siblings = self.groups.iter().filter(is_sibling);
        if siblings.clone().count() >= MAP_MEMBERS_MIN || siblings.any(|group| group.name.as_deref() == name)
        {
            return true;
        }

        let is_new = self.groups.len() < GROUPS_MAX && self.rejected.iter().any(is_rejected);
        if is_new {
            self.groups.push(Group { depth, parent: parent.to_owned(), name: name.map(str::to_owned) });
        }
        is_new
    }

    /// Returns false before the first failure, when no value is converted.
    pub(super) fn is_active(&self) -> bool {
        !self.rejected.is_empty()
    }
}
