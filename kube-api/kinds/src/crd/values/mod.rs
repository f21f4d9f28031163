//! Validates custom resources against their OpenAPI schema, with the error messages of upstream's validator.
//!
//! For `anyOf` and `oneOf`, only the errors of the best-matching alternative are reported: the one that
//! passed the most checks.

mod formats;
mod number;
mod scalar;

#[cfg(test)]
mod tests;

use kube_api_schema::budget::errors::without_error_budget;
use kube_api_schema::field::{FieldError, FieldErrorKind};
use kube_api_schema::field::{charge_error, error_size};
use serde_json::Value;

use super::lists;
use super::structural_schema::{AdditionalProperties, StructuralSchema, ValueValidations};

pub(super) use formats::is_known as is_known_format;

/// The maximum number of errors reported. Each is compared with all earlier errors for deduplication, and
/// every item of a long list can be invalid.
const MAX_VIOLATIONS: usize = 200;
/// The maximum total size of the reported errors in bytes. Each may quote a whole value, or all values of an
/// `enum`.
const MAX_VIOLATION_BYTES: usize = 1 << 20;

/// Validates a value at the field path `base`, which is empty for a whole object.
pub(crate) fn validate(schema: &StructuralSchema, value: &Value, base: &str) -> Vec<FieldError> {
    validate_with_ratcheting(schema, value, None, base)
}

/// Validates a value with validation ratcheting: parts that equal their correlated part in `old` are skipped.
/// Fields are correlated by name and the items of a `map` list by key; the items of other lists are not
/// correlated.
pub(crate) fn validate_with_ratcheting(
    schema: &StructuralSchema,
    value: &Value,
    old: Option<&Value>,
    base: &str,
) -> Vec<FieldError> {
    let found = without_error_budget(|| {
        SchemaValidationContext { base, path: "", old }.validate_value(schema, value)
    });
    found.violations.into_iter().map(|violation| charge_error(violation.error)).collect()
}

/// A schema validation error, with the message by which upstream deduplicates it.
struct SchemaViolation {
    message: String,
    error: FieldError,
}

/// The result of validating a value against a schema.
#[derive(Default)]
struct SchemaValidationResult {
    violations: Vec<SchemaViolation>,
    bytes: usize,
    /// The number of checks that passed or at least ran, which ranks the alternatives of `anyOf` and `oneOf`.
    passed: usize,
}

impl SchemaValidationResult {
    fn passed() -> Self {
        Self { passed: 1, ..Self::default() }
    }

    fn add(&mut self, violation: SchemaViolation) {
        if self.violations.len() < MAX_VIOLATIONS
            && self.bytes < MAX_VIOLATION_BYTES
            && self.violations.iter().all(|existing| existing.message != violation.message)
        {
            self.bytes += error_size(&violation.error);
            self.violations.push(violation);
        }
    }

    fn merge(&mut self, other: Self) {
        self.passed += other.passed;
        other.violations.into_iter().for_each(|violation| self.add(violation));
    }

    fn is_valid(&self) -> bool {
        self.violations.is_empty()
    }
}

/// The position of the value being validated: `path` under `base`. Error messages mention only `path`.
#[derive(Clone, Copy)]
struct SchemaValidationContext<'p> {
    base: &'p str,
    path: &'p str,
    /// The correlated value in the old object, for ratcheting.
    old: Option<&'p Value>,
}

impl SchemaValidationContext<'_> {
    /// Returns the full field path for an error; `<nil>` for the root of an object.
    fn full_path(self, path: &str) -> String {
        match (self.base, path.trim_start_matches('.')) {
            ("", "") => "<nil>".to_owned(),
            ("", path) => path.to_owned(),
            (base, "") => base.to_owned(),
            (base, path) => format!("{base}.{path}"),
        }
    }

    /// Creates an `Invalid` error with the message `<path> in body <detail>`.
    fn invalid(self, value: impl Into<Value>, detail: &str) -> SchemaViolation {
        let text = format!("{} in body {detail}", self.path);
        SchemaViolation {
            error: FieldError::invalid(self.full_path(self.path), value, text.as_str()),
            message: text,
        }
    }

    /// Creates an error for a value of the wrong type or format.
    fn type_violation(self, expected: &str, value: &str) -> SchemaViolation {
        let text = format!("{} in body must be of type {expected}: {value:?}", self.path);
        let kind = FieldErrorKind::TypeInvalid;
        let path = self.full_path(self.path);
        SchemaViolation {
            error: FieldError { kind, path, value: Some(value.into()), detail: text.clone() },
            message: text,
        }
    }

    /// Creates an error for a failed `anyOf`, `oneOf`, `allOf` or `not`.
    fn junctor_violation(self, detail: &str) -> SchemaViolation {
        let text = format!("{:?} {detail}", self.path);
        SchemaViolation { error: FieldError::invalid(self.full_path(""), "", text.as_str()), message: text }
    }

    fn validate_value(self, schema: &StructuralSchema, value: &Value) -> SchemaValidationResult {
        if self.old == Some(value) {
            return SchemaValidationResult::passed();
        }
        let mut result = SchemaValidationResult::default();
        let validations = schema.validations.as_deref();
        let mistyped = scalar::validate_type(self, schema, value);
        let has_type = !schema.ty.is_empty()
            || schema.is_int_or_string
            || validations.is_some_and(|l| !l.format.is_empty());
        match mistyped {
            Some(violation) => result.add(violation),
            None if has_type => result.passed += 1,
            None => {}
        }
        if let Some(validations) = validations {
            if !value.is_null() {
                result.merge(
                    SchemaValidationContext { old: None, ..self }.validate_junctors(validations, value),
                );
            }
            result.merge(self.validate_scalar_constraints(validations, value));
        }
        if value.is_null() {
            return result;
        }
        match value {
            Value::Object(map) => result.merge(self.validate_object(schema, map)),
            Value::Array(items) => result.merge(self.validate_list(schema, items)),
            _ => {}
        }
        // Count the checks on this value as having run, for ranking the alternatives of `anyOf` and `oneOf`.
        result.passed += 5;
        result
    }

    /// Validates the string, number and `enum` constraints of a single value.
    fn validate_scalar_constraints(
        self,
        validations: &ValueValidations,
        value: &Value,
    ) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::default();
        match value {
            Value::String(text) => {
                scalar::validate_string(self, validations, text).into_iter().for_each(|c| result.add(c))
            }
            Value::Number(number) => {
                number::validate_number(self, validations, number).into_iter().for_each(|c| result.add(c))
            }
            _ => {}
        }
        if !validations.enum_values.is_empty()
            && !validations.enum_values.iter().any(|allowed| number::values_equal(allowed, value))
        {
            let named = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let values: Vec<String> = validations.enum_values.iter().map(named).collect();
            let text = format!("{} in body should be one of {values:?}", self.path);
            result.add(SchemaViolation {
                error: FieldError::not_supported(self.full_path(self.path), value.clone(), &values),
                message: text,
            });
        }
        result
    }

    fn validate_junctors(self, validations: &ValueValidations, value: &Value) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::passed();
        if !validations.any_of.is_empty() {
            let (valid_count, best) = self.best_alternative(&validations.any_of, value);
            if valid_count == 0 {
                result.add(self.junctor_violation("must validate at least one schema (anyOf)"));
            }
            result.merge(best);
        }
        if !validations.one_of.is_empty() {
            let (valid_count, best) = self.best_alternative(&validations.one_of, value);
            if valid_count != 1 {
                let found = if valid_count == 0 {
                    "Found none valid".to_owned()
                } else {
                    format!("Found {valid_count} valid alternatives")
                };
                result.add(
                    self.junctor_violation(&format!(
                        "must validate one and only one schema (oneOf). {found}"
                    )),
                );
            }
            result.merge(best);
        }
        if !validations.all_of.is_empty() {
            let mut valid_count = 0;
            for outcome in validations.all_of.iter().map(|schema| self.validate_value(schema, value)) {
                valid_count += usize::from(outcome.is_valid());
                result.merge(outcome);
            }
            if valid_count < validations.all_of.len() {
                let none = if valid_count == 0 { ". None validated" } else { "" };
                result.add(self.junctor_violation(&format!("must validate all the schemas (allOf){none}")));
            }
        }
        if validations.not.as_ref().is_some_and(|schema| self.validate_value(schema, value).is_valid()) {
            result.add(self.junctor_violation("must not validate the schema (not)"));
        }
        result
    }

    /// Returns the number of valid alternatives, and the result of the first valid one, or else of the best match.
    fn best_alternative(
        self,
        schemas: &[StructuralSchema],
        value: &Value,
    ) -> (usize, SchemaValidationResult) {
        let mut valid_count: usize = 0;
        let mut best: Option<SchemaValidationResult> = None;
        for schema in schemas {
            let outcome = self.validate_value(schema, value);
            if outcome.is_valid() {
                if valid_count == 0 {
                    best = Some(outcome);
                }
                valid_count += 1;
            } else if valid_count == 0 && best.as_ref().is_none_or(|best| outcome.passed > best.passed) {
                best = Some(outcome);
            }
        }
        (valid_count, best.unwrap_or_default())
    }

    fn validate_object(
        self,
        schema: &StructuralSchema,
        map: &serde_json::Map<String, Value>,
    ) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::default();
        let child_path =
            |name: &str| if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) };
        let validations = schema.validations.as_deref();
        if let Some((min, max)) = validations.map(|validations| validations.properties) {
            let size = i64::try_from(map.len()).unwrap_or(i64::MAX);
            if let Some(min) = min.filter(|min| size < *min) {
                result.add(self.invalid(size, &format!("should have at least {min} properties")));
            }
            if let Some(max) = max.filter(|max| size > *max) {
                result.add(self.too_many(size, max, "properties"));
            }
        }
        for (name, value) in map {
            let path = child_path(name);
            let context =
                SchemaValidationContext { path: &path, old: self.old.and_then(|old| old.get(name)), ..self };
            match (schema.properties.get(name), &schema.additional_properties) {
                (Some(schema), _) => result.merge(context.validate_value(schema, value)),
                (None, AdditionalProperties::Schema(schema)) => {
                    result.merge(context.validate_value(schema, value))
                }
                (None, AdditionalProperties::Allowed(false)) => {
                    let text = format!("{}.{name} in body is a forbidden property", self.path);
                    let error = FieldError::invalid(self.full_path(self.path), name.as_str(), text.as_str());
                    result.add(SchemaViolation { error, message: text });
                }
                _ => {}
            }
        }
        let required = validations.into_iter().flat_map(|validations| &validations.required);
        for name in required.filter(|name| !map.contains_key(*name)) {
            let path = format!("{}.{name}", self.path);
            let error = FieldError::required(self.full_path(&path), "");
            result.add(SchemaViolation { error, message: format!("{path} in body is required") });
        }
        result
    }

    fn validate_list(self, schema: &StructuralSchema, items: &[Value]) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::passed();
        let old_item = lists::correlate_old_items(&schema.list_type, self.old);
        if let Some(schema) = schema.items.as_deref() {
            for (at, value) in items.iter().enumerate() {
                let path = format!("{}[{at}]", self.path);
                result.merge(
                    SchemaValidationContext { path: &path, old: old_item(value), ..self }
                        .validate_value(schema, value),
                );
            }
        }
        let Some(validations) = schema.validations.as_deref() else { return result };
        let size = i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(min) = validations.items.0.filter(|min| size < *min) {
            result.add(self.invalid(size, &format!("should have at least {min} items")));
        }
        if let Some(max) = validations.items.1.filter(|max| size > *max) {
            result.add(self.too_many(size, max, "items"));
        }
        if validations.has_unique_items && (1..items.len()).any(|at| items[..at].contains(&items[at])) {
            result.add(self.invalid("", "shouldn't contain duplicates"));
        }
        result
    }

    fn too_many(self, size: i64, max: i64, of: &str) -> SchemaViolation {
        let count = |number: i64| usize::try_from(number).unwrap_or_default();
        let text = format!("{} in body should have at most {max} {of}", self.path);
        SchemaViolation {
            error: FieldError::too_many(self.full_path(self.path), count(size), count(max)),
            message: text,
        }
    }
}
