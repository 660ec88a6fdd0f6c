//! Decodes the arguments of a call, once or several times, within a limit of work.

use std::collections::BTreeSet;

use serde::{Serialize, de::DeserializeOwned};

use super::{
    Result,
    lexer::{Form, Observations, PlainLexer, Probe, Replacement, UNKNOWN_NAME},
};
use crate::codec::{
    CodecError,
    check::{decoded::Decoded, received::Received},
    model::{
        arguments::{locate_argument_error, locate_in_message},
        erased::{ErasedDeserializer, ErasedSerialize},
        failures::{Failure, Failures},
    },
    reader::Reader,
};

/// The work per byte of a message, in bytes that are decoded. The number of passes depends on the type, and is usually 1 or 2.
const WORK_PER_BYTE: usize = 64;

/// The same for a large message, and the work in addition to it. This applies from 341 KiB, and limits how long a request holds its thread.
const LARGE_WORK_PER_BYTE: usize = 16;
const LARGE_WORK_MIN: usize = 16 << 20;

/// The work that any message may cause.
const WORK_MIN: usize = 1 << 20;

/// The work of a pass besides its bytes.
const WORK_PER_PASS: usize = 256;

/// The decoded values, for code that is not generic.
pub(super) trait Target {
    /// Replaces a value. Keeps it if this fails.
    fn read(&mut self, deserializer: &mut ErasedDeserializer<'_, '_>, is_probe: bool) -> Result;

    fn value(&self, is_probe: bool) -> &dyn ErasedSerialize;
}

/// The value of the message, and that of the last probe.
impl<T: Serialize + DeserializeOwned> Target for [Option<T>; 2] {
    fn read(&mut self, deserializer: &mut ErasedDeserializer<'_, '_>, is_probe: bool) -> Result {
        self[1] = None;
        self[usize::from(is_probe)] = Some(T::deserialize(deserializer)?);
        Ok(())
    }

    fn value(&self, is_probe: bool) -> &dyn ErasedSerialize {
        self[usize::from(is_probe)].as_ref().expect("a value is used only after a successful read")
    }
}

/// The arguments of a call, while they are decoded.
pub(super) struct Passes<'a> {
    pub(super) target: &'a mut dyn Target,
    /// The tuple of the arguments.
    text: &'a str,
    names: &'a [&'static str],
    is_missing: &'a dyn Fn(usize) -> bool,
    forms: Vec<Form>,
    work_left: usize,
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
        target: &'a mut dyn Target,
        text: &'a str,
        names: &'a [&'static str],
        is_missing: &'a dyn Fn(usize) -> bool,
    ) -> Self {
        let work = |per_byte: usize, min| text.len().saturating_mul(per_byte).saturating_add(min);
        let work_left =
            work(WORK_PER_BYTE, WORK_MIN).min(work(LARGE_WORK_PER_BYTE, WORK_MIN + LARGE_WORK_MIN));
        Self { target, text, names, is_missing, forms: Vec::new(), work_left }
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
        self.run(None)
    }

    /// Decodes the message with a change at these places.
    pub(super) fn probe(&mut self, probe: Probe, places: impl IntoIterator<Item = usize>) -> Result<Pass> {
        self.run(Some((probe, &places.into_iter().collect())))
    }

    /// Returns whether the last probe has failed, or its value has another structure than `decoded`.
    pub(super) fn has_changed(&self, probe: &Pass, decoded: &Decoded) -> bool {
        probe.error.is_some() || Decoded::of(self.target.value(true)).structure() != decoded.structure()
    }

    /// Returns whether a string selects a variant.
    pub(super) fn is_tag(&mut self, place: usize) -> Result<bool> {
        let pass = self.probe(Probe::Replace(Replacement::Text(UNKNOWN_NAME)), [place])?;
        Ok(pass.error.is_some()
            && pass.failures.recent.iter().any(|failure| matches!(failure, Failure::UnknownVariant(_))))
    }

    pub(super) fn spend(&mut self, work: usize) -> Result {
        self.work_left = self.work_left.checked_sub(work).ok_or_else(|| {
            CodecError::new(
                "too many different values inside `tag`, `untagged` or `flatten` need a conversion or a check; send integers as \
                 numbers, use the names that the type writes, or send several smaller requests",
            )
        })?;
        Ok(())
    }

    /// Adds the path of a node to an error.
    pub(super) fn error_at(&self, received: &Received<'_>, node: usize, error: CodecError) -> CodecError {
        locate_in_message(Some(self.names), &received.positions(node), error)
    }

    fn run(&mut self, probe: Option<(Probe, &BTreeSet<usize>)>) -> Result<Pass> {
        self.spend(self.text.len() + WORK_PER_PASS)?;

        let mut space = Vec::new();
        let mut reader = Reader::new(PlainLexer::new(self.text, &mut space, &self.forms, probe));
        let observer = Failures::observer();
        let result =
            self.target.read(&mut ErasedDeserializer::new(&mut reader, self.text.len()), probe.is_some());
        let failures = observer.finish();

        let locate = |error| locate_argument_error(self.names, self.is_missing, &reader.positions(), error);
        let error = result.err().map(|error| [error.clone(), locate(error)]);
        Ok(Pass { error, observed: reader.lexer.observed, failures })
    }
}
