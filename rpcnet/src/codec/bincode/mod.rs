//! The bincode 2.0.1 codec, protected against malicious input.
//!
//! bincode itself allocates memory for any encoded length, recurses without a limit and ignores bytes after the value.
//! The [`Decoder`] prevents all three. bincode's own limit is
//! not used: it counts decoded sizes instead of bytes, and is a const generic, so each limit would need its own copy of
//! every decoder.
//!
//! The version is pinned: 3.0.0 does not compile, and the crate is unmaintained (RUSTSEC-2025-0141).

mod decoder;
pub(super) mod encoder;

use bytes::BytesMut;
use serde::de::DeserializeOwned;

use self::{
    decoder::Decoder,
    encoder::{Encoder, ShapeCheck},
};
use super::{Codec, CodecError};
use crate::base::Attachment;

/// Appends the value that `put` writes to `out`. Its large `Bytes` go to `attachments` instead, if that is present. Leaves `out`
/// unchanged and `attachments` empty if this fails.
#[inline]
pub(super) fn encode(
    put: impl FnOnce(&mut Encoder<'_>) -> Result<(), CodecError>,
    shapes: ShapeCheck<'_>,
    out: &mut BytesMut,
    mut attachments: Option<&mut Vec<Attachment>>,
) -> Result<(), CodecError> {
    let start = out.len();
    let mut encoder = Encoder::new(out, shapes);
    encoder.attachments = attachments.as_deref_mut();

    // The length in front of an attachment starts with a byte that no prefix of a codec contains.
    match put(&mut encoder) {
        Ok(()) if Codec::of_message(&out[start..]) == Codec::Bincode => Ok(()),
        result => Err(discard(result.err(), out, start, attachments)),
    }
}

#[cold]
fn discard(
    error: Option<CodecError>,
    out: &mut BytesMut,
    start: usize,
    attachments: Option<&mut Vec<Attachment>>,
) -> CodecError {
    out.truncate(start);
    attachments.into_iter().for_each(Vec::clear);
    error.unwrap_or_else(|| CodecError::new("the value starts with the bytes that mark a JSON message"))
}

/// Not inlined, because calls, traces and conversions to JSON share it.
#[inline(never)]
pub(super) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, CodecError> {
    let mut decoder = Decoder::new(bytes);
    let decoded = T::deserialize(&mut decoder);
    if decoded.is_ok() {
        decoder.check_end()?;
    }
    decoded
}
