//! Messages that are not objects in JSON, such as `Quantity`, `IntOrString` and `Time`.

use jiff::Timestamp;
use serde_json::Value;

use super::wire::{ReverseWriter, WireReader, WireValue};
use super::write::integer;

/// The Unix seconds of Go's zero time (year 1), which means unset.
const GO_ZERO_TIME: i64 = -62_135_596_800;

pub(super) fn write_quantity(out: &mut ReverseWriter, value: &Value) {
    match value {
        Value::String(text) => out.string(1, text),
        Value::Number(number) => out.string(1, &number.to_string()),
        _ => out.string(1, "0"),
    }
}

pub(super) fn write_int_or_string(out: &mut ReverseWriter, value: &Value) {
    let text = value.as_str();
    out.string(3, text.unwrap_or_default());
    out.number(2, if text.is_some() { 0 } else { integer(value) });
    out.number(1, text.is_some().into());
}

/// Writes a `Time` (seconds) or `MicroTime` (microseconds). An unset time is an empty message.
pub(super) fn write_time(out: &mut ReverseWriter, value: &Value, is_micro: bool) {
    let time = value.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let Some(time) = time.filter(|time| time.as_second() > GO_ZERO_TIME) else { return };
    // Round the seconds down so that nanos are non-negative, which matters only before 1970.
    let nanos = i64::from(time.subsec_nanosecond()).rem_euclid(1_000_000_000);
    let seconds = time.as_second() - i64::from(time.subsec_nanosecond() < 0);
    out.number(2, if is_micro { (nanos - nanos % 1_000).cast_unsigned() } else { 0 });
    out.number(1, seconds.cast_unsigned());
}

/// Decodes a protobuf `Time` or `MicroTime`. Returns `None` if the message is malformed.
pub(super) fn read_time(bytes: &[u8], is_micro: bool) -> Option<Value> {
    let mut seconds = GO_ZERO_TIME;
    let mut nanos = 0;
    for field in WireReader(bytes) {
        match field? {
            (1, WireValue::Number(number)) => seconds = number.cast_signed(),
            (2, WireValue::Number(number)) => nanos = i32::try_from(number.cast_signed()).ok()?,
            _ => {}
        }
    }
    if seconds <= GO_ZERO_TIME {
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
    let mut is_text = false;
    let mut number = 0;
    let mut text = "";
    for field in WireReader(bytes) {
        match field? {
            (1, WireValue::Number(kind)) => is_text = kind == 1,
            (2, WireValue::Number(value)) => number = value.cast_signed(),
            (3, WireValue::Bytes(value)) => text = std::str::from_utf8(value).ok()?,
            _ => {}
        }
    }
    Some(if is_text { text.into() } else { number.into() })
}

/// Reads the repeated string field `number` of a wrapper message.
pub(super) fn read_strings(bytes: &[u8], number: u32) -> Option<Vec<Value>> {
    let mut texts = Vec::new();
    for field in WireReader(bytes) {
        match field? {
            (found, WireValue::Bytes(text)) if found == number => {
                texts.push(std::str::from_utf8(text).ok()?.into())
            }
            _ => {}
        }
    }
    Some(texts)
}

/// Returns the bytes of field 1. If the field is repeated, the last occurrence wins.
pub(super) fn first_field_bytes(bytes: &[u8]) -> Option<&[u8]> {
    let mut found = <&[u8]>::default();
    for field in WireReader(bytes) {
        if let (1, WireValue::Bytes(bytes)) = field? {
            found = bytes;
        }
    }
    Some(found)
}
