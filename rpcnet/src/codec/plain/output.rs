//! Removes the tags from the JSON of a response.

use std::borrow::Cow;

use super::{Result, scalar};
use crate::codec::{
    CodecError,
    check::received::DEPTH_MAX,
    json::{
        BYTES_TAG, FLOAT_TAG, MAP_TAG, RAW_TAG, SOME_TAG,
        cursor::{self, Cursor},
    },
};

/// The form of the JSON in a response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Output {
    /// Plain JSON.
    Plain,
    /// Plain JSON with strings for the integers that JavaScript would round.
    LargeIntegerStrings,
}

impl Output {
    /// Converts a text in [`Codec::Json`](crate::Codec::Json).
    ///
    /// # Errors
    ///
    /// Returns an error if the text needs a conversion and is not valid.
    pub fn convert(self, text: &str) -> Result<Cow<'_, str>> {
        let needs_conversion = match self {
            Self::Plain => text.contains(r#"{"$"#),
            Self::LargeIntegerStrings => true,
        };
        if !needs_conversion {
            return Ok(text.into());
        }

        let cursor = Cursor::new(cursor::validate(text.as_bytes())?);
        let mut converter = Converter { output: self, cursor, text: String::with_capacity(text.len()) };
        converter.value(0)?;
        Ok(converter.text.into())
    }
}

struct Converter<'t> {
    output: Output,
    cursor: Cursor<'t>,
    text: String,
}

impl Converter<'_> {
    fn value(&mut self, depth: usize) -> Result {
        if depth > DEPTH_MAX {
            return Err(CodecError::too_deep());
        }

        match self.cursor.peek() {
            Some(b'{') if self.tagged_value(depth)? => self.cursor.expect("}"),
            Some(b'{') => self.container(["{", "}"], ["{", "}"], |this| {
                this.text += this.cursor.take_value()?;
                this.text.push(':');
                this.value(depth + 1)
            }),
            Some(b'[') => self.container(["[", "]"], ["[", "]"], |this| this.value(depth + 1)),
            _ => {
                let scalar = self.cursor.take_value()?;
                let is_quoted =
                    self.output == Output::LargeIntegerStrings && scalar::large_integer(scalar).is_some();
                let quote = if is_quoted { "\"" } else { "" };

                self.text.extend([quote, scalar, quote]);
                Ok(())
            }
        }
    }

    /// Converts the elements between the brackets `from`, and writes them between the brackets `to`.
    fn container(
        &mut self,
        from: [&str; 2],
        to: [&str; 2],
        mut element: impl FnMut(&mut Self) -> Result,
    ) -> Result {
        self.cursor.expect(from[0])?;
        self.text += to[0];

        let mut separator = "";
        while !self.cursor.take(from[1]) {
            self.text += std::mem::replace(&mut separator, ",");
            element(self)?;
        }

        self.text += to[1];
        Ok(())
    }

    /// Converts the content of an object with a tag. Returns false if the next object is an ordinary one.
    fn tagged_value(&mut self, depth: usize) -> Result<bool> {
        if let Some(json) = self.take_raw_value() {
            self.text += &json;
        } else if self.cursor.take_tag(SOME_TAG) || self.cursor.take_tag(BYTES_TAG) {
            self.value(depth + 1)?;
        } else if self.cursor.take_tag(FLOAT_TAG) {
            self.text += &self.cursor.take_value()?.replace("inf", "Infinity");
        } else if self.cursor.take_tag(MAP_TAG) {
            self.container(["[", "]"], ["{", "}"], |this| this.pair(depth + 1))?;
        } else {
            return Ok(false);
        }
        Ok(true)
    }

    /// A map of the user can have the same key as a `RawValue`, so the content must be checked before it becomes JSON.
    fn take_raw_value(&mut self) -> Option<String> {
        let mut ahead = self.cursor;
        let json = ahead.take_tag(RAW_TAG).then(|| ahead.take_string().ok()).flatten()?;
        cursor::validate(json.as_bytes()).ok().filter(|_| ahead.peek() == Some(b'}'))?;

        self.cursor = ahead;
        Some(json.into_owned())
    }

    fn pair(&mut self, depth: usize) -> Result {
        self.cursor.expect("[")?;
        let (start, place) = (self.text.len(), self.cursor.place());
        self.value(depth)?;

        if !self.text[start..].starts_with('"') {
            let key = serde_json::to_string(&self.text.split_off(start)).map_err(CodecError::new)?;
            // The escapes double with each map that is a key.
            if key.len() > 16 * (place - self.cursor.place()) {
                return Err(CodecError::new("the keys of maps are nested too deeply"));
            }
            self.text += &key;
        }

        self.text.push(':');
        self.value(depth)?;
        self.cursor.expect("]")
    }
}
