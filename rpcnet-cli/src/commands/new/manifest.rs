//! The manifest of an existing workspace.
//!
//! An edit only inserts text. `toml_edit` finds the position, but does not print the result, because it would convert the line ends.

use std::{ops::Range, path::Path};

use toml_edit::{Array, Document, Item, TableLike, Value};

pub(super) struct Manifest(Document<String>);

impl Manifest {
    pub(super) fn parse(text: String) -> Result<Self, String> {
        // The full error would quote a line, which can have a token.
        Document::parse(text).map(Self).map_err(|error| error.message().to_owned())
    }

    pub(super) fn text(&self) -> &str {
        self.0.raw()
    }

    /// Returns the item with a key such as `workspace.members`.
    pub(super) fn get(&self, key: &str) -> Option<&Item> {
        key.split('.').try_fold(self.0.as_item(), |item, part| item.get(part))
    }

    /// Returns the entries of a list in `[workspace]`.
    pub(super) fn entries(&self, list: &str) -> impl Iterator<Item = &str> {
        self.list(list).into_iter().flatten().filter_map(Value::as_str)
    }

    /// Returns the keys that a package can inherit.
    pub(super) fn package_keys(&self) -> impl Iterator<Item = &str> {
        let table = self.get("workspace.package").and_then(Item::as_table_like);
        table.into_iter().flat_map(TableLike::iter).map(|(key, _)| key)
    }

    /// Returns whether cargo uses its first resolver, which is the default before the edition 2021 and without a package.
    pub(super) fn has_resolver_1(&self) -> bool {
        let string = |key| self.get(key).and_then(Item::as_str);
        if let Some(resolver) = string("workspace.resolver").or_else(|| string("package.resolver")) {
            return resolver == "1";
        }

        let inherits = self.get("package.edition.workspace").is_some();
        let edition = string(if inherits { "workspace.package.edition" } else { "package.edition" });
        edition.is_none_or(|edition| edition < "2021")
    }

    /// Appends an entry to a list in `[workspace]`. Returns `None` if that table is inline or has dotted keys, and lacks the list.
    pub(super) fn with_entry(&self, list: &str, entry: &str) -> Option<Self> {
        let entry = toml_string(entry);
        let text = match self.list(list) {
            Some(array) => self.append(array, &entry)?,
            None => self.add_line(&format!("{list} = [{entry}]"))?,
        };
        Self::parse(text).ok()
    }

    fn list(&self, list: &str) -> Option<&Array> {
        self.get("workspace")?.get(list)?.as_array()
    }

    fn append(&self, array: &Array, entry: &str) -> Option<String> {
        let mut text = self.text().to_owned();
        let bracket = array.span()?.end - 1;
        let last = array.iter().last().and_then(Value::span);

        let bracket_line = self.line_start(bracket);
        if !text[bracket_line..bracket].trim().is_empty() {
            match last {
                Some(last) => text.insert_str(last.end, &format!(", {entry}")),
                None => text.insert_str(bracket, entry),
            }
            return Some(text);
        }

        // The entry gets a line of its own, so that a comment stays with the entry before it.
        let indent = last.as_ref().and_then(|last| self.indent(last)).unwrap_or("    ");
        text.insert_str(bracket_line, &format!("{indent}{entry},{}", self.line_end()));
        if let Some(last) = last
            && !array.trailing_comma()
        {
            text.insert(last.end, ',');
        }
        Some(text)
    }

    fn add_line(&self, line: &str) -> Option<String> {
        let (text, end) = (self.text(), self.line_end());
        let table = self.get("workspace")?.as_table()?;

        // The manifest has only tables such as `[workspace.dependencies]`.
        if table.is_implicit() {
            return Some(format!("{text}{end}[workspace]{end}{line}{end}"));
        }

        let header = table.span()?.start;
        Some(match text[header..].find('\n') {
            Some(length) => {
                let (before, after) = text.split_at(header + length + 1);
                format!("{before}{line}{end}{after}")
            }
            None => format!("{text}{end}{line}{end}"),
        })
    }

    /// Returns the white space before a value that starts its line.
    fn indent(&self, value: &Range<usize>) -> Option<&str> {
        let before = &self.text()[self.line_start(value.start)..value.start];
        before.trim().is_empty().then_some(before)
    }

    fn line_start(&self, position: usize) -> usize {
        self.text()[..position].rfind('\n').map_or(0, |newline| newline + 1)
    }

    fn line_end(&self) -> &'static str {
        if self.text().contains("\r\n") { "\r\n" } else { "\n" }
    }
}

/// TOML has the escapes of JSON, and needs one more.
pub(super) fn toml_string(text: &str) -> String {
    serde_json::Value::from(text).to_string().replace('\x7f', "\\u007f")
}

/// Returns a relative path in the form that works on each system.
pub(super) fn with_slashes(path: &Path) -> String {
    Vec::from_iter(path.iter().map(|part| part.to_string_lossy())).join("/")
}
