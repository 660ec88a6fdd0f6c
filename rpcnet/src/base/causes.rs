//! The causes of an `AppError`, as texts and as a chain of errors.

use std::{error::Error, fmt};

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The maximum length of a chain. The chain of a user's error can be endless, and a peer can send any number of texts.
const CAUSES_MAX: usize = 16;

/// Has the encoding of a `Vec<String>`.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct Causes(Option<Box<(Vec<String>, Link)>>);

#[derive(Debug, Clone, PartialEq, Eq)]
struct Link {
    text: String,
    next: Option<Box<Link>>,
}

impl Causes {
    pub(super) fn of(error: &dyn Error) -> Self {
        Self::new(sources(error).map(ToString::to_string).collect())
    }

    fn new(texts: Vec<String>) -> Self {
        let link =
            |next: Option<Link>, text: &String| Some(Link { text: text.clone(), next: next.map(Box::new) });
        let first = texts.iter().take(CAUSES_MAX).rfold(None, link);

        Self(first.map(|first| Box::new((texts, first))))
    }

    pub(super) fn texts(&self) -> &[String] {
        self.0.as_deref().map_or(&[], |(texts, _)| texts)
    }

    pub(super) fn first(&self) -> Option<&(dyn Error + 'static)> {
        Some(&self.0.as_ref()?.1)
    }
}

/// Returns the causes of an error, starting with the direct one.
pub(crate) fn sources(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source()).take(CAUSES_MAX)
}

impl Serialize for Causes {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.texts().serialize(serializer)
    }
}

impl<'de> Deserialize<'de> for Causes {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        Vec::deserialize(deserializer).map(Self::new)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl Error for Link {
    fn source(&self) -> Option<&(dyn Error + 'static)> {
        Some(self.next.as_deref()?)
    }
}
