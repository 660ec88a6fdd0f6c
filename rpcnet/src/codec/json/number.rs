//! Writes and parses numbers without changing their values.

use serde::Serialize;

use crate::codec::{
    CodecError,
    model::{
        bulk::NumberType,
        erased::{AnyVisitor, Hint, Scalar, Token},
    },
};

/// A number in binary form.
#[derive(Clone, Copy)]
pub(in crate::codec) enum Number {
    Unsigned(u128),
    Negative(i128),
    F32(f32),
    F64(f64),
}

impl Number {
    /// Removes the first element of a list of numbers.
    #[inline]
    pub(in crate::codec) fn take(number_type: NumberType, numbers: &mut &[u8]) -> Option<Self> {
        let bytes = numbers.split_off(..number_type.size())?;
        Some(match number_type {
            NumberType::U8 => Self::Unsigned(bytes[0].into()),
            NumberType::F32 => Self::F32(f32::from_le_bytes(bytes.try_into().ok()?)),
            NumberType::F64 => Self::F64(f64::from_le_bytes(bytes.try_into().ok()?)),
        })
    }

    /// Returns the token that its digits would be parsed as.
    #[inline(always)]
    pub(in crate::codec) fn to_token<'t>(self, hint: &Hint) -> Result<Token<'t>, CodecError> {
        match (self, hint) {
            (Self::Unsigned(value), Hint::Scalar(Scalar::F32 | Scalar::F64)) => convert(value, hint),
            (Self::Negative(value), Hint::Scalar(Scalar::F32 | Scalar::F64)) => convert(value, hint),
            (Self::Unsigned(value), _) => Ok(Token::Unsigned(value)),
            (Self::Negative(value), _) => Ok(Token::Negative(value)),
            (Self::F32(value), Hint::Scalar(Scalar::F32)) => Ok(Token::Float(value.into())),
            (Self::F64(value), Hint::Scalar(Scalar::F64)) => Ok(Token::Float(value)),
            (Self::F32(value), _) => convert_float(widen_quickly(value), hint),
            (Self::F64(value), _) => convert_float(value, hint),
        }
    }
}

/// Appends the digits of `widen(float)`, if serde_json writes the same ones for `float` itself. This is several times faster.
pub(super) fn try_write_f32(float: f32, text: &mut Vec<u8>) -> bool {
    // In this range, serde_json writes no exponent for either type.
    if !(1e-4..1e7).contains(&float.abs()) {
        return false;
    }

    let start = text.len();
    serde_json::to_writer(&mut *text, &float).expect("writing a number to a vector does not fail");

    // A value with exactly one more decimal place lies in the middle of two shortest forms, and `widen` can select the other.
    // A float has as many decimal places as binary places.
    let places = text[start..].iter().rev().take_while(|byte| **byte != b'.').count();
    let scaled = f64::from(float.abs()) * f64::from(2_u32 << places);
    let is_tie = scaled == (scaled as u64 | 1) as f64;
    if is_tie {
        text.truncate(start);
    }
    !is_tie
}

/// Returns the `f64` with the same decimal digits: 0.1 and not 0.10000000149. Returns the exact value if that `f64` would be
/// rounded to another `f32`, as for 7.038531e-26.
pub(super) fn widen(float: f32) -> f64 {
    format!("{float:e}").parse().ok().filter(|wide: &f64| *wide as f32 == float).unwrap_or(float.into())
}

/// Returns `widen(float)`, for a reader that has no digits.
fn widen_quickly(float: f32) -> f64 {
    let mut digits = Vec::with_capacity(16);
    let is_written = try_write_f32(float, &mut digits);

    let wide = str::from_utf8(&digits).ok().filter(|_| is_written).and_then(|digits| digits.parse().ok());
    wide.unwrap_or_else(|| widen(float))
}

/// Returns the token that the digits of a finite number would be parsed as.
#[cold]
fn convert<'t>(number: impl Serialize, hint: &Hint) -> Result<Token<'t>, CodecError> {
    parse(&serde_json::to_string(&number).map_err(CodecError::new)?, hint)
}

/// Returns the token of a float, or an error if the requested type would change it.
pub(super) fn convert_float<'t>(float: f64, hint: &Hint) -> Result<Token<'t>, CodecError> {
    match hint {
        Hint::Scalar(Scalar::F32) if float.is_finite() => convert(float, hint),
        // `serde_json::Value` would store `null`.
        Hint::Any(AnyVisitor::SelfContained) if !float.is_finite() => {
            Err(CodecError::new("the type cannot store NaN or infinity; use an `f64`"))
        }
        _ => Ok(Token::Float(float)),
    }
}

/// Returns the token of a string that is the key of a map. Other JSON libraries write all keys as strings.
#[inline]
pub(in crate::codec) fn parse_key<'t>(key: &'t str, hint: &Hint) -> Result<Token<'t>, CodecError> {
    match hint {
        Hint::Scalar(Scalar::Unsigned { .. } | Scalar::Signed { .. }) if is_integer(key) => {
            parse_any(key, hint)
        }
        Hint::Scalar(Scalar::Bool) => Ok(key.parse().map_or(Token::String(key), Token::Bool)),
        _ => Ok(Token::String(key)),
    }
}

fn is_integer(text: &str) -> bool {
    text.parse::<i128>().is_ok_and(|number| number.to_string() == text)
        || text.parse::<u128>().is_ok_and(|number| number.to_string() == text)
}

/// Parses a number. Rejects an integer that a float would round, and an `f64` that an `f32` would round.
#[inline]
pub(super) fn parse<'t>(text: &str, hint: &Hint) -> Result<Token<'t>, CodecError> {
    let usual = match hint {
        Hint::Scalar(Scalar::F32) => parse_shortest_f32(text).map(|float| Token::Float(float.into())),
        Hint::Scalar(Scalar::F64) if text.bytes().any(|byte| byte == b'.') => {
            text.parse().ok().filter(|float: &f64| float.is_finite()).map(Token::Float)
        }
        Hint::Scalar(Scalar::F64) => None,
        _ => text.parse::<u64>().ok().map(|number| Token::Unsigned(number.into())),
    };
    usual.map_or_else(|| parse_any(text, hint), Ok)
}

/// Returns the `f32` whose shortest form is `text`, for the usual numbers. This is faster than writing the number to compare it.
fn parse_shortest_f32(text: &str) -> Option<f32> {
    const POWERS_OF_TEN: [f64; 13] = [1e0, 1e1, 1e2, 1e3, 1e4, 1e5, 1e6, 1e7, 1e8, 1e9, 1e10, 1e11, 1e12];

    let magnitude = text.strip_prefix('-').unwrap_or(text).as_bytes();
    let point = magnitude.iter().position(|byte| *byte == b'.').filter(|_| magnitude.len() < 16)?;
    let scale = *POWERS_OF_TEN.get(magnitude.len() - point - 1)?;

    let mut digits = magnitude[..point].iter().chain(&magnitude[point + 1..]);
    let units = digits
        .try_fold(0, |number, digit| Some(number * 10 + i64::from(char::from(*digit).to_digit(10)?)))?;

    // The division is exact to the last bit. A result in the middle of two `f32` could be rounded to the wrong one.
    let narrow = |units: i64| {
        let wide = units as f64 / scale;
        (wide.to_bits() & 0x1fff_ffff != 0x1000_0000).then_some(wide as f32)
    };
    let float = narrow(units)?;
    let shorter = units - units % 10;

    let is_exact = f64::from(float) == units as f64 / scale;
    let is_nearest = (f64::from(float) * scale - units as f64).abs() < 0.499;
    let is_valid = is_exact || is_nearest && narrow(shorter)? != float && narrow(shorter + 10)? != float;
    is_valid.then_some(if text.starts_with('-') { -float } else { float })
}

fn parse_any<'t>(text: &str, hint: &Hint) -> Result<Token<'t>, CodecError> {
    let integer = text.parse().map(Token::Unsigned).or_else(|_| text.parse().map(Token::Negative)).ok();
    let (is_f32, is_f64) = (*hint == Hint::Scalar(Scalar::F32), *hint == Hint::Scalar(Scalar::F64));
    if let Some(integer) = integer.filter(|_| !is_f32 && !is_f64) {
        return Ok(integer);
    }
    let float: f64 = text.parse().map_err(CodecError::new)?;
    // Not `float as f32`, which rounds twice.
    let narrow: f32 = if is_f32 { text.parse().map_err(CodecError::new)? } else { 0.0 };
    // An `f32` can have two shortest forms: serde_json writes 1793455.25 as 1793455.2, and Rust as 1793455.3.
    let is_shortest = || {
        widen(narrow) == float
            || serde_json::to_string(&narrow).is_ok_and(|digits| digits.parse() == Ok(float))
    };
    let fits = match (integer, is_f32) {
        (Some(_), true) => format!("{narrow:.0}") == text,
        (Some(_), false) => format!("{float:.0}") == text,
        (None, true) => f64::from(narrow) == float || is_shortest(),
        (None, false) => true,
    };
    if !fits || !float.is_finite() {
        let name = if is_f32 { "f32" } else { "f64" };
        return Err(CodecError::new(format_args!(
            "the number {text:.64} does not fit into an `{name}` without rounding"
        )));
    }
    Ok(Token::Float(if is_f32 { narrow.into() } else { float }))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Stores contain hashes of JSON messages, so the digits must never change.
    #[test]
    fn an_f32_has_the_digits_of_its_widened_value() {
        let spread = (0..u32::MAX).step_by(40_009).map(f32::from_bits);
        let powers_of_two = (1..255).map(|exponent| f32::from_bits(exponent << 23));
        let ties =
            (0..16).flat_map(|places| (0..500).map(move |n| (n * 33_331 + 1) as f32 / (1 << places) as f32));

        for float in spread.chain(powers_of_two).chain(ties).filter(|float| float.is_finite()) {
            let expected = serde_json::to_string(&widen(float)).unwrap();
            let mut text = Vec::new();
            let is_written = try_write_f32(float, &mut text);

            assert_eq!(str::from_utf8(&text), Ok(if is_written { &*expected } else { "" }));
            assert_eq!(parse(&expected, &Hint::Scalar(Scalar::F32)), Ok(Token::Float(float.into())));
        }
    }

    #[test]
    fn the_shortcut_for_an_f32_accepts_only_what_the_full_check_accepts() {
        let mut rng = fastrand::Rng::with_seed(1);
        let mut accepted = 0;

        for _ in 0..50_000 {
            let text = format!("{:.*}", rng.usize(1..14), (rng.f64() - 0.5) * 10_f64.powi(rng.i32(-4..9)));
            if let Some(float) = parse_shortest_f32(&text) {
                assert_eq!(
                    parse_any(&text, &Hint::Scalar(Scalar::F32)),
                    Ok(Token::Float(float.into())),
                    "{text}"
                );
                accepted += 1;
            }
        }
        assert!(accepted > 10_000, "{accepted}");
    }
}
