//! Encodes objects for storage, and provides accessors for their metadata.
//!
//! An object is stored as the JSON that clients read, without its `resourceVersion`, which is known only
//! after the write commits. `kind`, `apiVersion` and `metadata` are encoded first, so that the
//! resourceVersion can be spliced into the first `"metadata":{` without parsing ([`VersionedObject`]).
//! Earlier releases stored the other fields sorted by name, and `managedFields` first.

use bytes::Bytes;
use kube_store::Revision;
use serde_json::{Map, Value};

use crate::error::{Error, Result};
use crate::json_writer::{FieldOrder, JsonWriter};
use crate::pointer::{JsonLookupExt, map_key};
use crate::scanner::JsonScanner;
use crate::versioned_object::{VersionedObject, metadata_start};
use crate::{managed_fields, nesting};

/// The fields that every stored object starts with, in order.
const LEADING_FIELDS: [&str; 3] = ["kind", "apiVersion", "metadata"];
/// Metadata fields that are never stored.
const UNSTORED_FIELDS: [&str; 2] = ["resourceVersion", "selfLink"];
/// The bytes to reserve for JSON whose length is not known in advance.
const INITIAL_CAPACITY: usize = 4096;

/// Encodes an object for the store, omitting its `resourceVersion`.
pub fn encode(object: &Value) -> Result<Bytes> {
    encode_parts(object, None)
}

/// Encodes an object for the store, with `managedFields` given separately as raw JSON. If `managed_fields` is
/// empty, the object's own `managedFields` are used.
pub fn encode_with_managed_fields(object: &Value, managed_fields: &str) -> Result<Bytes> {
    if managed_fields.is_empty() {
        return encode(object);
    }
    encode_parts(object, Some(managed_fields))
}

/// Encodes an object. `managed_fields` is raw JSON that replaces the object's own `managedFields`.
fn encode_parts(object: &Value, managed_fields: Option<&str>) -> Result<Bytes> {
    let map = object.as_object().ok_or_else(|| Error::internal("not an object"))?;
    let mut writer = JsonWriter::with_capacity(INITIAL_CAPACITY + managed_fields.map_or(0, str::len));

    writer.out.push(b'{');
    for key in LEADING_FIELDS {
        writer.key(key);
        match map.get(key) {
            Some(Value::Object(metadata)) if key == "metadata" => {
                write_metadata(&mut writer, metadata, managed_fields)?
            }
            value => writer.value(value.unwrap_or(&Value::Null), FieldOrder::BY_NAME),
        }
    }
    writer.fields(map, FieldOrder::BY_KIND, &LEADING_FIELDS);
    writer.out.push(b'}');

    // Clients compare a revision's `data` byte by byte with Go's encoding of a template.
    if object["kind"] == "ControllerRevision" && object["apiVersion"] == "apps/v1" {
        writer.out = kube_api_values::json::escape_html(&writer.out).into_owned();
    }

    // Copy the encoded object into an exact-size buffer, since that stays in memory for the object's lifetime.
    Ok(Bytes::copy_from_slice(&writer.out))
}

fn write_metadata<'v>(
    writer: &mut JsonWriter<'v>,
    metadata: &'v Map<String, Value>,
    raw_managed_fields: Option<&str>,
) -> Result<()> {
    writer.out.push(b'{');
    if let Some(entries) = raw_managed_fields {
        let [version, link] = UNSTORED_FIELDS;
        writer.fields(metadata, FieldOrder::METADATA, &[version, link, "managedFields"]);

        writer.key("managedFields");
        let mut entries = JsonScanner::new(entries.as_bytes());
        managed_fields::copy(&mut entries, &managed_fields::STORED, &mut writer.out)
            .ok_or_else(|| Error::internal("malformed managedFields"))?;
    } else {
        writer.fields(metadata, FieldOrder::METADATA, &UNSTORED_FIELDS);
    }
    writer.out.push(b'}');
    Ok(())
}

/// Whether two stored objects differ at most in the order of their fields.
pub fn eq_ignoring_field_order(stored: &[u8], encoded: &[u8]) -> bool {
    if stored == encoded {
        return true;
    }

    // Reordering keeps the length and the checksum, so nearly all real changes are found without parsing.
    if stored.len() != encoded.len() || unordered_checksum(stored) != unordered_checksum(encoded) {
        return false;
    }
    match (nesting::parse(stored), nesting::parse(encoded)) {
        (Ok(old), Ok(new)) => old == new,
        _ => false,
    }
}

/// Returns a checksum that does not depend on the order of the bytes.
fn unordered_checksum(json: &[u8]) -> u32 {
    json.iter().map(|byte| u32::from(*byte).pow(2)).fold(0, u32::wrapping_add)
}

/// Whether a client's `managedFields` are those that [`split_managed_fields`] returned.
pub fn is_same_managed_fields(given: &str, stored: &str) -> bool {
    if given == stored {
        return true;
    }
    if given.len() != stored.len() {
        return false;
    }

    // A client may send the entries back in the order in which they were served.
    sorted_managed_fields(&mut JsonScanner::new(given.as_bytes())).is_some_and(|sorted| sorted == stored)
}

/// Splits a stored object into its JSON without `managedFields`, and their JSON with fields sorted by name.
/// Returns `None` if it has none, or is not compact.
pub fn split_managed_fields(stored: &[u8]) -> Option<(Vec<u8>, String)> {
    let mut head = stored.get(..metadata_start(stored)?)?;
    let mut scanner = JsonScanner::new(stored.get(head.len()..)?);
    while *scanner.key()? != *b"managedFields" {
        scanner.value_text()?;
        head = scanner.consumed_of(stored);
        scanner.literal(b",")?;
    }

    let entries = sorted_managed_fields(&mut scanner)?;

    // The head ends before the comma that precedes `managedFields`. If that field is the first, the comma after
    // it must go instead.
    let mut tail = scanner.rest();
    if head.ends_with(b"{") {
        tail = tail.trim_prefix(b",");
    }
    Some(([head, tail].concat(), entries))
}

fn sorted_managed_fields(json: &mut JsonScanner<'_>) -> Option<String> {
    let mut entries = Vec::with_capacity(json.rest().len().min(INITIAL_CAPACITY));
    managed_fields::copy(json, &managed_fields::BY_NAME, &mut entries)?;
    String::from_utf8(entries).ok()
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
    fn html_is_escaped_only_in_built_in_controller_revisions() {
        for (version, is_verbatim) in [("apps/v1", false), ("example.com/v1", true)] {
            let object = json!({"apiVersion": version, "kind": "ControllerRevision", "data": "&"});
            assert_eq!(encode(&object).unwrap().contains(&b'&'), is_verbatim);
        }
    }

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
