//! Converts OpenAPI structural schemas to CEL types.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use crate::type_system::escape::escape;
use crate::type_system::types::{CelTypeKind, FieldDecl, ListType, ObjectType, Type};

/// The maximum size of a request body that the API server accepts, in bytes.
const MAX_REQUEST_BYTES: u64 = 3 * 1024 * 1024;
/// The most that fits between the quotes or brackets of a value that fills a request.
const MAX_CONTENT_BYTES: u64 = MAX_REQUEST_BYTES - 2;
/// The maximum nesting depth to which a schema is converted.
const MAX_DEPTH: usize = 64;

// Upstream's bounds on the JSON size of values, in bytes and including any quotes or brackets.
const MIN_BOOL_BYTES: u64 = 4;
const MIN_NUMBER_BYTES: u64 = 1;
const MIN_STRING_BYTES: u64 = 2;
const MIN_COLLECTION_BYTES: u64 = 2;
const MIN_DURATION_BYTES: u64 = 3;
const MAX_DURATION_BYTES: u64 = 32;
const DATE_BYTES: u64 = 12;
const MIN_DATE_TIME_BYTES: u64 = 21;
const MAX_DATE_TIME_BYTES: u64 = 32;

/// A CEL type, with the minimum size of its JSON serialization in bytes. The size bounds how many such values a
/// list or map without a limit can hold.
struct SizedType {
    ty: Type,
    min_bytes: u64,
}

impl SizedType {
    fn new(kind: CelTypeKind, max_size: u64, min_bytes: u64) -> Self {
        Self { ty: Type::new(kind).with_max_size(max_size), min_bytes }
    }
}

impl Type {
    /// The CEL type of a structural schema; `None` if it is not accessible from CEL. The type of a whole resource has
    /// some implicit fields.
    #[must_use]
    pub fn of_schema(schema: &Json, is_resource: bool) -> Option<Self> {
        schema_type(schema, is_resource, "object", 0).map(|sized| sized.ty)
    }

    /// The maximum cardinality of a schema: how often its value can occur in one request, at any position.
    #[must_use]
    pub fn max_cardinality(schema: &Json, is_resource: bool) -> u64 {
        let min_bytes = schema_type(schema, is_resource, "object", 0).map_or(0, |sized| sized.min_bytes);
        // A comma follows each occurrence.
        MAX_REQUEST_BYTES / (min_bytes + 1)
    }
}

/// Reads a limit. A negative one counts as 0.
fn get_u64(schema: &Json, key: &str) -> Option<u64> {
    let number = schema.get(key)?;
    number.as_u64().or_else(|| number.as_i64().map(|_| 0))
}

fn schema_type(schema: &Json, is_resource: bool, name: &str, depth: usize) -> Option<SizedType> {
    if depth > MAX_DEPTH {
        return None;
    }
    if schema["x-kubernetes-int-or-string"] == true {
        let max_size = max_string_bytes(schema, MAX_CONTENT_BYTES);
        return Some(SizedType::new(CelTypeKind::Dyn, max_size, MIN_NUMBER_BYTES));
    }

    let is_resource = is_resource || schema["x-kubernetes-embedded-resource"] == true;
    match schema["type"].as_str()? {
        "array" => list_type_of(schema, name, depth),
        "object" if schema["additionalProperties"].is_object() => map_type_of(schema, name, depth),
        "object" => Some(object_type_of(schema, is_resource, name, depth)),
        "string" => Some(string_type_of(schema)),
        "boolean" => Some(SizedType::new(CelTypeKind::Bool, 0, MIN_BOOL_BYTES)),
        "number" => Some(SizedType::new(CelTypeKind::Double, 0, MIN_NUMBER_BYTES)),
        "integer" => Some(SizedType::new(CelTypeKind::Int, 0, MIN_NUMBER_BYTES)),
        _ => None,
    }
}

fn list_type_of(schema: &Json, name: &str, depth: usize) -> Option<SizedType> {
    let element = schema_type(schema.get("items")?, false, &format!("{name}.@idx"), depth + 1)?;
    let max_size = get_u64(schema, "maxItems").unwrap_or(MAX_CONTENT_BYTES / (element.min_bytes + 1));

    let list_type = match schema["x-kubernetes-list-type"].as_str() {
        Some("set") => ListType::Set,
        Some("map") => {
            ListType::Map(strings(&schema["x-kubernetes-list-map-keys"]).map(str::to_owned).collect())
        }
        _ => ListType::Atomic,
    };
    Some(SizedType::new(CelTypeKind::List(Arc::new(element.ty), list_type), max_size, MIN_COLLECTION_BYTES))
}

fn map_type_of(schema: &Json, name: &str, depth: usize) -> Option<SizedType> {
    let value = schema_type(&schema["additionalProperties"], false, &format!("{name}.@elem"), depth + 1)?;
    // Upstream assumes six more bytes for each entry's key and punctuation.
    let max_size = get_u64(schema, "maxProperties").unwrap_or(MAX_CONTENT_BYTES / (value.min_bytes + 6));
    Some(SizedType { ty: Type::map(value.ty).with_max_size(max_size), min_bytes: MIN_COLLECTION_BYTES })
}

fn object_type_of(schema: &Json, is_resource: bool, name: &str, depth: usize) -> SizedType {
    let empty = Map::new();
    let mut fields = BTreeMap::new();
    let mut min_bytes = MIN_COLLECTION_BYTES;
    for (key, property) in schema["properties"].as_object().unwrap_or(&empty) {
        let Some(field) = schema_type(property, false, &format!("{name}.{key}"), depth + 1) else {
            continue;
        };
        // A field that a request must have also takes two quotes, a colon and a comma.
        if strings(&schema["required"]).any(|required| required == key) && property.get("default").is_none() {
            min_bytes += key.len() as u64 + field.min_bytes + 4;
        }
        if let Some(escaped) = escape(key) {
            fields.insert(escaped.into_owned(), FieldDecl { name: key.clone(), ty: field.ty });
        }
    }

    if is_resource && !declares_resource_fields(schema) {
        let string = Type::text().with_max_size(MAX_CONTENT_BYTES);
        let metadata_fields = [("name", string.clone()), ("generateName", string.clone())];
        let metadata = Type::object(&format!("{name}.metadata"), metadata_fields);
        for (key, ty) in [("apiVersion", string.clone()), ("kind", string), ("metadata", metadata)] {
            fields.insert(key.to_owned(), FieldDecl { name: key.to_owned(), ty });
        }
    }

    let object = ObjectType { name: name.to_owned(), fields };
    SizedType::new(CelTypeKind::ObjectType(Arc::new(object)), 0, min_bytes)
}

/// Unless a resource's schema has all of these, upstream replaces them, with their size limits.
fn declares_resource_fields(schema: &Json) -> bool {
    let properties = &schema["properties"];
    let metadata = &properties["metadata"]["properties"];
    [&properties["apiVersion"], &properties["kind"], &metadata["name"], &metadata["generateName"]]
        .iter()
        .all(|field| field["type"] == "string")
}

/// Returns a string's maximum size in bytes. `maxLength` counts characters, which take up to four bytes each.
fn max_string_bytes(schema: &Json, default: u64) -> u64 {
    get_u64(schema, "maxLength").map_or(default, |max_size| max_size.saturating_mul(4))
}

/// Returns the type of a string, which its `format` may turn into bytes, a duration or a timestamp.
fn string_type_of(schema: &Json) -> SizedType {
    match schema["format"].as_str() {
        Some("byte") => {
            let max_size = get_u64(schema, "maxLength").unwrap_or(MAX_CONTENT_BYTES);
            SizedType::new(CelTypeKind::Bytes, max_size, MIN_STRING_BYTES)
        }
        Some("duration") => SizedType::new(CelTypeKind::Duration, MAX_DURATION_BYTES, MIN_DURATION_BYTES),
        Some("date") => SizedType::new(CelTypeKind::Timestamp, DATE_BYTES, DATE_BYTES),
        Some("date-time") => SizedType::new(CelTypeKind::Timestamp, MAX_DATE_TIME_BYTES, MIN_DATE_TIME_BYTES),
        _ => {
            let longest = strings(&schema["enum"]).map(|value| value.len() as u64).max();
            let max_size = max_string_bytes(schema, longest.unwrap_or(MAX_CONTENT_BYTES));
            SizedType::new(CelTypeKind::Text, max_size, MIN_STRING_BYTES)
        }
    }
}

fn strings(list: &Json) -> impl Iterator<Item = &str> {
    list.as_array().into_iter().flatten().filter_map(Json::as_str)
}
