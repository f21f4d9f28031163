//! Resolves YAML 1.1 scalars to null, booleans, numbers and strings.

use super::Error;
use super::node::YamlNodeKind;

/// The resolved type and value of a scalar other than null.
#[derive(Debug, Clone, Copy, PartialEq)]
pub(super) enum Scalar {
    Text,
    /// The merge key `<<`, which is an ordinary string unless it is a mapping key.
    Merge,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Float(f64),
}

/// The tag name of an unquoted scalar without a tag, whose text alone decides its type.
pub(super) const UNTAGGED: &str = "";

/// Resolves a scalar by its tag, such as `int`. The text must fit a tag that names a type other than a string.
pub(super) fn resolve(text: &str, tag: &str, line: u32) -> Result<YamlNodeKind, Error> {
    match (tag, resolve_plain(text)) {
        (UNTAGGED | "null", None) => Ok(YamlNodeKind::Null),
        (UNTAGGED, Some(scalar))
        | ("bool", Some(scalar @ Scalar::Bool(_)))
        | ("int" | "float", Some(scalar @ (Scalar::Int(_) | Scalar::Uint(_))))
        | ("float", Some(scalar @ Scalar::Float(_)))
        | ("merge", Some(scalar @ Scalar::Merge)) => Ok(YamlNodeKind::Scalar(text.into(), scalar)),
        ("null" | "bool" | "int" | "float", _) => {
            Err(Error::new(line, format!("cannot decode `{text}` as a !!{tag}")))
        }
        ("binary", _) => {
            let bytes = crate::base64::decode(text)
                .map_err(|_| Error::new(line, "!!binary value contains invalid base64 data"))?;
            Ok(YamlNodeKind::Scalar(String::from_utf8_lossy(&bytes).into(), Scalar::Text))
        }
        _ => Ok(YamlNodeKind::Scalar(text.into(), Scalar::Text)),
    }
}

/// Resolves an unquoted, untagged scalar; `None` means null.
fn resolve_plain(text: &str) -> Option<Scalar> {
    Some(match text {
        "" | "~" | "null" | "Null" | "NULL" => return None,
        "y" | "Y" | "yes" | "Yes" | "YES" | "on" | "On" | "ON" | "true" | "True" | "TRUE" => {
            Scalar::Bool(true)
        }
        "n" | "N" | "no" | "No" | "NO" | "off" | "Off" | "OFF" | "false" | "False" | "FALSE" => {
            Scalar::Bool(false)
        }
        ".nan" | ".NaN" | ".NAN" => Scalar::Float(f64::NAN),
        ".inf" | ".Inf" | ".INF" | "+.inf" | "+.Inf" | "+.INF" => Scalar::Float(f64::INFINITY),
        "-.inf" | "-.Inf" | "-.INF" => Scalar::Float(f64::NEG_INFINITY),
        "<<" => Scalar::Merge,
        _ if text.starts_with(|first: char| first.is_ascii_digit() || "+-.".contains(first)) => {
            let digits = if text.starts_with("._") { text.to_owned() } else { text.replace('_', "") };
            parse_integer(&digits).or_else(|| parse_float(&digits)).unwrap_or(Scalar::Text)
        }
        _ => Scalar::Text,
    })
}

fn parse_integer(text: &str) -> Option<Scalar> {
    let unsigned = text.trim_prefix(['+', '-']);
    let (radix, digits) = match unsigned.as_bytes() {
        [b'0', b'x' | b'X', ..] => (16, &unsigned[2..]),
        [b'0', b'o' | b'O', ..] => (8, &unsigned[2..]),
        [b'0', b'b' | b'B', ..] => (2, &unsigned[2..]),
        [b'0', ..] => (8, unsigned),
        _ => (10, unsigned),
    };

    // `from_str_radix` would accept a second sign, as in `-+1` or `0x+1`.
    if digits.starts_with('+') {
        return None;
    }
    let magnitude = i128::from(u64::from_str_radix(digits, radix).ok()?);
    integer_scalar(if text.starts_with('-') { -magnitude } else { magnitude })
}

fn integer_scalar(number: i128) -> Option<Scalar> {
    i64::try_from(number).map(Scalar::Int).or_else(|_| u64::try_from(number).map(Scalar::Uint)).ok()
}

/// Parses a float. An integral value such as `1e3` becomes an integer, as it does in a round trip through JSON.
fn parse_float(text: &str) -> Option<Scalar> {
    let number = text.parse::<f64>().ok().filter(|number| number.is_finite())?;
    Some(number.to_string().parse().ok().and_then(integer_scalar).unwrap_or(Scalar::Float(number)))
}
