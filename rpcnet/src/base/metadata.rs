//! Metadata of a call: text values that are sent together with the arguments.

use std::{collections::BTreeMap, fmt};

/// Named text values that are sent with a call. The handler reads them with
/// [`Context::metadata`](crate::Context::metadata).
///
/// Names consist of `a`–`z`, digits, `-`, `_` and `.`. Values can be any text without control characters.
///
/// Use metadata for information that all methods share, such as a tenant or a token, and arguments for everything else.
///
/// ```
/// # use rpcnet::{CallOptions, Metadata};
/// let metadata = Metadata::new().with("tenant", "acme")?;
/// assert_eq!(metadata.get("tenant"), Some("acme"));
/// let options = CallOptions::new().metadata(metadata);
/// # Ok::<(), rpcnet::InvalidMetadata>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Metadata {
    pairs: BTreeMap<Box<str>, Box<str>>,
    /// The encoded size in bytes.
    encoded_len: usize,
}

/// An error that occurs when invalid metadata is added.
///
/// ```
/// use rpcnet::Metadata;
///
/// let error = Metadata::new().insert("Two Words", "…").unwrap_err();
/// assert!(error.to_string().starts_with("invalid metadata name `Two Words`"));
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum InvalidMetadata {
    /// The name is empty, too long or contains invalid characters.
    #[error(
        "invalid metadata name `{}`: use 1 to {NAME_MAX} characters of a–z, 0–9, `-`, `_` and `.`",
        name.escape_debug()
    )]
    Name {
        /// The rejected name, truncated to 64 characters.
        name: String,
    },
    /// The value contains a control character, such as a line break.
    #[error("invalid value of metadata `{name}`: control character {character:?} at byte {position}")]
    Value {
        /// The name of the metadata.
        name: String,
        /// The position in the value, in bytes.
        position: usize,
        /// The control character.
        character: char,
    },
    /// The metadata exceeds [`Metadata::BYTES_MAX`].
    #[error(
        "metadata is too long: {bytes} bytes, the limit is {} (`Metadata::BYTES_MAX`)",
        Metadata::BYTES_MAX
    )]
    TooLong {
        /// The size that the metadata would have.
        bytes: usize,
    },
    /// The metadata already has [`Metadata::PAIRS_MAX`] pairs.
    #[error("too many metadata pairs: the limit is {} (`Metadata::PAIRS_MAX`)", Metadata::PAIRS_MAX)]
    TooManyPairs,
}

/// The maximum length of a name in bytes.
const NAME_MAX: usize = 64;

impl Metadata {
    /// The maximum encoded size in bytes: names and values, plus 4 bytes per pair. gRPC and HTTP servers commonly have
    /// the same limit.
    pub const BYTES_MAX: usize = 8 << 10;

    /// The maximum number of pairs. HTTP servers commonly have the same limit. The receiver allocates memory for each
    /// pair, so many short ones would take longer than the rest of the call.
    pub const PAIRS_MAX: usize = 100;

    /// Creates empty metadata.
    pub fn new() -> Self {
        Self::default()
    }

    /// Adds a pair, and returns the metadata. Replaces an existing value with the same name.
    ///
    /// # Errors
    ///
    /// Returns an error if the name or the value is invalid, or if the metadata would exceed
    /// [`BYTES_MAX`](Self::BYTES_MAX) or [`PAIRS_MAX`](Self::PAIRS_MAX).
    pub fn with(mut self, name: &str, value: &str) -> Result<Self, InvalidMetadata> {
        self.insert(name, value)?;
        Ok(self)
    }

    /// Adds a pair. Replaces an existing value with the same name.
    ///
    /// # Errors
    ///
    /// Returns the same errors as [`with`](Self::with), and leaves the metadata unchanged.
    pub fn insert(&mut self, name: &str, value: &str) -> Result<(), InvalidMetadata> {
        check_name(name)?;
        check_value(name, value)?;
        let replaced = self.get(name).map(|old| pair_len(name, old));
        if replaced.is_none() && self.pairs.len() >= Self::PAIRS_MAX {
            return Err(InvalidMetadata::TooManyPairs);
        }
        let bytes = self.encoded_len - replaced.unwrap_or(0) + pair_len(name, value);
        if bytes > Self::BYTES_MAX {
            return Err(InvalidMetadata::TooLong { bytes });
        }
        self.encoded_len = bytes;
        self.pairs.insert(name.into(), value.into());
        Ok(())
    }

    pub(crate) fn remove(&mut self, name: &str) {
        if let Some(value) = self.pairs.remove(name) {
            self.encoded_len -= pair_len(name, &value);
        }
    }

    /// Returns the value with this name.
    pub fn get(&self, name: &str) -> Option<&str> {
        self.pairs.get(name).map(|value| &**value)
    }

    /// Returns all pairs, sorted by name.
    pub fn iter(&self) -> impl Iterator<Item = (&str, &str)> {
        self.pairs.iter().map(|(name, value)| (&**name, &**value))
    }

    /// Returns whether there are no pairs.
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Returns the encoded size in bytes.
    pub(crate) fn encoded_len(&self) -> usize {
        self.encoded_len
    }
}

fn pair_len(name: &str, value: &str) -> usize {
    4 + name.len() + value.len()
}

fn check_name(name: &str) -> Result<(), InvalidMetadata> {
    let allowed = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"-_.".contains(&byte);
    if name.is_empty() || name.len() > NAME_MAX || !name.bytes().all(allowed) {
        let name = name.chars().take(NAME_MAX).collect();
        return Err(InvalidMetadata::Name { name });
    }
    Ok(())
}

fn check_value(name: &str, value: &str) -> Result<(), InvalidMetadata> {
    match value.char_indices().find(|(_, character)| character.is_control()) {
        None => Ok(()),
        Some((at, character)) => {
            Err(InvalidMetadata::Value { name: name.to_owned(), position: at, character })
        }
    }
}

impl fmt::Display for Metadata {
    /// Writes only the names, because values can be secrets.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names: Vec<_> = self.iter().map(|(name, _)| name).collect();
        f.write_str(&names.join(", "))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn insert_replaces_the_value_with_the_same_name() {
        let metadata = Metadata::new().with("tenant", "a").unwrap().with("tenant", "b").unwrap();
        assert_eq!(metadata.iter().collect::<Vec<_>>(), [("tenant", "b")]);
    }

    #[test]
    fn insert_rejects_invalid_names_and_values() {
        let mut metadata = Metadata::new();
        for name in ["", "Tenant", "a b", "ä", &"x".repeat(65)] {
            assert!(matches!(metadata.insert(name, ""), Err(InvalidMetadata::Name { .. })), "{name}");
        }
        let line_break = InvalidMetadata::Value { name: "a".into(), position: 1, character: '\n' };
        assert_eq!(metadata.insert("a", "x\ny"), Err(line_break));
        assert!(metadata.is_empty());
    }

    #[test]
    fn insert_enforces_the_size_limit() {
        let mut metadata = Metadata::new();
        metadata.insert("a", &"x".repeat(Metadata::BYTES_MAX - 5)).expect("within the limit");
        assert_eq!(
            metadata.insert("b", ""),
            Err(InvalidMetadata::TooLong { bytes: Metadata::BYTES_MAX + 5 })
        );
        metadata.insert("a", "").expect("a shorter value");
        metadata.insert("b", "").expect("within the limit again");
    }

    #[test]
    fn insert_enforces_the_number_of_pairs() {
        let mut metadata = Metadata::new();
        (0..Metadata::PAIRS_MAX).for_each(|n| metadata.insert(&n.to_string(), "").expect("within the limit"));
        assert_eq!(metadata.insert("more", ""), Err(InvalidMetadata::TooManyPairs));
        metadata.insert("7", "another").expect("replacing a value adds no pair");
    }
}
