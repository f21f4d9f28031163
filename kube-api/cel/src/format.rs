//! The CEL string functions `format` and `strings.quote`.

use kube_api_values::quote::go_quote;

use crate::error::Failure;
use crate::functions::text_of;
use crate::value::Value;

fn wrong_type_error(rule: &str, value: &Value<'_>) -> Failure {
    Failure::Error(format!("error during formatting: {rule}, was given {}", value.type_name()))
}

/// Replaces each `%` clause in `text` with the next of `values`.
pub(crate) fn format(text: &str, values: &[Value<'_>]) -> Result<String, Failure> {
    let mut out = String::new();
    let mut rest = text;
    let mut arg_index = 0;
    while let Some((before, clause)) = rest.split_once('%') {
        out += before;
        if let Some(after) = clause.strip_prefix('%') {
            out.push('%');
            rest = after;
            continue;
        }
        let value =
            values.get(arg_index).ok_or_else(|| Failure::Error(format!("index {arg_index} out of range")))?;
        arg_index += 1;
        let (precision, clause) = parse_precision(clause)?;
        let mut chars = clause.chars();
        let kind = chars.next().ok_or_else(|| Failure::Error("unexpected end of string".to_owned()))?;
        out += &format_clause(kind, precision, value)?;
        rest = chars.as_str();
    }
    Ok(out + rest)
}

fn unknown_clause_error(clause: &str) -> Failure {
    Failure::Error(format!("could not parse formatting clause: unrecognized formatting clause {clause:?}"))
}

/// Parses the precision of a clause such as `.3f` (6 by default), and returns it with the rest of the clause.
fn parse_precision(clause: &str) -> Result<(usize, &str), Failure> {
    let Some(digits) = clause.strip_prefix('.') else { return Ok((6, clause)) };
    let end = digits.find(|c: char| !c.is_ascii_digit()).unwrap_or(digits.len());
    let (digits, rest) = digits.split_at(end);
    match digits.parse() {
        // Limit the precision to 100 digits: more than a double has, and the amount that the cost budget was
        // charged for.
        Ok(digits @ 0..=100) => Ok((digits, rest)),
        _ => Err(Failure::Error(format!("error while parsing precision: {digits:?}"))),
    }
}

fn format_clause(kind: char, precision: usize, value: &Value<'_>) -> Result<String, Failure> {
    Ok(match (kind, value) {
        ('s', value) => format_as_string(value)?,
        ('d', Value::Int(value)) => value.to_string(),
        ('d', Value::Uint(value)) => value.to_string(),
        ('d', value) => return Err(wrong_type_error("decimal clause can only be used on integers", value)),
        ('f' | 'e', value) => match (kind, as_double(value)) {
            ('f', Some(value)) => format_fixed(value, precision),
            (_, Some(value)) => format_scientific(value, precision),
            ('f', None) => {
                return Err(wrong_type_error("fixed-point clause can only be used on doubles", value));
            }
            _ => return Err(wrong_type_error("scientific clause can only be used on doubles", value)),
        },
        ('b', Value::Bool(value)) => u8::from(*value).to_string(),
        ('b' | 'o' | 'x' | 'X', Value::Int(value)) => {
            let sign = if *value < 0 { "-" } else { "" };
            format!("{sign}{}", format_radix(kind, value.unsigned_abs()))
        }
        ('b' | 'o' | 'x' | 'X', Value::Uint(value)) => format_radix(kind, *value),
        ('x' | 'X', Value::Text(text)) => format_hex(kind, text.as_bytes()),
        ('x' | 'X', Value::Bytes(bytes)) => format_hex(kind, bytes),
        ('b', value) => {
            return Err(wrong_type_error("only integers and bools can be formatted as binary", value));
        }
        ('o', value) => return Err(wrong_type_error("octal clause can only be used on integers", value)),
        ('x' | 'X', value) => {
            let rule = "only integers, byte buffers, and strings can be formatted as hex";
            return Err(wrong_type_error(rule, value));
        }
        (other, _) => return Err(unknown_clause_error(&other.to_string())),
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
    let digits = |byte: &u8| if kind == 'x' { format!("{byte:02x}") } else { format!("{byte:02X}") };
    bytes.iter().map(digits).collect()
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

/// Formats a double for `%e`, as a power of ten with a superscript exponent of at least two digits.
fn format_scientific(value: f64, precision: usize) -> String {
    let text = format!("{value:.precision$e}");
    let Some((mantissa, exponent)) = text.split_once('e') else { return format_non_finite(value) };
    let (sign, digits) = exponent.strip_prefix('-').map_or(("", exponent), |digits| ("\u{207b}", digits));
    let superscript = |digit: char| {
        let superscript = ['⁰', '¹', '²', '³', '⁴', '⁵', '⁶', '⁷', '⁸', '⁹'];
        digit
            .to_digit(10)
            .and_then(|digit| superscript.get(usize::try_from(digit).ok()?))
            .copied()
            .unwrap_or(digit)
    };
    let exponent: String = format!("{digits:0>2}").chars().map(superscript).collect();
    format!("{mantissa}\u{202f}×\u{202f}10{sign}{exponent}")
}

/// Formats a value for `%s`.
pub(crate) fn format_as_string(value: &Value<'_>) -> Result<String, Failure> {
    if let Some(text) = text_of(value)?.filter(|_| !matches!(value, Value::Ip(_) | Value::Cidr(_))) {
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
            let entry = |(key, value): &(Value<'_>, Value<'_>)| {
                Ok(format!("{}:{}", format_literal(key)?, format_literal(value)?))
            };
            let entries = map.pairs()?.unwrap_or_default();
            let mut entries = entries.iter().map(entry).collect::<Result<Vec<_>, Failure>>()?;
            entries.sort_unstable();
            format!("{{{}}}", entries.join(", "))
        }
        other => {
            let rule = "string clause can only be used on strings, bools, bytes, ints, doubles, maps, lists, types, durations, and timestamps";
            return Err(wrong_type_error(rule, other));
        }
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
