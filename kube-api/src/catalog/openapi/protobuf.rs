//! Encodes an OpenAPI v2 document as the protobuf message `openapi.v2.Document` from gnostic's
//! `OpenAPIv2.proto`, the format that kubectl requests. The messages mirror the JSON closely, and the tables
//! below record the differences. The tables cover only the fields that this server's documents use.

use serde_json::{Map, Value};

/// The protobuf encoding of a field's JSON value.
#[derive(Debug, Clone, Copy)]
enum FieldEncoding {
    /// A string, or a repeated string.
    Text,
    /// Strings inside a single-field wrapper message.
    Texts,
    Bool,
    Int,
    Double,
    /// An arbitrary value, or a list of them, as gnostic's `Any`.
    Any,
    Message(&'static ProtobufMessageDescriptor),
    /// A message inside a single-field wrapper message.
    Wrapped(&'static ProtobufMessageDescriptor),
    /// A map, encoded as repeated name and message pairs in the given field of a wrapper message.
    Named(u32, &'static ProtobufMessageDescriptor),
    /// A map like `Named`, with each value inside its own wrapper message.
    NamedWrapped(u32, &'static ProtobufMessageDescriptor),
    Parameters,
}

use FieldEncoding::{Any, Bool, Double, Int, Named, NamedWrapped, Parameters, Text, Texts, Wrapped};

/// A message's fields by JSON name, number and encoding, and the field number for `x-` vendor extensions.
#[derive(Debug)]
struct ProtobufMessageDescriptor(&'static [(&'static str, u32, FieldEncoding)], u32);

static DOCUMENT: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("swagger", 1, Text),
        ("info", 2, FieldEncoding::Message(&INFO)),
        ("paths", 8, Named(2, &PATH)),
        ("definitions", 9, Named(1, &SCHEMA)),
    ],
    16,
);
static INFO: ProtobufMessageDescriptor =
    ProtobufMessageDescriptor(&[("title", 1, Text), ("version", 2, Text)], 7);
static PATH: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("get", 2, FieldEncoding::Message(&OPERATION)),
        ("put", 3, FieldEncoding::Message(&OPERATION)),
        ("post", 4, FieldEncoding::Message(&OPERATION)),
        ("delete", 5, FieldEncoding::Message(&OPERATION)),
        ("patch", 8, FieldEncoding::Message(&OPERATION)),
        ("parameters", 9, Parameters),
    ],
    10,
);
static OPERATION: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("tags", 1, Text),
        ("description", 3, Text),
        ("operationId", 5, Text),
        ("produces", 6, Text),
        ("consumes", 7, Text),
        ("parameters", 8, Parameters),
        ("responses", 9, NamedWrapped(1, &RESPONSE)),
        ("schemes", 10, Text),
    ],
    13,
);
static RESPONSE: ProtobufMessageDescriptor =
    ProtobufMessageDescriptor(&[("description", 1, Text), ("schema", 2, Wrapped(&SCHEMA))], 5);
static SCHEMA: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("$ref", 1, Text),
        ("format", 2, Text),
        ("title", 3, Text),
        ("description", 4, Text),
        ("default", 5, Any),
        ("multipleOf", 6, Double),
        ("maximum", 7, Double),
        ("exclusiveMaximum", 8, Bool),
        ("minimum", 9, Double),
        ("exclusiveMinimum", 10, Bool),
        ("maxLength", 11, Int),
        ("minLength", 12, Int),
        ("pattern", 13, Text),
        ("maxItems", 14, Int),
        ("minItems", 15, Int),
        ("maxProperties", 17, Int),
        ("minProperties", 18, Int),
        ("required", 19, Text),
        ("enum", 20, Any),
        ("additionalProperties", 21, Wrapped(&SCHEMA)),
        ("type", 22, Texts),
        ("items", 23, Wrapped(&SCHEMA)),
        ("properties", 25, Named(1, &SCHEMA)),
    ],
    31,
);
static IN_BODY: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("description", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Bool),
        ("schema", 5, FieldEncoding::Message(&SCHEMA)),
    ],
    6,
);
static IN_QUERY: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("required", 1, Bool),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 6, Text),
        ("uniqueItems", 20, Bool),
    ],
    23,
);
static IN_PATH: ProtobufMessageDescriptor = ProtobufMessageDescriptor(
    &[
        ("required", 1, Bool),
        ("in", 2, Text),
        ("description", 3, Text),
        ("name", 4, Text),
        ("type", 5, Text),
        ("uniqueItems", 19, Bool),
    ],
    22,
);

/// Encodes the document as the message `Document`. Calls `on_unknown` for each field that has no protobuf
/// equivalent.
pub(super) fn encode(document: &Value, on_unknown: &mut dyn FnMut(&str)) -> Vec<u8> {
    let mut out = Vec::new();
    write_fields(&mut out, &DOCUMENT, document, on_unknown);
    out
}

fn write_fields(
    out: &mut Vec<u8>,
    message: &ProtobufMessageDescriptor,
    value: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    for (key, value) in members(value) {
        let descriptor = message.0.iter().find(|(name, ..)| name == key);
        match descriptor {
            Some((_, number, ty)) => write_field(out, *number, *ty, value, on_unknown),
            // A vendor extension is a name and an `Any`. Setting only the `yaml` field is enough, and JSON is
            // valid YAML.
            None if key.starts_with("x-") => write_nested(out, message.1, |out| {
                write_string(out, 1, key);
                write_nested(out, 2, |out| write_string(out, 2, &value.to_string()));
            }),
            None => on_unknown(key),
        }
    }
}

fn write_field(
    out: &mut Vec<u8>,
    number: u32,
    ty: FieldEncoding,
    value: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    match ty {
        Text => strings(value).for_each(|string| write_string(out, number, string)),
        Texts => {
            write_nested(out, number, |out| strings(value).for_each(|string| write_string(out, 1, string)))
        }
        // Protobuf omits `false`, the default value.
        Bool if value == true => {
            write_tag(out, number, 0);
            write_varint(out, 1);
        }
        Bool => {}
        Int => {
            write_tag(out, number, 0);
            write_varint(out, value.as_u64().unwrap_or_default());
        }
        Double => {
            write_tag(out, number, 1);
            out.extend_from_slice(&value.as_f64().unwrap_or_default().to_le_bytes());
        }
        // Only the `yaml` field of `Any` is set, and JSON is valid YAML. `default` (field 5) is a single
        // value, even if it is a list.
        Any => {
            let list = value.as_array().filter(|_| number != 5).map(Vec::as_slice);
            for value in list.unwrap_or(std::slice::from_ref(value)) {
                write_nested(out, number, |out| write_string(out, 2, &value.to_string()));
            }
        }
        FieldEncoding::Message(message) => {
            write_nested(out, number, |out| write_fields(out, message, value, on_unknown))
        }
        Wrapped(message) => write_nested(out, number, |out| {
            write_nested(out, 1, |out| write_fields(out, message, value, on_unknown));
        }),
        Named(entry_number, message) => {
            write_map(out, [number, entry_number], FieldEncoding::Message(message), value, on_unknown)
        }
        NamedWrapped(entry_number, message) => {
            write_map(out, [number, entry_number], Wrapped(message), value, on_unknown)
        }
        Parameters => {
            for parameter in value.as_array().into_iter().flatten() {
                // The field numbers of a parameter's nested `oneof`s: parameter or reference, then body or
                // non-body, then the location of a non-body parameter.
                let (steps, message): (&[u32], _) = match parameter["in"].as_str() {
                    Some("body") => (&[1, 1], &IN_BODY),
                    Some("path") => (&[1, 2, 4], &IN_PATH),
                    _ => (&[1, 2, 3], &IN_QUERY),
                };
                let mut inner = Vec::new();
                write_fields(&mut inner, message, parameter, on_unknown);
                for step in steps.iter().rev() {
                    let mut outer = Vec::with_capacity(inner.len() + 8);
                    write_bytes(&mut outer, *step, &inner);
                    inner = outer;
                }
                write_bytes(out, number, &inner);
            }
        }
    }
}

/// Writes a map as a message of repeated name (field 1) and value (field 2) pairs.
fn write_map(
    out: &mut Vec<u8>,
    numbers: [u32; 2],
    ty: FieldEncoding,
    value: &Value,
    on_unknown: &mut dyn FnMut(&str),
) {
    let [number, entry_number] = numbers;
    write_nested(out, number, |out| {
        for (name, value) in members(value) {
            write_nested(out, entry_number, |out| {
                write_string(out, 1, name);
                write_field(out, 2, ty, value, on_unknown);
            });
        }
    });
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

fn strings(value: &Value) -> impl Iterator<Item = &str> {
    let list = value.as_array().into_iter().flatten().filter_map(Value::as_str);
    value.as_str().into_iter().chain(list)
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
    write_tag(out, number, 2);
    write_varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn write_tag(out: &mut Vec<u8>, number: u32, wire: u32) {
    write_varint(out, u64::from(number << 3 | wire));
}

fn write_varint(out: &mut Vec<u8>, mut number: u64) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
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
