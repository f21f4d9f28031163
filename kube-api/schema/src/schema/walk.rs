//! Walks a value together with its schema to check, prune and normalize it.

use std::fmt::Write;

use serde_json::Value;

use super::check::{CheckError, MismatchedValue};
use super::mismatch::{GoKind, TypeMismatch};
use super::node::{Definition, Property, Schema, Type};
use super::scalar::{QuantityForm, canonical_bytes, canonical_quantity, canonical_time, matches_scalar_type};
use super::zero::zero_value;
use crate::budget::errors::truncate_path;
use crate::budget::{MemoryCost, spend};

/// The state of a schema check. Tracks the current location both as a path for strict decoding errors and as
/// field names for Go-style type errors.
#[derive(Default)]
pub(super) struct SchemaChecker<'s> {
    /// The paths of the unknown fields found so far.
    pub(super) unknown: Vec<String>,
    path: String,
    fields: Vec<&'s str>,
    on_mismatch: MismatchPolicy,
    /// The values that were removed under [`MismatchPolicy::Remove`].
    pub(super) mismatches: Vec<MismatchedValue>,
    quantity_form: QuantityForm,
}

/// The handling of a value that does not match its schema.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum MismatchPolicy {
    /// The first mismatch fails the check.
    #[default]
    Fail,
    /// The value is removed and recorded, for as long as the memory budget covers the record.
    Remove,
}

/// The maximum number of unknown fields that are reported.
const MAX_UNKNOWN: usize = 100;

pub(super) type SchemaCheckResult = Result<(), CheckError>;

impl<'s> SchemaChecker<'s> {
    /// Creates a checker that removes mismatched values instead of failing.
    pub(super) fn coercing(quantity_form: QuantityForm) -> Self {
        Self { on_mismatch: MismatchPolicy::Remove, quantity_form, ..Self::default() }
    }

    /// Checks a value against a definition. `owner` is the enclosing struct, for error messages.
    pub(super) fn check_definition(
        &mut self,
        definition: &'s Definition,
        value: &mut Value,
        owner: Option<&Definition>,
    ) -> SchemaCheckResult {
        if let Some(scalar) = &definition.scalar {
            return self.check_type(scalar, value, owner);
        }
        let Value::Object(map) = value else {
            return Err(self.mismatch(value, owner, GoKind::Struct, &definition.go_type()));
        };

        // `retain` cannot stop early, so the fields after an error are kept without being checked.
        let mut result = Ok(());
        map.retain(|name, value| {
            if result.is_err() {
                return true;
            }
            match definition.field(name) {
                Some((property, zero)) => {
                    result = self.check_field(property, value, definition);
                    result.is_err() || zero.keeps(&property.schema.ty, value)
                }
                None if definition.preserve_unknown => true,
                None => {
                    self.record_unknown(name);
                    false
                }
            }
        });

        definition.fill_zero_values(map);
        result
    }

    fn check_field(
        &mut self,
        property: &'s Property,
        value: &mut Value,
        owner: &Definition,
    ) -> SchemaCheckResult {
        if value.is_null() {
            return Ok(());
        }
        let length = self.path.len();
        self.push(&property.name);
        self.fields.push(&property.name);
        let result = self.check_or_remove(value, |checker, value| {
            checker.check_type(&property.schema.ty, value, Some(owner))
        });
        self.fields.pop();
        self.path.truncate(length);
        result
    }

    /// Runs `check` on the value at the current path. If the checker removes mismatched values instead of
    /// failing, such a value is recorded and replaced with `null`.
    pub(super) fn check_or_remove(
        &mut self,
        value: &mut Value,
        check: impl FnOnce(&mut Self, &mut Value) -> SchemaCheckResult,
    ) -> SchemaCheckResult {
        let result = check(self, value);
        if result.is_ok() || self.on_mismatch == MismatchPolicy::Fail {
            return result;
        }

        let is_within_budget = spend(MemoryCost::ITEM + MemoryCost::string(self.path.len()));
        if !is_within_budget {
            return result;
        }
        self.mismatches.push((self.path.clone(), value.take()));
        Ok(())
    }

    fn push(&mut self, name: &str) {
        if !self.path.is_empty() {
            self.path.push('.');
        }
        self.path.push_str(name);
    }

    fn record_unknown(&mut self, name: &str) {
        if self.unknown.len() < MAX_UNKNOWN {
            let dot = if self.path.is_empty() { "" } else { "." };
            self.unknown.push(format!("{}{dot}{name}", truncate_path(&self.path)));
        }
    }

    fn check_type(
        &mut self,
        ty: &'s Type,
        value: &mut Value,
        owner: Option<&Definition>,
    ) -> SchemaCheckResult {
        match ty {
            Type::Struct(definition) => self.check_definition(definition.get(), value, owner),
            Type::List(item) => self.check_list(item, value, owner),
            Type::Map(item) => self.check_map(item, value, owner),
            Type::Any => Ok(()),
            Type::Quantity => canonical_quantity(value, self.quantity_form),
            Type::Time | Type::MicroTime => canonical_time(value, ty),
            Type::Bytes => match value {
                Value::String(text) => canonical_bytes(text),
                _ => Err(self.mismatch(value, owner, GoKind::Slice, "[]uint8")),
            },
            _ if matches_scalar_type(ty, value) => Ok(()),
            Type::Object => Err(self.mismatch(value, owner, GoKind::Map, &go_type(ty))),
            _ => Err(self.mismatch(value, owner, GoKind::Scalar, &go_type(ty))),
        }
    }

    fn check_list(
        &mut self,
        item: &'s Schema,
        value: &mut Value,
        owner: Option<&Definition>,
    ) -> SchemaCheckResult {
        let Value::Array(items) = value else {
            return Err(self.mismatch(value, owner, GoKind::Slice, &format!("[]{}", go_type(&item.ty))));
        };
        let length = self.path.len();
        let mut at = 0;
        let mut result = Ok(());
        items.retain_mut(|value| {
            // Writing to a `String` cannot fail.
            _ = write!(self.path, "[{at}]");
            at += 1;
            let kept = self.check_element(item, value, owner, &mut result);
            self.path.truncate(length);
            kept
        });
        result
    }

    fn check_map(
        &mut self,
        item: &'s Schema,
        value: &mut Value,
        owner: Option<&Definition>,
    ) -> SchemaCheckResult {
        let Value::Object(map) = value else {
            return Err(self.mismatch(
                value,
                owner,
                GoKind::Map,
                &format!("map[string]{}", go_type(&item.ty)),
            ));
        };
        let length = self.path.len();
        let mut result = Ok(());
        map.retain(|key, value| {
            self.push(key);
            let kept = self.check_element(item, value, owner, &mut result);
            self.path.truncate(length);
            kept
        });
        result
    }

    /// Checks a list or map element, and returns whether to keep it. As in Go, `null` becomes the zero value.
    ///
    /// The callers' `retain` can neither fail nor stop early, so the first error goes to `result`, and later
    /// elements are kept without being checked.
    fn check_element(
        &mut self,
        item: &'s Schema,
        value: &mut Value,
        owner: Option<&Definition>,
        result: &mut SchemaCheckResult,
    ) -> bool {
        if result.is_err() {
            return true;
        }
        if value.is_null() {
            *value = zero_value(&item.ty);
            return true;
        }

        let mismatches_before = self.mismatches.len();
        *result = self.check_or_remove(value, |checker, value| checker.check_type(&item.ty, value, owner));

        // A zero time also becomes `null`, but stays in its list or map.
        let was_removed = value.is_null() && self.mismatches.len() > mismatches_before;
        !was_removed
    }

    /// Builds the error of Go's JSON decoder for a value that does not fit the Go type `expected`.
    fn mismatch(
        &self,
        value: &Value,
        owner: Option<&Definition>,
        kind: GoKind,
        expected: &str,
    ) -> CheckError {
        let found = match value {
            Value::Null => "null".to_owned(),
            Value::Bool(_) => "bool".to_owned(),
            // Go shows a number that an integer type cannot hold, such as a fraction.
            Value::Number(n) if matches!(expected, "int32" | "int64") => format!("number {n}"),
            Value::Number(_) => "number".to_owned(),
            Value::String(_) => "string".to_owned(),
            Value::Array(_) => "array".to_owned(),
            Value::Object(_) => "object".to_owned(),
        };
        let message = match owner.map(Definition::short_name) {
            Some(owner) if !self.fields.is_empty() => format!(
                "json: cannot unmarshal {found} into Go struct field {owner}.{} of type {expected}",
                self.fields.join(".")
            ),
            _ => format!("json: cannot unmarshal {found} into Go value of type {expected}"),
        };
        CheckError::Mismatch(TypeMismatch::new(value, kind, message))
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
