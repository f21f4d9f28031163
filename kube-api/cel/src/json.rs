//! Lists, maps and objects that lie in JSON.

use serde_json::{Map, Value as Json};

use crate::Text;
use crate::moment::{Moment, parse_span};
use crate::types::{Kind, Merge, Type};
use crate::value::Value;

/// A list, and the type that its schema gives it, if there is one.
#[derive(Debug, Clone, Copy)]
pub struct Items<'d> {
    pub(crate) items: &'d [Json],
    pub(crate) of: Option<&'d Type>,
}

/// A map or an object, and the type that its schema gives it, if there is one.
#[derive(Debug, Clone, Copy)]
pub struct Fields<'d> {
    pub(crate) map: &'d Map<String, Json>,
    pub(crate) of: Option<&'d Type>,
}

impl<'d> Value<'d> {
    /// Wraps a JSON value without a schema.
    #[must_use]
    pub fn json(json: &'d Json) -> Self {
        Self::read(json, None)
    }

    /// Wraps a JSON value with the type from its schema.
    #[must_use]
    pub fn typed(json: &'d Json, of: &'d Type) -> Self {
        Self::read(json, Some(of))
    }

    fn read(json: &'d Json, of: Option<&'d Type>) -> Self {
        match json {
            Json::Null => Self::Null,
            Json::Bool(value) => Self::Bool(*value),
            Json::Number(number) => match (number.as_i64(), of.map(|of| &of.kind)) {
                (Some(value), None | Some(Kind::Int | Kind::Dyn)) => Self::Int(value),
                _ => Self::Double(number.as_f64().unwrap_or(f64::NAN)),
            },
            Json::String(text) => {
                of.and_then(|of| special(text, &of.kind)).unwrap_or(Self::Text(Text::Borrowed(text)))
            }
            Json::Array(items) => Self::Items(Items { items, of }),
            Json::Object(map) => Self::Fields(Fields { map, of }),
        }
    }
}

/// What a text stands for, if its schema says that it is more than that. What is malformed stays a text.
fn special<'d>(text: &str, kind: &Kind) -> Option<Value<'d>> {
    match kind {
        Kind::Bytes => kube_api_compat::base64::decode(text).ok().map(|bytes| Value::Bytes(bytes.into())),
        Kind::Duration => parse_span(text).map(Value::Duration),
        Kind::Timestamp if text.len() == 10 => {
            Moment::parse(&format!("{text}T00:00:00Z"))?.ok().map(Value::Timestamp)
        }
        Kind::Timestamp => Moment::parse(text)?.ok().map(Value::Timestamp),
        _ => None,
    }
}

impl<'d> Items<'d> {
    pub(crate) fn get(&self, place: usize) -> Option<Value<'d>> {
        self.items.get(place).map(|item| self.read(item))
    }

    fn read(&self, item: &'d Json) -> Value<'d> {
        let of = self.of.and_then(|of| match &of.kind {
            Kind::List(of, _) => Some(&**of),
            _ => None,
        });
        Value::read(item, of)
    }

    pub(crate) fn iter(self) -> impl Iterator<Item = Value<'d>> {
        self.items.iter().map(move |item| self.read(item))
    }

    /// Which elements of it and of another list are the same.
    pub(crate) fn merge(&self) -> &'d Merge {
        match self.of.map(|of| &of.kind) {
            Some(Kind::List(_, merge)) => merge,
            _ => &Merge::Atomic,
        }
    }
}

impl<'d> Fields<'d> {
    /// What stands under a key, or in a field, which an expression may call differently than the data.
    pub(crate) fn get(&self, key: &str) -> Option<Value<'d>> {
        match self.of.map(|of| &of.kind) {
            Some(Kind::Object(object)) => {
                let field = object.field(key)?;
                self.map
                    .get(&field.name)
                    .filter(|value| !value.is_null())
                    .map(|value| Value::typed(value, &field.of))
            }
            Some(Kind::Map(of)) => self.map.get(key).map(|value| Value::typed(value, &of[1])),
            _ => self.map.get(key).map(Value::json),
        }
    }

    pub(crate) fn keys(self) -> Vec<&'d str> {
        match self.of.map(|of| &of.kind) {
            Some(Kind::Object(object)) => {
                let there = object
                    .fields
                    .iter()
                    .filter(|(_, field)| self.map.get(&field.name).is_some_and(|v| !v.is_null()));
                there.map(|(name, _)| name.as_str()).collect()
            }
            _ => self.map.keys().map(String::as_str).collect(),
        }
    }
}

/// Bytes and elements, at most `left`, which is lowered.
pub(crate) fn count(json: &Json, left: &mut usize) {
    let own = match json {
        Json::String(text) => text.len(),
        Json::Array(items) => 10 * items.len(),
        Json::Object(map) => 20 * map.len(),
        _ => 1,
    };
    *left = left.saturating_sub(own);
    let inside: &mut dyn Iterator<Item = &Json> = match json {
        Json::Array(items) => &mut items.iter(),
        Json::Object(map) => &mut map.values(),
        _ => return,
    };
    for inner in inside {
        if *left == 0 {
            return;
        }
        count(inner, left);
    }
}
