//! The portable form of arguments, by which a store recognizes a retry from another version of their types.
//!
//! It is the canonical form without the fields and arguments that are `None`.

use std::{
    collections::BTreeSet,
    panic::{AssertUnwindSafe, catch_unwind},
};

use bytes::BytesMut;

use super::Layout;
use crate::codec::{
    Codec, CodecError,
    check::{
        canonical::CanonicalWriter,
        omission::{ArgumentFilter, FieldFilter, WithoutFields},
    },
    model::erased::{ErasedSerialize, Sink},
    named,
};

/// The maximum number of bytes that are decoded to test the fields of a value one by one. A message can have any number of names.
const SINGLE_TESTS_BYTES_MAX: usize = 1 << 20;

impl Layout {
    /// Returns the portable form of the arguments in `message`. Returns `None` if the message cannot be decoded, or if its value
    /// does not show all of its content.
    pub(crate) fn portable_message(&self, message: &[u8]) -> Option<Vec<u8>> {
        let mut writer = CanonicalWriter::new();
        self.write_portable(message, &mut writer)?;
        Some(writer.finish())
    }

    /// Writes the events of the [portable form](Self::portable_message) to `sink`.
    pub(crate) fn write_portable(&self, message: &[u8], sink: &mut dyn Sink) -> Option<()> {
        let mut write = |value: &dyn ErasedSerialize| {
            let names = self.omittable_fields(value)?;
            ArgumentFilter::write_arguments(
                &WithoutFields { value, names: &names },
                &self.optional_names,
                sink,
            )
        };

        // The handler decodes the message too, and reports an error or a panic.
        let convert = || {
            if self.may_hide_content(message) {
                return None;
            }
            self.with_value(message, &mut write).ok()
        };
        catch_unwind(AssertUnwindSafe(convert)).ok()?
    }

    /// Returns whether the canonical form has a part of `message` that `Serialize` may not write, such as a redacted password.
    fn may_hide_content(&self, message: &[u8]) -> bool {
        if Codec::of_message(message) != Codec::Bincode {
            return self.hides_values();
        }
        if !self.has_one_bincode() {
            return false;
        }

        let mut encoded = BytesMut::with_capacity(message.len());
        self.encode_again(message, &mut encoded).is_err() || encoded != message
    }

    /// Returns the names of the fields that are `None` in `value`, and have this value also if they are absent.
    ///
    /// The two can differ: an update can clear a field with `null`, and keep it otherwise. No trace finds all such fields.
    fn omittable_fields(&self, value: &dyn ErasedSerialize) -> Result<BTreeSet<String>, CodecError> {
        let mut names = BTreeSet::new();
        let mut collect = |name: &str| {
            if !names.contains(name) {
                names.insert(name.to_owned());
            }
            false
        };

        let mut writer = CanonicalWriter::new();
        value.write_to(&mut FieldFilter::new(&mut writer, &mut collect))?;
        let canonical = writer.finish();

        let keeps_value = |names: &BTreeSet<String>| {
            self.canonical_after_transfer(&WithoutFields { value, names })
                .is_some_and(|form| form == canonical)
        };
        if names.is_empty() || keeps_value(&names) {
            return Ok(names);
        }

        let mut omittable = BTreeSet::new();
        if names.len().saturating_mul(canonical.len()) <= SINGLE_TESTS_BYTES_MAX {
            for name in names {
                omittable.insert(name.clone());
                if !keeps_value(&omittable) {
                    omittable.remove(&name);
                }
            }
        }
        Ok(omittable)
    }

    /// Encodes `value` with names, and returns the canonical form of the value that this type decodes from that.
    fn canonical_after_transfer(&self, value: &dyn ErasedSerialize) -> Option<Vec<u8>> {
        let mut message = BytesMut::new();
        named::encode(value, self.argument_names.as_deref(), None, &mut message).ok()?;

        let mut writer = CanonicalWriter::new();
        self.inspect(&message, |decoded| decoded.write_to(&mut writer))?.ok()?;
        Some(writer.finish())
    }

    /// Returns whether `message` is a valid message of this type.
    pub(crate) fn can_decode(&self, message: &[u8]) -> bool {
        self.inspect(message, |_| ()).is_some()
    }
}
