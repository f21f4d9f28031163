//! CEL lists, maps and objects that borrow from a JSON value.

use serde_json::{Map, Value as Json};

use crate::scalars::text::Text;
use crate::scalars::timestamp::{CelTimestamp, parse_duration};
use crate::type_system::types::{CelTypeKind, ListType, Type};
use crate::values::value::Value;

/// The length of a string of OpenAPI's format `date`, which has no time of day.
const DATE_LENGTH: usize = "2006-01-02".len();

/// A borrowed JSON array, with the CEL type from its schema, if any.
#[derive(Debug, Clone, Copy)]
pub struct JsonList<'d> {
    pub(crate) items: &'d [Json],
    pub(crate) ty: Option<&'d Type>,
}

/// A borrowed JSON object, with the CEL map or object type from its schema, if any.
#[derive(Debug, Clone, Copy)]
pub struct JsonObject<'d> {
    pub(crate) map: &'d Map<String, Json>,
    pub(crate) ty: Option<&'d Type>,
}

impl<'d> Value<'d> {
    /// Wraps a JSON value without a schema.
    #[must_use]
    pub fn json(json: &'d Json) -> Self {
        Self::from_json_with_type(json, None)
    }

    /// Wraps a JSON value with the type from its schema.
    #[must_use]
    pub fn typed(json: &'d Json, ty: &'d Type) -> Self {
        Self::from_json_with_type(json, Some(ty))
    }

    /// Whether this is a JSON list, map or object that holds bytes in base64.
    pub(crate) fn has_encoded_elements(&self) -> bool {
        let (Self::Items(JsonList { ty, .. }) | Self::Fields(JsonObject { ty, .. })) = self else {
            return false;
        };
        let is_bytes = |ty: &Type| matches!(ty.kind, CelTypeKind::Bytes);
        match ty.map(|ty| &ty.kind) {
            Some(CelTypeKind::List(element, _)) => is_bytes(element),
            Some(CelTypeKind::Map(map)) => is_bytes(map.value()),
            Some(CelTypeKind::ObjectType(object)) => object.fields.values().any(|field| is_bytes(&field.ty)),
            _ => false,
        }
    }

    fn from_json_with_type(json: &'d Json, ty: Option<&'d Type>) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match (number.as_i64(), ty.map(|ty| &ty.kind)) {
                (Some(value), None | Some(CelTypeKind::Int | CelTypeKind::Dyn)) => Self::Int(value),
                _ => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => ty
                .and_then(|ty| parse_formatted_string(text, &ty.kind))
                .unwrap_or(Self::Text(Text::Borrowed(text))),
            Json::Array(items) => Self::Items(JsonList { items, ty }),
            Json::Object(map) => Self::Fields(JsonObject { map, ty }),
        }
    }
}

/// Parses a string that its schema types as bytes, a duration or a timestamp. Returns `None` for a malformed
/// value, which stays a string.
fn parse_formatted_string<'d>(text: &str, kind: &CelTypeKind) -> Option<Value<'d>> {
    match kind {
        CelTypeKind::Bytes => {
            kube_api_values::base64::decode(text).ok().map(|bytes| Value::Bytes(bytes.into()))
        }
        CelTypeKind::Duration => parse_duration(text).map(Value::Duration),
        CelTypeKind::Timestamp if text.len() == DATE_LENGTH => {
            CelTimestamp::parse(&format!("{text}T00:00:00Z"))?.ok().map(Value::Timestamp)
        }
        CelTypeKind::Timestamp => CelTimestamp::parse(text)?.ok().map(Value::Timestamp),
        _ => None,
    }
}

impl<'d> JsonList<'d> {
    pub(crate) fn get(&self, index: usize) -> Option<Value<'d>> {
        self.items.get(index).map(|item| self.wrap_item(item))
    }

    fn wrap_item(&self, item: &'d Json) -> Value<'d> {
        let ty = self.ty.and_then(|ty| match &ty.kind {
            CelTypeKind::List(ty, _) => Some(&**ty),
            _ => None,
        });
        Value::from_json_with_type(item, ty)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Value<'d>> {
        self.items.iter().map(move |item| self.wrap_item(item))
    }

    /// Returns the list's `x-kubernetes-list-type`, which determines how its elements are identified.
    pub(crate) fn list_type(&self) -> &'d ListType {
        match self.ty.map(|ty| &ty.kind) {
            Some(CelTypeKind::List(_, list_type)) => list_type,
            _ => &ListType::Atomic,
        }
    }
}

impl<'d> JsonObject<'d> {
    /// Returns the value of a map key or object field. A field is looked up by its escaped CEL name, which
    /// may differ from its JSON name.
    pub(crate) fn get(&self, key: &str) -> Option<Value<'d>> {
        match self.ty.map(|ty| &ty.kind) {
            Some(CelTypeKind::ObjectType(object)) => {
                let field = object.field(key)?;
                self.map
                    .get(&field.name)
                    .filter(|value| !value.is_null())
                    .map(|value| Value::typed(value, &field.ty))
            }
            Some(CelTypeKind::Map(ty)) => self.map.get(key).map(|value| Value::typed(value, ty.value())),
            _ => self.map.get(key).map(Value::json),
        }
    }

    /// Returns the number of [keys](Self::keys).
    pub(crate) fn key_count(self) -> usize {
        match self.ty.map(|ty| &ty.kind) {
            Some(CelTypeKind::ObjectType(_)) => self.keys().len(),
            _ => self.map.len(),
        }
    }

    pub(crate) fn keys(self) -> Vec<&'d str> {
        match self.ty.map(|ty| &ty.kind) {
            Some(CelTypeKind::ObjectType(object)) => {
                let present = object
                    .fields
                    .iter()
                    .filter(|(_, field)| self.map.get(&field.name).is_some_and(|v| !v.is_null()));
                present.map(|(name, _)| name.as_str()).collect()
            }
            _ => self.map.keys().map(String::as_str).collect(),
        }
    }
}
