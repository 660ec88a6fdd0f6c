//! Matches received arguments with the parameters of a method, by their names.

use std::borrow::Cow;

use super::{
    erased::ErasedDeserializer,
    position::{Position, locate_error},
};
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
    /// Any other place. The missing argument could hold the value.
    Ignored,
}

/// Returns the number of tuples around each of `count` arguments.
pub(crate) fn tuple_depth(count: usize) -> usize {
    count.saturating_sub(1).max(1).ilog(TUPLE_LEN_MAX) as usize + 1
}

/// The received arguments, in the order of the method's parameters. `V` is an encoded value.
pub(in crate::codec) struct Arguments<V> {
    pub(in crate::codec) values: Vec<Option<V>>,
    renamed: Vec<Renamed>,
    /// The first of the unknown arguments that have a value.
    ignored: Vec<(String, V)>,
}

/// Reads a value as the optional argument with this index. Fails for a required one.
pub(in crate::codec) type ReadOptional<'f> =
    &'f dyn Fn(usize, &mut ErasedDeserializer<'_, '_>) -> Result<(), CodecError>;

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
        Self { values, renamed: Vec::new(), ignored: Vec::new() }
    }

    /// `null` is the encoding of `None`.
    pub(in crate::codec) fn by_name<'a>(
        parameters: Parameters<'_>,
        null: V,
        received: impl Iterator<Item = Result<(Cow<'a, str>, V), CodecError>>,
    ) -> Result<Self, CodecError> {
        let mut values = vec![None; parameters.names.len()];
        let mut unknown = Vec::new();
        let mut count = 0;

        for argument in received {
            let (name, value) = argument?;
            match parameters.index_of(&name) {
                Some(index) if values[index].replace(value).is_some() => {
                    return Err(CodecError::new(format_args!("duplicate argument `{name}`")));
                }
                Some(_) => {}
                // Beyond the parameters, a message can have any number of names.
                None if count >= values.len() && (value == null || unknown.len() > 2 * values.len()) => {}
                None => unknown.push((count, name.into_owned(), value)),
            }
            count += 1;
        }

        let mut arguments = Self::by_position(values);
        for (index, name, value) in unknown {
            if count == arguments.values.len() && arguments.is_missing(index) {
                arguments.values[index] = Some(value);
                arguments.renamed.push(Renamed {
                    index,
                    name,
                    placement: Placement::Taken { is_null: value == null },
                });
            } else if value != null {
                arguments.ignored.push((name, value));
            }
        }
        Ok(arguments)
    }

    /// Returns the arguments that were found by their positions, and the first ignored one that `fits` a missing one.
    pub(in crate::codec) fn renamed(mut self, fits: impl Fn(usize, V) -> bool) -> Vec<Renamed> {
        let lost = self.ignored.into_iter().find_map(|(name, value)| {
            let index =
                (0..self.values.len()).find(|&index| self.values[index].is_none() && fits(index, value))?;
            Some(Renamed { index, name, placement: Placement::Ignored })
        });
        self.renamed.extend(lost);
        self.renamed
    }

    /// Passes the parts of the tuple to `write`, in order.
    pub(in crate::codec) fn write_tuple(&self, write: &mut impl FnMut(TuplePart<V>)) {
        match self.values.len() {
            0 => write(TuplePart::Null),
            count => write_tuple(&self.values, tuple_depth(count), write),
        }
    }

    /// Returns the name of an unknown argument that has a value.
    pub(in crate::codec) fn first_ignored(&self) -> Option<&str> {
        self.ignored.first().map(|(name, _)| name.as_str())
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
        .into_unknown_field()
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
