//! Transcodes the field types that contain no other fields.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use kube_api_values::json::escape_html;

use super::JsonScanner;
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
    out.put_bytes(1, bytes);
}

fn put_int_or_string(out: &mut Vec<u8>, number: u32, integer: u64, text: Option<&[u8]>) {
    let bytes = text.unwrap_or_default();
    out.put_header(number, 3 + varint_length(integer) + delimited_length(bytes.len()));
    out.put_number(1, text.is_some().into());
    out.put_number(2, integer);
    out.put_bytes(3, bytes);
}

fn put_time(out: &mut Vec<u8>, number: u32, seconds: u64) {
    out.put_header(number, 3 + varint_length(seconds));
    out.put_number(1, seconds);
    out.put_number(2, 0);
}

/// Parses a time from 1970 on in the form `2006-01-02T15:04:05Z`.
fn unix_seconds(text: &[u8]) -> Option<u64> {
    let &[_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', _, _, b'Z'] = text else {
        return None;
    };
    let digit = |at: usize| text[at].is_ascii_digit().then(|| (text[at] - b'0').cast_signed());
    let pair = |at: usize| Some(digit(at)? * 10 + digit(at + 1)?);
    let year = i16::from(pair(0)?) * 100 + i16::from(pair(2)?);
    let time = DateTime::new(year, pair(5)?, pair(8)?, pair(11)?, pair(14)?, pair(17)?, 0).ok()?;
    Offset::UTC.to_timestamp(time).ok()?.as_second().try_into().ok()
}
