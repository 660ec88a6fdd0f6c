//! The position of a reader in a value, for the codecs with names.

use super::erased::Hint;
use crate::codec::CodecError;

/// The position in an open container.
#[derive(Clone, Copy)]
pub(in crate::codec) struct Position<'m> {
    /// Empty if the container is not a struct or an enum.
    type_name: &'static str,
    /// The names that a struct reads.
    pub(in crate::codec) fields: Option<&'static [&'static str]>,
    /// The length of a tuple, and otherwise 0.
    len_min: usize,
    /// The number of elements or entries that were started.
    pub(in crate::codec) count: usize,
    /// The key of the current entry.
    pub(in crate::codec) key: Option<&'m str>,
    pub(in crate::codec) has_ended: bool,
}

impl<'m> Position<'m> {
    /// Returns the position at a key, or else at the element with this number, starting at 1.
    pub(in crate::codec) fn at(key: Option<&'m str>, count: usize) -> Self {
        Self { key, count, ..Self::new(&Hint::List) }
    }

    #[inline]
    pub(in crate::codec) fn new(hint: &Hint) -> Self {
        let type_name = hint.type_key().map_or("", |key| key.name);
        let len_min = if let Hint::Tuple(_, len) = hint { *len } else { 0 };
        let fields = if let Hint::Struct(_, fields) = hint { Some(*fields) } else { None };
        Self { type_name, fields, len_min, count: 0, key: None, has_ended: false }
    }

    pub(in crate::codec) fn is_at_unknown_field(&self) -> bool {
        self.fields.zip(self.key).is_some_and(|(fields, key)| !fields.contains(&key))
    }

    /// Moves to the next element, or behind the last one.
    #[inline]
    pub(in crate::codec) fn advance(&mut self, has_ended: bool) {
        self.has_ended = has_ended;
        self.key = None;
        self.count += usize::from(!has_ended);
    }

    /// Returns an error unless the type has read exactly the elements of the container.
    #[inline]
    pub(in crate::codec) fn check_end(&self) -> Result<(), CodecError> {
        match self {
            Self { has_ended: false, .. } => Err(CodecError::new("too many elements")),
            // serde can fill a short tuple with defaults. But the sender may have left out any element, not only the last.
            Self { count, len_min, .. } if count < len_min => {
                Err(CodecError::new(format_args!("expected {len_min} elements, found {count}")))
            }
            _ => Ok(()),
        }
    }
}

/// Adds the current type and path to an error. In the path, `root` replaces the outer `depth` containers.
pub(in crate::codec) fn locate_error(
    root: &str,
    positions: &[Position<'_>],
    depth: usize,
    error: CodecError,
) -> CodecError {
    let mut path = root.to_owned();
    for position in positions.iter().skip(depth).filter(|position| !position.has_ended) {
        match (position.key, position.count.checked_sub(1)) {
            (Some(key), _) => path += &format!(".{}", key.escape_debug().take(64).collect::<String>()),
            (None, Some(index)) => path += &format!("[{index}]"),
            (None, None) => {}
        }
    }

    let innermost_type = positions.iter().rfind(|position| !position.type_name.is_empty());
    let in_type = innermost_type.map(|position| format!(" in `{}`", position.type_name));
    let at_path = (!path.is_empty()).then(|| format!(" at `{}`", path.trim_start_matches('.')));
    let located = CodecError::new(format_args!(
        "{error}{}{}",
        in_type.unwrap_or_default(),
        at_path.unwrap_or_default()
    ));
    located.with_cause_of(&error)
}
