//! Matches received arguments with the parameters of a method, by their names.

use std::borrow::Cow;

use super::{
    CodecError,
    position::{Position, locate_error},
};

/// The length of the longest tuple that serde supports. The generated code puts more arguments into a tuple of tuples.
const TUPLE_LEN_MAX: usize = 16;

/// The names of the arguments, if a value is the tuple of a method's arguments.
pub(super) type ArgumentNames<'n> = Option<&'n [&'static str]>;

/// Returns the number of tuples around each of `count` arguments.
pub(crate) fn tuple_depth(count: usize) -> usize {
    count.saturating_sub(1).max(1).ilog(TUPLE_LEN_MAX) as usize + 1
}

/// The received arguments, in the order of the method's parameters. `V` is an encoded value.
pub(super) struct Arguments<'a, V> {
    pub(super) values: Vec<Option<V>>,
    /// The first argument that was found by its position: its name in the message, and its name in the method.
    renamed: Option<(Cow<'a, str>, &'static str)>,
}

/// A part of the tuple of arguments.
pub(super) enum TuplePart<V> {
    Start,
    Value(V),
    /// A missing argument, or `()` in place of the tuple. An `Option` reads it as `None`.
    Null,
    End,
}

impl<'a, V: Copy> Arguments<'a, V> {
    pub(super) fn by_position(values: Vec<Option<V>>) -> Self {
        Self { values, renamed: None }
    }

    pub(super) fn by_name(
        names: &[&'static str],
        received: impl Iterator<Item = Result<(Cow<'a, str>, V), CodecError>>,
    ) -> Result<Self, CodecError> {
        let mut arguments = Self::by_position(vec![None; names.len()]);
        let mut unknown = vec![None; names.len()];
        let mut count = 0;

        for argument in received {
            let (name, value) = argument?;
            let index = names.iter().position(|known| *known == name);
            if let (None, Some(slot)) = (index, unknown.get_mut(count)) {
                *slot = Some((name, value));
            } else if index.and_then(|index| arguments.values[index].replace(value)).is_some() {
                return Err(CodecError::new(format_args!("duplicate argument `{name}`")));
            }
            count += 1;
        }

        // An unknown argument at the position of a missing one was renamed.
        if count == names.len() {
            for ((slot, unknown), name) in arguments.values.iter_mut().zip(unknown).zip(names) {
                if let (None, Some((key, value))) = (&slot, unknown) {
                    *slot = Some(value);
                    arguments.renamed.get_or_insert((key, name));
                }
            }
        }
        Ok(arguments)
    }

    /// Passes the parts of the tuple to `write`, in order.
    pub(super) fn write_tuple(&self, write: &mut impl FnMut(TuplePart<V>)) {
        match self.values.len() {
            0 => write(TuplePart::Null),
            count => write_tuple(&self.values, tuple_depth(count), write),
        }
    }

    /// Returns an error if an unknown argument was taken for a renamed one.
    pub(super) fn reject_renamed(&self) -> Result<(), CodecError> {
        let Some((unknown, name)) = &self.renamed else { return Ok(()) };
        let unknown = format!("{unknown:?}");
        Err(CodecError::new(format_args!("unknown argument {unknown:.64} in place of `{name}`")))
    }

    pub(super) fn is_missing(&self, index: usize) -> bool {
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

/// Returns the error for an argument or a field that the type does not have, with the nearest known name.
pub(super) fn unknown_name<'k>(kind: &str, name: &str, known: impl Iterator<Item = &'k str>) -> CodecError {
    /// Limits the time of the comparisons. The names in a map come from the request too.
    const COMPARED_MAX: usize = 128;

    let shorten = |name: &str| name.chars().take(64).collect::<String>();
    let letters = |name: &str| shorten(name).to_lowercase().replace(['_', '-'], "");

    let wanted = letters(name);
    let known = known.take(COMPARED_MAX).filter(|known| *known != name);
    let nearest = known.min_by_key(|known| strsim::osa_distance(&wanted, &letters(known)));

    let advice = match nearest {
        Some(nearest) => format!("the nearest name is `{}`", shorten(nearest).escape_debug()),
        None => "remove it".to_owned(),
    };
    CodecError::new(format_args!("unknown {kind} `{}` ({advice})", shorten(name).escape_debug()))
}

/// Adds its position to an error in the tuple of arguments, starting with the name of the argument.
pub(super) fn locate_argument_error(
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
