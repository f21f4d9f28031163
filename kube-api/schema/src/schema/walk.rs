//! The way through a value and its definition side by side.

use std::fmt::Write;

use serde_json::Value;

use super::check::{CheckError, Fault};
use super::node::{Definition, Property, Schema, Type};
use super::scalar::{canonical_bytes, canonical_quantity, canonical_time, scalar_fits};
use super::zero::zero;
use crate::budget::errors::shortened;
use crate::budget::{Cost, spend};

/// Where the walk is: the path as strict errors write it, the field names as Go's type errors write them.
#[derive(Default)]
pub(super) struct Walk<'s> {
    /// Fields that nobody knows.
    pub(super) unknown: Vec<String>,
    path: String,
    fields: Vec<&'s str>,
    /// What did not fit and was taken out; `None`: the first such value ends the walk.
    pub(super) faults: Option<Vec<Fault>>,
    /// Whether equal amounts are written alike.
    level: bool,
}

/// More unknown fields than this are not collected.
const MAX_UNKNOWN: usize = 100;

pub(super) type Checked = Result<(), CheckError>;

impl<'s> Walk<'s> {
    /// A walk that takes out what does not fit.
    pub(super) fn mending(level: bool) -> Self {
        Self { faults: Some(Vec::new()), level, ..Self::default() }
    }

    /// `owner` is the structure whose field this is.
    pub(super) fn definition(
        &mut self,
        definition: &'s Definition,
        value: &mut Value,
        owner: Option<&Definition>,
    ) -> Checked {
        if let Some(scalar) = &definition.scalar {
            return self.of_type(scalar, value, owner);
        }
        let Value::Object(map) = value else {
            return Err(self.mismatch(value, owner, &definition.go_type()));
        };
        let mut checked = Ok(());
        map.retain(|name, value| {
            checked.is_err()
                || match definition.field(name) {
                    Some((property, zero)) => {
                        checked = self.field(property, value, definition);
                        checked.is_err() || zero.keeps(&property.schema.ty, value)
                    }
                    None => definition.preserve_unknown || self.note_unknown(name),
                }
        });
        definition.complete(map);
        checked
    }

    fn field(&mut self, property: &'s Property, value: &mut Value, owner: &Definition) -> Checked {
        if value.is_null() {
            return Ok(());
        }
        let length = self.path.len();
        self.push(&property.name);
        self.fields.push(&property.name);
        let checked = self.value(value, |walk, value| walk.of_type(&property.schema.ty, value, Some(owner)));
        self.fields.pop();
        self.path.truncate(length);
        checked
    }

    /// Looks at the value at the path; one that does not fit becomes `null` if it is to be taken out.
    pub(super) fn value(
        &mut self,
        value: &mut Value,
        check: impl FnOnce(&mut Self, &mut Value) -> Checked,
    ) -> Checked {
        let checked = check(self, value);
        match (checked, &mut self.faults) {
            (Err(_), Some(faults)) if spend(Cost::ITEM + Cost::string(self.path.len())) => {
                faults.push((self.path.clone(), value.take()));
                Ok(())
            }
            (checked, _) => checked,
        }
    }

    fn push(&mut self, name: &str) {
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
    }

    /// Notes a field that is not kept.
    fn note_unknown(&mut self, name: &str) -> bool {
        if self.unknown.len() < MAX_UNKNOWN {
            let dot = if self.path.is_empty() { "" } else { "." };
            self.unknown.push(format!("{}{dot}{name}", shortened(&self.path)));
        }
        false
    }

    fn of_type(&mut self, ty: &'s Type, value: &mut Value, owner: Option<&Definition>) -> Checked {
        match ty {
            Type::Struct(definition) => self.definition(definition.get(), value, owner),
            Type::List(item) => self.list(item, value, owner),
            Type::Map(item) => self.map(item, value, owner),
            Type::Any => Ok(()),
            Type::Quantity => canonical_quantity(value, self.level),
            Type::Time | Type::MicroTime => canonical_time(value, matches!(ty, Type::MicroTime)),
            Type::Bytes => match value {
                Value::String(text) => canonical_bytes(text),
                _ => Err(self.mismatch(value, owner, "[]uint8")),
            },
            _ if scalar_fits(ty, value) => Ok(()),
            _ => Err(self.mismatch(value, owner, &go_type(ty))),
        }
    }

    fn list(&mut self, item: &'s Schema, value: &mut Value, owner: Option<&Definition>) -> Checked {
        let Value::Array(items) = value else {
            return Err(self.mismatch(value, owner, &format!("[]{}", go_type(&item.ty))));
        };
        let length = self.path.len();
        let (mut at, mut checked) = (0, Ok(()));
        items.retain_mut(|value| {
            // Writing into a text does not fail.
            _ = write!(self.path, "[{at}]");
            at += 1;
            let kept = checked.is_err() || self.element(item, value, owner, &mut checked);
            self.path.truncate(length);
            kept
        });
        checked
    }

    fn map(&mut self, item: &'s Schema, value: &mut Value, owner: Option<&Definition>) -> Checked {
        let Value::Object(map) = value else {
            return Err(self.mismatch(value, owner, &format!("map[string]{}", go_type(&item.ty))));
        };
        let length = self.path.len();
        let mut checked = Ok(());
        map.retain(|key, value| {
            self.push(key);
            let kept = checked.is_err() || self.element(item, value, owner, &mut checked);
            self.path.truncate(length);
            kept
        });
        checked
    }

    /// An element of a list or map, where Go leaves a zero for `null`; whether it stays.
    fn element(
        &mut self,
        item: &'s Schema,
        value: &mut Value,
        owner: Option<&Definition>,
        checked: &mut Checked,
    ) -> bool {
        if value.is_null() {
            *value = zero(&item.ty);
            return true;
        }
        let before = self.faults.as_ref().map_or(0, Vec::len);
        *checked = self.value(value, |walk, value| walk.of_type(&item.ty, value, owner));
        !value.is_null() || self.faults.as_ref().map_or(0, Vec::len) == before
    }

    fn mismatch(&self, value: &Value, owner: Option<&Definition>, wanted: &str) -> CheckError {
        let found = match value {
            Value::Null => "null".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            Value::Number(n) if wanted.starts_with("int") => format!("number {n}"),
            Value::Number(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
        };
        CheckError::Type(match owner.map(Definition::short_name) {
            Some(owner) if !self.fields.is_empty() => format!(
                "json: cannot unmarshal {found} into Go struct field {owner}.{} of type {wanted}",
                self.fields.join(".")
            ),
            _ => format!("json: cannot unmarshal {found} into Go value of type {wanted}"),
        })
    }
}

fn go_type(ty: &Type) -> String {
    match ty {
        Type::String => "string".to_owned(),
        Type::Bytes => "[]uint8".to_owned(),
        Type::Bool => "bool".to_owned(),
        Type::Int32 | Type::IntOrString => "int32".to_owned(),
        Type::Int64 => "int64".to_owned(),
        Type::Number => "float64".to_owned(),
        Type::Quantity => "resource.Quantity".to_owned(),
        Type::Time => "v1.Time".to_owned(),
        Type::MicroTime => "v1.MicroTime".to_owned(),
        Type::Object => "map[string]interface {}".to_owned(),
        Type::Any => "interface {}".to_owned(),
        Type::List(item) => format!("[]{}", go_type(&item.ty)),
        Type::Map(item) => format!("map[string]{}", go_type(&item.ty)),
        Type::Struct(definition) => definition.go_type(),
    }
}
