//! Structures that expressions make, and values as JSON.

use serde_json::{Map, Number, Value as Json};

use crate::Value;
use crate::json::{Fields, Items};

/// A typed struct with its fields.
#[derive(Debug)]
pub struct Struct<'d> {
    pub(crate) name: std::sync::Arc<str>,
    pub(crate) fields: Vec<(std::sync::Arc<str>, Value<'d>)>,
}

impl Value<'_> {
    /// Converts the value to JSON.
    ///
    /// # Errors
    /// If the value has no JSON representation.
    pub fn to_json(&self) -> Result<Json, String> {
        Ok(match self {
            Self::Null | Self::Optional(None) => Json::Null,
            Self::Bool(value) => (*value).into(),
            Self::Int(value) => (*value).into(),
            Self::Uint(value) => (*value).into(),
            Self::Double(value) => Number::from_f64(*value).map_or(Json::Null, Json::Number),
            Self::Items(Items { items, .. }) => items.to_vec().into(),
            Self::Fields(Fields { map, .. }) => Json::Object((*map).clone()),
            Self::List(items) => items.iter().map(Self::to_json).collect::<Result<Vec<_>, _>>()?.into(),
            Self::Map(entries) => {
                let entry = |(key, value): &(Self, Self)| match key {
                    Self::Text(key) => Ok((key.to_string(), value.to_json()?)),
                    other => Err(format!("a key of type {} cannot stand in JSON", other.type_name())),
                };
                Json::Object(entries.iter().map(entry).collect::<Result<_, _>>()?)
            }
            Self::Optional(Some(inner)) => inner.to_json()?,
            Self::Struct(object) => object.to_json()?,
            other => match crate::functions::text_of(other) {
                Ok(Some(text)) => Json::String(text.to_string()),
                _ => return Err(format!("a value of type {} cannot stand in JSON", other.type_name())),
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

impl Struct<'_> {
    fn to_json(&self) -> Result<Json, String> {
        let mut map = Map::new();
        for (field, value) in &self.fields {
            // The name of a type is the path to the field that it is for.
            if let Some(found) = value.structure()
                && self.name.starts_with("Object")
            {
                let expected = format!("{}.{field}", self.name);
                if found != expected {
                    return Err(format!(
                        "unexpected type name {found:?}, expected {expected:?}, which matches field name path from root Object type"
                    ));
                }
            }
            map.insert(plain(field), value.to_json()?);
        }
        Ok(Json::Object(map))
    }
}

/// The name of a field in the data.
fn plain(escaped: &str) -> String {
    let inner = escaped.strip_prefix("__").and_then(|rest| rest.strip_suffix("__"));
    if let Some(inner) = inner
        && crate::escape(inner).is_some_and(|again| again == escaped)
    {
        return inner.to_owned();
    }
    let name = escaped.replace("__dot__", ".").replace("__dash__", "-").replace("__slash__", "/");
    name.replace("__underscores__", "__")
}
