//! From OpenAPI schemas to types.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::sync::Arc;

use serde_json::{Map, Value as Json};

use crate::types::{Field, Kind, Merge, Object, Type};

/// The largest object that a server takes, in bytes.
const MAX_REQUEST: u64 = 3 * 1024 * 1024;
/// Names of fields that are words of the language.
pub(crate) const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];
/// Objects in objects are looked at to this depth.
const MAX_DEPTH: usize = 64;

/// Escapes a property name for use in expressions; `None` if it is not accessible from CEL.
#[must_use]
pub fn escape(name: &str) -> Option<Cow<'_, str>> {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
    if name.is_empty() || name.starts_with(|first: char| first.is_ascii_digit()) {
        return None;
    }
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__").into());
    }
    if !name.bytes().all(|byte| plain(byte) || b"-./".contains(&byte)) {
        return None;
    }
    if name.bytes().all(plain) && !name.contains("__") {
        return Some(name.into());
    }
    let name = name.replace("__", "__underscores__").replace('.', "__dot__");
    Some(name.replace('-', "__dash__").replace('/', "__slash__").into())
}

/// A type, and how few bytes a value of it takes as JSON.
type Sized = (Type, u64);

impl Type {
    /// The CEL type of a structural schema; `None` if it is not accessible from CEL. The type of a whole resource has
    /// some implicit fields.
    #[must_use]
    pub fn of_schema(schema: &Json, resource: bool) -> Option<Self> {
        sized(schema, resource, "object", 0).map(|(of, _)| of)
    }

    /// The maximum cardinality of a schema: how often its value can occur in one request, at any position.
    #[must_use]
    pub fn most_in_a_request(schema: &Json, resource: bool) -> u64 {
        MAX_REQUEST / sized(schema, resource, "object", 0).map_or(1, |(_, least)| least + 1)
    }
}

fn number(schema: &Json, key: &str) -> Option<u64> {
    let number = schema.get(key)?;
    number.as_u64().or_else(|| number.as_i64().map(|_| 0))
}

fn flag(schema: &Json, key: &str) -> bool {
    schema.get(key).is_some_and(|value| *value == true)
}

fn sized(schema: &Json, resource: bool, name: &str, depth: usize) -> Option<Sized> {
    if depth > MAX_DEPTH {
        return None;
    }
    if flag(schema, "x-kubernetes-int-or-string") {
        return Some((Type::dynamic().at_most(text_length(schema, MAX_REQUEST - 2)), 1));
    }
    let resource = resource || flag(schema, "x-kubernetes-embedded-resource");
    Some(match schema.get("type").and_then(Json::as_str) {
        Some("array") => list(schema, name, depth)?,
        Some("object") => match schema.get("additionalProperties").filter(|of| of.is_object()) {
            Some(of) => map(schema, of, name, depth)?,
            None => object(schema, resource, name, depth),
        },
        Some("string") => text(schema),
        Some("boolean") => (Type::bool().at_most(0), 4),
        Some("number") => (Type::new(Kind::Double).at_most(0), 1),
        Some("integer") => (Type::int().at_most(0), 1),
        _ => return None,
    })
}

fn list(schema: &Json, name: &str, depth: usize) -> Option<Sized> {
    let (of, least) = sized(schema.get("items")?, false, &format!("{name}.@idx"), depth + 1)?;
    let most = number(schema, "maxItems").unwrap_or((MAX_REQUEST - 2) / (least + 1));
    let keys = schema.get("x-kubernetes-list-map-keys").and_then(Json::as_array).into_iter().flatten();
    let merge = match schema.get("x-kubernetes-list-type").and_then(Json::as_str) {
        Some("set") => Merge::Set,
        Some("map") => Merge::Map(keys.filter_map(|key| Some(key.as_str()?.to_owned())).collect()),
        _ => Merge::Atomic,
    };
    Some((Type::new(Kind::List(Arc::new(of), merge)).at_most(most), 2))
}

fn map(schema: &Json, of: &Json, name: &str, depth: usize) -> Option<Sized> {
    let (of, least) = sized(of, false, &format!("{name}.@elem"), depth + 1)?;
    let most = number(schema, "maxProperties").unwrap_or((MAX_REQUEST - 2) / (least + 6));
    Some((Type::map(of).at_most(most), 2))
}

fn object(schema: &Json, resource: bool, name: &str, depth: usize) -> Sized {
    let empty = Map::new();
    let properties = schema.get("properties").and_then(Json::as_object).unwrap_or(&empty);
    let required = schema.get("required").and_then(Json::as_array);
    let is_required = |name: &str| required.is_some_and(|all| all.iter().any(|other| other == name));
    let (mut fields, mut least) = (BTreeMap::new(), 2);
    for (key, property) in properties {
        let Some((of, size)) = sized(property, false, &format!("{name}.{key}"), depth + 1) else { continue };
        if is_required(key) && property.get("default").is_none() {
            least += key.len() as u64 + size + 4;
        }
        if let Some(escaped) = escape(key) {
            fields.insert(escaped.into_owned(), Field { name: key.clone(), of });
        }
    }
    if resource {
        let string = |pointer: &str| text(schema.pointer(pointer).unwrap_or(&Json::Null)).0;
        for key in ["apiVersion", "kind"] {
            fields.insert(
                key.to_owned(),
                Field { name: key.to_owned(), of: string(&format!("/properties/{key}")) },
            );
        }
        let name = |key| (key, string(&format!("/properties/metadata/properties/{key}")));
        let names = Type::object("metadata", ["name", "generateName"].map(name));
        fields.insert("metadata".to_owned(), Field { name: "metadata".to_owned(), of: names });
    }
    (Type::new(Kind::Object(Arc::new(Object { name: name.to_owned(), fields }))), least)
}

/// Characters may take four bytes each.
fn text_length(schema: &Json, otherwise: u64) -> u64 {
    number(schema, "maxLength").map_or(otherwise, |most| most.saturating_mul(4))
}

fn text(schema: &Json) -> Sized {
    let kind = |kind, most, least| (Type::new(kind).at_most(most), least);
    match schema.get("format").and_then(Json::as_str) {
        Some("byte") => kind(Kind::Bytes, number(schema, "maxLength").unwrap_or(MAX_REQUEST - 2), 2),
        Some("duration") => kind(Kind::Duration, 32, 3),
        Some("date") => kind(Kind::Timestamp, 12, 12),
        Some("date-time") => kind(Kind::Timestamp, 32, 21),
        _ => {
            let values = schema.get("enum").and_then(Json::as_array);
            let longest = values.and_then(|all| all.iter().filter_map(Json::as_str).map(str::len).max());
            let otherwise = longest.map_or(MAX_REQUEST - 2, |length| length as u64);
            kind(Kind::Text, text_length(schema, otherwise), 2)
        }
    }
}
