//! Matches received arguments with the parameters of a method, by their names.

use std::borrow::Cow;

use super::position::{Position, locate_error};
use crate::codec::CodecError;

/// The length of the longest tuple that serde supports. The generated code puts more arguments into a tuple of tuples.
const TUPLE_LEN_MAX: usize = 16;

/// The names of the arguments, if a value is the tuple of a method's arguments.
pub(in crate::codec) type ArgumentNames<'n> = Option<&'n [&'static str]>;

/// The parameters of a method, for decoding.
#[derive(Clone, Copy)]
pub(crate) struct Parameters<'n> {
    pub(crate) names: &'n [&'static str],
    /// Each former name, with the present one.
    pub(crate) aliases: &'n [(&'static str, &'static str)],
}

impl Parameters<'_> {
    pub(in crate::codec) fn index_of(&self, name: &str) -> Option<usize> {
        let name = self.aliases.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, name)| name);
        self.names.iter().position(|known| *known == name)
    }
}

/// An unknown argument that can be a missing one with another name.
pub(crate) struct Renamed {
    /// The index of the missing argument.
    pub(crate) index: usize,
    /// The name in the message.
    pub(crate) name: String,
    pub(crate) placement: Placement,
}

/// The place of an unknown argument, compared with that of a missing one.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Placement {
    /// The same position in lists of the same length. Decoding takes the one for the other.
    Taken { is_null: bool },
    /// After the same number of known arguments. Decoding ignores the value, which is not `null`.
    SameGap,
    /// Any other place. Decoding ignores the value too.
    Elsewhere,
}

/// Returns the number of tuples around each of `count` arguments.
pub(crate) fn tuple_depth(count: usize) -> usize {
    count.saturating_sub(1).max(1).ilog(TUPLE_LEN_MAX) as usize + 1
}

/// The received arguments, in the order of the method's parameters. `V` is an encoded value.
pub(in crate::codec) struct Arguments<V> {
    pub(in crate::codec) values: Vec<Option<V>>,
    pub(in crate::codec) renamed: Vec<Renamed>,
}

/// A received argument that the method does not have.
struct Unknown<'a, V> {
    position: usize,
    /// The number of known arguments before it.
    gap: usize,
    name: Cow<'a, str>,
    value: V,
}

/// A part of the tuple of arguments.
pub(in crate::codec) enum TuplePart<V> {
    Start,
    Value(V),
    /// A missing argument, or `()` in place of the tuple. An `Option` reads it as `None`.
    Null,
    End,
}

impl<V: Copy + PartialEq> Arguments<V> {
    pub(in crate::codec) fn by_position(values: Vec<Option<V>>) -> Self {
        Self { values, renamed: Vec::new() }
    }

    /// `null` is the encoding of `None`.
    pub(in crate::codec) fn by_name<'a>(
        parameters: Parameters<'_>,
        null: V,
        received: impl Iterator<Item = Result<(Cow<'a, str>, V), CodecError>>,
    ) -> Result<Self, CodecError> {
        let mut values = vec![None; parameters.names.len()];
        let mut unknown = Vec::new();
        let (mut count, mut known) = (0, 0);

        for argument in received {
            let (name, value) = argument?;
            match parameters.index_of(&name) {
                Some(index) if values[index].replace(value).is_some() => {
                    return Err(CodecError::new(format_args!("duplicate argument `{name}`")));
                }
                Some(_) => known += 1,
                // Beyond the parameters, a message can have any number of names.
                None if count >= values.len() && (value == null || unknown.len() > 2 * values.len()) => {}
                None => unknown.push(Unknown { position: count, gap: known, name, value }),
            }
            count += 1;
        }

        let mut arguments = Self::by_position(values);
        arguments.match_unknown(unknown, count, null);
        Ok(arguments)
    }

    fn match_unknown(&mut self, mut unknown: Vec<Unknown<'_, V>>, count: usize, null: V) {
        let missing = Vec::from_iter((0..self.values.len()).filter(|index| self.is_missing(*index)));

        let has_same_count = count == self.values.len();
        for taken in unknown.extract_if(.., |sent| has_same_count && missing.contains(&sent.position)) {
            let placement = Placement::Taken { is_null: taken.value == null };
            self.values[taken.position] = Some(taken.value);
            self.renamed.push(Renamed { index: taken.position, name: taken.name.into(), placement });
        }

        unknown.retain(|sent| sent.value != null);
        for (earlier, index) in missing.into_iter().enumerate() {
            let in_gap = unknown.iter().find(|sent| sent.gap == index - earlier);
            if let Some(sent) = in_gap.or(unknown.first()).filter(|_| self.is_missing(index)) {
                let placement = if in_gap.is_some() { Placement::SameGap } else { Placement::Elsewhere };
                self.renamed.push(Renamed { index, name: format!("{:.64}", sent.name), placement });
            }
        }
    }

    /// Passes the parts of the tuple to `write`, in order.
    pub(in crate::codec) fn write_tuple(&self, write: &mut impl FnMut(TuplePart<V>)) {
        match self.values.len() {
            0 => write(TuplePart::Null),
            count => write_tuple(&self.values, tuple_depth(count), write),
        }
    }

    pub(in crate::codec) fn is_missing(&self, index: usize) -> bool {
        self.values[index].is_none()
    }
}

fn write_tuple<V: Copy>(values: &[Option<V>], depth: usize, write: &mut impl FnMut(TuplePart<V>)) {
    write(TuplePart::Start);
    for chunk in values.chunks(TUPLE_LEN_MAX.pow(depth as u32 - 1)) {
        match depth {
            1 => write(chunk[0].map_or(TuplePart::Null, TuplePart::Value)),
            _ => write_tuple(chunk, depth - 1, write),
        }
    }
    write(TuplePart::End);
}

/// Returns the part of a name that `rename_all` does not change.
pub(crate) fn letters(name: &str) -> impl Iterator<Item = char> {
    name.chars().filter(|letter| !matches!(letter, '_' | '-')).map(|letter| letter.to_ascii_lowercase())
}

/// Returns the error for an argument or a field that the type does not have, with the nearest known name.
pub(in crate::codec) fn unknown_name<'k>(
    kind: &str,
    name: &str,
    known: impl Iterator<Item = &'k str>,
) -> CodecError {
    /// Limits the time of the comparisons. The names in a map come from the request too.
    const COMPARED_MAX: usize = 128;

    let shorten = |name: &str| name.chars().take(64).collect::<String>();
    let letters = |name: &str| String::from_iter(letters(name).take(64));

    let wanted = letters(name);
    let known = known.take(COMPARED_MAX).filter(|known| *known != name);
    let distances = known.map(|known| (strsim::osa_distance(&wanted, &letters(known)), known));

    // A distant name is another field, and advice to use it would send the value there.
    let is_similar = |(distance, _): &(usize, &str)| *distance <= (wanted.len() / 3).max(1);
    let nearest = distances.filter(is_similar).min().map(|(_, known)| known);

    let advice = match nearest {
        Some(nearest) => format!("the nearest name is `{}`", shorten(nearest).escape_debug()),
        None => "no name is similar".to_owned(),
    };
    CodecError::new(format_args!("unknown {kind} `{}` ({advice})", shorten(name).escape_debug()))
}

/// Adds its position to an error in the tuple of arguments, starting with the name of the argument.
pub(in crate::codec) fn locate_argument_error(
    names: &[&'static str],
    is_missing: impl FnOnce(usize) -> bool,
    positions: &[Position<'_>],
    error: CodecError,
) -> CodecError {
    let depth = tuple_depth(names.len());
    let indices = positions.iter().take(depth).map(|position| position.count.saturating_sub(1));
    let index = indices.fold(0, |outer, index| outer * TUPLE_LEN_MAX + index);

    match names.get(index) {
        Some(name) if is_missing(index) => CodecError::new(format_args!("missing argument `{name}`")),
        Some(name) => locate_error(name, positions, depth, error),
        None => error,
    }
}

/// Adds its position to an error about a value that the message contains.
pub(in crate::codec) fn locate_in_message(
    names: ArgumentNames<'_>,
    positions: &[Position<'_>],
    error: CodecError,
) -> CodecError {
    match names {
        Some(names) => locate_argument_error(names, |_| false, positions, error),
        None => locate_error("", positions, 0, error),
    }
}
