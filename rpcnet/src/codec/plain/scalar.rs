//! Reads the numbers and bytes of plain JSON.

use std::sync::LazyLock;

use data_encoding::{BASE64_NOPAD, Encoding};

use super::Result;
use crate::codec::{
    CodecError,
    model::erased::{AnyVisitor, Hint, Scalar, Token},
};

/// The largest integer that JavaScript can tell from its neighbours.
const SAFE_INTEGER_MAX: u128 = (1 << 53) - 1;

/// Parses a number. A float is rounded to its type, and an integer can be written as `5.0` or `1e3`.
pub(super) fn number<'t>(text: &str, hint: &Hint) -> Result<Token<'t>> {
    let integer = match hint {
        Hint::Scalar(Scalar::F32 | Scalar::F64) => None,
        Hint::Scalar(Scalar::Unsigned { .. } | Scalar::Signed { .. }) => {
            integer(text).or_else(|| whole_float(text))
        }
        Hint::Any(AnyVisitor::Buffer | AnyVisitor::SelfContained) => integer(text).filter(fits_64_bits),
        _ => integer(text),
    };
    if let Some(integer) = integer {
        return Ok(integer);
    }

    let is_f32 = matches!(hint, Hint::Scalar(Scalar::F32));
    let float = if is_f32 { text.parse::<f32>().map(f64::from) } else { text.parse() };
    match float.map_err(CodecError::new)? {
        float if float.is_finite() => Ok(Token::Float(float)),
        _ => Err(too_large(text)),
    }
}

pub(super) fn too_large(number: &str) -> CodecError {
    CodecError::new(format_args!("the number {number:.64} is too large for its type"))
}

/// Returns the number that a string stands for in one of serde's buffers, which have no integers of 128 bits.
pub(super) fn convert_string<'t>(text: &str) -> Option<Token<'t>> {
    integer(text).filter(fits_64_bits).or_else(|| non_finite(text))
}

/// Returns the integer that a number such as `5.0` stands for in one of serde's buffers.
pub(super) fn convert_number<'t>(text: &str) -> Option<Token<'t>> {
    if integer(text).is_some() { None } else { whole_float(text).filter(fits_64_bits) }
}

/// Returns whether a type of unknown precision can round a number: its float has other digits, or too many decimal places.
pub(super) fn is_rounded(text: &str) -> bool {
    /// The scale of `rust_decimal::Decimal`.
    const PLACES_MAX: i64 = 28;

    let significant_digits = |text: &str| {
        let mantissa = text.split(['e', 'E']).next().unwrap_or_default();
        mantissa.replace(['-', '.'], "").trim_matches('0').to_owned()
    };
    let is_changed = |float: f64| {
        let shortest = format!("{float:e}");
        let digits = significant_digits(&shortest);
        let exponent: i64 =
            shortest.rsplit('e').next().and_then(|exponent| exponent.parse().ok()).unwrap_or(0);
        digits != significant_digits(text) || digits.len() as i64 - 1 - exponent > PLACES_MAX
    };

    // A float keeps 15 digits.
    (text.len() > 15 || text.contains(['e', 'E']))
        && !integer(text).is_some_and(|integer| fits_64_bits(&integer))
        && text.parse().is_ok_and(is_changed)
}

fn fits_64_bits(integer: &Token<'_>) -> bool {
    match *integer {
        Token::Unsigned(number) => u64::try_from(number).is_ok(),
        Token::Negative(number) => i64::try_from(number).is_ok(),
        _ => false,
    }
}

/// Parses decimal digits without leading zeros.
pub(super) fn integer<'t>(text: &str) -> Option<Token<'t>> {
    match text.as_bytes() {
        [b'0'] | [b'1'..=b'9', ..] => text.parse().ok().map(Token::Unsigned),
        [b'-', b'1'..=b'9', ..] => text.parse().ok().map(Token::Negative),
        _ => None,
    }
}

/// Parses an integer that JavaScript would round.
pub(super) fn large_integer<'t>(text: &str) -> Option<Token<'t>> {
    integer(text).filter(|integer| match *integer {
        Token::Unsigned(number) => number > SAFE_INTEGER_MAX,
        Token::Negative(number) => number.unsigned_abs() > SAFE_INTEGER_MAX,
        _ => false,
    })
}

/// Parses a JSON number that has a fraction or an exponent, if its exact value is an integer.
fn whole_float<'t>(text: &str) -> Option<Token<'t>> {
    let (mantissa, exponent) = text.split_once(['e', 'E']).unwrap_or((text, "0"));
    let (units, fraction) = mantissa.split_once('.').unwrap_or((mantissa, ""));

    let digits = [units.trim_start_matches('-'), fraction].concat();
    let significant = digits.trim_end_matches('0');
    if significant.is_empty() {
        return Some(Token::Unsigned(0));
    }

    let trailing_zeros = (digits.len() - significant.len()) as i64;
    let zeros = i64::from(exponent.parse::<i32>().ok()?) + trailing_zeros - fraction.len() as i64;
    let magnitude =
        significant.parse::<u128>().ok()?.checked_mul(10_u128.checked_pow(zeros.try_into().ok()?)?)?;

    match text.starts_with('-') {
        true => 0_i128.checked_sub_unsigned(magnitude).map(Token::Negative),
        false => Some(Token::Unsigned(magnitude)),
    }
}

/// Parses the names that JavaScript, Python and protobuf have for the floats that JSON lacks.
pub(super) fn non_finite<'t>(text: &str) -> Option<Token<'t>> {
    match text {
        "NaN" => Some(Token::Float(f64::NAN)),
        "Infinity" => Some(Token::Float(f64::INFINITY)),
        "-Infinity" => Some(Token::Float(f64::NEG_INFINITY)),
        _ => None,
    }
}

/// Decodes base64 in the standard or the URL alphabet, with or without padding.
pub(super) fn bytes(text: &str) -> Result<Vec<u8>> {
    static LENIENT: LazyLock<Encoding> = LazyLock::new(|| {
        let mut base64 = BASE64_NOPAD.specification();
        base64.translate.from.push_str("-_");
        base64.translate.to.push_str("+/");
        base64.check_trailing_bits = false;
        base64.encoding().expect("the translated symbols are not in the alphabet")
    });

    let bytes = LENIENT.decode(text.trim_end_matches('=').as_bytes());
    bytes.map_err(|error| CodecError::new(format_args!("bytes must be in base64: {error}")))
}
