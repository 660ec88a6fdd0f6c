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

/// Returns the number of tuples around each of `count` arguments.
pub(crate) fn tuple_depth(count: usize) -> usize {
    count.saturating_sub(1).max(1).ilog(TUPLE_LEN_MAX) as usize + 1
}

/// The received arguments, in the order of the method's parameters. `V` is an encoded value.
pub(in crate::codec) struct Arguments<V> {
    pub(in crate::codec) values: Vec<Option<V>>,
    /// The name of the first unknown argument that has a value.
    pub(in crate::codec) unknown: Option<String>,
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
        Self { values, unknown: None }
    }

    /// `null` is the encoding of `None`.
    pub(in crate::codec) fn by_name<'a>(
        parameters: Parameters<'_>,
        null: V,
        received: impl Iterator<Item = Result<(Cow<'a, str>, V), CodecError>>,
    ) -> Result<Self, CodecError> {
        let mut values = vec![None; parameters.names.len()];
        let mut unknown = None;

        for argument in received {
            let (name, value) = argument?;
            match parameters.index_of(&name) {
                Some(index) if values[index].replace(value).is_some() => {
                    return Err(CodecError::new(format_args!("duplicate argument `{name}`")));
                }
                None if value != null && unknown.is_none() => unknown = Some(name.into_owned()),
                _ => {}
            }
        }
        Ok(Self { values, unknown })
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

/// Returns the known name of which `name` can be a misspelling.
pub fn nearest_name<'k>(name: &str, known: impl Iterator<Item = &'k str>) -> Option<&'k str> {
    /// Limits the time of the comparisons. The names in a map come from the request too.
    const COMPARED_MAX: usize = 128;

    let letters = |name: &str| String::from_iter(letters(name).take(64));

    let wanted = letters(name);
    let known = known.take(COMPARED_MAX).filter(|known| *known != name);
    let distances = known.map(|known| (strsim::osa_distance(&wanted, &letters(known)), known));

    // A distant name is another field, and advice to use it would send the value there.
    let is_similar = |(distance, _): &(usize, &str)| *distance <= (wanted.len() / 3).max(1);
    distances.filter(is_similar).min().map(|(_, known)| known)
}

/// Returns the error for an argument or a field that the type does not have, with the nearest known name.
pub(in crate::codec) fn unknown_name<'k>(
    kind: &str,
    name: &str,
    known: impl Iterator<Item = &'k str>,
) -> CodecError {
    let shorten = |name: &str| name.chars().take(64).collect::<String>();

    let advice = match nearest_name(name, known) {
        Some(nearest) => format!("the nearest name is `{}`", shorten(nearest).escape_debug()),
        None => "no name is similar".to_owned(),
    };
    CodecError::new(format_args!("unknown {kind} `{}` ({advice})", shorten(name).escape_debug()))
        .with_unknown_name(name)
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
