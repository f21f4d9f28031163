//! Pages of a collection, put together while they are read.

use std::sync::Arc;

use bytes::Bytes;
use kube_api_schema::nesting;
use kube_api_schema::pieces::List;
use kube_api_schema::protobuf;
use serde_json::{Map, Value};

use super::Format;
use super::format::CBOR;
use crate::body::Body;
use crate::cache::Entry;
use crate::request::Form;

/// How many objects are measured before others have their turn.
const TURN: usize = 64;
/// How many bytes of the items that had to be encoded to be measured are kept for the answer: a page of 500 pods.
const KEPT: u64 = 4 << 20;

/// What a list says beside its items.
#[derive(Debug)]
pub struct Heading {
    pub form: Form,
    /// An object.
    pub fields: Value,
    /// The name of the field with the items.
    pub items: &'static str,
}

/// A page in this format. `shape` makes an item of an object.
pub async fn list(
    format: Format,
    heading: Heading,
    entries: Vec<Arc<Entry>>,
    shape: impl Fn(Value) -> Value + Send + 'static,
) -> Body {
    if format == Format::Protobuf {
        return protobuf_list(&heading, entries, shape).await;
    }
    let count = entries.len();
    let items = entries.into_iter().map(move |entry| read(&entry).map(&shape).unwrap_or_default());
    let Heading { fields, items: name, .. } = heading;
    match format {
        Format::Yaml => {
            let (head, tail) = yaml_around(&fields, name, count);
            Body::made(List::between(head, b"", items.map(|item| yaml_item(&item)), tail), None)
        }
        Format::Cbor => {
            let head = cbor_head(&fields, name, count);
            Body::made(List::between(head, b"", items.map(|item| cbor(&item)), Bytes::new()), None)
        }
        Format::Json | Format::Protobuf => {
            Body::made(List::new(&fields, name, items.map(|item| Bytes::from(item.to_string()))), None)
        }
    }
}

/// What is in the cache was read as JSON before.
fn read(entry: &Entry) -> Option<Value> {
    nesting::parse(&entry.bytes()).ok()
}

async fn protobuf_list(
    heading: &Heading,
    entries: Vec<Arc<Entry>>,
    shape: impl Fn(Value) -> Value + Send + 'static,
) -> Body {
    let Some(list) = protobuf::List::new(&heading.fields) else { return Body::empty() };
    let item = move |entry: &Entry| read(entry).map(|object| list.item(&shape(object))).unwrap_or_default();
    let (mut length, mut kept) = (0, Vec::new());
    for (at, entry) in entries.iter().enumerate() {
        let mut encoded = None;
        length += entry.lengths.of(heading.form, || encoded.insert(item(entry)).len());
        if length <= KEPT {
            kept.push(encoded);
        }
        if at % TURN == TURN - 1 {
            tokio::task::yield_now().await;
        }
    }
    let head = list.head(&heading.fields, length);
    let size = (head.len() + protobuf::List::TAIL.len()) as u64 + length;
    let mut kept = kept.into_iter();
    let items = entries
        .into_iter()
        .map(move |entry| Bytes::from(kept.next().flatten().unwrap_or_else(|| item(&entry))));
    let tail = Bytes::from_static(protobuf::List::TAIL);
    Body::made(List::between(head, b"", items, tail), Some(size))
}

/// The fields before the items and those after them, as all are in the order of their names.
fn yaml_around(fields: &Value, name: &str, count: usize) -> (Vec<u8>, Bytes) {
    let fields = fields.as_object().into_iter().flatten().map(|(key, value)| (key.clone(), value.clone()));
    let (before, after): (Map<_, _>, Map<_, _>) = fields.partition(|(key, _)| key.as_str() < name);
    let text = |fields: Map<String, Value>| match fields.is_empty() {
        true => String::new(),
        false => yaml(&Value::Object(fields)),
    };
    let none = if count == 0 { " []" } else { "" };
    (format!("{}{name}:{none}\n", text(before)).into_bytes(), text(after).into())
}

fn yaml(value: &Value) -> String {
    let mut text = serde_saphyr::to_string(value).unwrap_or_default();
    text.truncate(text.trim_end_matches('\n').len());
    text.push('\n');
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
    // Writing to a Vec does not fail.
    ciborium::into_writer(value, &mut out).unwrap_or_default();
    out.into()
}

/// A map whose last field is the list of items, which follow.
fn cbor_head(fields: &Value, name: &str, count: usize) -> Vec<u8> {
    let empty = Map::new();
    let fields = fields.as_object().unwrap_or(&empty);
    let mut out = CBOR.to_vec();
    out.push(0xb8);
    out.push(u8::try_from(fields.len() + 1).unwrap_or(u8::MAX));
    for (key, value) in fields {
        out.extend_from_slice(&cbor(&key.as_str().into()));
        out.extend_from_slice(&cbor(value));
    }
    out.extend_from_slice(&cbor(&name.into()));
    out.push(0x9a);
    out.extend_from_slice(&u32::try_from(count).unwrap_or(u32::MAX).to_be_bytes());
    out
}
