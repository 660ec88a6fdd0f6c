//! Explains why a selector matches no node.

use std::collections::{BTreeMap, BTreeSet};

use rpcnet::workspace::text::{is_blank, is_quote};

use super::{Requirement, Selector, parse::is_word_char};

/// The maximum number of tags in a message.
const TAGS_LISTED_MAX: usize = 12;
/// The prefix of the tags that RpcNet sets.
const INTERNAL_PREFIX: &str = "rpcnet.";

impl Selector {
    /// Returns the end of an error message: the selector that was probably meant, and the tags that exist.
    ///
    /// It is empty if there is no node, or if one matches.
    pub(crate) fn explain_mismatch<'a>(
        &self,
        nodes: impl Iterator<Item = &'a BTreeMap<String, String>> + Clone,
    ) -> String {
        if nodes.clone().next().is_none() || nodes.clone().any(|tags| self.matches(tags)) {
            return String::new();
        }

        let tags = self.list_tags(nodes.clone());
        let matches_a_node = |selector: &Self| nodes.clone().any(|tags| selector.matches(tags));
        match self.corrections().find(matches_a_node) {
            Some(meant) => format!("; {tags}; did you mean `{}`?", meant.as_str().escape_debug()),
            None => format!("; {tags}"),
        }
    }

    /// Returns whether a condition excludes a quoted word. It then excludes no node, and no error would show the mistake.
    pub(crate) fn negates_quoted_word(&self) -> bool {
        self.requirements.iter().any(|requirement| match requirement {
            Requirement::NotEquals { value: word, .. } | Requirement::DoesNotExist { tag: word } => {
                word.contains(is_quote)
            }
            _ => false,
        })
    }

    /// Returns this selector without quotes and invisible characters, and then also with `=` in the place of `:`.
    fn corrections(&self) -> impl Iterator<Item = Self> {
        let unquoted = self.text.replace(|c| is_quote(c) || is_blank(c) && !c.is_whitespace(), "");
        let with_equals = unquoted.replace(':', "=");

        [unquoted, with_equals].into_iter().filter_map(|text| text.trim().parse().ok())
    }

    /// Lists the distinct tags of the nodes, starting with those whose names occur in the selector.
    fn list_tags<'a>(&self, nodes: impl Iterator<Item = &'a BTreeMap<String, String>>) -> String {
        let tags: BTreeSet<_> = nodes.flatten().collect();
        let (mut listed, others): (Vec<_>, Vec<_>) =
            tags.into_iter().partition(|(name, _)| self.text.contains(name.as_str()));
        listed.extend(others.into_iter().filter(|(name, _)| !name.starts_with(INTERNAL_PREFIX)));

        let first = listed.iter().take(TAGS_LISTED_MAX);
        let words: Vec<_> = first.map(|(name, value)| format!("{}={}", show(name), show(value))).collect();
        match listed.len() - words.len() {
            _ if words.is_empty() => "they have no tags".to_owned(),
            0 => format!("their tags: {}", words.join(", ")),
            more => format!("their tags: {} and {more} more", words.join(", ")),
        }
    }
}

/// Returns a name or value as it is, or with quotes and escapes if it is not a plain word.
fn show(word: &str) -> String {
    let is_plain = !word.is_empty() && word.chars().all(|c| is_word_char(c) && c.escape_debug().len() == 1);
    if is_plain { word.to_owned() } else { format!("{word:?}") }
}
