//! The facts about a method's error that the HTTP port needs, and cannot find without the types.

use bytes::Bytes;

use crate::{
    base::Executed,
    codec::{Codec, ORIGINAL_SEPARATOR},
};

/// The server appends these to the `Err` of a call in plain JSON: the byte `0xff`, the status as a big-endian `u16` or 0, and
/// 1 if the method was not executed, or else 0. The client of a cluster changes 1 to 2 if an earlier attempt may have run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ErrorDetails {
    /// The result of [`HttpStatus::http_status`](crate::HttpStatus::http_status).
    pub http_status: Option<u16>,
    /// `Yes`, unless the method has called [`Context::not_executed`](crate::Context::not_executed).
    pub executed: Executed,
}

impl ErrorDetails {
    /// The details of an error to which nothing is appended.
    const NONE: Self = Self { http_status: None, executed: Executed::Yes };

    /// Returns `error` with these details, if it is in JSON.
    pub(crate) fn append_to(self, error: Bytes) -> Bytes {
        if self == Self::NONE || Codec::of_message(&error) != Codec::Json {
            return error;
        }

        let [high, low] = self.http_status.unwrap_or(0).to_be_bytes();
        let flags = match self.executed {
            Executed::Yes => 0,
            Executed::No => 1,
            Executed::Unknown => 2,
        };
        [&error[..], &[ORIGINAL_SEPARATOR, high, low, flags]].concat().into()
    }

    /// Returns the error of an attempt as that of a call in which an earlier attempt may have run.
    pub fn after_possible_run(payload: Bytes) -> Bytes {
        let (error, details) = Self::split(&payload);
        if details.executed != Executed::No {
            return payload;
        }

        Self { executed: Executed::Unknown, ..details }.append_to(payload.slice_ref(error))
    }

    /// Returns the message of an error, and its details.
    pub fn split(payload: &[u8]) -> (&[u8], Self) {
        match payload {
            [error @ .., ORIGINAL_SEPARATOR, high, low, flags] if Codec::of_message(error) == Codec::Json => {
                let http_status = Some(u16::from_be_bytes([*high, *low])).filter(|status| *status != 0);
                let executed = match flags & 3 {
                    0 => Executed::Yes,
                    1 => Executed::No,
                    _ => Executed::Unknown,
                };
                (error, Self { http_status, executed })
            }
            _ => (payload, Self::NONE),
        }
    }
}
