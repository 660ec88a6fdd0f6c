//! Encodes and converts the messages that cannot be in bincode, and checks that serde does not change their values.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
    sync::atomic::Ordering::Relaxed,
};

use bytes::{BufMut, Bytes, BytesMut};

use super::{Codecs, Layout, Support};
use crate::codec::{
    Codec, CodecError, ORIGINAL_SEPARATOR,
    check::outline::{Outline, Strictness},
    json,
    model::{budget::MemoryBudget, erased::ErasedSerialize},
    named::{self, Excerpt, Written},
};

type Result<T = ()> = std::result::Result<T, CodecError>;

/// The assumed memory of an element of a list, for the estimate of whether a message fits into its [`MemoryBudget`].
const ELEMENT_BYTES: usize = 512;

/// The reason why a message is not in bincode.
#[derive(Debug, Clone, Copy)]
pub(crate) enum FallbackReason {
    /// The receiver has another version of the method, has called in JSON, or is a store.
    Peer,
    /// bincode cannot represent the type.
    Type,
    /// bincode cannot represent this value.
    Value,
}

impl FallbackReason {
    pub(crate) const ALL: [Self; 3] = [Self::Peer, Self::Type, Self::Value];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Peer => "peer",
            Self::Type => "type",
            Self::Value => "value",
        }
    }
}

impl Layout {
    /// Appends a message in the fallback of `codecs` to `out`, and counts it.
    pub(super) fn encode_fallback(
        &self,
        codecs: Codecs,
        reason: FallbackReason,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result {
        let start = out.len();
        let needs_check = match reason {
            // No sample was written like this value.
            FallbackReason::Value => true,
            // The bincode encoder, which detects such values, has not seen it.
            FallbackReason::Peer => codecs.named,
            FallbackReason::Type => false,
        };

        self.encode_with_names(codecs.fallback(), needs_check, value, out)?;
        self.count_fallback(Codec::of_message(&out[start..]), reason);
        Ok(())
    }

    fn encode_json(&self, value: &dyn ErasedSerialize, out: &mut BytesMut) -> Result {
        self.encode_with_names(Codec::Json, false, value, out)
    }

    /// Appends a message to `out`: in `codec`, or in JSON if only that can be decoded. Returns an error if this version of the
    /// type decodes a different value from it.
    pub(super) fn encode_with_names(
        &self,
        codec: Codec,
        needs_check: bool,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result {
        if let Support::None(error) = &self.support {
            return Err(error.clone());
        }
        if self.check.is_none() && !needs_check && self.encode_unchecked(codec, value, out)? {
            return Ok(());
        }

        let strictness = self.check.unwrap_or(Strictness::Types);
        if strictness == Strictness::Types && self.encode_and_check_excerpt(codec, value, out)? {
            return Ok(());
        }

        let start = out.len();
        if !self.encode_and_check_all(codec, strictness, value, out)? && codec == Codec::Named {
            // The receiver reports an error or a panic of the `Deserialize`. Its version may accept values that this one rejects.
            // JSON is longer, so its value may take more memory.
            out.truncate(start);
            self.encode_and_check_all(Codec::Json, strictness, value, out)?;
        }
        Ok(())
    }

    /// Returns false, and appends nothing, if the value needs a check.
    fn encode_unchecked(
        &self,
        codec: Codec,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result<bool> {
        let start = out.len();
        let names = self.argument_names.as_deref();
        let are_skippable = |fields: &BTreeSet<_>| {
            fields.iter().all(|name| self.skippable_fields.binary_search(name).is_ok())
        };

        let is_safe = match codec {
            Codec::Named => {
                let written = named::encode(value, names, None, out)?;
                are_skippable(&written.skipped_fields) && self.fits_into_memory(&written, &out[start..])
            }
            _ => are_skippable(&json::encode(value, names, None, out)?),
        };

        if !is_safe {
            out.truncate(start);
        }
        Ok(is_safe)
    }

    /// Returns false, and appends nothing, if the whole value needs a check.
    fn encode_and_check_excerpt(
        &self,
        codec: Codec,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result<bool> {
        let start = out.len();
        let (excerpt, written) =
            Excerpt::encode(value, self.argument_names.as_deref(), &self.ambiguity, out)?;

        let is_unchanged =
            self.inspect(&excerpt.message, |decoded| excerpt.matches(decoded, &self.ambiguity)) == Some(true);
        if is_unchanged && codec == Codec::Named && self.fits_into_memory(&written, &out[start..]) {
            return Ok(true);
        }

        let json = is_unchanged.then(|| named::to_json(&out[start..]).ok()).flatten();
        let json = json.filter(|json| !json::has_raw_key(json));
        out.truncate(start);
        Ok(json.map(|json| out.extend_from_slice(&json)).is_some())
    }

    /// Returns whether the message could be decoded for the check.
    fn encode_and_check_all(
        &self,
        codec: Codec,
        strictness: Strictness,
        value: &dyn ErasedSerialize,
        out: &mut BytesMut,
    ) -> Result<bool> {
        let start = out.len();
        let names = self.argument_names.as_deref();

        let mut outline = Outline::new(strictness);
        match codec {
            Codec::Named => drop(named::encode(value, names, Some(&mut outline), out)?),
            _ => drop(json::encode(value, names, Some(&mut outline), out)?),
        }

        let compared = self.inspect(&out[start..], |decoded| outline.compare(decoded, names)).transpose();
        Ok(compared.inspect_err(|_| out.truncate(start))?.is_some())
    }

    /// The memory that a value may take depends on the length of its message. A list that fits in JSON may not fit in the named
    /// codec.
    fn fits_into_memory(&self, written: &Written, message: &[u8]) -> bool {
        written.compound_elements.saturating_mul(ELEMENT_BYTES) <= MemoryBudget::bytes_for(message.len())
            || self.can_decode(message)
    }

    /// Decodes a message, and passes its value to a function. Returns `None` after an error or a panic.
    pub(super) fn inspect<T>(
        &self,
        message: &[u8],
        mut use_value: impl FnMut(&dyn ErasedSerialize) -> T,
    ) -> Option<T> {
        let mut result = None;
        let mut store = |value: &dyn ErasedSerialize| {
            result = Some(use_value(value));
            Ok(())
        };

        let _ = catch_unwind(AssertUnwindSafe(|| self.with_value(message, &mut store)));
        result
    }

    /// Converts a message of this version of the type to one of `codecs`, unless it has one. With `keep_original`,
    /// [`original_message`](super::original_message) restores a message in bincode.
    pub(crate) fn convert(&self, message: &Bytes, codecs: Codecs, keep_original: bool) -> Result<Bytes> {
        let converted = match Codec::of_message(message) {
            codec if codecs.contains(codec) => return Ok(message.clone()),
            Codec::Named => named::to_json(message)?,
            _ => {
                let mut out = BytesMut::with_capacity(message.len() + message.len() / 4);
                let mut encode = |value: &dyn ErasedSerialize| {
                    self.encode_with_names(codecs.fallback(), false, value, &mut out)
                };
                self.with_value(message, &mut encode)?;

                if keep_original {
                    out.put_u8(ORIGINAL_SEPARATOR);
                    out.extend_from_slice(message);
                }
                out.freeze()
            }
        };

        self.count_fallback(Codec::of_message(&converted), FallbackReason::Peer);
        Ok(converted)
    }

    /// Returns a message as JSON, without counting it as sent.
    pub(crate) fn write_as_json(&self, message: &[u8]) -> Result<BytesMut> {
        let mut out = BytesMut::new();
        self.with_value(message, &mut |value| self.encode_json(value, &mut out))?;
        Ok(out)
    }

    /// Returns whether the JSON of a message has more than `bytes_max` bytes, without writing all of it.
    pub(crate) fn exceeds_in_json(&self, message: &[u8], bytes_max: usize) -> bool {
        self.inspect(message, |value| json::exceeds(value, self.argument_names.as_deref(), bytes_max))
            .unwrap_or(false)
    }

    fn count_fallback(&self, codec: Codec, reason: FallbackReason) {
        self.fallback_messages[usize::from(codec == Codec::Named)][reason as usize].fetch_add(1, Relaxed);
    }

    /// Returns the number of messages that were encoded in JSON or in the named codec for this reason.
    pub(crate) fn fallback_messages(&self, codec: Codec, reason: FallbackReason) -> u64 {
        self.fallback_messages[usize::from(codec == Codec::Named)][reason as usize].load(Relaxed)
    }
}
