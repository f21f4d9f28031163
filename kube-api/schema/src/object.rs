//! Encodes objects for storage, and provides accessors for their metadata.
//!
//! An object is stored as the JSON that clients read, without its `resourceVersion`, which is known only
//! after the write commits. `kind`, `apiVersion` and `metadata` are encoded first, so that the
//! resourceVersion can be spliced in at the first `"metadata":{` without parsing ([`VersionedObject`]).

use bytes::Bytes;
use kube_store::Revision;
use serde_json::{Map, Value};

use crate::error::{Error, Result};
use crate::json_writer::write_field;
use crate::nesting;
use crate::pointer::{JsonLookupExt, map_key};
use crate::scanner::JsonScanner;
use crate::versioned_object::VersionedObject;

const METADATA_PREFIX: &[u8] = b"\"metadata\":{";
/// The fields that every stored object starts with, in order.
const LEADING_FIELDS: [&str; 3] = ["kind", "apiVersion", "metadata"];
/// The JSON key that comes first in the `metadata` of a stored object that has `managedFields`.
const MANAGED_FIELDS_KEY: &[u8] = b"\"managedFields\":";
/// Metadata fields that are not encoded with the others: `resourceVersion` and `selfLink` are never stored,
/// and `managedFields` is written first.
const SPECIAL_METADATA_FIELDS: [&str; 3] = ["resourceVersion", "selfLink", "managedFields"];

/// Encodes an object for the store, omitting its `resourceVersion`.
pub fn encode(object: &Value) -> Result<Bytes> {
    encode_with_managed_fields(object, "")
}

/// Encodes an object for the store, with `managedFields` given separately as raw JSON. If `managed_fields` is
/// empty, the object's own `managedFields` are used.
pub fn encode_with_managed_fields(object: &Value, managed_fields: &str) -> Result<Bytes> {
    let map = object.as_object().ok_or_else(|| Error::internal("not an object"))?;
    let mut out = Vec::with_capacity(4096 + managed_fields.len());
    write_leading_fields(&mut out, map, managed_fields).map_err(Error::internal)?;
    for (key, value) in map.iter().filter(|(key, _)| !LEADING_FIELDS.contains(&key.as_str())) {
        out.push(b',');
        write_field(&mut out, key, value).map_err(Error::internal)?;
    }
    out.push(b'}');
    // Copy the encoded object into an exact-size buffer, since that stays in memory for the object's lifetime.
    Ok(Bytes::copy_from_slice(&out))
}

/// Splits a stored object into its JSON without `managedFields`, and the raw `managedFields`. Returns `None`
/// unless they come first in the metadata, as [`encode`] writes them.
pub fn split_managed_fields(stored: &[u8]) -> Option<(Vec<u8>, &str)> {
    let (head, tail) = stored.split_at_checked(metadata_start(stored))?;
    let mut scanner = JsonScanner::new(tail.strip_prefix(MANAGED_FIELDS_KEY)?);
    let managed_fields = str::from_utf8(scanner.value_text()?).ok()?;
    let rest = scanner.rest();
    Some(([head, rest.strip_prefix(b",").unwrap_or(rest)].concat(), managed_fields.trim_start()))
}

/// Writes the opening brace, `kind`, `apiVersion` and `metadata`.
fn write_leading_fields(
    out: &mut Vec<u8>,
    map: &Map<String, Value>,
    managed_fields: &str,
) -> serde_json::Result<()> {
    let mut open = b'{';
    for key in LEADING_FIELDS {
        out.push(std::mem::replace(&mut open, b','));
        match map.get(key) {
            Some(Value::Object(metadata)) if key == "metadata" => {
                write_metadata(out, metadata, managed_fields)?
            }
            value => write_field(out, key, value.unwrap_or(&Value::Null))?,
        }
    }
    Ok(())
}

/// Writes `metadata` without `resourceVersion` and `selfLink`. `managedFields` comes first, so that it is
/// easy to cut out.
fn write_metadata(
    out: &mut Vec<u8>,
    metadata: &Map<String, Value>,
    managed_fields: &str,
) -> serde_json::Result<()> {
    out.extend_from_slice(METADATA_PREFIX);
    let start = out.len();
    match metadata.get("managedFields") {
        Some(existing) if managed_fields.is_empty() => write_field(out, "managedFields", existing)?,
        None if managed_fields.is_empty() => {}
        _ => {
            out.extend_from_slice(MANAGED_FIELDS_KEY);
            out.extend_from_slice(managed_fields.as_bytes());
        }
    }
    for (key, value) in metadata.iter().filter(|(key, _)| !SPECIAL_METADATA_FIELDS.contains(&key.as_str())) {
        if out.len() > start {
            out.push(b',');
        }
        write_field(out, key, value)?;
    }
    out.push(b'}');
    Ok(())
}

/// Returns the byte offset of the first field in `metadata`, or 0 if there is no `metadata`.
pub(crate) fn metadata_start(object: &[u8]) -> usize {
    object
        .windows(METADATA_PREFIX.len())
        .position(|w| w == METADATA_PREFIX)
        .map_or(0, |at| at + METADATA_PREFIX.len())
}

/// Returns the stored JSON with `resourceVersion` spliced in, as clients read it.
pub fn with_version(stored: &Bytes, revision: Revision) -> Bytes {
    VersionedObject::new(stored.clone(), revision).bytes()
}

/// Parses a stored object and sets its `resourceVersion`.
pub fn decode(stored: &[u8], revision: Revision) -> Result<Value> {
    let mut object = nesting::parse(stored).map_err(|e| Error::internal(format!("stored object: {e}")))?;
    set_version(&mut object, revision);
    Ok(object)
}

/// Sets `metadata.resourceVersion`.
pub fn set_version(object: &mut Value, revision: Revision) {
    set_meta(object, "resourceVersion", revision.to_string());
}

/// Returns a string field of `metadata`, or an empty string if it is absent.
pub fn meta<'v>(object: &'v Value, key: &str) -> &'v str {
    object.field("metadata").and_then(|m| m.field(key)).and_then(Value::as_str).unwrap_or_default()
}

/// Returns the resourceVersion that the client requires as a precondition. An empty value and "0" mean no
/// precondition.
pub fn resource_version_precondition(object: &Value) -> Option<&str> {
    Some(meta(object, "resourceVersion")).filter(|version| !matches!(*version, "" | "0"))
}

/// Returns `metadata` for modification, creating it if it is absent.
pub fn meta_mut(object: &mut Value) -> Option<&mut Map<String, Value>> {
    let map = object.as_object_mut()?;
    // `Map::entry` would allocate the key on every call.
    if !map.contains_key(map_key("metadata")) {
        map.insert("metadata".to_owned(), Value::Null);
    }
    let metadata = map.get_mut(map_key("metadata"))?;
    if metadata.is_null() {
        *metadata = Value::Object(Map::new());
    }
    metadata.as_object_mut()
}

/// Returns a value as a mutable JSON object, first replacing any other type with an empty object.
pub fn map_mut(value: &mut Value) -> &mut Map<String, Value> {
    if !value.is_object() {
        *value = Value::Object(Map::new());
    }
    value.as_object_mut().expect("it is an object, or was made one")
}

/// Returns the field `key` as a mutable JSON object, creating it or replacing any other type.
pub fn field_mut<'v>(object: &'v mut Value, key: &str) -> &'v mut Map<String, Value> {
    map_mut(map_mut(object).entry(key).or_insert(Value::Null))
}

/// Sets a field of `metadata`.
pub fn set_meta(object: &mut Value, key: &str, value: impl Into<Value>) {
    if let Some(metadata) = meta_mut(object) {
        metadata.insert(key.to_owned(), value.into());
    }
}

/// Removes a field of `metadata`.
pub fn clear_meta(object: &mut Value, key: &str) {
    if let Some(Value::Object(metadata)) =
        object.as_object_mut().and_then(|map| map.get_mut(map_key("metadata")))
    {
        metadata.remove(map_key(key));
    }
}

/// Returns a copy of the object's labels.
pub fn labels(object: &Value) -> Map<String, Value> {
    object.at("/metadata/labels").and_then(Value::as_object).cloned().unwrap_or_default()
}

/// Returns whether the object has a `deletionTimestamp`.
pub fn is_deleting(object: &Value) -> bool {
    !meta(object, "deletionTimestamp").is_empty()
}

/// Returns a string list in `metadata`, such as `finalizers`.
pub fn meta_list<'v>(object: &'v Value, key: &str) -> Vec<&'v str> {
    let list = object.field("metadata").and_then(|m| m.field(key)).and_then(Value::as_array);
    list.into_iter().flatten().filter_map(Value::as_str).collect()
}

/// Returns the array at a JSON pointer, or an empty slice if it is absent.
pub fn list<'v>(object: &'v Value, pointer: &str) -> &'v [Value] {
    object.at(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// Returns the string at a JSON pointer, or an empty string if it is absent.
pub fn text<'v>(object: &'v Value, pointer: &str) -> &'v str {
    object.at(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn resource_version_is_spliced_only_into_metadata() {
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
