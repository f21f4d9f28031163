//! Encodes an OpenAPI v2 document as the protobuf message `openapi.v2.Document` from gnostic's
//! `OpenAPIv2.proto`, the format that kubectl requests. The messages mirror the JSON closely, and the tables
//! in [`gnostic`] record the differences.

use prost::encoding::{WireType, encode_key, encode_varint};
use serde_json::Value;

use super::gnostic::{self, FieldEncoding, MessageDescriptor};

/// The only field of a wrapper message.
const WRAPPED_FIELD: u32 = 1;
/// The fields of a map entry, such as `NamedSchema`.
const NAME_FIELD: u32 = 1;
const VALUE_FIELD: u32 = 2;
/// The `yaml` field of gnostic's `Any`.
const YAML_FIELD: u32 = 2;
/// The alternative of `ParametersItem` that is a parameter rather than a reference.
const PARAMETER_FIELD: u32 = 1;
/// The alternatives of `Parameter`.
const BODY_FIELD: u32 = 1;
const NON_BODY_FIELD: u32 = 2;
/// The alternatives of `NonBodyParameter` that this server's documents use.
const QUERY_FIELD: u32 = 3;
const PATH_FIELD: u32 = 4;

/// Encodes the document as the message `Document`. Calls `on_unknown` for each field that has no protobuf
/// equivalent.
pub(super) fn encode(document: &Value, on_unknown: &mut dyn FnMut(&str)) -> Vec<u8> {
    let mut out = Vec::new();
    write_fields(&mut out, &gnostic::DOCUMENT, document, on_unknown);
    out
}

fn write_fields(
    out: &mut Vec<u8>,
    message: &MessageDescriptor,
    object: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    let Value::Object(object) = object else { return };
    for (key, value) in object {
        match message.fields.iter().find(|field| field.json_name == key) {
            Some(field) => write_field(out, field.number, field.encoding, value, on_unknown),
            None if key.starts_with("x-") => write_nested(out, message.vendor_extension, |out| {
                write_string(out, NAME_FIELD, key);
                write_any(out, VALUE_FIELD, value);
            }),
            None => on_unknown(key),
        }
    }
}

fn write_field(
    out: &mut Vec<u8>,
    number: u32,
    encoding: FieldEncoding,
    value: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    match encoding {
        FieldEncoding::Text => write_strings(out, number, value),
        FieldEncoding::Texts => write_nested(out, number, |out| write_strings(out, WRAPPED_FIELD, value)),
        FieldEncoding::Bool if value == true => write_integer(out, number, 1),
        // Protobuf omits `false`, the default value.
        FieldEncoding::Bool => {}
        FieldEncoding::Int => write_integer(out, number, value.as_u64().unwrap_or_default()),
        FieldEncoding::Double => {
            encode_key(number, WireType::SixtyFourBit, out);
            out.extend_from_slice(&value.as_f64().unwrap_or_default().to_le_bytes());
        }
        FieldEncoding::Any => write_any(out, number, value),
        FieldEncoding::RepeatedAny => {
            for item in one_or_many(value) {
                write_any(out, number, item);
            }
        }
        FieldEncoding::Message(message) => {
            write_nested(out, number, |out| write_fields(out, message, value, on_unknown));
        }
        FieldEncoding::Wrapped(message) => write_nested(out, number, |out| {
            write_field(out, WRAPPED_FIELD, FieldEncoding::Message(message), value, on_unknown);
        }),
        FieldEncoding::Named(entry_number, message) => write_nested(out, number, |out| {
            write_entries(out, entry_number, FieldEncoding::Message(message), value, on_unknown);
        }),
        FieldEncoding::NamedWrapped(entry_number, message) => write_nested(out, number, |out| {
            write_entries(out, entry_number, FieldEncoding::Wrapped(message), value, on_unknown);
        }),
        FieldEncoding::Parameters => {
            for parameter in value.as_array().into_iter().flatten() {
                write_parameter(out, number, parameter, on_unknown);
            }
        }
    }
}

fn write_parameter(out: &mut Vec<u8>, number: u32, parameter: &Value, on_unknown: &mut dyn FnMut(&str)) {
    // The field numbers of a parameter's nested `oneof`s: parameter or reference, then body or non-body,
    // then the location of a non-body parameter.
    let (oneof_fields, message): (&[u32], _) = match parameter["in"].as_str() {
        Some("body") => (&[PARAMETER_FIELD, BODY_FIELD], &gnostic::BODY_PARAMETER),
        Some("path") => (&[PARAMETER_FIELD, NON_BODY_FIELD, PATH_FIELD], &gnostic::PATH_PARAMETER),
        _ => (&[PARAMETER_FIELD, NON_BODY_FIELD, QUERY_FIELD], &gnostic::QUERY_PARAMETER),
    };

    // A message is prefixed with its length, so the innermost one is encoded first.
    let mut inner = Vec::new();
    write_fields(&mut inner, message, parameter, on_unknown);
    for &field in oneof_fields.iter().rev() {
        const HEADER_BYTES: usize = 8;
        let mut outer = Vec::with_capacity(HEADER_BYTES + inner.len());
        write_bytes(&mut outer, field, &inner);
        inner = outer;
    }
    write_bytes(out, number, &inner);
}

/// Writes a map as a repeated field of name and value pairs.
fn write_entries(
    out: &mut Vec<u8>,
    number: u32,
    encoding: FieldEncoding,
    map: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    let Value::Object(map) = map else { return };
    for (name, value) in map {
        write_nested(out, number, |out| {
            write_string(out, NAME_FIELD, name);
            write_field(out, VALUE_FIELD, encoding, value, on_unknown);
        });
    }
}

/// Writes a value as gnostic's `Any`. Setting only the `yaml` field is enough, and JSON is valid YAML.
fn write_any(out: &mut Vec<u8>, number: u32, value: &Value) {
    write_nested(out, number, |out| write_string(out, YAML_FIELD, &value.to_string()));
}

/// Writes a string, or each string of a list.
fn write_strings(out: &mut Vec<u8>, number: u32, value: &Value) {
    for text in one_or_many(value).iter().filter_map(Value::as_str) {
        write_string(out, number, text);
    }
}

/// Returns the items of a list. Any other value is its own only item.
fn one_or_many(value: &Value) -> &[Value] {
    match value {
        Value::Array(items) => items,
        single => std::slice::from_ref(single),
    }
}

fn write_nested(out: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    write(&mut inner);
    write_bytes(out, number, &inner);
}

fn write_string(out: &mut Vec<u8>, number: u32, text: &str) {
    write_bytes(out, number, text.as_bytes());
}

fn write_bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    encode_key(number, WireType::LengthDelimited, out);
    encode_varint(bytes.len() as u64, out);
    out.extend_from_slice(bytes);
}

fn write_integer(out: &mut Vec<u8>, number: u32, value: u64) {
    encode_key(number, WireType::Varint, out);
    encode_varint(value, out);
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn openapi_protobuf_matches_gnostic_field_numbers() {
        let schema = json!({"type": "object", "properties": {"a": {"$ref": "b"}}, "x-c": ["d"]});
        let document = json!({"swagger": "2.0", "definitions": {"e": schema}});
        // Computed by hand from the field numbers in gnostic's `OpenAPIv2.proto`.
        let expected = [
            &b"J0\n.\n\x01e\x12)"[..],
            b"\xca\x01\n\n\x08\n\x01a\x12\x03\n\x01b",
            b"\xb2\x01\x08\n\x06object",
            b"\xfa\x01\x0e\n\x03x-c\x12\x07\x12\x05[\"d\"]",
            b"\n\x032.0",
        ];
        assert_eq!(encode(&document, &mut |name| panic!("{name}")), expected.concat());
    }

    #[test]
    fn openapi_protobuf_encodes_multibyte_varint_lengths() {
        let description = "x".repeat(300);
        let encoded = encode(&json!({"swagger": description}), &mut |name| panic!("{name}"));
        assert_eq!(encoded[..3], [0x0a, 0xac, 0x02]);
        assert_eq!(encoded.len(), 303);
    }

    #[test]
    fn openapi_protobuf_covers_every_builtin_field() {
        let api = super::super::OpenApi::new(kube_api_kinds::kinds::Kinds::builtin().clone());
        let document: Value = serde_json::from_slice(&api.v2().bytes).unwrap();
        let encoded = encode(&document, &mut |name| panic!("{name} has no place"));
        assert!(encoded.len() > api.v2().bytes.len() / 2);
    }
}
