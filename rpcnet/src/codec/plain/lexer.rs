//! Splits plain JSON, or JSON with tags, into items, and records which values serde has copied into a buffer.

use std::collections::BTreeSet;

use super::{Result, scalar};
use crate::codec::{
    json::{
        cursor::{self, Cursor, Scratch},
        lexer::{Brackets, JsonLexer},
    },
    model::{
        arguments::{letters, unknown_name},
        erased::{Hint, Scalar, Token},
    },
    reader::{Item, Lexer, Next},
};

/// The name in probes that no field and no variant has.
pub(super) const UNKNOWN_NAME: &str = "\0";

/// The kind of JSON in a message.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Dialect {
    Plain,
    /// [`Codec::Json`](crate::Codec::Json), whose values need no conversion.
    Tagged,
}

/// The meaning of a value in a buffer, whose type the lexer cannot see.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Form {
    AsWritten,
    /// A string as a number, `5.0` as an integer, or a key as the JSON that it contains.
    Converted,
    Base64,
}

/// A change of the message, whose effect shows how a type reads a value.
#[derive(Clone, Copy)]
pub(super) enum Probe {
    Replace(Replacement),
    /// Repeats a key after its value, with [`Replacement::Poison`].
    Repeat,
    /// Starts an object with this member, with [`Replacement::Poison`].
    Insert(&'static str),
}

pub(super) const POISON: Probe = Probe::Replace(Replacement::Poison);
pub(super) const UNKNOWN_TAG: Probe = Probe::Replace(Replacement::Text(UNKNOWN_NAME));

/// A value that is not in the message.
#[derive(Clone, Copy)]
pub(super) enum Replacement {
    Text(&'static str),
    /// Bytes that are not UTF-8.
    Binary,
    EmptyList,
    /// A list with such bytes and then `true`, which no usual type accepts.
    Poison,
}

/// Why a value needs a review.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Mark {
    None,
    /// It is in a buffer.
    Hidden,
    /// A struct has ignored it.
    Ignored,
    /// A type of unknown structure has skipped it, or has got it as a float with other digits.
    Untyped,
}

/// The findings of a lexer besides the items. Values are identified by their [places](Cursor::place).
#[derive(Default)]
pub(super) struct Observations {
    /// Empty if no value has a mark.
    marks: Vec<Mark>,
    /// The address and the place of each string in a buffer.
    strings: Vec<(usize, usize)>,
    /// The container in which the lexer has advanced last.
    pub(super) last_container: usize,
    /// The last value that a struct has ignored, and the fields of this struct.
    pub(super) last_ignored: Option<(usize, &'static [&'static str])>,
}

impl Observations {
    pub(super) fn has_marks(&self) -> bool {
        !self.marks.is_empty()
    }

    pub(super) fn mark(&self, place: usize) -> Mark {
        self.marks.get(place).copied().unwrap_or(Mark::None)
    }

    pub(super) fn place_of_string(&self, address: usize) -> Option<usize> {
        self.strings.iter().rfind(|(known, _)| *known == address).map(|(_, place)| *place)
    }
}

pub(super) struct PlainLexer<'t> {
    json: JsonLexer<'t>,
    dialect: Dialect,
    /// The [offset](Cursor::offset_in_key) of the places, inside a key.
    offset: usize,
    /// The cursors and offsets behind the keys whose content is being read as JSON.
    outer: Vec<(Cursor<'t>, usize)>,
    text_len: usize,
    /// The form for each place. Empty if all values are read as they are written.
    forms: &'t [Form],
    probe: Option<(Probe, &'t BTreeSet<usize>)>,
    /// The next items of a probe, starting with the last.
    injected: Vec<Injected<'t>>,
    pub(super) observed: Observations,
}

#[derive(Clone, Copy)]
enum Injected<'t> {
    Key(&'t str),
    True,
    Value(Replacement),
}

/// An open container.
#[derive(Clone, Copy)]
pub(super) enum Container<'t> {
    Array {
        place: usize,
    },
    Object {
        place: usize,
        /// Present for a struct.
        fields: Option<&'static [&'static str]>,
        /// The key that a probe adds next.
        added_key: Option<&'t str>,
    },
    /// A list of a probe, with this length.
    Injected(usize),
    /// An array, `$some` or `$map` in JSON with tags.
    Tagged(Brackets),
}

type PlainItem<'t> = Item<'t, Container<'t>>;

impl<'t> PlainLexer<'t> {
    /// `probe` comes with the places to which it applies.
    pub(super) fn new(
        dialect: Dialect,
        text: &'t str,
        space: &'t mut Vec<u8>,
        forms: &'t [Form],
        probe: Option<(Probe, &'t BTreeSet<usize>)>,
    ) -> Self {
        Self {
            json: JsonLexer { cursor: Cursor::new(text), scratch: Scratch::with_keys(space, text) },
            dialect,
            offset: 0,
            outer: Vec::new(),
            text_len: text.len(),
            forms,
            probe,
            injected: Vec::new(),
            observed: Observations::default(),
        }
    }

    /// Returns the place of the next value. Continues behind a key whose JSON has ended.
    #[inline]
    pub(super) fn next_place(&mut self) -> usize {
        if self.json.cursor.peek().is_none()
            && let Some(outer) = self.outer.pop()
        {
            (self.json.cursor, self.offset) = outer;
        }
        self.offset + self.json.cursor.place()
    }

    fn mark(&mut self, place: usize, mark: Mark) {
        if self.observed.marks.is_empty() {
            self.observed.marks = vec![Mark::None; self.text_len + 1];
        }
        self.observed.marks[place] = mark;
    }

    #[inline]
    fn probe_at(&self, place: usize) -> Option<Probe> {
        self.probe.filter(|(_, places)| places.contains(&place)).map(|(probe, _)| probe)
    }

    /// Returns the cursor for a shortcut, which would skip a probe.
    #[inline]
    fn unprobed(&mut self) -> Option<&mut Cursor<'t>> {
        self.probe.is_none().then_some(&mut self.json.cursor)
    }

    fn take_injected(&mut self, injected: Injected<'t>, hint: &Hint) -> PlainItem<'t> {
        if *hint == Hint::Option {
            self.injected.push(injected);
            return Item::Some;
        }

        match injected {
            Injected::Key(text) | Injected::Value(Replacement::Text(text)) => Item::String(text),
            Injected::True => Item::Scalar(Token::Bool(true)),
            Injected::Value(Replacement::Binary) => Item::Scalar(Token::Bytes(b"\xff")),
            Injected::Value(Replacement::EmptyList) => Item::Open(Token::List, Container::Injected(0)),
            Injected::Value(Replacement::Poison) => Item::Open(Token::List, Container::Injected(2)),
        }
    }

    fn take_tagged(&mut self, hint: &Hint, place: usize, probe: Option<Probe>) -> Result<PlainItem<'t>> {
        Ok(match self.json.take(hint, false)? {
            Item::Open(Token::Map, Brackets::Object) => open_object(hint, place, probe),
            Item::Open(token, brackets) => Item::Open(token, Container::Tagged(brackets)),
            Item::Scalar(token) => Item::Scalar(token),
            Item::String(string) => Item::String(string),
            Item::Bytes(bytes) => Item::Bytes(bytes),
            Item::Numbers(number_type, bytes) => Item::Numbers(number_type, bytes),
            Item::Some => Item::Some,
            Item::Key(key) => Item::Key(key),
        })
    }

    /// A key whose type is not a string contains its JSON.
    fn take_key(&mut self, hint: &Hint, place: usize, form: Form) -> Result<PlainItem<'t>> {
        if matches!(hint, Hint::Option) && !self.json.cursor.rest().starts_with(r#""null""#) {
            return Ok(Item::Some);
        }

        let key = self.json.scratch.take_string(&mut self.json.cursor)?;
        let contains_json = match hint {
            Hint::Scalar(Scalar::Bytes) => return self.store_bytes(key),
            _ if form == Form::Base64 => return self.store_bytes(key),
            Hint::Any(_) => form == Form::Converted,
            Hint::Scalar(Scalar::String | Scalar::Char) | Hint::Identifier => false,
            Hint::Enum(..) => key.starts_with('{') && cursor::is_valid(key),
            _ => cursor::is_valid(key),
        };
        if !contains_json {
            return Ok(self.string(key, hint, place));
        }

        self.outer.push((self.json.cursor, self.offset));
        (self.json.cursor, self.offset) = (Cursor::new(key), Cursor::offset_in_key(place, key));
        Ok(Item::Key(key))
    }

    fn take_string(&mut self, hint: &Hint, place: usize, form: Form) -> Result<PlainItem<'t>> {
        if matches!(hint, Hint::Scalar(Scalar::Bytes)) || form == Form::Base64 {
            let base64 = self.json.cursor.take_string()?;
            return self.store_bytes(&base64);
        }

        let string = self.json.scratch.take_string(&mut self.json.cursor)?;
        let number = match hint {
            Hint::Scalar(Scalar::Unsigned { .. } | Scalar::Signed { .. }) => scalar::integer(string),
            Hint::Scalar(Scalar::F32 | Scalar::F64) => scalar::non_finite(string),
            _ if form == Form::Converted => scalar::convert_string(string),
            _ => None,
        };
        Ok(number.map_or_else(|| self.string(string, hint, place), Item::Scalar))
    }

    fn string(&mut self, string: &'t str, hint: &Hint, place: usize) -> PlainItem<'t> {
        if hint.is_buffer() {
            self.observed.strings.push((string.as_ptr().addr(), place));
        }
        Item::String(string)
    }

    fn store_bytes(&mut self, base64: &str) -> Result<PlainItem<'t>> {
        self.json.scratch.store(&scalar::bytes(base64)?).map(Item::Bytes)
    }

    fn take_number(&mut self, hint: &Hint, place: usize, form: Form) -> Result<PlainItem<'t>> {
        let text = self.json.cursor.take_literal()?;
        let converted = if form == Form::Converted { scalar::convert_number(text) } else { None };
        let number = converted.map_or_else(|| scalar::number(text, hint), Ok)?;

        if matches!((hint, number), (Hint::Any(_), Token::Float(_)))
            && !hint.is_buffer()
            && scalar::is_rounded(text)
        {
            self.mark(place, Mark::Untyped);
        }
        Ok(Item::Scalar(number))
    }

    #[inline]
    fn advance_object(&mut self, added_key: &mut Option<&'t str>) -> Result<Next> {
        if let Some(key) = added_key.take() {
            self.injected = vec![Injected::Value(Replacement::Poison), Injected::Key(key)];
        } else if self.json.cursor.take("}") {
            return Ok(Next::End);
        } else if matches!(self.probe_at(self.offset + self.json.cursor.place()), Some(Probe::Repeat)) {
            *added_key = Some(self.json.scratch.take_string(&mut { self.json.cursor })?);
        }
        Ok(Next::Key)
    }
}

fn open_object<'t>(hint: &Hint, place: usize, probe: Option<Probe>) -> PlainItem<'t> {
    let fields = if let Hint::Struct(_, fields) = hint { Some(*fields) } else { None };
    let added_key = if let Some(Probe::Insert(name)) = probe { Some(name) } else { None };
    Item::Open(Token::Map, Container::Object { place, fields, added_key })
}

impl<'t> Lexer<'t> for PlainLexer<'t> {
    type Container = Container<'t>;

    #[inline(always)]
    fn take(&mut self, hint: &Hint, is_key: bool) -> Result<PlainItem<'t>> {
        if let Some(injected) = self.injected.pop() {
            return Ok(self.take_injected(injected, hint));
        }

        let place = self.next_place();
        let probe = self.probe_at(place);
        if let Some(Probe::Replace(replacement)) = probe {
            self.json.cursor.take_value()?;
            return Ok(self.take_injected(Injected::Value(replacement), hint));
        }

        let mut form = Form::AsWritten;
        if hint.is_buffer() {
            self.mark(place, Mark::Hidden);
            form = self.forms.get(place).copied().unwrap_or(form);
        }

        Ok(match self.json.cursor.peek() {
            _ if self.dialect == Dialect::Tagged => self.take_tagged(hint, place, probe)?,
            _ if is_key => self.take_key(hint, place, form)?,
            Some(b'n') if self.json.cursor.take("null") => Item::Scalar(Token::Unit),
            _ if matches!(hint, Hint::Option) => Item::Some,
            Some(b'"') => self.take_string(hint, place, form)?,
            Some(b'{') if self.json.cursor.take("{") => open_object(hint, place, probe),
            Some(b'[') if self.json.cursor.take("[") => Item::Open(Token::List, Container::Array { place }),
            Some(b't') if self.json.cursor.take("true") => Item::Scalar(Token::Bool(true)),
            Some(b'f') if self.json.cursor.take("false") => Item::Scalar(Token::Bool(false)),
            _ => self.take_number(hint, place, form)?,
        })
    }

    fn skip(&mut self, member: Option<(&Container<'t>, &'t str)>) -> Result<bool> {
        if self.injected.pop().is_some() {
            return Ok(false);
        }

        let place = self.next_place();
        match member {
            Some((Container::Object { fields: Some(fields), .. }, key)) if !fields.contains(&key) => {
                // The review would accept the name if the type writes it.
                if self.dialect == Dialect::Plain
                    && fields.iter().any(|field| letters(field).eq(letters(key)))
                {
                    return Err(unknown_name("field", key, fields.iter().copied()));
                }
                self.mark(place, Mark::Ignored);
                self.observed.last_ignored = Some((place, fields));
            }
            // A variant of an enum with `tag` and `content` does not name its fields.
            Some((Container::Object { fields: None, .. }, _)) => self.mark(place, Mark::Untyped),
            _ => {}
        }
        self.json.cursor.take_value().map(|_| false)
    }

    #[inline(always)]
    fn advance(&mut self, container: &mut Container<'t>, count: usize) -> Result<Next> {
        match container {
            Container::Array { place } => {
                self.observed.last_container = *place;
                Ok(if self.json.cursor.take("]") { Next::End } else { Next::Value })
            }
            Container::Object { place, added_key, .. } => {
                self.observed.last_container = *place;
                self.advance_object(added_key)
            }
            Container::Tagged(brackets) => self.json.advance(brackets, count),
            Container::Injected(len) if count == *len => Ok(Next::End),
            Container::Injected(_) => {
                self.injected.push(if count == 0 {
                    Injected::Value(Replacement::Binary)
                } else {
                    Injected::True
                });
                Ok(Next::Value)
            }
        }
    }

    #[inline]
    fn try_str(&mut self) -> Option<&'t str> {
        self.unprobed()?.take_plain_string()
    }

    #[inline]
    fn try_u64(&mut self) -> Option<u64> {
        self.unprobed()?.take_short_unsigned()
    }

    #[inline]
    fn try_f64(&mut self) -> Option<f64> {
        let cursor = self.unprobed().filter(|cursor| matches!(cursor.peek(), Some(b'-' | b'0'..=b'9')))?;
        let mut ahead = *cursor;
        let float = ahead.take_literal().ok()?.parse().ok().filter(|float: &f64| float.is_finite())?;

        *cursor = ahead;
        Some(float)
    }

    #[inline]
    fn try_bool(&mut self) -> Option<bool> {
        let cursor = self.unprobed()?;
        if cursor.take("true") { Some(true) } else { cursor.take("false").then_some(false) }
    }

    #[inline]
    fn try_none(&mut self) -> Option<()> {
        self.unprobed()?.take("null").then_some(())
    }

    fn take_raw_json(&mut self) -> Result<Option<&'t str>> {
        if !self.injected.is_empty() {
            return Ok(None);
        }
        if self.dialect == Dialect::Tagged {
            return self.json.take_raw_json();
        }

        self.next_place();
        self.json.cursor.take_value().map(Some)
    }
}
