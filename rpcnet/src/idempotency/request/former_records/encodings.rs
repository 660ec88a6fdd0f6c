//! The codecs of release 0.1, whose arguments and responses are in the records of keyed calls.
//!
//! This code uses the erased serializer and the trace of a type. The crates of these codecs would be compiled for all types of
//! all methods.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;

use super::{
    binary::{BinaryFormat, BinaryWriter},
    json::JsonWriter,
    postcard,
};
use crate::codec::{Codec, Layout, UseValue, original_message};

/// A codec with its number in the fingerprint of arguments.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FormerCodec {
    Bincode = 1,
    Postcard = 2,
    /// The output of serde_json, without a prefix.
    Json = 3,
}

impl FormerCodec {
    pub(super) const ALL: [Self; 3] = [Self::Bincode, Self::Postcard, Self::Json];

    /// Returns the bytes that clients of release 0.1 can have sent for the arguments in `message`.
    pub(super) fn encodings(layout: &Layout, message: &[u8]) -> Vec<(Self, Vec<u8>)> {
        let mut encodings = Vec::new();
        // The client's own bytes also match if the server has other types than the client.
        let original = original_message(message);
        if Codec::of_message(&original) == Codec::Bincode {
            encodings.push((Self::Bincode, original.to_vec()));
        }

        with_value(layout, message, &mut |value| {
            for (codec, format) in
                [(Self::Bincode, BinaryFormat::Bincode), (Self::Postcard, BinaryFormat::Postcard)]
            {
                let mut writer = BinaryWriter::new(format);
                if value.write_to(&mut writer).is_ok() {
                    encodings.push((codec, writer.bytes));
                }
            }

            let mut writer = JsonWriter::default();
            match layout.message_type.parts {
                // A call without arguments had an empty array, not `null`.
                [] => writer.text.extend(b"[]"),
                _ => value.write_to(&mut writer)?,
            }
            encodings.push((Self::Json, writer.text));
            Ok(())
        });
        encodings.dedup();
        encodings
    }

    /// Converts `bytes` to a message in [`Codec::Json`]. Returns `None` if they are not a value of the type.
    pub(super) fn to_json(self, layout: &Layout, bytes: &[u8]) -> Option<Bytes> {
        let message = match self {
            Self::Bincode => bytes.to_vec(),
            Self::Postcard => postcard::to_bincode(layout.message_type.parts, bytes)?,
            Self::Json => [Codec::JSON_PREFIX, bytes].concat(),
        };

        Some(catch_unwind(AssertUnwindSafe(|| layout.write_as_json(&message))).ok()?.ok()?.freeze())
    }
}

/// Decodes a message and passes its value to a function. Returns `None` after an error, or a panic in the code of the type.
fn with_value(layout: &Layout, message: &[u8], use_value: UseValue<'_>) -> Option<()> {
    catch_unwind(AssertUnwindSafe(|| layout.with_value(message, use_value))).ok()?.ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::codec::MessageType;

    #[derive(serde::Serialize, serde::Deserialize)]
    struct Tree(Vec<()>, Option<Box<Tree>>);

    #[test]
    fn bytes_of_another_type_are_not_converted() {
        let layout = Layout::new("", MessageType::of::<Tree>(), None);
        assert_eq!(FormerCodec::Postcard.to_json(&layout, &[1, 0]).unwrap(), b"\xffJSON[[null],null]"[..]);

        let too_deep = [0, 1].repeat(100_000);
        let too_long = [255, 255, 255, 255, 255, 255, 127, 0];
        for bytes in [&[][..], &[0, 0, 0], &[0, 2], &[255; 40], &too_long, &too_deep] {
            assert_eq!(FormerCodec::ALL.map(|codec| codec.to_json(&layout, bytes)), [None, None, None]);
        }
    }
}
