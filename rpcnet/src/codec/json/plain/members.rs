//! Finds the members of a request that are missing in the JSON of its decoded value.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
};

use super::{Result, output::DEPTH_MAX};
use crate::codec::{
    CodecError,
    arguments::{locate_argument_error, unknown_name},
    json::cursor::Cursor,
    position::Position,
};

/// The number of different paths in [`Review::absent`]. The error of each compares it with all known names.
const ABSENT_NAMES_MAX: usize = 64;

/// The differences between a request and its decoded value.
#[derive(Default)]
pub(super) struct Review {
    pub(super) absent: Vec<AbsentMember>,
    /// The places of the ignored members, without those that the type itself writes, such as the `tag` of a struct.
    pub(super) ignored: BTreeSet<usize>,
}

/// The members of the request with one path, without the indices of lists, that the decoded value does not have.
pub(super) struct AbsentMember {
    path: Vec<Option<String>>,
    pub(super) places: BTreeSet<usize>,
    /// The error if the name is not an alias.
    pub(super) error: CodecError,
}

struct Comparison<'a> {
    request: Cursor<'a>,
    path: Vec<(Option<Cow<'a, str>>, usize)>,
    argument_names: &'a [&'static str],
    skipped_fields: &'a BTreeSet<&'static str>,
    review: Review,
}

impl Review {
    /// `decoded` is plain JSON. `skipped_fields` are the names that it leaves out.
    pub(super) fn new(
        request: &str,
        decoded: &str,
        argument_names: &[&'static str],
        skipped_fields: &BTreeSet<&'static str>,
        ignored: BTreeSet<usize>,
    ) -> Result<Self> {
        let review = Self { ignored, ..Self::default() };
        let request = Cursor::new(request);
        let mut comparison = Comparison { request, path: Vec::new(), argument_names, skipped_fields, review };

        comparison.compare(Cursor::new(decoded))?;
        Ok(comparison.review)
    }
}

impl<'a> Comparison<'a> {
    /// Compares the next value of the request.
    fn compare(&mut self, decoded: Cursor<'_>) -> Result {
        match (self.request.peek(), decoded.peek()) {
            // Only the content of a `RawValue` is this deep, and it keeps all its members.
            _ if self.path.len() > DEPTH_MAX => self.request.take_value().map(drop),
            (Some(b'['), Some(b'[')) => self.compare_arrays(decoded),
            (Some(b'{'), Some(b'{')) => self.compare_objects(decoded),
            _ => self.request.take_value().map(drop),
        }
    }

    fn compare_arrays(&mut self, mut decoded: Cursor<'_>) -> Result {
        self.request.expect("[")?;
        decoded.expect("[")?;

        let mut count = 0;
        while !self.request.take("]") {
            let element = decoded.take_value().unwrap_or_default();
            count += 1;

            self.path.push((None, count));
            self.compare(Cursor::new(element))?;
            self.path.pop();
        }
        Ok(())
    }

    fn compare_objects(&mut self, mut decoded: Cursor<'_>) -> Result {
        self.request.expect("{")?;
        decoded.expect("{")?;

        let mut members = BTreeMap::new();
        while !decoded.take("}") {
            members.insert(decoded.take_string()?, decoded.take_value()?);
        }

        while !self.request.take("}") {
            let name = self.request.take_string()?;
            // Taken, so that a repeated name does not repeat the work.
            let value = members.get_mut(&*name).map(std::mem::take);

            self.path.push((Some(name.clone()), 1));
            if value.is_some() {
                self.review.ignored.remove(&self.request.place());
            } else if !(self.skipped_fields.contains(&*name) && self.request.starts_with("null")) {
                self.add_absent(&name, members.keys().map(|known| &**known));
            }
            self.compare(Cursor::new(value.unwrap_or_default()))?;
            self.path.pop();
        }
        Ok(())
    }

    fn add_absent<'k>(&mut self, name: &str, known: impl Iterator<Item = &'k str>) {
        let place = self.request.place();
        let absent = &mut self.review.absent;
        let path = self.path.iter().map(|(key, _)| key.as_deref());
        let has_path = |member: &AbsentMember| {
            member.path.len() == path.len()
                && member.path.iter().zip(path.clone()).all(|(a, b)| a.as_deref() == b)
        };

        if let Some(member) = absent.iter_mut().find(|member| has_path(member)) {
            member.places.insert(place);
        } else if absent.len() < ABSENT_NAMES_MAX {
            let positions: Vec<_> =
                self.path.iter().map(|(key, count)| Position::at(key.as_deref(), *count)).collect();

            let error = unknown_name("field", name, known.chain(self.skipped_fields.iter().copied()));
            let error = locate_argument_error(self.argument_names, |_| false, &positions, error);
            let path = path.map(|key| key.map(str::to_owned)).collect();
            absent.push(AbsentMember { path, places: BTreeSet::from([place]), error });
        }
    }
}
