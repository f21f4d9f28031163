//! The protobuf messages of gnostic's `OpenAPIv2.proto`, and the JSON fields that they correspond to.
//!
//! The tables cover only the fields that this server's documents use.

use FieldEncoding::{
    Any, Bool, Double, Int, Message, Named, NamedWrapped, Parameters, RepeatedAny, Text, Texts, Wrapped,
};

/// A protobuf message that represents a JSON object.
#[derive(Debug)]
pub(super) struct MessageDescriptor {
    pub(super) fields: &'static [FieldDescriptor],
    /// The number of the field that holds the `x-` vendor extensions.
    pub(super) vendor_extension: u32,
}

#[derive(Debug)]
pub(super) struct FieldDescriptor {
    pub(super) json_name: &'static str,
    pub(super) number: u32,
    pub(super) encoding: FieldEncoding,
}

/// The protobuf encoding of a field's JSON value.
#[derive(Debug, Clone, Copy)]
pub(super) enum FieldEncoding {
    /// A string, or a repeated string.
    Text,
    /// Strings inside a single-field wrapper message.
    Texts,
    Bool,
    Int,
    Double,
    /// An arbitrary value as gnostic's `Any`. A list is a single value.
    Any,
    /// A list of arbitrary values, each as an `Any`.
    RepeatedAny,
    Message(&'static MessageDescriptor),
    /// A message inside a single-field wrapper message.
    Wrapped(&'static MessageDescriptor),
    /// A map, encoded as repeated name and message pairs in the given field of a wrapper message.
    Named(u32, &'static MessageDescriptor),
    /// A map like `Named`, with each value inside its own wrapper message.
    NamedWrapped(u32, &'static MessageDescriptor),
    /// A list of parameters, whose message depends on their location.
    Parameters,
}

pub(super) static DOCUMENT: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("swagger", 1, Text),
        field("info", 2, Message(&INFO)),
        field("paths", 8, Named(2, &PATH)),
        field("definitions", 9, Named(1, &SCHEMA)),
    ],
    vendor_extension: 16,
};

static INFO: MessageDescriptor =
    MessageDescriptor { fields: &[field("title", 1, Text), field("version", 2, Text)], vendor_extension: 7 };

static PATH: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("get", 2, Message(&OPERATION)),
        field("put", 3, Message(&OPERATION)),
        field("post", 4, Message(&OPERATION)),
        field("delete", 5, Message(&OPERATION)),
        field("patch", 8, Message(&OPERATION)),
        field("parameters", 9, Parameters),
    ],
    vendor_extension: 10,
};

static OPERATION: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("tags", 1, Text),
        field("description", 3, Text),
        field("operationId", 5, Text),
        field("produces", 6, Text),
        field("consumes", 7, Text),
        field("parameters", 8, Parameters),
        field("responses", 9, NamedWrapped(1, &RESPONSE)),
        field("schemes", 10, Text),
    ],
    vendor_extension: 13,
};

static RESPONSE: MessageDescriptor = MessageDescriptor {
    fields: &[field("description", 1, Text), field("schema", 2, Wrapped(&SCHEMA))],
    vendor_extension: 5,
};

static SCHEMA: MessageDescriptor = MessageDescriptor { fields: &SCHEMA_FIELDS, vendor_extension: 31 };

static SCHEMA_FIELDS: [FieldDescriptor; 23] = [
    field("$ref", 1, Text),
    field("format", 2, Text),
    field("title", 3, Text),
    field("description", 4, Text),
    field("default", 5, Any),
    field("multipleOf", 6, Double),
    field("maximum", 7, Double),
    field("exclusiveMaximum", 8, Bool),
    field("minimum", 9, Double),
    field("exclusiveMinimum", 10, Bool),
    field("maxLength", 11, Int),
    field("minLength", 12, Int),
    field("pattern", 13, Text),
    field("maxItems", 14, Int),
    field("minItems", 15, Int),
    field("maxProperties", 17, Int),
    field("minProperties", 18, Int),
    field("required", 19, Text),
    field("enum", 20, RepeatedAny),
    field("additionalProperties", 21, Wrapped(&SCHEMA)),
    field("type", 22, Texts),
    field("items", 23, Wrapped(&SCHEMA)),
    field("properties", 25, Named(1, &SCHEMA)),
];

pub(super) static BODY_PARAMETER: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("description", 1, Text),
        field("name", 2, Text),
        field("in", 3, Text),
        field("required", 4, Bool),
        field("schema", 5, Message(&SCHEMA)),
    ],
    vendor_extension: 6,
};

pub(super) static QUERY_PARAMETER: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("required", 1, Bool),
        field("in", 2, Text),
        field("description", 3, Text),
        field("name", 4, Text),
        field("type", 6, Text),
        field("uniqueItems", 20, Bool),
    ],
    vendor_extension: 23,
};

pub(super) static PATH_PARAMETER: MessageDescriptor = MessageDescriptor {
    fields: &[
        field("required", 1, Bool),
        field("in", 2, Text),
        field("description", 3, Text),
        field("name", 4, Text),
        field("type", 5, Text),
        field("uniqueItems", 19, Bool),
    ],
    vendor_extension: 22,
};

const fn field(json_name: &'static str, number: u32, encoding: FieldEncoding) -> FieldDescriptor {
    FieldDescriptor { json_name, number, encoding }
}
