//! Selects the codec of each message: bincode if the receiver decodes the same value from it, otherwise JSON.

use std::{
    collections::BTreeMap,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{
        OnceLock,
        atomic::{AtomicU32, AtomicU64, Ordering::Relaxed},
    },
};

use bytes::{BufMut, Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use tracing::debug;

use super::{
    Codec, CodecError, bincode,
    canonical::CanonicalWriter,
    encoder::{Shape, ShapeCheck},
    erased::ErasedSerialize,
    json,
    outline::{Outline, Strictness},
    reflect::{Trace, Traceable},
};

/// The type of a message, for code that is not generic.
#[derive(Debug, Clone, Copy)]
pub(crate) struct MessageType {
    /// The type itself, or the elements of a tuple of arguments.
    pub(crate) parts: &'static [Traceable],
    /// Decodes a message and passes its value to a function.
    pub(super) with_value: fn(&Layout, &[u8], UseValue<'_>) -> Result<(), CodecError>,
    /// Decodes a message, and encodes its value as a generated client does.
    encode_again: fn(&Layout, &[u8], &mut BytesMut) -> Result<(), CodecError>,
}

pub(super) type UseValue<'f> = &'f mut dyn FnMut(&dyn ErasedSerialize) -> Result<(), CodecError>;

impl MessageType {
    pub(crate) const fn of<T: Serialize + DeserializeOwned + 'static>() -> Self {
        Self::with_parts::<T>(const { &[Traceable::of::<T>()] })
    }

    pub(crate) const fn with_parts<T: Serialize + DeserializeOwned + 'static>(
        parts: &'static [Traceable],
    ) -> Self {
        Self {
            parts,
            with_value: |layout, message, use_value| use_value(&layout.decode::<T>(message)?),
            encode_again: |layout, message, out| {
                layout.encode_uncounted(Codec::Bincode, &layout.decode::<T>(message)?, out).map(drop)
            },
        }
    }
}

/// The traced type of a message. It encodes and decodes the values of this type.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) message_type: MessageType,
    /// The full name of the method, for logs.
    method: &'static str,
    argument_names: Option<Vec<&'static str>>,
    support: Support,
    /// Present if the sender decodes each of its JSON messages to check it, for example because the sample values do not
    /// reach all parts of the type.
    check: Option<Strictness>,
    /// The sorted names of the fields that a message can leave out without a check, because the trace has checked their defaults.
    skippable_fields: Vec<&'static str>,
    /// Whether the type contains a map or a set.
    has_unordered_parts: bool,
    /// Whether `Serialize` leaves out or replaces a value that `Deserialize` has read from JSON. Traced at the first use.
    hides_values: OnceLock<bool>,
    /// The number of messages that [`check_after_failure`](Self::check_after_failure) still decodes.
    checks_left: AtomicU32,
    /// The number of messages that were encoded as JSON, per [`JsonReason`].
    json_messages: [AtomicU64; JsonReason::ALL.len()],
    /// The input of the fingerprint: equal for two types only if one can decode the bincode of the other.
    pub(crate) description: String,
}

/// The reason why a message is not in bincode.
#[derive(Debug, Clone, Copy)]
pub(crate) enum JsonReason {
    /// The receiver needs JSON: it has another version of the method, has called in JSON, or is a store.
    Peer,
    /// bincode cannot represent the type.
    Type,
    /// bincode cannot represent this value.
    Value,
}

impl JsonReason {
    pub(crate) const ALL: [Self; 3] = [Self::Peer, Self::Type, Self::Value];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Type => "type",
            Self::Value => "value",
        }
    }
}

/// The best codec for a type.
#[derive(Debug)]
enum Support {
    /// bincode for values with these sorted shapes.
    Bincode(Vec<Shape>),
    Json,
    /// Both codecs would change a value.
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
        let mut description = argument_names.as_deref().unwrap_or_default().join(",");
        let (mut shapes, mut needs_json, mut rejection) = (Vec::new(), false, None);
        let (mut check, mut is_skippable) = (None, BTreeMap::new());
        let mut has_unordered_parts = false;
        for part in message_type.parts {
            let trace = Trace::binary(*part);
            if let Some(reason) = &trace.json_reason {
                debug!(method, r#type = (part.name)(), reason, "a type is always sent as JSON");
                needs_json = true;
            }
            description += &format!(":{}", trace.graph.describe());
            rejection = rejection.or(trace.rejection);
            shapes.extend(trace.shapes);
            check = check.max(trace.check);
            has_unordered_parts |= trace.has_unordered_parts;
            for (name, is_omitted) in trace.graph.fields() {
                *is_skippable.entry(name).or_insert(true) &= is_omitted;
            }
        }
        shapes.sort_unstable();
        shapes.dedup();
        shapes.shrink_to_fit();
        let support = match rejection {
            Some(reason) => Support::None(CodecError::new(reason)),
            None if needs_json => Support::Json,
            None => Support::Bincode(shapes),
        };
        if !matches!(support, Support::Bincode(_)) {
            description += ":json";
        }
        is_skippable.retain(|_, is_skippable| *is_skippable);
        let skippable_fields = is_skippable.into_keys().collect();
        Self {
            message_type,
            method,
            argument_names,
            support,
            check,
            skippable_fields,
            has_unordered_parts,
            hides_values: OnceLock::new(),
            checks_left: AtomicU32::new(0),
            json_messages: Default::default(),
            description,
        }
    }

    /// Appends a message to `out`, in bincode only if `codec` and the value allow it. Leaves `out` unchanged if this fails.
    #[inline]
    pub(crate) fn encode<T: Serialize + 'static>(
        &self,
        codec: Codec,
        value: &T,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        if let Some(reason) = self.encode_uncounted(codec, value, out)? {
            self.count_json(reason);
        }
        Ok(())
    }

    /// Returns the reason if the message is in JSON.
    #[inline]
    fn encode_uncounted<T: Serialize + 'static>(
        &self,
        codec: Codec,
        value: &T,
        out: &mut BytesMut,
    ) -> Result<Option<JsonReason>, CodecError> {
        match (codec, &self.support) {
            (Codec::Bincode, Support::Bincode(shapes)) => {
                match bincode::encode(value, ShapeCheck::Allow(shapes), out) {
                    Ok(()) => Ok(None),
                    Err(reason) => {
                        self.fall_back_to_json(reason, value, out).map(|()| Some(JsonReason::Value))
                    }
                }
            }
            (_, Support::Bincode(_)) => self.encode_json(value, out).map(|()| Some(JsonReason::Peer)),
            _ => self.encode_json(value, out).map(|()| Some(JsonReason::Type)),
        }
    }

    fn count_json(&self, reason: JsonReason) {
        self.json_messages[reason as usize].fetch_add(1, Relaxed);
    }

    /// Returns the number of messages that were encoded as JSON for this reason.
    pub(crate) fn json_messages(&self, reason: JsonReason) -> u64 {
        self.json_messages[reason as usize].load(Relaxed)
    }

    #[cold]
    fn fall_back_to_json(
        &self,
        reason: CodecError,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        debug!(method = self.method, %reason, "a value is sent as JSON");
        // No sample was written like this value.
        self.encode_checked(value, Strictness::Types, out)
    }

    pub(super) fn encode_json(
        &self,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        if let Support::None(error) = &self.support {
            return Err(error.clone());
        }
        if let Some(strictness) = self.check {
            return self.encode_checked(value, strictness, out);
        }
        let start = out.len();
        let skipped_fields = json::encode(value, self.argument_names.as_deref(), None, out)?;
        if skipped_fields.iter().all(|name| self.skippable_fields.binary_search(name).is_ok()) {
            return Ok(());
        }
        out.truncate(start);
        self.encode_checked(value, Strictness::Types, out)
    }

    /// Appends a JSON message to `out`, or returns an error if this version of the type decodes a different value from it.
    fn encode_checked(
        &self,
        value: &dyn ErasedSerialize,
        strictness: Strictness,
        out: &mut BytesMut,
    ) -> Result<(), CodecError> {
        let (start, names, mut outline) =
            (out.len(), self.argument_names.as_deref(), Outline::new(strictness));
        json::encode(value, names, Some(&mut outline), out)?;
        let mut result = Ok(());
        let mut compare = |received: &dyn ErasedSerialize| {
            result = outline.compare(received, names);
            Ok(())
        };
        // The receiver reports an error or a panic of the `Deserialize`. Its version may accept values that this one rejects.
        let _ = catch_unwind(AssertUnwindSafe(|| {
            (self.message_type.with_value)(self, &out[start..], &mut compare)
        }));
        result.inspect_err(|_| out.truncate(start))
    }

    /// Returns an error if the JSON `message` has an unknown argument at the position of a missing one.
    pub(crate) fn reject_renamed_arguments(&self, message: &[u8]) -> Result<(), CodecError> {
        json::reject_renamed_arguments(message, self.argument_names.as_deref().unwrap_or_default())
    }

    /// Decodes a message of either codec.
    #[inline]
    pub(crate) fn decode<T: DeserializeOwned + 'static>(&self, message: &[u8]) -> Result<T, CodecError> {
        let decoded = match Codec::of_message(message) {
            Codec::Bincode => bincode::decode(message),
            Codec::Json => json::decode(message, self.argument_names.as_deref()),
        };
        decoded.inspect_err(|_| self.checks_left.store(Self::CHECKS_AFTER_FAILURE, Relaxed))
    }

    /// Returns an error if the message is undecodable. Does nothing unless a recent message of this type was undecodable.
    #[inline]
    pub(crate) fn check_after_failure(&self, message: &[u8]) -> Result<(), CodecError> {
        if self.checks_left.try_update(Relaxed, Relaxed, |left| left.checked_sub(1)).is_err() {
            return Ok(());
        }
        (self.message_type.with_value)(self, message, &mut |_| Ok(()))
    }

    /// Converts a message of this version of the type to JSON. With `keep_original`, [`original_message`] restores it.
    pub(crate) fn to_json(&self, message: &Bytes, keep_original: bool) -> Result<Bytes, CodecError> {
        if Codec::of_message(message) == Codec::Json {
            return Ok(message.clone());
        }
        let mut out = self.write_as_json(message)?;
        self.count_json(JsonReason::Peer);

        if keep_original {
            out.put_u8(json::ORIGINAL_SEPARATOR);
            out.extend_from_slice(message);
        }
        Ok(out.freeze())
    }

    /// Returns a message as JSON, without counting it as sent.
    pub(crate) fn write_as_json(&self, message: &[u8]) -> Result<BytesMut, CodecError> {
        let mut out = BytesMut::new();
        (self.message_type.with_value)(self, message, &mut |value| self.encode_json(value, &mut out))?;
        Ok(out)
    }

    /// Returns bytes that are equal for all messages with equal values. Returns `None` if the message itself has these bytes, or
    /// cannot be decoded.
    pub(crate) fn canonical_message(&self, message: &[u8]) -> Option<Vec<u8>> {
        let is_json = Codec::of_message(message) == Codec::Json;
        let has_one_bincode = matches!(self.support, Support::Bincode(_)) && !self.has_unordered_parts;
        if has_one_bincode && !is_json {
            return None;
        }

        // Two messages that differ only in a value such as a redacted password must not count as equal.
        let needs_message = is_json && self.hides_values();
        let convert = || {
            if has_one_bincode && !needs_message {
                let mut out = BytesMut::new();
                return (self.message_type.encode_again)(self, message, &mut out).map(|()| out.into());
            }

            let mut writer = CanonicalWriter::new();
            (self.message_type.with_value)(self, message, &mut |value| value.write_to(&mut writer))?;
            if needs_message {
                writer.append_message(message)?;
            }
            Ok(writer.finish())
        };

        // The handler decodes the message too, and reports an error or a panic.
        catch_unwind(AssertUnwindSafe(convert)).ok()?.ok()
    }

    fn hides_values(&self) -> bool {
        let parts = self.message_type.parts;
        *self.hides_values.get_or_init(|| parts.iter().any(|part| Trace::human_readable(*part).hides_values))
    }
}

/// Returns the arguments of a keyed call as the client encoded them first. They are the same for all attempts, even if some of
/// the attempts go to servers of another version.
pub(crate) fn original_message(message: &[u8]) -> &[u8] {
    match Codec::of_message(message) {
        Codec::Bincode => message,
        Codec::Json => json::split(message).1.unwrap_or(message),
    }
}

#[cfg(test)]
mod tests;
