//! Encodes list responses lazily, as the client reads them.
#![expect(missing_docs, reason = "internal")]

use std::sync::Arc;

use bytes::Bytes;
use kube_api_http::body::Body;
use kube_api_http::request::ObjectRepresentation;
use kube_api_schema::chunked::ChunkedList;
use kube_api_schema::json_writer::{self, FieldOrder};
use kube_api_schema::nesting;
use serde_json::{Map, Value};

use super::ResponseFormat;
use super::format::CBOR_MAGIC;
use crate::cache::CacheEntry;

/// The initial bytes of a CBOR map with a one-byte length, and of an array with a four-byte length.
const CBOR_MAP_U8: u8 = 0xb8;
const CBOR_ARRAY_U32: u8 = 0x9a;

/// The parts of a list response other than its items.
#[derive(Debug)]
pub struct ListEnvelope {
    pub form: ObjectRepresentation,
    /// The list's other top-level fields, as a JSON object.
    pub fields: Value,
    /// The name of the field that holds the items.
    pub items_field: &'static str,
}

/// Encodes one page of a list in `format`. `to_item` converts an object into a list item, except
/// in protobuf, where the list's kind determines the items.
pub async fn encode_list(
    format: ResponseFormat,
    header: ListEnvelope,
    entries: Vec<Arc<CacheEntry>>,
    to_item: impl Fn(Value) -> Value + Send + 'static,
) -> Body {
    if format == ResponseFormat::Protobuf {
        return super::protobuf::encode_list(&header, entries).await;
    }
    let count = entries.len();
    let items = entries.into_iter().map(move |entry| parse_entry(&entry).map(&to_item).unwrap_or_default());
    let ListEnvelope { fields, items_field: name, form } = header;
    match format {
        ResponseFormat::Yaml => {
            let (head, tail) = yaml_head_and_tail(&fields, name, count);
            Body::lazy(ChunkedList::with_separator(head, b"", items.map(|item| yaml_item(&item)), tail), None)
        }
        ResponseFormat::Cbor => {
            let head = cbor_head(&fields, name, count);
            Body::lazy(
                ChunkedList::with_separator(head, b"", items.map(|item| cbor(&item)), Bytes::new()),
                None,
            )
        }
        ResponseFormat::Json | ResponseFormat::Protobuf => {
            let order =
                if form == ObjectRepresentation::Table { FieldOrder::TABLE_ROW } else { FieldOrder::BY_KIND };
            let items = items.map(move |item| Bytes::from(json_writer::to_vec(&item, order)));
            Body::lazy(ChunkedList::new(&fields, name, items), None)
        }
    }
}

/// Parses a cached object. A failure cannot fail the response, whose status has been sent by then.
fn parse_entry(entry: &CacheEntry) -> Option<Value> {
    match nesting::parse(&entry.bytes()) {
        Ok(object) => Some(object),
        Err(error) => {
            tracing::debug!(key = ?entry.key, %error, "failed to parse a cached object, so its list item is null");
            None
        }
    }
}

/// Encodes the YAML fields that come before and after the items, since keys are sorted by name.
fn yaml_head_and_tail(fields: &Value, name: &str, count: usize) -> (Vec<u8>, Bytes) {
    let fields = fields.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value.clone()));
    let (before, after): (Map<_, _>, Map<_, _>) = fields.partition(|(key, _)| key.as_str() < name);

    // A key without items would read as null, and not as an empty list.
    let empty_list = if count == 0 { " []" } else { "" };
    let head = format!("{}{name}:{empty_list}\n", yaml_fields(before));
    let tail = yaml_fields(after);
    (head.into_bytes(), tail.into())
}

/// Encodes fields without the `{}` of an empty map.
fn yaml_fields(fields: Map<String, Value>) -> String {
    if fields.is_empty() { String::new() } else { yaml(&Value::Object(fields)) }
}

fn yaml(value: &Value) -> String {
    let mut text = serde_saphyr::to_string(value).unwrap_or_else(|error| {
        tracing::debug!(%error, "failed to encode a part of a list as YAML, so it is left empty");
        String::new()
    });
    if !text.ends_with('\n') {
        text.push('\n');
    }
    text
}

fn yaml_item(item: &Value) -> Bytes {
    let mut out = String::new();
    for (at, line) in yaml(item).lines().enumerate() {
        let margin = match (at, line) {
            (0, _) => "- ",
            (_, "") => "",
            _ => "  ",
        };
        out.extend([margin, line, "\n"]);
    }
    out.into()
}

fn cbor(value: &Value) -> Bytes {
    let mut out = Vec::new();
    // Writing to a `Vec` cannot fail.
    ciborium::into_writer(value, &mut out).unwrap_or_default();
    out.into()
}

/// Encodes the start of a CBOR map, up to the header of its last field, the items array.
fn cbor_head(fields: &Value, name: &str, count: usize) -> Vec<u8> {
    let empty = Map::new();
    let fields = fields.as_object().unwrap_or(&empty);
    let mut out = CBOR_MAGIC.to_vec();
    out.push(CBOR_MAP_U8);
    out.push(u8::try_from(fields.len() + 1).unwrap_or(u8::MAX));
    for (key, value) in fields {
        out.extend_from_slice(&cbor(&key.as_str().into()));
        out.extend_from_slice(&cbor(value));
    }
    out.extend_from_slice(&cbor(&name.into()));
    out.push(CBOR_ARRAY_U32);
    out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_be_bytes());
    out
}
