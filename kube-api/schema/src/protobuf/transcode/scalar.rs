//! Transcodes the field types that contain no other fields.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use kube_api_values::json::escape_html;

use super::JsonScanner;
use crate::protobuf::special::{
    INT_FIELD, NANOS_FIELD, SECONDS_FIELD, STRING_FIELD, TYPE_FIELD, WRAPPED_FIELD,
};
use crate::protobuf::table::ProtobufFieldType;
use crate::protobuf::wire::{WireBuffer, delimited_length, varint_length};

/// Writes the next JSON value as the field `number`. Returns `None` if it needs the general encoder.
#[inline]
pub(super) fn transcode(
    json: &mut JsonScanner<'_>,
    number: u32,
    ty: &ProtobufFieldType,
    out: &mut Vec<u8>,
) -> Option<()> {
    match ty {
        ProtobufFieldType::String => out.put_bytes(number, &json.string()?),
        ProtobufFieldType::Bool => out.put_number(number, json.boolean()?.into()),
        ProtobufFieldType::Int => out.put_number(number, json.integer()?.cast_unsigned()),
        ProtobufFieldType::Bytes => out.put_bytes(number, &STANDARD.decode(json.string()?).ok()?),
        ProtobufFieldType::Quantity => put_wrapped(out, number, &json.string()?),
        ProtobufFieldType::Json if json.rest().starts_with(b"null") => return None,
        ProtobufFieldType::Json => put_wrapped(out, number, &escape_html(json.canonical_text()?)),
        ProtobufFieldType::IntOrString => match json.integer() {
            Some(integer) => put_int_or_string(out, number, integer.cast_unsigned(), None),
            None => put_int_or_string(out, number, 0, Some(&json.string()?)),
        },
        ProtobufFieldType::Time => put_time(out, number, unix_seconds(&json.string()?)?),
        _ => return None,
    }
    Some(())
}

/// Writes a message whose only field is `bytes`.
fn put_wrapped(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    out.put_header(number, delimited_length(bytes.len()));
    out.put_bytes(WRAPPED_FIELD, bytes);
}

fn put_int_or_string(out: &mut Vec<u8>, number: u32, integer: u64, text: Option<&[u8]>) {
    let bytes = text.unwrap_or_default();
    let ty = u64::from(text.is_some());
    out.put_header(number, number_length(ty) + number_length(integer) + delimited_length(bytes.len()));
    out.put_number(TYPE_FIELD, ty);
    out.put_number(INT_FIELD, integer);
    out.put_bytes(STRING_FIELD, bytes);
}

fn put_time(out: &mut Vec<u8>, number: u32, seconds: u64) {
    out.put_header(number, number_length(seconds) + number_length(0));
    out.put_number(SECONDS_FIELD, seconds);
    out.put_number(NANOS_FIELD, 0);
}

/// Returns the size of a varint field with a one-byte tag.
fn number_length(value: u64) -> usize {
    1 + varint_length(value)
}

/// Parses a time from 1970 on in the form `2006-01-02T15:04:05Z`.
fn unix_seconds(text: &[u8]) -> Option<u64> {
    let &[_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', _, _, b'Z'] = text else {
        return None;
    };

    let year = i16::from(two_digits(text, 0)?) * 100 + i16::from(two_digits(text, 2)?);
    let month = two_digits(text, 5)?;
    let day = two_digits(text, 8)?;
    let hour = two_digits(text, 11)?;
    let minute = two_digits(text, 14)?;
    let second = two_digits(text, 17)?;

    let time = DateTime::new(year, month, day, hour, minute, second, 0).ok()?;
    Offset::UTC.to_timestamp(time).ok()?.as_second().try_into().ok()
}

#[inline]
fn two_digits(text: &[u8], offset: usize) -> Option<i8> {
    let &[tens @ b'0'..=b'9', ones @ b'0'..=b'9'] = text.get(offset..offset + 2)? else { return None };
    Some(((tens - b'0') * 10 + (ones - b'0')).cast_signed())
}
