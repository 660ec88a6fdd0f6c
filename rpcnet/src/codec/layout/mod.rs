//! Selects the codec of each message: bincode if the receiver decodes the same value from it, otherwise one with names.

mod fallback;
mod portable;

use std::{
    borrow::Cow,
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::BytesMut;
use serde::{Serialize, de::DeserializeOwned};
use tracing::debug;

pub(crate) use self::fallback::FallbackReason;
use super::{
    Codec, CodecError,
    any_value::{AnyValue, BoxedValue, ReadBoxed, read_boxed, unbox},
    bincode::{
        self,
        encoder::{Shape, ShapeCheck},
    },
    check::{canonical::CanonicalWriter, dropped, outline::Strictness},
    json,
    model::{
        arguments::{Parameters, tuple_depth, unknown_name},
        backtracking,
        erased::ErasedSerialize,
    },
    named, plain,
    reflect::{Ambiguity, Graph, Trace, Traceable},
};
use crate::base::Attachment;

/// The codecs that the receiver of a message accepts besides JSON.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Codecs {
    pub(crate) bincode: bool,
    pub(crate) named: bool,
    /// Whether a message in bincode can have [attachments](Attachment).
    pub(crate) attachments: bool,
}

impl Codecs {
    pub(crate) const ALL: Self = Self { bincode: true, named: true, attachments: false };
    pub(crate) const WITHOUT_NAMED: Self = Self { named: false, ..Self::ALL };
    pub(crate) const ONLY_JSON: Self = Self { bincode: false, ..Self::WITHOUT_NAMED };

    pub(crate) fn contains(self, codec: Codec) -> bool {
        match codec {
            Codec::Bincode => self.bincode,
            Codec::Json => true,
            Codec::Named => self.named,
        }
    }

    /// Returns the codec of the messages that cannot be in bincode.
    pub(crate) fn fallback(self) -> Codec {
        if self.named { Codec::Named } else { Codec::Json }
    }
}

/// One codec, and JSON.
impl From<Codec> for Codecs {
    fn from(codec: Codec) -> Self {
        Self { bincode: codec == Codec::Bincode, named: codec == Codec::Named, attachments: false }
    }
}

/// The treatment of an argument or a field that the type of a message lacks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum UnknownFields {
    Ignore,
    /// The decoding fails, unless the value is `None`.
    Reject,
}

/// The type of a message, for code that is not generic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageType {
    /// The type itself, or the elements of a tuple of arguments.
    pub(crate) parts: &'static [Traceable],
    is_tuple: bool,
    whole: Traceable,
}

pub(crate) type UseValue<'f> = &'f mut dyn FnMut(&dyn ErasedSerialize) -> Result<(), CodecError>;

impl MessageType {
    pub(crate) const fn of<T: Serialize + DeserializeOwned + 'static>() -> Self {
        Self { is_tuple: false, ..Self::with_parts::<T>(const { &[Traceable::of::<T>()] }) }
    }

    pub(crate) const fn with_parts<T: Serialize + DeserializeOwned + 'static>(
        parts: &'static [Traceable],
    ) -> Self {
        Self { parts, is_tuple: true, whole: Traceable::of::<T>() }
    }
}

/// The traced type of a message. It encodes and decodes the values of this type.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) message_type: MessageType,
    /// The full name of the method, for logs.
    method: &'static str,
    argument_names: Option<Vec<&'static str>>,
    /// For each argument: its name if it is an `Option`.
    optional_names: Vec<Option<&'static str>>,
    /// Each former name of an argument, with the present one.
    pub(crate) argument_aliases: &'static [(&'static str, &'static str)],
    support: Support,
    /// Present if the sender decodes each of its messages with names to check it, for example because the sample values do not
    /// reach all parts of the type.
    check: Option<Strictness>,
    ambiguity: Ambiguity,
    /// The sorted names of the fields that a message can leave out without a check, because the trace has checked their defaults.
    skippable_fields: Vec<&'static str>,
    /// Whether the type contains a map or a set.
    has_unordered_parts: bool,
    /// Whether `Serialize` leaves out or replaces a value that `Deserialize` has read from JSON. Traced at the first use.
    hides_values: OnceLock<bool>,
    /// The number of messages that [`check_after_failure`](Self::check_after_failure) still decodes.
    checks_left: AtomicU32,
    /// The number of messages that were encoded in JSON and in the named codec, per [`FallbackReason`].
    fallback_messages: [[AtomicU64; FallbackReason::ALL.len()]; 2],
    /// The description of each part of the type.
    descriptions: Vec<String>,
}

/// The best codec for a type.
#[derive(Debug)]
enum Support {
    /// bincode for values with these sorted shapes.
    Bincode(Vec<Shape>),
    /// The codecs with names.
    Names,
    /// All codecs would change a value.
    None(CodecError),
}

impl Layout {
    /// The number of messages that are checked after an undecodable one.
    const CHECKS_AFTER_FAILURE: u32 = 100_000;

    /// Traces a type. `argument_names` is present if it is a tuple of arguments.
    pub(crate) fn new(
        method: &'static str,
        message_type: MessageType,
        argument_names: Option<Vec<&'static str>>,
    ) -> Self {
        let mut descriptions = Vec::new();
        let (mut shapes, mut needs_json, mut rejection) = (Vec::new(), false, None);
        let (mut check, mut is_skippable) = (None, BTreeMap::new());
        let mut has_unordered_parts = false;
        let mut ambiguity = Ambiguity::default();
        let mut ambiguous_parts = Vec::new();
        let names = argument_names.as_deref().unwrap_or_default();
        let mut are_options = Vec::new();

        for part in message_type.parts {
            let trace = Trace::binary(*part);
            if let Some(reason) = &trace.json_reason {
                debug!(method, r#type = (part.name)(), reason, "a type is never sent in bincode");
                needs_json = true;
            }
            descriptions.push(trace.graph.describe());
            trace.graph.find_options(Graph::ROOT, tuple_depth(names.len()) - 1, &mut are_options);
            ambiguous_parts.push(ambiguity.add_type(&trace.graph));
            rejection = rejection.or(trace.rejection);
            shapes.extend(trace.shapes);
            check = check.max(trace.check);
            has_unordered_parts |= trace.has_unordered_parts;
            for (name, is_omitted) in trace.graph.fields() {
                *is_skippable.entry(name).or_insert(true) &= is_omitted;
            }
        }

        if message_type.is_tuple {
            ambiguity.add_tuple(&ambiguous_parts);
        }
        shapes.sort_unstable();
        shapes.dedup();
        shapes.shrink_to_fit();
        let support = match rejection {
            Some(reason) => Support::None(CodecError::new(reason)),
            None if needs_json => Support::Names,
            None => Support::Bincode(shapes),
        };
        is_skippable.retain(|_, is_skippable| *is_skippable);
        let skippable_fields = is_skippable.into_keys().collect();
        let optional_names = (0..names.len())
            .map(|index| (are_options.get(index) == Some(&true)).then_some(names[index]))
            .collect();
        Self {
            message_type,
            method,
            argument_names,
            optional_names,
            argument_aliases: &[],
            support,
            check,
            ambiguity,
            skippable_fields,
            has_unordered_parts,
            hides_values: OnceLock::new(),
            checks_left: AtomicU32::new(0),
            fallback_messages: Default::default(),
            descriptions,
        }
    }

    /// Returns the input of the fingerprint: equal for two types only if one can decode the bincode of the other.
    pub(crate) fn description(&self) -> String {
        let mut description = self.argument_names.as_deref().unwrap_or_default().join(",");
        for part in &self.descriptions {
            description.extend([":", part]);
        }
        if !matches!(self.support, Support::Bincode(_)) {
            description += ":json";
        }
        description
    }

    fn parameters(&self) -> Option<Parameters<'_>> {
        Some(Parameters { names: self.argument_names.as_deref()?, aliases: self.argument_aliases })
    }

    /// Appends a message to `out`, in the best of `codecs` that can represent the value. Leaves `out` unchanged if this fails.
    #[cfg(any(test, feature = "__internals"))]
    #[inline]
    pub(crate) fn encode<T: Serialize + 'static>(
        &self,
        codecs: impl Into<Codecs>,
        value: &T,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        self.encode_with_attachments(codecs.into(), value, out, None)
    }

    /// Like `encode`, but can add the large `Bytes` of the value to `attachments` instead of `out`.
    pub(crate) fn encode_with_attachments(
        &self,
        codecs: Codecs,
        value: &dyn AnyValue,
        out: &mut BytesMut,
        attachments: Option<&mut Vec<Attachment>>,
    ) -> Result<(), CodecError> {
        let result = match self.support {
            Support::Bincode(_) if !codecs.bincode => Err(FallbackReason::Peer),
            _ => self.encode_bincode(value, out, attachments),
        };
        result.or_else(|reason| self.encode_fallback(codecs, reason, value, out))
    }

    #[inline]
    fn encode_bincode(
        &self,
        value: &dyn AnyValue,
        out: &mut BytesMut,
        attachments: Option<&mut Vec<Attachment>>,
    ) -> Result<(), FallbackReason> {
        let Support::Bincode(shapes) = &self.support else { return Err(FallbackReason::Type) };
        bincode::encode(|encoder| value.put(encoder), ShapeCheck::Allow(shapes), out, attachments)
            .map_err(|error| self.log_fallback(&error))
    }

    #[cold]
    fn log_fallback(&self, reason: &CodecError) -> FallbackReason {
        debug!(method = self.method, %reason, "a value is not sent in bincode");
        FallbackReason::Value
    }

    /// Returns an error if `message` has a value for an argument that the method lacks.
    pub(crate) fn check_argument_names(&self, message: &[u8]) -> Result<(), CodecError> {
        let Some(parameters) = self.parameters() else { return Ok(()) };

        let unknown = match Codec::of_message(message) {
            Codec::Named => named::unknown_argument(message, parameters),
            // The decoding of plain JSON rejects all unknown names.
            Codec::Json if !message.starts_with(plain::PREFIX) => json::unknown_argument(message, parameters),
            _ => None,
        };
        match unknown {
            Some(name) => Err(unknown_name("argument", &name, parameters.names.iter().copied())),
            None => Ok(()),
        }
    }

    /// Returns whether the description can be equal for versions with different fields, because the trace has missed a part.
    pub(crate) fn has_hidden_parts(&self) -> bool {
        self.check.is_some()
    }

    /// Decodes a message of any codec, and ignores its unknown fields.
    #[inline]
    pub(crate) fn decode<T: Serialize + DeserializeOwned + 'static>(
        &self,
        message: &[u8],
    ) -> Result<T, CodecError> {
        self.decode_with(message, UnknownFields::Ignore)
    }

    /// Decodes a message of any codec.
    #[inline]
    pub(crate) fn decode_with<T: Serialize + DeserializeOwned + 'static>(
        &self,
        message: &[u8],
        unknown: UnknownFields,
    ) -> Result<T, CodecError> {
        if !matches!(Codec::of_message(message), Codec::Bincode) {
            return unbox(self.decode_boxed(const { &Traceable::of::<T>() }, message, unknown));
        }

        let decoded = bincode::decode(message);
        if decoded.is_err() {
            self.handle_undecodable();
        }
        decoded
    }

    /// Decodes a message of any codec as a value of `traced`.
    fn decode_boxed(
        &self,
        traced: &Traceable,
        message: &[u8],
        unknown: UnknownFields,
    ) -> Result<BoxedValue, CodecError> {
        let decoded = match Codec::of_message(message) {
            Codec::Bincode => (traced.decode_bincode)(message),
            _ => decode_with_names((traced.name)(), traced.deserialize, message, self.parameters(), unknown),
        };
        decoded.inspect_err(|_| self.handle_undecodable())
    }

    #[cold]
    fn handle_undecodable(&self) {
        self.checks_left.store(Self::CHECKS_AFTER_FAILURE, Relaxed);
    }

    /// Returns the error of a message that cannot be decoded, or that has a value which the type would ignore.
    pub(crate) fn check_fields(&self, message: &[u8]) -> Result<(), CodecError> {
        self.decode_boxed(&self.message_type.whole, message, UnknownFields::Reject).map(drop)
    }

    /// Decodes a message, and passes its value to a function.
    pub(crate) fn with_value(&self, message: &[u8], use_value: UseValue<'_>) -> Result<(), CodecError> {
        use_value(&*self.decode_boxed(&self.message_type.whole, message, UnknownFields::Ignore)?)
    }

    /// Decodes a message, and encodes its value as a generated client does.
    fn encode_again(&self, message: &[u8], out: &mut BytesMut) -> Result<(), CodecError> {
        let value = self.decode_boxed(&self.message_type.whole, message, UnknownFields::Ignore)?;
        match self.encode_bincode(&*value, out, None) {
            Ok(()) => Ok(()),
            Err(_) => self.encode_with_names(Codec::Json, true, &*value, out),
        }
    }

    /// Returns an error if the message is undecodable. Does nothing unless a recent message of this type was undecodable.
    #[inline]
    pub(crate) fn check_after_failure(&self, message: &[u8]) -> Result<(), CodecError> {
        if self.checks_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err() {
            return Ok(());
        }
        self.with_value(message, &mut |_| Ok(()))
    }

    /// Returns bytes that are equal for all messages with equal values. Returns `None` if the message itself has these bytes, or
    /// cannot be decoded.
    pub(crate) fn canonical_message(&self, message: &[u8]) -> Option<Vec<u8>> {
        let codec = Codec::of_message(message);
        let has_one_bincode = self.has_one_bincode();
        if has_one_bincode && codec == Codec::Bincode {
            return None;
        }

        // Two messages that differ only in a value such as a redacted password must not count as equal.
        let needs_message = codec != Codec::Bincode && self.hides_values();
        let convert = || {
            if has_one_bincode && !needs_message {
                let mut out = BytesMut::new();
                return self.encode_again(message, &mut out).map(|()| out.into());
            }

            let mut writer = CanonicalWriter::new();
            self.with_value(message, &mut |value| value.write_to(&mut writer))?;
            match codec {
                _ if !needs_message => {}
                Codec::Named => writer.append_message(&named::to_json(message)?)?,
                _ => writer.append_message(message)?,
            }
            Ok(writer.finish())
        };

        // The handler decodes the message too, and reports an error or a panic.
        catch_unwind(AssertUnwindSafe(convert)).ok()?.ok()
    }

    fn has_one_bincode(&self) -> bool {
        matches!(self.support, Support::Bincode(_)) && !self.has_unordered_parts
    }

    fn hides_values(&self) -> bool {
        let parts = self.message_type.parts;
        *self.hides_values.get_or_init(|| parts.iter().any(|part| Trace::human_readable(*part).hides_values))
    }
}

/// Returns the arguments of a keyed call in bincode if the client encoded them so first, and otherwise in JSON. They are the same
/// for all attempts, even if some of the attempts go to servers of another version or release.
pub(crate) fn original_message(message: &[u8]) -> Cow<'_, [u8]> {
    match Codec::of_message(message) {
        Codec::Bincode => message.into(),
        Codec::Json => json::split(message).1.unwrap_or(message).into(),
        Codec::Named if let Some(original) = named::original(message) => original.into(),
        // The handler reports an invalid message.
        Codec::Named => named::to_json(message).map_or(message.into(), |json| Vec::from(json).into()),
    }
}

#[cfg(test)]
mod fallback_tests;
#[cfg(test)]
mod portable_tests;
/// Decodes a value in JSON that has no layout, such as that of a step.
pub(crate) fn decode_json<T: Serialize + DeserializeOwned + 'static>(
    message: &[u8],
    unknown: UnknownFields,
) -> Result<T, CodecError> {
    unbox(decode_with_names(std::any::type_name::<T>(), read_boxed::<T>, message, None, unknown))
}

fn decode_with_names(
    type_name: &'static str,
    read: ReadBoxed,
    message: &[u8],
    parameters: Option<Parameters<'_>>,
    unknown: UnknownFields,
) -> Result<BoxedValue, CodecError> {
    let decode = move |message: &[u8], parameters: Option<Parameters<'_>>| match parameters
        .filter(|_| message.starts_with(plain::PREFIX))
    {
        Some(parameters) => plain::decode_boxed(read, message, parameters),
        None => {
            let (value, coverage) = dropped::decode_boxed(read, message, parameters)?;
            if unknown == UnknownFields::Reject && !coverage.is_complete {
                plain::unknown::check(read, message, parameters, &*value, coverage.skipped_field)?;
            }
            Ok(value)
        }
    };
    let discard = move |message: &[u8], parameters: Option<Parameters<'_>>| drop(decode(message, parameters));

    backtracking::guard(type_name, message, parameters, decode, discard)
}

#[cfg(test)]
mod tests;
