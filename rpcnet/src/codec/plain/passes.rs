//! Decodes the arguments of a call, once or several times, within a limit of work.

use std::collections::BTreeSet;

use super::{
    Result,
    lexer::{Dialect, Form, Observations, PlainLexer, Probe, UNKNOWN_TAG},
};
use crate::codec::{
    CodecError,
    any_value::{BoxedValue, ReadBoxed},
    check::{abridged::Abridged, received::Received},
    model::{
        arguments::{ArgumentNames, locate_argument_error, locate_in_message},
        budget::WorkBudget,
        erased::{ErasedDeserializer, ErasedSerialize},
        failures::Failures,
        position::locate_error,
    },
    reader::Reader,
};

/// The decoded values.
pub(super) struct Target {
    read: ReadBoxed,
    /// The value of the message, and that of the last probe.
    values: [Option<BoxedValue>; 2],
}

impl Target {
    pub(super) fn new(read: ReadBoxed) -> Self {
        Self { read, values: [None, None] }
    }

    /// Replaces a value. Keeps that of the message if this fails.
    fn read(&mut self, deserializer: &mut ErasedDeserializer<'_, '_>, is_probe: bool) -> Result {
        self.values[1] = None;
        self.values[usize::from(is_probe)] = Some((self.read)(deserializer)?);
        Ok(())
    }

    pub(super) fn value(&self, is_probe: bool) -> &dyn ErasedSerialize {
        self.values[usize::from(is_probe)].as_deref().expect("a value is used only after a successful read")
    }

    /// Returns the value of the message.
    pub(super) fn into_value(self) -> BoxedValue {
        let [value, _] = self.values;
        value.expect("a value is used only after a successful read")
    }
}

/// The arguments of a call, while they are decoded.
pub(super) struct Passes<'a> {
    pub(super) target: &'a mut Target,
    dialect: Dialect,
    /// The tuple of the arguments, or an item of a stream.
    text: &'a str,
    names: ArgumentNames<'a>,
    is_missing: &'a dyn Fn(usize) -> bool,
    forms: Vec<Form>,
    pub(super) work: WorkBudget,
}

/// The outcome of one decoding.
pub(super) struct Pass {
    /// The error of the type, and the same with the position of the reader.
    pub(super) error: Option<[CodecError; 2]>,
    pub(super) observed: Observations,
    pub(super) failures: Failures,
}

impl Pass {
    pub(super) fn into_result(self) -> Result {
        self.error.map_or(Ok(()), |[_, located]| Err(located))
    }
}

impl<'a> Passes<'a> {
    pub(super) fn new(
        target: &'a mut Target,
        dialect: Dialect,
        text: &'a str,
        names: ArgumentNames<'a>,
        is_missing: &'a dyn Fn(usize) -> bool,
    ) -> Self {
        Self {
            target,
            dialect,
            text,
            names,
            is_missing,
            forms: Vec::new(),
            work: WorkBudget::for_message_len(text.len()),
        }
    }

    pub(super) fn set_form(&mut self, place: usize, form: Form) {
        self.forms.resize(self.text.len() + 1, Form::AsWritten);
        self.forms[place] = form;
    }

    pub(super) fn form(&self, place: usize) -> Form {
        self.forms.get(place).copied().unwrap_or(Form::AsWritten)
    }

    /// Decodes the message. Returns an error only at the limit of work.
    pub(super) fn read(&mut self) -> Result<Pass> {
        self.run(None, None)
    }

    /// Decodes the message with a change at these places.
    pub(super) fn probe(&mut self, probe: Probe, places: impl IntoIterator<Item = usize>) -> Result<Pass> {
        self.run(None, Some((probe, &places.into_iter().collect())))
    }

    /// Decodes a shorter message, with a change at this place of the whole one.
    pub(super) fn probe_abridged(
        &mut self,
        abridged: &Abridged,
        probe: Probe,
        place: Option<usize>,
    ) -> Result<Pass> {
        let places = place.map(|place| abridged.place_of(place)).into_iter().collect();
        let forms = abridged.table(&self.forms, Form::AsWritten);
        self.run(Some((&abridged.text(self.text), &forms)), Some((probe, &places)))
    }

    /// Returns whether a string selects a variant.
    pub(super) fn is_tag(&mut self, place: usize) -> Result<bool> {
        let pass = self.probe(UNKNOWN_TAG, [place])?;
        Ok(pass.error.is_some() && pass.failures.has_unknown_variant())
    }

    /// Adds the path of a node to an error.
    pub(super) fn error_at(&self, received: &Received<'_>, node: usize, error: CodecError) -> CodecError {
        locate_in_message(self.names, &received.positions(node), error)
    }

    fn run(
        &mut self,
        abridged: Option<(&str, &[Form])>,
        probe: Option<(Probe, &BTreeSet<usize>)>,
    ) -> Result<Pass> {
        let (text, forms) = abridged.unwrap_or((self.text, &self.forms));

        let mut space = Vec::new();
        let mut reader = Reader::new(PlainLexer::new(self.dialect, text, &mut space, forms, probe));
        let (result, failures) = Failures::observe(|| {
            self.target.read(&mut ErasedDeserializer::new(&mut reader, self.text.len()), probe.is_some())
        });

        // A pass ends at its first error, but its tables cover the whole text.
        let read = text.len().saturating_sub(reader.lexer.next_place());
        self.work.spend(read.max(text.len() / 8) + WorkBudget::PER_PASS)?;

        let locate = |error| match self.names {
            Some(names) => locate_argument_error(names, self.is_missing, &reader.positions(), error),
            None => locate_error("", &reader.positions(), 0, error),
        };
        let error = result.err().map(|error| [error.clone(), locate(error)]);
        Ok(Pass { error, observed: reader.lexer.observed, failures })
    }
}
