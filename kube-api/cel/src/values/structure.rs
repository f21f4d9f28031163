//! CEL struct literals, and the conversion of CEL values to JSON.

use std::sync::Arc;

use serde_json::{Map, Number, Value as Json};

use crate::error::Failure;
use crate::type_system::escape::escape;
use crate::values::json::{JsonList, JsonObject};
use crate::values::size::fits_json;
use crate::values::to_string::convert_to_string;
use crate::values::value::Value;

/// A typed struct with its fields.
#[derive(Debug)]
pub struct StructValue<'d> {
    pub(crate) name: Arc<str>,
    pub(crate) fields: Vec<(Arc<str>, Value<'d>)>,
}

/// The reason why a value has no JSON representation.
#[derive(Debug, thiserror::Error)]
enum JsonError {
    #[error("a key of type {0} cannot stand in JSON")]
    Key(&'static str),
    #[error("a value of type {0} cannot stand in JSON")]
    Value(&'static str),
    #[error(
        "unexpected type name {found:?}, expected {expected:?}, which matches field name path from root Object type"
    )]
    TypeName { found: String, expected: String },
}

impl Value<'_> {
    /// Converts the value to JSON.
    ///
    /// # Errors
    /// Fails with a message for the expression's author if the value has no JSON representation, or expands to more
    /// than about 20 MB.
    pub fn to_json(&self) -> Result<Json, String> {
        if !fits_json(self) {
            return Err("the value is too large".to_owned());
        }
        self.copy_to_json().map_err(|error| error.to_string())
    }

    fn copy_to_json(&self) -> Result<Json, JsonError> {
        Ok(match self {
            Self::Null | Self::Optional(None) => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) => (*value).into(),
            Self::Uint(value) => (*value).into(),
            Self::Double(value) => Number::from_f64(*value).map_or(Json::Null, Json::Number),
            Self::Items(JsonList { items, .. }) => items.to_vec().into(),
            Self::Fields(JsonObject { map, .. }) => Json::Object((*map).clone()),
            Self::List(items) => items.iter().map(Self::copy_to_json).collect::<Result<Vec<_>, _>>()?.into(),
            Self::Map(entries) => {
                let mut map = Map::new();
                for (key, value) in entries.iter() {
                    let Self::Text(key) = key else { return Err(JsonError::Key(key.type_name())) };
                    map.insert(key.to_string(), value.copy_to_json()?);
                }
                Json::Object(map)
            }
            Self::Optional(Some(inner)) => inner.copy_to_json()?,
            Self::Struct(object) => object.to_json()?,
            other => match convert_to_string(other) {
                Ok(Some(text)) => Json::String(text.to_string()),
                _ => return Err(JsonError::Value(other.type_name())),
            },
        })
    }

    /// The struct's type name, if the value is a struct.
    #[must_use]
    pub fn structure(&self) -> Option<&str> {
        match self {
            Self::Struct(object) => Some(&object.name),
            _ => None,
        }
    }
}

impl StructValue<'_> {
    /// Checks that a `JSONPatch` has strings in all fields but `value`. `dyn` hides their types from the type checker.
    pub(crate) fn check_field_types(&self) -> Result<(), Failure> {
        if &*self.name != "JSONPatch" {
            return Ok(());
        }

        for (field, value) in &self.fields {
            let found = value.type_name();
            if &**field != "value" && found != "string" {
                return Err(Failure::Error(format!(
                    "unexpected type {found} for JSONPatchType '{field}' field"
                )));
            }
        }
        Ok(())
    }

    fn to_json(&self) -> Result<Json, JsonError> {
        let mut map = Map::new();
        for (field, value) in &self.fields {
            // A nested struct's type name must be the path of its field, such as `Object.spec`.
            if let Some(found) = value.structure()
                && self.name.starts_with("Object")
            {
                let expected = format!("{}.{field}", self.name);
                if found != expected {
                    return Err(JsonError::TypeName { found: found.to_owned(), expected });
                }
            }
            map.insert(unescape_field_name(field), value.copy_to_json()?);
        }
        Ok(Json::Object(map))
    }
}

/// Converts an escaped CEL field name back to its JSON property name.
fn unescape_field_name(escaped: &str) -> String {
    // A reserved word is escaped as a whole.
    if let Some(inner) = escaped.strip_circumfix("__", "__")
        && escape(inner).is_some_and(|again| again == escaped)
    {
        return inner.to_owned();
    }
    let name = escaped.replace("__dot__", ".").replace("__dash__", "-").replace("__slash__", "/");
    name.replace("__underscores__", "__")
}
