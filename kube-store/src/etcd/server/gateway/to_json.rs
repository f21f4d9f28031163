//! Transcodes protobuf to JSON, matching the output of Go's libraries.
//!
//! Fields use the names and order of the proto file. 64-bit integers are strings, bytes are base64, and enum
//! values are names. Fields absent from the encoding are omitted, which covers all default values except
//! those set in a oneof.

use std::fmt::Write;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Buf, Bytes};
use prost::DecodeError;
use prost::encoding::{self, DecodeContext, WireType, decode_key, skip_field};

use super::schema::{Kind, Message};

/// Appends the JSON form of an encoded protobuf message to `out`.
pub(super) fn write(message: &Message, mut wire: Bytes, out: &mut String) -> Result<(), DecodeError> {
    // Protobuf allows fields in any order, so the text of each field is collected before any is written.
    let mut texts = vec![String::new(); message.0.len()];
    while wire.has_remaining() {
        let (number, wire_type) = decode_key(&mut wire)?;
        match message.0.iter().zip(&mut texts).find(|(field, _)| field.number == number) {
            None => skip_field(wire_type, number, &mut wire, DecodeContext::default())?,
            Some((field, text)) if field.repeated => {
                text.push(if text.is_empty() { '[' } else { ',' });
                write_value(field.kind, wire_type, &mut wire, text)?;
            }
            Some((field, text)) => {
                text.clear();
                write_value(field.kind, wire_type, &mut wire, text)?;
            }
        }
    }

    // No JSON value is empty, so a field without text was absent.
    let present = message.0.iter().zip(&texts).filter(|(_, text)| !text.is_empty());
    out.push('{');
    for (index, (field, text)) in present.enumerate() {
        if index > 0 {
            out.push(',');
        }
        // Writing to a `String` cannot fail.
        let _ = write!(out, "\"{}\":{text}", field.name);
        // The array was left open for further elements.
        if field.repeated {
            out.push(']');
        }
    }
    out.push('}');
    Ok(())
}

fn write_value(
    kind: Kind,
    wire_type: WireType,
    wire: &mut Bytes,
    out: &mut String,
) -> Result<(), DecodeError> {
    match kind {
        Kind::Message(message) => write(message, read_bytes(wire_type, wire)?, out)?,
        Kind::Text => quote(&String::from_utf8_lossy(&read_bytes(wire_type, wire)?), out),
        Kind::Bytes => {
            let value = read_bytes(wire_type, wire)?;
            out.push('"');
            STANDARD.encode_string(&value, out);
            out.push('"');
        }
        Kind::Bool | Kind::Int64 | Kind::Uint64 | Kind::Uint32 | Kind::Enum(_) => {
            let mut value = 0;
            encoding::uint64::merge(wire_type, &mut value, wire, DecodeContext::default())?;
            write_number(kind, value, out);
        }
    }
    Ok(())
}

/// Reads a length-delimited value.
fn read_bytes(wire_type: WireType, wire: &mut Bytes) -> Result<Bytes, DecodeError> {
    let mut value = Bytes::new();
    encoding::bytes::merge(wire_type, &mut value, wire, DecodeContext::default())?;
    Ok(value)
}

fn write_number(kind: Kind, value: u64, out: &mut String) {
    let name = match kind {
        Kind::Enum(names) => usize::try_from(value).ok().and_then(|value| names.get(value)),
        _ => None,
    };
    // Writing to a `String` cannot fail.
    let _ = match (kind, name) {
        (Kind::Bool, _) => write!(out, "{}", value != 0),
        (Kind::Enum(_), Some(name)) => write!(out, "\"{name}\""),
        (Kind::Int64, _) => write!(out, "\"{}\"", value.cast_signed()),
        (Kind::Uint64, _) => write!(out, "\"{value}\""),
        _ => write!(out, "{}", value.cast_signed()),
    };
}

/// Appends a quoted JSON string. As in Go, characters that are special in HTML are written as Unicode escapes.
pub(super) fn quote(text: &str, out: &mut String) {
    out.push('"');
    for letter in text.chars() {
        match letter {
            '"' => out.push_str("\\\""),
            '\\' => out.push_str("\\\\"),
            '\n' => out.push_str("\\n"),
            '\r' => out.push_str("\\r"),
            '\t' => out.push_str("\\t"),
            '\0'..' ' | '<' | '>' | '&' | '\u{2028}' | '\u{2029}' => {
                // Writing to a `String` cannot fail.
                let _ = write!(out, "\\u{:04x}", u32::from(letter));
            }
            _ => out.push(letter),
        }
    }
    out.push('"');
}
