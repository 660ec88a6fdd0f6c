//! Selectors of workers by their tags, such as `role=worker,zone in (eu-1, eu-2),!draining`.

mod mismatch;
mod parse;
#[cfg(test)]
mod tests;

use std::{collections::BTreeMap, fmt, str::FromStr, sync::Arc};

use rpcnet::workspace::text::Printable;

/// A condition on the tags of a worker, such as `role=worker, zone in (eu-1, eu-2)`.
///
/// ```
/// # use rpcnet_cluster::Selector;
/// let selector: Selector = "role=worker, zone in (eu-1, eu-2)".parse()?;
/// assert_eq!(selector.as_str(), "role=worker, zone in (eu-1, eu-2)");
///
/// let error = "role=worker,,gpu".parse::<Selector>().unwrap_err();
/// assert_eq!(
///     error.to_string(),
///     "selector `role=worker,,gpu`: expected a tag name or `!` at character 13, found `,`"
/// );
/// # Ok::<(), rpcnet_cluster::SelectorError>(())
/// ```
///
/// | requirement | matches workers |
/// |---|---|
/// | `role=worker` | whose tag `role` has the value `worker` |
/// | `role in (web, api)` | whose tag `role` has one of the values |
/// | `zone!=eu-1` | whose tag `zone` has another value or does not exist |
/// | `gpu` | with a tag `gpu`, whatever its value |
/// | `!gpu` | without a tag `gpu` |
///
/// A selector consists of one or more requirements, separated by commas. A worker matches if it meets all of them. Names and
/// values can contain all characters except white space and `, = ! ( )`. White space between the parts is ignored. Quotes and
/// colons have no special meaning, so `role="web"` and `role:web` do not match the tag `role=web`.
///
/// The syntax and its meaning are those of Kubernetes label selectors
/// (<https://kubernetes.io/docs/concepts/overview/working-with-objects/labels/>), with one exception: an empty selector is
/// an error, because it is usually a forgotten setting.
///
/// Cheap to clone. Matching costs one lookup per requirement.
#[derive(Clone, PartialEq, Eq)]
pub struct Selector {
    text: Arc<str>,
    requirements: Arc<[Requirement]>,
    mismatch: Mismatch,
}

/// In a [`SelectError`](crate::SelectError), whose fields are fixed: why no worker matched. It does not affect equality.
#[derive(Clone, Default, Eq)]
struct Mismatch(Option<Arc<str>>);

impl PartialEq for Mismatch {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Selector {
    /// The maximum length of a selector in bytes. It bounds the cost of matching.
    pub const LENGTH_MAX: usize = 1024;

    /// Returns whether a worker with these tags matches.
    pub fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        self.requirements.iter().all(|requirement| requirement.matches(tags))
    }

    /// Returns the text of the selector.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// Stores the result of [`explain_mismatch`](Self::explain_mismatch).
    pub(crate) fn with_mismatch<'a>(
        self,
        nodes: impl Iterator<Item = &'a BTreeMap<String, String>> + Clone,
    ) -> Self {
        Self { mismatch: Mismatch(Some(self.explain_mismatch(nodes).into())), ..self }
    }

    pub(crate) fn mismatch(&self) -> &str {
        self.mismatch.0.as_deref().unwrap_or_default()
    }
}

impl FromStr for Selector {
    type Err = SelectorError;

    fn from_str(text: &str) -> Result<Self, SelectorError> {
        if text.len() > Self::LENGTH_MAX {
            return Err(SelectorError::TooLong { length: text.len() });
        }
        let requirements = parse::parse_requirements(text)?;
        Ok(Self { text: text.into(), requirements: requirements.into(), mismatch: Mismatch::default() })
    }
}

impl fmt::Display for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl fmt::Debug for Selector {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Selector({:?})", self.text)
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum Requirement {
    Exists { tag: String },
    DoesNotExist { tag: String },
    Equals { tag: String, value: String },
    NotEquals { tag: String, value: String },
    In { tag: String, values: Vec<String> },
}

impl Requirement {
    fn matches(&self, tags: &BTreeMap<String, String>) -> bool {
        match self {
            Requirement::Exists { tag } => tags.contains_key(tag),
            Requirement::DoesNotExist { tag } => !tags.contains_key(tag),
            Requirement::Equals { tag, value } => tags.get(tag) == Some(value),
            Requirement::NotEquals { tag, value } => tags.get(tag) != Some(value),
            Requirement::In { tag, values } => tags.get(tag).is_some_and(|value| values.contains(value)),
        }
    }
}

/// The error for an invalid [`Selector`].
///
/// ```
/// use rpcnet_cluster::{Selector, SelectorError};
///
/// let Err(SelectorError::Syntax { position, expected, .. }) = "role=".parse::<Selector>() else { panic!() };
/// println!("expected {expected} at character {position}");
/// ```
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum SelectorError {
    /// The selector has a syntax error.
    #[error("selector `{}`: expected {expected} at character {position}, found {}", Printable(selector), Found(*found))]
    Syntax {
        /// The text of the selector.
        selector: String,
        /// The position of the error in characters, starting at 1.
        position: usize,
        /// The tokens that are valid at this position.
        expected: &'static str,
        /// The character at this position; `None` at the end of the selector.
        found: Option<char>,
    },
    /// The selector is longer than [`Selector::LENGTH_MAX`].
    #[error("selector too long: {length} bytes (limit: {})", Selector::LENGTH_MAX)]
    TooLong {
        /// The length of the selector in bytes.
        length: usize,
    },
}

/// Formats the character at the position of a syntax error.
struct Found(Option<char>);

impl fmt::Display for Found {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(character) => write!(f, "`{}`", Printable(character)),
            None => f.write_str("the end"),
        }
    }
}
