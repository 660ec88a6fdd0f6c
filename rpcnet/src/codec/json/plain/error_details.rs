//! The facts about a method's error that the HTTP port needs, and cannot find without the types.

use bytes::Bytes;

use crate::codec::{Codec, ORIGINAL_SEPARATOR};

/// The server appends these to the `Err` of a call in plain JSON: the byte `0xff`, the status as a big-endian `u16` or 0, and
/// 1 if the method was not executed, or else 0.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ErrorDetails {
    /// The result of [`HttpStatus::http_status`](crate::HttpStatus::http_status).
    pub http_status: Option<u16>,
    /// Whether the method has called [`Context::not_executed`](crate::Context::not_executed).
    pub is_not_executed: bool,
}

impl ErrorDetails {
    /// Returns `error` with these details, if it is in JSON.
    pub(crate) fn append_to(self, error: Bytes) -> Bytes {
        if self == Self::default() || Codec::of_message(&error) != Codec::Json {
            return error;
        }

        let [high, low] = self.http_status.unwrap_or(0).to_be_bytes();
        [&error[..], &[ORIGINAL_SEPARATOR, high, low, self.is_not_executed.into()]].concat().into()
    }

    /// Returns the message of an error, and its details.
    pub fn split(payload: &[u8]) -> (&[u8], Self) {
        match payload {
            [error @ .., ORIGINAL_SEPARATOR, high, low, flags] if Codec::of_message(error) == Codec::Json => {
                let http_status = Some(u16::from_be_bytes([*high, *low])).filter(|status| *status != 0);
                (error, Self { http_status, is_not_executed: flags & 1 != 0 })
            }
            _ => (payload, Self::default()),
        }
    }
}
