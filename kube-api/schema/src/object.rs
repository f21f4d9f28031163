//! Objects as bytes.
//!
//! An object is stored as the JSON that clients read, less its `resourceVersion`, which the store only knows once the write
//! is done. Encoding puts `kind`, `apiVersion` and `metadata` first, so that the version can be spliced in at the first
//! `"metadata":{` without parsing anything ([`Dated`]).

use bytes::Bytes;
use kube_store::Revision;
use serde_json::value::RawValue;
use serde_json::{Map, Value};

use crate::dated::Dated;
use crate::error::{Error, Result};
use crate::nesting;
use crate::pointer::Reach;

const METADATA: &[u8] = b"\"metadata\":{";
/// What stored objects begin with, in this order.
const FIRST: [&str; 3] = ["kind", "apiVersion", "metadata"];
/// What stored metadata begins with if the object's fields have owners.
const OWNERS: &[u8] = b"\"managedFields\":";
/// What metadata is stored without, and what is written before the rest.
const UNKEPT: [&str; 3] = ["resourceVersion", "selfLink", "managedFields"];

/// Encodes an object for the store; its `resourceVersion` is left out.
pub fn encode(object: &Value) -> Result<Bytes> {
    encode_owned(object, "")
}

/// Encodes an object for the store, with the text of its `managedFields` if they are kept separately.
pub fn encode_owned(object: &Value, owners: &str) -> Result<Bytes> {
    let map = object.as_object().ok_or_else(|| Error::internal("not an object"))?;
    let mut out = Vec::with_capacity(4096 + owners.len());
    write_first(&mut out, map, owners).map_err(Error::internal)?;
    for (key, value) in map.iter().filter(|(key, _)| !FIRST.contains(&key.as_str())) {
        out.push(b',');
        write_field(&mut out, key, value).map_err(Error::internal)?;
    }
    out.push(b'}');
    // What is kept for as long as the object is there takes no more room than it needs.
    Ok(Bytes::copy_from_slice(&out))
}

/// Parts a stored object from its `managedFields`, if its metadata begins with them as [`encode`] writes it.
pub fn part(stored: &[u8]) -> Option<(Vec<u8>, &str)> {
    let (head, tail) = stored.split_at_checked(metadata_start(stored))?;
    let rest = tail.strip_prefix(OWNERS)?;
    let owners: &RawValue = serde_json::Deserializer::from_slice(rest).into_iter().next()?.ok()?;
    let rest = rest.get(owners.get().len()..)?;
    Some(([head, rest.strip_prefix(b",").unwrap_or(rest)].concat(), owners.get()))
}

/// Begins an object with the fields that come first.
fn write_first(out: &mut Vec<u8>, map: &Map<String, Value>, owners: &str) -> serde_json::Result<()> {
    let mut open = b'{';
    for key in FIRST {
        out.push(std::mem::replace(&mut open, b','));
        match map.get(key) {
            Some(Value::Object(metadata)) if key == "metadata" => write_metadata(out, metadata, owners)?,
            value => write_field(out, key, value.unwrap_or(&Value::Null))?,
        }
    }
    Ok(())
}

/// Writes metadata without what is never kept, and the owners of fields first, where they can be cut out.
fn write_metadata(out: &mut Vec<u8>, metadata: &Map<String, Value>, owners: &str) -> serde_json::Result<()> {
    out.extend_from_slice(METADATA);
    let start = out.len();
    match metadata.get("managedFields") {
        Some(known) if owners.is_empty() => write_field(out, "managedFields", known)?,
        None if owners.is_empty() => {}
        _ => {
            out.extend_from_slice(OWNERS);
            out.extend_from_slice(owners.as_bytes());
        }
    }
    for (key, value) in metadata.iter().filter(|(key, _)| !UNKEPT.contains(&key.as_str())) {
        if out.len() > start {
            out.push(b',');
        }
        write_field(out, key, value)?;
    }
    out.push(b'}');
    Ok(())
}

fn write_field(out: &mut Vec<u8>, key: &str, value: &Value) -> serde_json::Result<()> {
    serde_json::to_writer(&mut *out, key)?;
    out.push(b':');
    serde_json::to_writer(out, value)
}

/// Where the first field of the metadata begins; 0 if there are none.
pub(crate) fn metadata_start(object: &[u8]) -> usize {
    object.windows(METADATA.len()).position(|w| w == METADATA).map_or(0, |at| at + METADATA.len())
}

/// Stored bytes as the client reads them.
pub fn with_version(stored: &Bytes, revision: Revision) -> Bytes {
    Dated::new(stored.clone(), revision).bytes()
}

/// Stored bytes as a value with its version.
pub fn decode(stored: &[u8], revision: Revision) -> Result<Value> {
    let mut object = nesting::parse(stored).map_err(|e| Error::internal(format!("stored object: {e}")))?;
    set_version(&mut object, revision);
    Ok(object)
}

/// Writes the version into the metadata.
pub fn set_version(object: &mut Value, revision: Revision) {
    set_meta(object, "resourceVersion", revision.to_string());
}

/// A text of the metadata, empty when absent.
pub fn meta<'v>(object: &'v Value, key: &str) -> &'v str {
    object.field("metadata").and_then(|m| m.field(key)).and_then(Value::as_str).unwrap_or_default()
}

/// The version that a client insists on; "0" is any, as none is.
pub fn given_version(object: &Value) -> Option<&str> {
    Some(meta(object, "resourceVersion")).filter(|version| !matches!(*version, "" | "0"))
}

/// The metadata for writing; it is created when absent.
pub fn meta_mut(object: &mut Value) -> Option<&mut Map<String, Value>> {
    let map = object.as_object_mut()?;
    let metadata = map.entry("metadata").or_insert_with(|| Value::Object(Map::new()));
    if metadata.is_null() {
        *metadata = Value::Object(Map::new());
    }
    metadata.as_object_mut()
}

/// A value as an object for writing; anything else gives way to an empty one.
pub fn map_mut(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("it is an object, or was made one")
}

/// The same for what is in a field of an object.
pub fn field_mut<'v>(object: &'v mut Value, key: &str) -> &'v mut Map<String, Value> {
    map_mut(map_mut(object).entry(key).or_insert(Value::Null))
}

/// Sets a field of the metadata.
pub fn set_meta(object: &mut Value, key: &str, value: impl Into<Value>) {
    if let Some(metadata) = meta_mut(object) {
        metadata.insert(key.to_owned(), value.into());
    }
}

/// Removes a field of the metadata.
pub fn clear_meta(object: &mut Value, key: &str) {
    if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
        metadata.remove(key);
    }
}

/// A copy of the labels.
pub fn labels(object: &Value) -> Map<String, Value> {
    object.at("/metadata/labels").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Whether the object is being deleted.
pub fn is_deleting(object: &Value) -> bool {
    !meta(object, "deletionTimestamp").is_empty()
}

/// A list of texts in the metadata.
pub fn meta_list<'v>(object: &'v Value, key: &str) -> Vec<&'v str> {
    let list = object.field("metadata").and_then(|m| m.field(key)).and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

/// The list at a JSON pointer, empty when absent.
pub fn list<'v>(object: &'v Value, pointer: &str) -> &'v [Value] {
    object.at(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The text at a JSON pointer, empty when absent.
pub fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object.at(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn the_version_is_spliced_into_the_metadata_and_nowhere_else() {
        let object = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": {"metadata": "\"metadata\":{"},
            "metadata": {"name": "a", "resourceVersion": "3", "annotations": {"metadata": "{}"}},
        });
        let stored = encode(&object).unwrap();
        assert!(!stored.windows(15).any(|w| w == b"resourceVersion"));
        let served: Value = serde_json::from_slice(&with_version(&stored, 7)).unwrap();
        let mut expected = object;
        expected["metadata"]["resourceVersion"] = json!("7");
        assert_eq!(served, expected);
    }
}
