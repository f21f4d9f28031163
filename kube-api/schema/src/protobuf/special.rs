//! Messages that are not objects in JSON, such as `Quantity`, `IntOrString` and `Time`.

use jiff::Timestamp;
use serde_json::Value;

use super::wire::{ReverseWriter, WireReader, WireValue};
use super::write::integer;

/// The number of the only field of a wrapper message, such as `Quantity` or `RawExtension`.
pub(super) const WRAPPED_FIELD: u32 = 1;

/// The field numbers of `IntOrString`. Its type is 0 for an integer, and 1 for a string.
pub(super) const TYPE_FIELD: u32 = 1;
pub(super) const INT_FIELD: u32 = 2;
pub(super) const STRING_FIELD: u32 = 3;

/// The field numbers of `Time` and `MicroTime`.
pub(super) const SECONDS_FIELD: u32 = 1;
pub(super) const NANOS_FIELD: u32 = 2;

/// The field numbers of `JSONSchemaPropsOrBool`.
pub(super) const BOOL_UNION_ALLOWS_FIELD: u32 = 1;
pub(super) const BOOL_UNION_SCHEMA_FIELD: u32 = 2;

/// The field numbers of the unions of a schema and a list, such as `JSONSchemaPropsOrArray`.
pub(super) const LIST_UNION_SCHEMA_FIELD: u32 = 1;
pub(super) const LIST_UNION_ITEMS_FIELD: u32 = 2;

/// The Unix seconds of Go's zero time (year 1), which means unset.
const GO_ZERO_TIME: i64 = -62_135_596_800;
const NANOS_PER_SECOND: i64 = 1_000_000_000;
const NANOS_PER_MICRO: i32 = 1_000;

/// The precision of a timestamp: seconds for `Time`, and microseconds for `MicroTime`.
#[derive(Clone, Copy)]
pub(super) enum TimePrecision {
    Seconds,
    Micros,
}

pub(super) fn write_quantity(out: &mut ReverseWriter, value: &Value) {
    match value {
        Value::String(text) => out.string(WRAPPED_FIELD, text),
        Value::Number(number) => out.string(WRAPPED_FIELD, &number.to_string()),
        _ => out.string(WRAPPED_FIELD, "0"),
    }
}

pub(super) fn write_int_or_string(out: &mut ReverseWriter, value: &Value) {
    let text = value.as_str();
    out.string(STRING_FIELD, text.unwrap_or_default());
    out.number(INT_FIELD, if text.is_some() { 0 } else { integer(value) });
    out.number(TYPE_FIELD, text.is_some().into());
}

/// Writes a `Time` or `MicroTime`. An unset time is an empty message.
pub(super) fn write_time(out: &mut ReverseWriter, value: &Value, precision: TimePrecision) {
    let time = value.as_str().and_then(|text| text.parse::<Timestamp>().ok());
    let Some(time) = time.filter(|time| time.as_second() > GO_ZERO_TIME) else { return };

    // Round the seconds down so that nanos are non-negative, which matters only before 1970.
    let mut seconds = time.as_second();
    let mut nanos = i64::from(time.subsec_nanosecond());
    if nanos < 0 {
        seconds -= 1;
        nanos += NANOS_PER_SECOND;
    }

    let nanos = match precision {
        TimePrecision::Seconds => 0,
        TimePrecision::Micros => nanos - nanos % i64::from(NANOS_PER_MICRO),
    };
    out.number(NANOS_FIELD, nanos.cast_unsigned());
    out.number(SECONDS_FIELD, seconds.cast_unsigned());
}

/// Decodes a protobuf `Time` or `MicroTime`. Returns `None` if the message is malformed.
pub(super) fn read_time(bytes: &[u8], precision: TimePrecision) -> Option<Value> {
    let mut seconds = GO_ZERO_TIME;
    let mut nanos = 0;
    for field in WireReader(bytes) {
        match field? {
            (SECONDS_FIELD, WireValue::Number(number)) => seconds = number.cast_signed(),
            (NANOS_FIELD, WireValue::Number(number)) => nanos = i32::try_from(number.cast_signed()).ok()?,
            _ => {}
        }
    }
    if seconds <= GO_ZERO_TIME {
        return Some(Value::Null);
    }

    let text = match precision {
        TimePrecision::Seconds => format!("{:.0}", Timestamp::from_second(seconds).ok()?),
        TimePrecision::Micros => {
            format!("{:.6}", Timestamp::new(seconds, nanos - nanos % NANOS_PER_MICRO).ok()?)
        }
    };
    Some(text.into())
}

pub(super) fn read_int_or_string(bytes: &[u8]) -> Option<Value> {
    let mut is_text = false;
    let mut number = 0;
    let mut text = "";
    for field in WireReader(bytes) {
        match field? {
            (TYPE_FIELD, WireValue::Number(kind)) => is_text = kind == 1,
            (INT_FIELD, WireValue::Number(value)) => number = value.cast_signed(),
            (STRING_FIELD, WireValue::Bytes(value)) => text = std::str::from_utf8(value).ok()?,
            _ => {}
        }
    }
    Some(if is_text { text.into() } else { number.into() })
}

/// Reads the repeated string field `number` of a wrapper message.
pub(super) fn read_strings(bytes: &[u8], number: u32) -> Option<Vec<Value>> {
    let mut texts = Vec::new();
    for field in WireReader(bytes) {
        if let (found, WireValue::Bytes(text)) = field?
            && found == number
        {
            texts.push(std::str::from_utf8(text).ok()?.into());
        }
    }
    Some(texts)
}

/// Returns the bytes that a wrapper message holds. If the field is repeated, the last occurrence wins.
pub(super) fn read_wrapped_bytes(bytes: &[u8]) -> Option<&[u8]> {
    let mut found: &[u8] = &[];
    for field in WireReader(bytes) {
        if let (WRAPPED_FIELD, WireValue::Bytes(bytes)) = field? {
            found = bytes;
        }
    }
    Some(found)
}
