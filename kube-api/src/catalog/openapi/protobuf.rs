//! An OpenAPI document of version 2 as protobuf: the message `openapi.v2.Document` of gnostic's `OpenAPIv2.proto`, which is what kubectl
//! asks for. The messages follow the JSON closely; where they differ is written into the tables below. They have the fields that the
//! documents here have.

use serde_json::{Map, Value};

/// How a field's JSON value is written.
#[derive(Debug, Clone, Copy)]
enum Type {
    /// A string, or several.
    Text,
    /// The same within a message that has nothing else.
    Texts,
    Bool,
    Int,
    Double,
    /// Any value, or several of them.
    Any,
    Message(&'static Message),
    /// The same within a message that has nothing else.
    Wrapped(&'static Message),
    /// Any number of names with their messages, in this field of a message that has nothing else.
    Named(u32, &'static Message),
    /// The same with each of the messages wrapped.
    NamedWrapped(u32, &'static Message),
    Parameters,
}

use Type::{Any, Bool, Double, Int, Named, NamedWrapped, Parameters, Text, Texts, Wrapped};

/// Fields with their names in JSON and their numbers; and the number of the field that has everything called `x-…`.
#[derive(Debug)]
struct Message(&'static [(&'static str, u32, Type)], u32);

static DOCUMENT: Message = Message(
    &[
        ("swagger", 1, Text),
        ("info", 2, Type::Message(&INFO)),
        ("paths", 8, Named(2, &PATH)),
        ("definitions", 9, Named(1, &SCHEMA)),
    ],
    16,
);
static INFO: Message = Message(&[("title", 1, Text), ("version", 2, Text)], 7);
static PATH: Message = Message(
    &[
        ("get", 2, Type::Message(&OPERATION)),
        ("put", 3, Type::Message(&OPERATION)),
        ("post", 4, Type::Message(&OPERATION)),
        ("delete", 5, Type::Message(&OPERATION)),
        ("patch", 8, Type::Message(&OPERATION)),
        ("parameters", 9, Parameters),
    ],
    10,
);
static OPERATION: Message = Message(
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
static RESPONSE: Message = Message(&[("description", 1, Text), ("schema", 2, Wrapped(&SCHEMA))], 5);
static SCHEMA: Message = Message(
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
static IN_BODY: Message = Message(
    &[
        ("description", 1, Text),
        ("name", 2, Text),
        ("in", 3, Text),
        ("required", 4, Bool),
        ("schema", 5, Type::Message(&SCHEMA)),
    ],
    6,
);
static IN_QUERY: Message = Message(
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
static IN_PATH: Message = Message(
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

/// The document as the message `Document`. `unknown` hears of each field that has no place in it.
pub(super) fn encode(document: &Value, unknown: &mut dyn FnMut(&str)) -> Vec<u8> {
    let mut out = Vec::new();
    fields(&mut out, &DOCUMENT, document, unknown);
    out
}

fn fields(out: &mut Vec<u8>, message: &Message, value: &Value, unknown: &mut dyn FnMut(&str)) {
    for (key, value) in members(value) {
        let known = message.0.iter().find(|(name, ..)| name == key);
        match known {
            Some((_, number, ty)) => field(out, *number, *ty, value, unknown),
            // Name and value, of which the text alone is enough; JSON is YAML.
            None if key.starts_with("x-") => nested(out, message.1, |out| {
                text(out, 1, key);
                nested(out, 2, |out| text(out, 2, &value.to_string()));
            }),
            None => unknown(key),
        }
    }
}

fn field(out: &mut Vec<u8>, number: u32, ty: Type, value: &Value, unknown: &mut dyn FnMut(&str)) {
    match ty {
        Text => strings(value).for_each(|string| text(out, number, string)),
        Texts => nested(out, number, |out| strings(value).for_each(|string| text(out, 1, string))),
        // No is the same as nothing.
        Bool if value == true => {
            tag(out, number, 0);
            varint(out, 1);
        }
        Bool => {}
        Int => {
            tag(out, number, 0);
            varint(out, value.as_u64().unwrap_or_default());
        }
        Double => {
            tag(out, number, 1);
            out.extend_from_slice(&value.as_f64().unwrap_or_default().to_le_bytes());
        }
        // JSON is YAML, of which the text alone is enough. A default is one value, even if it is a list.
        Any => {
            let several = value.as_array().filter(|_| number != 5).map(Vec::as_slice);
            for value in several.unwrap_or(std::slice::from_ref(value)) {
                nested(out, number, |out| text(out, 2, &value.to_string()));
            }
        }
        Type::Message(message) => nested(out, number, |out| fields(out, message, value, unknown)),
        Wrapped(message) => nested(out, number, |out| {
            nested(out, 1, |out| fields(out, message, value, unknown));
        }),
        Named(each, message) => named(out, [number, each], Type::Message(message), value, unknown),
        NamedWrapped(each, message) => named(out, [number, each], Wrapped(message), value, unknown),
        Parameters => {
            for parameter in value.as_array().into_iter().flatten() {
                // A parameter, then either one of the body or another, then where that one is.
                let (steps, message): (&[u32], _) = match parameter["in"].as_str() {
                    Some("body") => (&[1, 1], &IN_BODY),
                    Some("path") => (&[1, 2, 4], &IN_PATH),
                    _ => (&[1, 2, 3], &IN_QUERY),
                };
                let mut inner = Vec::new();
                fields(&mut inner, message, parameter, unknown);
                for step in steps.iter().rev() {
                    let mut outer = Vec::with_capacity(inner.len() + 8);
                    bytes(&mut outer, *step, &inner);
                    inner = outer;
                }
                bytes(out, number, &inner);
            }
        }
    }
}

/// A message with pairs of a name (1) and a value (2).
fn named(out: &mut Vec<u8>, numbers: [u32; 2], ty: Type, value: &Value, unknown: &mut dyn FnMut(&str)) {
    let [number, each] = numbers;
    nested(out, number, |out| {
        for (name, value) in members(value) {
            nested(out, each, |out| {
                text(out, 1, name);
                field(out, 2, ty, value, unknown);
            });
        }
    });
}

fn members(value: &Value) -> impl Iterator<Item = (&String, &Value)> {
    value.as_object().into_iter().flat_map(Map::iter)
}

fn strings(value: &Value) -> impl Iterator<Item = &str> {
    let several = value.as_array().into_iter().flatten().filter_map(Value::as_str);
    value.as_str().into_iter().chain(several)
}

fn nested(out: &mut Vec<u8>, number: u32, write: impl FnOnce(&mut Vec<u8>)) {
    let mut inner = Vec::new();
    write(&mut inner);
    bytes(out, number, &inner);
}

fn text(out: &mut Vec<u8>, number: u32, text: &str) {
    bytes(out, number, text.as_bytes());
}

fn bytes(out: &mut Vec<u8>, number: u32, bytes: &[u8]) {
    tag(out, number, 2);
    varint(out, bytes.len() as u64);
    out.extend_from_slice(bytes);
}

fn tag(out: &mut Vec<u8>, number: u32, wire: u32) {
    varint(out, u64::from(number << 3 | wire));
}

fn varint(out: &mut Vec<u8>, mut number: u64) {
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
    fn messages_follow_the_tables() {
        let schema = json!({"type": "object", "properties": {"a": {"$ref": "b"}}, "x-c": ["d"]});
        let document = json!({"swagger": "2.0", "definitions": {"e": schema}});
        // Worked out by hand from the numbers in gnostic's file.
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
    fn long_messages_have_long_lengths() {
        let description = "x".repeat(300);
        let encoded = encode(&json!({"swagger": description}), &mut |name| panic!("{name}"));
        assert_eq!(encoded[..3], [0x0a, 0xac, 0x02]);
        assert_eq!(encoded.len(), 303);
    }

    #[test]
    fn nothing_of_the_real_document_is_left_out() {
        let api = super::super::OpenApi::new(kube_api_kinds::kinds::Kinds::builtin().clone());
        let document: Value = serde_json::from_slice(&api.v2().bytes).unwrap();
        let encoded = encode(&document, &mut |name| panic!("{name} has no place"));
        assert!(encoded.len() > api.v2().bytes.len() / 2);
    }
}
