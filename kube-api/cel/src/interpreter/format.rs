//! The CEL string functions `format` and `strings.quote`.

use kube_api_values::quote::go_quote;

use crate::error::Failure;
use crate::values::to_string::convert_to_string;
use crate::values::value::Value;

/// The number of digits after the point: more than a double has, and what the cost budget was charged for.
pub(crate) const MAX_PRECISION: usize = 100;
const DEFAULT_PRECISION: usize = 6;
const SUPERSCRIPT_DIGITS: [char; 10] = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];

/// The reason why a format string does not fit its arguments. The messages are upstream's.
#[derive(Debug, thiserror::Error)]
pub(crate) enum FormatError {
    #[error("unexpected end of string")]
    UnexpectedEnd,
    #[error("index {0} out of range")]
    MissingArgument(usize),
    #[error("could not parse formatting clause: {0}")]
    Clause(ClauseError),
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ClauseError {
    #[error("unrecognized formatting clause \"{0}\"")]
    UnknownVerb(char),
    #[error("error while parsing precision: could not find end of precision specifier")]
    UnterminatedPrecision,
    #[error("error while parsing precision: expected at most {MAX_PRECISION}, not {0:?}")]
    InvalidPrecision(String),
}

/// A placeholder such as `%.3f`.
#[derive(Clone, Copy)]
pub(crate) struct Clause {
    pub(crate) verb: char,
    precision: usize,
}

pub(crate) enum FormatPiece<'t, T> {
    Text(&'t str),
    Clause(Clause, &'t T),
}

impl Clause {
    const STRING: Self = Self { verb: 's', precision: 0 };

    pub(crate) fn wrong_type_message(self, type_name: &str) -> String {
        let rule = match self.verb {
            'd' => "decimal clause can only be used on integers",
            'f' => "fixed-point clause can only be used on doubles",
            'e' => "scientific clause can only be used on doubles",
            'b' => "only integers and bools can be formatted as binary",
            'o' => "octal clause can only be used on integers",
            'x' | 'X' => "only integers, byte buffers, and strings can be formatted as hex",
            _ => {
                "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps"
            }
        };
        format!("error during formatting: {rule}, was given {type_name}")
    }

    /// Parses what follows a `%`, and returns the rest too.
    fn parse(text: &str) -> Result<(Self, &str), ClauseError> {
        let (precision, text) = parse_precision(text)?;
        let mut chars = text.chars();
        match chars.next() {
            Some(verb) if "sdfebxXo".contains(verb) => Ok((Self { verb, precision }, chars.as_str())),
            other => Err(ClauseError::UnknownVerb(other.unwrap_or_default())),
        }
    }
}

/// Splits a format string, and pairs each clause with its argument. It ends after an error.
pub(crate) fn pieces<'t, T>(text: &'t str, args: &'t [T]) -> Pieces<'t, T> {
    Pieces { rest: text, args, next_arg: 0 }
}

/// The iterator of [`pieces`].
pub(crate) struct Pieces<'t, T> {
    rest: &'t str,
    args: &'t [T],
    next_arg: usize,
}

impl<'t, T> Pieces<'t, T> {
    /// Parses the first piece of `text`, and keeps what follows it.
    fn parse(&mut self, text: &'t str) -> Result<FormatPiece<'t, T>, FormatError> {
        if let Some(rest) = text.strip_prefix("%%") {
            self.rest = rest;
            return Ok(FormatPiece::Text("%"));
        }
        let Some(clause) = text.strip_prefix('%') else {
            let (plain, rest) = text.split_at(text.find('%').unwrap_or(text.len()));
            self.rest = rest;
            return Ok(FormatPiece::Text(plain));
        };
        if clause.is_empty() {
            return Err(FormatError::UnexpectedEnd);
        }

        let arg = self.args.get(self.next_arg).ok_or(FormatError::MissingArgument(self.next_arg))?;
        let (clause, rest) = Clause::parse(clause).map_err(FormatError::Clause)?;
        self.next_arg += 1;
        self.rest = rest;
        Ok(FormatPiece::Clause(clause, arg))
    }
}

impl<'t, T> Iterator for Pieces<'t, T> {
    type Item = Result<FormatPiece<'t, T>, FormatError>;

    fn next(&mut self) -> Option<Self::Item> {
        // Taking the text leaves nothing to parse after an error.
        let text = std::mem::take(&mut self.rest);
        if text.is_empty() {
            return None;
        }
        Some(self.parse(text))
    }
}

/// Replaces each `%` clause in `text` with the next of `values`.
pub(crate) fn format(text: &str, values: &[Value<'_>]) -> Result<String, Failure> {
    let mut out = String::new();
    for piece in pieces(text, values) {
        match piece.map_err(|error| Failure::Error(error.to_string()))? {
            FormatPiece::Text(text) => out += text,
            FormatPiece::Clause(clause, value) => out += &format_clause(clause, value)?,
        }
    }
    Ok(out)
}

/// Parses the precision of a clause such as `.3f`, and returns it with the rest of the clause.
fn parse_precision(clause: &str) -> Result<(usize, &str), ClauseError> {
    let Some(digits) = clause.strip_prefix('.') else { return Ok((DEFAULT_PRECISION, clause)) };
    let end = digits.find(|c: char| !c.is_ascii_digit()).ok_or(ClauseError::UnterminatedPrecision)?;
    let (digits, rest) = digits.split_at(end);
    match digits.parse() {
        Ok(digits @ 0..=MAX_PRECISION) => Ok((digits, rest)),
        _ => Err(ClauseError::InvalidPrecision(digits.to_owned())),
    }
}

fn format_clause(clause: Clause, value: &Value<'_>) -> Result<String, Failure> {
    let Clause { verb, precision } = clause;
    Ok(match (verb, value, as_double(value)) {
        ('s', ..) => format_as_string(value)?,
        ('d', Value::Int(value), _) => value.to_string(),
        ('d', Value::Uint(value), _) => value.to_string(),
        // The sums drop the sign of a negative zero, as upstream does.
        ('f', _, Some(value)) => format_fixed(value + 0.0, precision),
        ('e', _, Some(value)) => format_scientific(value + 0.0, precision),
        ('b', Value::Bool(value), _) => u8::from(*value).to_string(),
        ('b' | 'o' | 'x' | 'X', Value::Int(value), _) => {
            let sign = if *value < 0 { "-" } else { "" };
            format!("{sign}{}", format_radix(verb, value.unsigned_abs()))
        }
        ('b' | 'o' | 'x' | 'X', Value::Uint(value), _) => format_radix(verb, *value),
        ('x' | 'X', Value::Text(text), _) => format_hex(verb, text.as_bytes()),
        ('x' | 'X', Value::Bytes(bytes), _) => format_hex(verb, bytes),
        _ => return Err(clause.wrong_type_message(value.type_name()).into()),
    })
}

/// Converts a double, or one of the strings `NaN`, `Infinity` and `-Infinity`, to an `f64`.
fn as_double(value: &Value<'_>) -> Option<f64> {
    match value {
        Value::Double(value) => Some(*value),
        Value::Text(text) => match &**text {
            "NaN" => Some(f64::NAN),
            "Infinity" => Some(f64::INFINITY),
            "-Infinity" => Some(f64::NEG_INFINITY),
            _ => None,
        },
        _ => None,
    }
}

fn format_hex(kind: char, bytes: &[u8]) -> String {
    bytes.iter().map(|byte| if kind == 'x' { format!("{byte:02x}") } else { format!("{byte:02X}") }).collect()
}

/// Formats a double for `%f`, with commas as thousands separators (the `en-US` locale).
fn format_fixed(value: f64, precision: usize) -> String {
    if !value.is_finite() {
        return format_non_finite(value);
    }
    let text = format!("{value:.precision$}");
    let (whole, fraction) = text.split_at(text.find('.').unwrap_or(text.len()));
    let (sign, digits) = whole.strip_prefix('-').map_or(("", whole), |digits| ("-", digits));
    let mut grouped = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            grouped.push(',');
        }
        grouped.push(digit);
    }
    format!("{sign}{grouped}{fraction}")
}

fn format_non_finite(value: f64) -> String {
    if value.is_nan() {
        "NaN"
    } else if value > 0.0 {
        "∞"
    } else {
        "-∞"
    }
    .to_owned()
}

fn format_radix(kind: char, value: u64) -> String {
    match kind {
        'b' => format!("{value:b}"),
        'o' => format!("{value:o}"),
        'x' => format!("{value:x}"),
        _ => format!("{value:X}"),
    }
}

/// Formats a double for `%e`, as a power of ten with a superscript exponent of at least two digits. Upstream takes the
/// precision for a width.
fn format_scientific(value: f64, width: usize) -> String {
    let text = format!("{value:.6e}");
    let Some((mantissa, exponent)) = text.split_once('e') else { return format_non_finite(value) };
    let (sign, digits) = exponent.strip_prefix('-').map_or(("", exponent), |digits| ("\u{207b}", digits));
    let exponent: String = format!("{digits:0>2}").chars().map(superscript).collect();
    format!("{:>width$}", format!("{mantissa}×10{sign}{exponent}"))
}

fn superscript(digit: char) -> char {
    digit.to_digit(10).map_or(digit, |number| SUPERSCRIPT_DIGITS[number as usize])
}

/// Formats a value for `%s`.
pub(crate) fn format_as_string(value: &Value<'_>) -> Result<String, Failure> {
    // `string()` takes addresses, but `%s` does not.
    if let Some(text) = convert_to_string(value)?
        && !matches!(value, Value::Ip(_) | Value::Cidr(_))
    {
        return Ok(text.to_string());
    }
    Ok(match value {
        Value::Null => "null".to_owned(),
        Value::Type(name) => (*name).to_owned(),
        list if list.is_list() => {
            let items = list.elements().unwrap_or_default();
            let items = items.iter().map(format_literal).collect::<Result<Vec<_>, _>>()?;
            format!("[{}]", items.join(", "))
        }
        map if map.is_map() => {
            let mut entries = Vec::new();
            for (key, value) in map.pairs()?.unwrap_or_default() {
                entries.push(format!("{}:{}", format_literal(&key)?, format_literal(&value)?));
            }
            entries.sort_unstable();
            format!("{{{}}}", entries.join(", "))
        }
        other => return Err(Clause::STRING.wrong_type_message(other.type_name()).into()),
    })
}

/// Formats an element of a list or map as a CEL literal.
fn format_literal(value: &Value<'_>) -> Result<String, Failure> {
    Ok(match value {
        Value::Text(text) => go_quote(text),
        Value::Bytes(bytes) => format!("b{}", go_quote(&String::from_utf8_lossy(bytes))),
        Value::Double(value) if value.is_finite() => format!("{value:.6}"),
        Value::Double(_) => format!("{:?}", format_as_string(value)?),
        Value::Timestamp(_) => format!("timestamp({:?})", format_as_string(value)?),
        Value::Duration(_) => format!("duration({:?})", format_as_string(value)?),
        other => format_as_string(other)?,
    })
}

/// Implements `strings.quote`: quotes a string and escapes control characters, quotes and backslashes.
pub(crate) fn quote(text: &str) -> String {
    let mut quoted = String::from('"');
    for char in text.chars() {
        let escaped = match char {
            '\u{7}' => 'a',
            '\u{8}' => 'b',
            '\u{c}' => 'f',
            '\n' => 'n',
            '\r' => 'r',
            '\t' => 't',
            '\u{b}' => 'v',
            '\\' | '"' => char,
            plain => {
                quoted.push(plain);
                continue;
            }
        };
        quoted.extend(['\\', escaped]);
    }
    quoted + "\""
}
