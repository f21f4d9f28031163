//! Converts OpenAPI structural schemas to CEL types.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use crate::type_system::escape::escape;
use crate::type_system::types::{CelTypeKind, FieldDecl, ListType, ObjectType, Type};

/// The maximum size of a request body that the API server accepts, in bytes.
const MAX_REQUEST_BYTES: u64 = 3 * 1024 * 1024;
/// The maximum nesting depth to which a schema is converted.
const MAX_DEPTH: usize = 64;

/// A CEL type, with the minimum size of its JSON serialization in bytes.
type TypeWithMinSize = (Type, u64);

impl Type {
    /// The CEL type of a structural schema; `None` if it is not accessible from CEL. The type of a whole resource has
    /// some implicit fields.
    #[must_use]
    pub fn of_schema(schema: &Json, is_resource: bool) -> Option<Self> {
        schema_type(schema, is_resource, "object", 0).map(|(of, _)| of)
    }

    /// The maximum cardinality of a schema: how often its value can occur in one request, at any position.
    #[must_use]
    pub fn max_cardinality(schema: &Json, is_resource: bool) -> u64 {
        MAX_REQUEST_BYTES
            / schema_type(schema, is_resource, "object", 0).map_or(1, |(_, min_size)| min_size + 1)
    }
}

fn get_u64(schema: &Json, key: &str) -> Option<u64> {
    let number = schema.get(key)?;
    number.as_u64().or_else(|| number.as_i64().map(|_| 0))
}

fn is_set(schema: &Json, key: &str) -> bool {
    schema.get(key).is_some_and(|value| *value == true)
}

fn schema_type(schema: &Json, is_resource: bool, name: &str, depth: usize) -> Option<TypeWithMinSize> {
    if depth > MAX_DEPTH {
        return None;
    }
    if is_set(schema, "x-kubernetes-int-or-string") {
        return Some((Type::dynamic().with_max_size(max_string_bytes(schema, MAX_REQUEST_BYTES - 2)), 1));
    }
    let is_resource = is_resource || is_set(schema, "x-kubernetes-embedded-resource");
    Some(match schema.get("type").and_then(Json::as_str) {
        Some("array") => list_type_of(schema, name, depth)?,
        Some("object") => match schema.get("additionalProperties").filter(|of| of.is_object()) {
            Some(of) => map_type_of(schema, of, name, depth)?,
            None => object_type_of(schema, is_resource, name, depth),
        },
        Some("string") => string_type_of(schema),
        Some("boolean") => (Type::bool().with_max_size(0), 4),
        Some("number") => (Type::new(CelTypeKind::Double).with_max_size(0), 1),
        Some("integer") => (Type::int().with_max_size(0), 1),
        _ => return None,
    })
}

fn list_type_of(schema: &Json, name: &str, depth: usize) -> Option<TypeWithMinSize> {
    let (of, min_size) = schema_type(schema.get("items")?, false, &format!("{name}.@idx"), depth + 1)?;
    let max_size = get_u64(schema, "maxItems").unwrap_or((MAX_REQUEST_BYTES - 2) / (min_size + 1));
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Json::as_array).into_iter().flatten();
    let list_type = match schema.get("x-kubernetes-list-type").and_then(Json::as_str) {
        Some("set") => ListType::Set,
        Some("map") => ListType::Map(keys.filter_map(|key| Some(key.as_str()?.to_owned())).collect()),
        _ => ListType::Atomic,
    };
    Some((Type::new(CelTypeKind::List(Arc::new(of), list_type)).with_max_size(max_size), 2))
}

fn map_type_of(schema: &Json, of: &Json, name: &str, depth: usize) -> Option<TypeWithMinSize> {
    let (of, min_size) = schema_type(of, false, &format!("{name}.@elem"), depth + 1)?;
    let max_size = get_u64(schema, "maxProperties").unwrap_or((MAX_REQUEST_BYTES - 2) / (min_size + 6));
    Some((Type::map(of).with_max_size(max_size), 2))
}

fn object_type_of(schema: &Json, is_resource: bool, name: &str, depth: usize) -> TypeWithMinSize {
    let empty = Map::new();
    let properties = schema.get("properties").and_then(Json::as_object).unwrap_or(&empty);
    let required = schema.get("required").and_then(Json::as_array);
    let is_required = |name: &str| required.is_some_and(|all| all.iter().any(|other| other == name));
    let mut fields = BTreeMap::new();
    let mut min_size = 2;
    for (key, property) in properties {
        let Some((of, size)) = schema_type(property, false, &format!("{name}.{key}"), depth + 1) else {
            continue;
        };
        if is_required(key) && property.get("default").is_none() {
            min_size += key.len() as u64 + size + 4;
        }
        if let Some(escaped) = escape(key) {
            fields.insert(escaped.into_owned(), FieldDecl { name: key.clone(), ty: of });
        }
    }
    if is_resource && !declares_resource_fields(schema) {
        let string = || string_type_of(&Json::Null).0;
        let metadata =
            Type::object(&format!("{name}.metadata"), [("name", string()), ("generateName", string())]);
        for (key, ty) in [("apiVersion", string()), ("kind", string()), ("metadata", metadata)] {
            fields.insert(key.to_owned(), FieldDecl { name: key.to_owned(), ty });
        }
    }

    let object = ObjectType { name: name.to_owned(), fields };
    (Type::new(CelTypeKind::ObjectType(Arc::new(object))).with_max_size(0), min_size)
}

/// Unless a resource's schema has all of these, upstream replaces them, with their size limits.
fn declares_resource_fields(schema: &Json) -> bool {
    let is_string =
        |field| schema.pointer(&format!("/properties/{field}/type")).is_some_and(|ty| ty == "string");
    ["apiVersion", "kind", "metadata/properties/name", "metadata/properties/generateName"]
        .into_iter()
        .all(is_string)
}

/// Returns a string's maximum size in bytes. `maxLength` counts characters, which take up to four bytes each.
fn max_string_bytes(schema: &Json, default: u64) -> u64 {
    get_u64(schema, "maxLength").map_or(default, |max_size| max_size.saturating_mul(4))
}

fn string_type_of(schema: &Json) -> TypeWithMinSize {
    let kind = |kind, max_size, min_size| (Type::new(kind).with_max_size(max_size), min_size);
    match schema.get("format").and_then(Json::as_str) {
        Some("byte") => {
            kind(CelTypeKind::Bytes, get_u64(schema, "maxLength").unwrap_or(MAX_REQUEST_BYTES - 2), 2)
        }
        Some("duration") => kind(CelTypeKind::Duration, 32, 3),
        Some("date") => kind(CelTypeKind::Timestamp, 12, 12),
        Some("date-time") => kind(CelTypeKind::Timestamp, 32, 21),
        _ => {
            let values = schema.get("enum").and_then(Json::as_array);
            let longest = values.and_then(|all| all.iter().filter_map(Json::as_str).map(str::len).max());
            let default = longest.map_or(MAX_REQUEST_BYTES - 2, |length| length as u64);
            kind(CelTypeKind::Text, max_string_bytes(schema, default), 2)
        }
    }
}
