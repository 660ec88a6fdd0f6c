//! Validates the strings of the binary codecs.

use std::str::Utf8Error;

use ascii::AsciiStr;

/// The length up to which a test for ASCII is much faster than `str::from_utf8`, which reads the ends of a string byte by byte.
const SHORT_BYTES_MAX: usize = 64;

/// Returns the same as `str::from_utf8`, but is faster for short ASCII strings.
#[inline]
pub(in crate::codec) fn from_utf8(bytes: &[u8]) -> Result<&str, Utf8Error> {
    if bytes.len() <= SHORT_BYTES_MAX
        && let Ok(ascii) = AsciiStr::from_ascii(bytes)
    {
        return Ok(ascii.as_str());
    }
    str::from_utf8(bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn has_the_result_of_the_standard_library_at_each_position() {
        for len in 0..2 * SHORT_BYTES_MAX {
            for (position, other) in
                (0..=len).flat_map(|at| [(at, &b""[..]), (at, b"\x80"), (at, b"\xc3\xa4")])
            {
                let mut bytes = vec![b'a'; len];
                bytes.splice(position..position, other.iter().copied());
                assert_eq!(from_utf8(&bytes), str::from_utf8(&bytes));
            }
        }
    }
}
