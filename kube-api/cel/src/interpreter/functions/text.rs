//! CEL's string functions. Indices count characters, not bytes.

use std::sync::Arc;

use super::{BuiltinFunction, FunctionCallResult, regex, to_cel_int};
use crate::error::Failure;
use crate::interpreter::evaluate::{ELEMENT_BYTES, Evaluator};
use crate::interpreter::format::{MAX_PRECISION, format as formatted, quote};
use crate::scalars::named_format::NamedFormat;
use crate::values::value::Value;

/// The result of `indexOf` and `lastIndexOf` if there is no match.
const NOT_FOUND: i64 = -1;
/// The limit of `split` that keeps all parts, as any negative one does.
const NO_LIMIT: i64 = -1;

pub(super) fn call<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    text: &str,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    Ok(Some(match (function, rest) {
        (BuiltinFunction::Size | BuiltinFunction::SizeOf, []) => Value::Int(to_cel_int(text.chars().count())),
        (BuiltinFunction::LowerAscii, []) => Value::text(text.to_ascii_lowercase()),
        (BuiltinFunction::UpperAscii, []) => Value::text(text.to_ascii_uppercase()),
        (BuiltinFunction::Trim, []) => Value::text(text.trim()),
        (BuiltinFunction::Quote, []) => Value::text(quote(text)),
        (BuiltinFunction::Contains, [Value::Text(other)]) => Value::Bool(text.contains(&**other)),
        (BuiltinFunction::StartsWith, [Value::Text(other)]) => Value::Bool(text.starts_with(&**other)),
        (BuiltinFunction::EndsWith, [Value::Text(other)]) => Value::Bool(text.ends_with(&**other)),
        (BuiltinFunction::Split, [Value::Text(at)]) => split(evaluator, text, at, NO_LIMIT)?,
        (BuiltinFunction::Split, [Value::Text(at), Value::Int(limit)]) => split(evaluator, text, at, *limit)?,
        (BuiltinFunction::Replace, [Value::Text(from), Value::Text(to)]) => {
            replace(evaluator, text, from, to, None)?
        }
        (BuiltinFunction::Replace, [Value::Text(from), Value::Text(to), Value::Int(times)]) => {
            replace(evaluator, text, from, to, usize::try_from(*times).ok())?
        }
        (BuiltinFunction::Format, [values]) if values.is_list() => {
            let values = values.elements().unwrap_or_default();
            // Each value may be a number that is formatted with the greatest precision.
            evaluator.charge_alloc(text.len().saturating_add(values.len().saturating_mul(MAX_PRECISION)))?;
            Value::text(formatted(text, &values)?)
        }
        (BuiltinFunction::EscapeKey, []) => Value::text(text.replace('~', "~0").replace('/', "~1")),
        (
            BuiltinFunction::Substring
            | BuiltinFunction::CharAt
            | BuiltinFunction::IndexOf
            | BuiltinFunction::LastIndexOf,
            _,
        ) => {
            return call_with_indices(function, text, rest);
        }
        _ => return regex::call(function, evaluator, text, rest),
    }))
}

/// Calls a string function that uses character indices: `indexOf`, `lastIndexOf`, `substring` or `charAt`.
fn call_with_indices<'d>(
    function: BuiltinFunction,
    text: &str,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    Ok(Some(match (function, rest) {
        (BuiltinFunction::IndexOf, [Value::Text(part)]) => Value::Int(index_of(text, part, 0)?),
        (BuiltinFunction::IndexOf, [Value::Text(part), Value::Int(from)]) => {
            Value::Int(index_of(text, part, *from)?)
        }
        (BuiltinFunction::LastIndexOf, [Value::Text(part)]) if text.len() < part.len() => {
            Value::Int(NOT_FOUND)
        }
        (BuiltinFunction::LastIndexOf, [Value::Text(part)]) => {
            // Only the empty string can start after the last character.
            let count = to_cel_int(text.chars().count());
            let last = if part.is_empty() { count } else { count - 1 };
            Value::Int(last_index_of(text, part, last)?)
        }
        (BuiltinFunction::LastIndexOf, [Value::Text(part), Value::Int(to)]) => {
            Value::Int(last_index_of(text, part, *to)?)
        }
        (BuiltinFunction::Substring, [Value::Int(from)]) => {
            substring(text, checked_index(text, *from)?, usize::MAX)
        }
        (BuiltinFunction::Substring, [Value::Int(from), Value::Int(to)]) => {
            if from > to {
                return Err(Failure::Error(format!("invalid substring range. start: {from}, end: {to}")));
            }
            let start = checked_index(text, *from)?;
            substring(text, start, checked_index(text, *to)? - start)
        }
        (BuiltinFunction::CharAt, [Value::Int(at)]) => substring(text, checked_index(text, *at)?, 1),
        _ => return Ok(None),
    }))
}

fn substring<'d>(text: &str, start: usize, length: usize) -> Value<'d> {
    Value::text(text.chars().skip(start).take(length).collect::<String>())
}

/// Implements `validate` on a named format: an optional list of error messages, which is absent if the string
/// is valid.
pub(super) fn validate_format<'d>(
    function: BuiltinFunction,
    format: NamedFormat,
    rest: &[Value<'d>],
) -> Option<Value<'d>> {
    let (BuiltinFunction::Validate, [Value::Text(text)]) = (function, rest) else { return None };
    let errors: Vec<_> = format.validate(text).into_iter().map(Value::text).collect();
    if errors.is_empty() {
        return Some(Value::Optional(None));
    }
    Some(Value::Optional(Some(Arc::new(Value::list(errors)))))
}

fn out_of_range_error(index: i64) -> Failure {
    Failure::Error(format!("index out of range: {index}"))
}

/// Checks a character index, which may also be that of the end.
fn checked_index(text: &str, index: i64) -> Result<usize, Failure> {
    match usize::try_from(index) {
        Ok(index) if index <= text.chars().count() => Ok(index),
        _ => Err(out_of_range_error(index)),
    }
}

/// Replaces up to `times` occurrences of `from` with `to`; all occurrences if `times` is `None`.
fn replace<'d>(
    evaluator: &mut Evaluator<'d, '_>,
    text: &str,
    from: &str,
    to: &str,
    times: Option<usize>,
) -> Result<Value<'d>, Failure> {
    // The empty string matches at every position.
    let found = if from.is_empty() { text.len() + 1 } else { text.matches(from).count() };
    let times = times.map_or(found, |times| times.min(found));
    evaluator.charge_alloc(text.len().saturating_add(times.saturating_mul(to.len())))?;
    Ok(Value::text(text.replacen(from, to, times)))
}

/// Splits a string into at most `limit` parts; a negative limit means no limit.
fn split<'d>(
    evaluator: &mut Evaluator<'d, '_>,
    text: &str,
    separator: &str,
    limit: i64,
) -> Result<Value<'d>, Failure> {
    let limit = usize::try_from(limit).unwrap_or(usize::MAX);
    evaluator.charge_alloc(text.len() + ELEMENT_BYTES * text.matches(separator).take(limit).count())?;
    if !separator.is_empty() {
        return Ok(Value::list(text.splitn(limit, separator).map(Value::text).collect()));
    }
    // An empty separator splits into single characters, with the remainder in the last part.
    let mut parts = Vec::new();
    let mut chars = text.chars();
    while parts.len() + 1 < limit
        && let Some(char) = chars.next()
    {
        parts.push(Value::text(char.to_string()));
    }
    if limit > 0 && !chars.as_str().is_empty() {
        parts.push(Value::text(chars.as_str()));
    }
    Ok(Value::list(parts))
}

fn chars_before(text: &str, at: usize) -> i64 {
    to_cel_int(text.get(..at).map_or(0, |before| before.chars().count()))
}

/// Returns the character index of the first occurrence of `part` at or after `from`, or -1.
fn index_of(text: &str, part: &str, from: i64) -> Result<i64, Failure> {
    if part.is_empty() {
        return Ok(from);
    }
    let index = usize::try_from(from).map_err(|_| out_of_range_error(from))?;
    let Some((start, _)) = text.char_indices().nth(index) else { return Ok(NOT_FOUND) };
    let found = text.get(start..).and_then(|rest| rest.find(part));
    Ok(found.map_or(NOT_FOUND, |at| chars_before(text, start + at)))
}

/// Returns the character index of the last occurrence of `part` at or before `to`, or -1.
fn last_index_of(text: &str, part: &str, to: i64) -> Result<i64, Failure> {
    if part.is_empty() {
        return Ok(to);
    }
    let index = usize::try_from(to).map_err(|_| out_of_range_error(to))?;
    let Some((start, _)) = text.char_indices().nth(index) else { return Ok(NOT_FOUND) };

    // A match must start at or before `to`, but may extend past it.
    let end = start.saturating_add(part.len()).min(text.len());
    let end = text.floor_char_boundary(end);
    let found = text.get(..end).and_then(|front| front.rfind(part));
    Ok(found.map_or(NOT_FOUND, |at| chars_before(text, at)))
}
