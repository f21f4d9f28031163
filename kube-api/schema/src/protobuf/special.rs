//! Messages that are no objects in JSON.

use jiff::Timestamp;
use serde_json::Value;

use super::wire::{Backwards, Reader, Wire};
use super::write::integer;

/// The year 1, which Go writes for no time at all.
const NO_TIME: i64 = -62_135_596_800;

pub(super) fn write_quantity(out: &mut Backwards, value: &Value) {
    match value {
        Value::String(text) => out.text(1, text),
        Value::Number(number) => out.text(1, &number.to_string()),
        _ => out.text(1, "0"),
    }
}

pub(super) fn write_int_or_string(out: &mut Backwards, value: &Value) {
    let text = value.as_str();
    out.text(3, text.unwrap_or_default());
    out.number(2, if text.is_some() { 0 } else { integer(value) });
    out.number(1, text.is_some().into());
}

/// Whole seconds, or microseconds; no time is an empty message.
pub(super) fn write_time(out: &mut Backwards, value: &Value, is_micro: bool) {
    let time = value.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let Some(time) = time.filter(|time| time.as_second() > NO_TIME) else { return };
    // Both count from the second before, which only matters before 1970.
    let nanos = i64::from(time.subsec_nanosecond()).rem_euclid(1_000_000_000);
    let seconds = time.as_second() - i64::from(time.subsec_nanosecond() < 0);
    out.number(2, if is_micro { (nanos - nanos % 1_000).cast_unsigned() } else { 0 });
    out.number(1, seconds.cast_unsigned());
}

/// `None` is malformed here and below.
pub(super) fn read_time(bytes: &[u8], is_micro: bool) -> Option<Value> {
    let (mut seconds, mut nanos) = (NO_TIME, 0);
    for field in Reader(bytes) {
        match field? {
            (1, Wire::Number(number)) => seconds = number.cast_signed(),
            (2, Wire::Number(number)) => nanos = i32::try_from(number.cast_signed()).ok()?,
            _ => {}
        }
    }
    if seconds <= NO_TIME {
        return Some(Value::Null);
    }
    let text = if is_micro {
        format!("{:.6}", Timestamp::new(seconds, nanos - nanos % 1_000).ok()?)
    } else {
        format!("{:.0}", Timestamp::from_second(seconds).ok()?)
    };
    Some(text.into())
}

pub(super) fn read_int_or_string(bytes: &[u8]) -> Option<Value> {
    let (mut is_text, mut number, mut text) = (false, 0, "");
    for field in Reader(bytes) {
        match field? {
            (1, Wire::Number(kind)) => is_text = kind == 1,
            (2, Wire::Number(value)) => number = value.cast_signed(),
            (3, Wire::Bytes(value)) => text = std::str::from_utf8(value).ok()?,
            _ => {}
        }
    }
    Some(if is_text { text.into() } else { number.into() })
}

/// The texts of a message that has nothing else.
pub(super) fn read_texts(bytes: &[u8], number: u32) -> Option<Vec<Value>> {
    let mut texts = Vec::new();
    for field in Reader(bytes) {
        match field? {
            (found, Wire::Bytes(text)) if found == number => {
                texts.push(std::str::from_utf8(text).ok()?.into())
            }
            _ => {}
        }
    }
    Some(texts)
}

/// The bytes in the first field of a message, the last if there are several.
pub(super) fn first(bytes: &[u8]) -> Option<&[u8]> {
    let mut found = <&[u8]>::default();
    for field in Reader(bytes) {
        if let (1, Wire::Bytes(bytes)) = field? {
            found = bytes;
        }
    }
    Some(found)
}
