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
use kube_api_schema::field::{FieldError, FieldErrorKind, charge_error, error_size};
use serde_json::{Map, Value};

use super::lists::OldItems;
use super::structural_schema::{AdditionalProperties, CountBounds, StructuralSchema, ValueValidations};

pub(super) use formats::is_known as is_known_format;

/// The maximum number of errors reported. Each is compared with all earlier errors for deduplication, and
/// every item of a long list can be invalid.
const MAX_VIOLATIONS: usize = 200;
/// The maximum total size of the reported errors in bytes. Each may quote a whole value, or all values of an
/// `enum`.
const MAX_VIOLATION_BYTES: usize = 1 << 20;
/// The number of checks that count as having run on every value other than `null`, for ranking the alternatives of
/// `anyOf` and `oneOf`.
const CHECKS_PER_VALUE: usize = 5;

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
    // The errors of losing alternatives are discarded, so only those that remain are charged to the budget.
    let context = SchemaValidationContext { base, path: "", old };
    let result = without_error_budget(|| context.validate_value(schema, value));
    result.violations.into_iter().map(|violation| charge_error(violation.error)).collect()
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
    /// The total size of `violations`.
    bytes: usize,
    /// The number of checks that passed or at least ran, which ranks the alternatives of `anyOf` and `oneOf`.
    passed: usize,
}

impl SchemaValidationResult {
    fn passed() -> Self {
        Self { passed: 1, ..Self::default() }
    }

    /// Adds a violation, unless it is a duplicate or a limit has been reached.
    fn add(&mut self, violation: SchemaViolation) {
        if self.violations.len() < MAX_VIOLATIONS
            && self.bytes < MAX_VIOLATION_BYTES
            && self.violations.iter().all(|existing| existing.message != violation.message)
        {
            self.bytes += error_size(&violation.error);
            self.violations.push(violation);
        }
    }

    fn add_all(&mut self, violations: Vec<SchemaViolation>) {
        for violation in violations {
            self.add(violation);
        }
    }

    fn merge(&mut self, other: Self) {
        self.passed += other.passed;
        self.add_all(other.violations);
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
    fn validate_value(self, schema: &StructuralSchema, value: &Value) -> SchemaValidationResult {
        // Ratcheting lets an unchanged value stay invalid.
        if self.old == Some(value) {
            return SchemaValidationResult::passed();
        }

        let mut result = SchemaValidationResult::default();
        let validations = schema.validations.as_deref();
        let has_type = !schema.ty.is_empty()
            || schema.is_int_or_string
            || validations.is_some_and(|validations| !validations.format.is_empty());
        if let Some(violation) = scalar::validate_type(self, schema, value) {
            result.add(violation);
        } else if has_type {
            result.passed += 1;
        }

        if let Some(validations) = validations {
            if !value.is_null() {
                // With ratcheting inside an alternative, an unchanged field would match every alternative.
                let without_ratcheting = SchemaValidationContext { old: None, ..self };
                result.merge(without_ratcheting.validate_junctors(validations, value));
            }
            result.merge(self.validate_scalar_constraints(validations, value));
        }

        match value {
            Value::Null => return result,
            Value::Object(map) => result.merge(self.validate_object(schema, map)),
            Value::Array(items) => result.merge(self.validate_list(schema, items)),
            _ => {}
        }
        result.passed += CHECKS_PER_VALUE;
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
            Value::String(text) => result.add_all(scalar::validate_string(self, validations, text)),
            Value::Number(number) => result.add_all(number::validate_number(self, validations, number)),
            _ => {}
        }

        let allowed = &validations.enum_values;
        if !allowed.is_empty() && !allowed.iter().any(|allowed| number::values_equal(allowed, value)) {
            result.add(self.enum_violation(allowed, value));
        }
        result
    }

    /// Validates `anyOf`, `oneOf`, `allOf` and `not`.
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
                let detail = format!("must validate one and only one schema (oneOf). {found}");
                result.add(self.junctor_violation(&detail));
            }
            result.merge(best);
        }

        let mut valid_count = 0;
        for schema in &validations.all_of {
            let outcome = self.validate_value(schema, value);
            if outcome.is_valid() {
                valid_count += 1;
            }
            result.merge(outcome);
        }
        if valid_count < validations.all_of.len() {
            let suffix = if valid_count == 0 { ". None validated" } else { "" };
            result.add(self.junctor_violation(&format!("must validate all the schemas (allOf){suffix}")));
        }

        if let Some(schema) = &validations.not
            && self.validate_value(schema, value).is_valid()
        {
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

    fn validate_object(self, schema: &StructuralSchema, map: &Map<String, Value>) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::default();
        if let Some(validations) = &schema.validations {
            self.validate_count(map.len(), validations.properties, "properties", &mut result);
        }

        for (name, value) in map {
            let path = if self.path.is_empty() { name.clone() } else { format!("{}.{name}", self.path) };
            let old = self.old.and_then(|old| old.get(name));
            let context = SchemaValidationContext { path: &path, old, ..self };

            match (schema.properties.get(name), &schema.additional_properties) {
                (Some(schema), _) => result.merge(context.validate_value(schema, value)),
                (None, AdditionalProperties::Schema(schema)) => {
                    result.merge(context.validate_value(schema, value))
                }
                (None, AdditionalProperties::Allowed(false)) => {
                    let message = format!("{}.{name} in body is a forbidden property", self.path);
                    let error =
                        FieldError::invalid(self.full_path(self.path), name.as_str(), message.as_str());
                    result.add(SchemaViolation { error, message });
                }
                _ => {}
            }
        }

        let Some(validations) = &schema.validations else { return result };
        for name in &validations.required {
            if !map.contains_key(name) {
                let path = format!("{}.{name}", self.path);
                let error = FieldError::required(self.full_path(&path), "");
                result.add(SchemaViolation { error, message: format!("{path} in body is required") });
            }
        }
        result
    }

    fn validate_list(self, schema: &StructuralSchema, items: &[Value]) -> SchemaValidationResult {
        let mut result = SchemaValidationResult::passed();
        if let Some(item_schema) = &schema.items {
            let old_items = OldItems::new(&schema.list_type, self.old);
            for (at, item) in items.iter().enumerate() {
                let path = format!("{}[{at}]", self.path);
                let context = SchemaValidationContext { path: &path, old: old_items.correlate(item), ..self };
                result.merge(context.validate_value(item_schema, item));
            }
        }

        let Some(validations) = &schema.validations else { return result };
        self.validate_count(items.len(), validations.items, "items", &mut result);
        if validations.has_unique_items && (1..items.len()).any(|at| items[..at].contains(&items[at])) {
            result.add(self.invalid("", "shouldn't contain duplicates"));
        }
        result
    }

    /// Validates the number of a list's items or an object's properties. `noun` names them in the message.
    fn validate_count(
        self,
        count: usize,
        bounds: CountBounds,
        noun: &str,
        result: &mut SchemaValidationResult,
    ) {
        let signed_count = i64::try_from(count).unwrap_or(i64::MAX);

        if let Some(min) = bounds.min
            && signed_count < min
        {
            result.add(self.invalid(signed_count, &format!("should have at least {min} {noun}")));
        }

        if let Some(max) = bounds.max
            && signed_count > max
        {
            let message = format!("{} in body should have at most {max} {noun}", self.path);
            let max = usize::try_from(max).unwrap_or_default();
            let error = FieldError::too_many(self.full_path(self.path), count, max);
            result.add(SchemaViolation { error, message });
        }
    }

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
        let message = format!("{} in body {detail}", self.path);
        let error = FieldError::invalid(self.full_path(self.path), value, message.as_str());
        SchemaViolation { error, message }
    }

    /// Creates an error for a value of the wrong type or format.
    fn type_violation(self, expected: &str, value: &str) -> SchemaViolation {
        let message = format!("{} in body must be of type {expected}: {value:?}", self.path);
        let error = FieldError {
            kind: FieldErrorKind::TypeInvalid,
            path: self.full_path(self.path),
            value: Some(value.into()),
            detail: message.clone(),
        };
        SchemaViolation { error, message }
    }

    /// Creates an error for a value that is not among the `allowed` values of an `enum`.
    fn enum_violation(self, allowed: &[Value], value: &Value) -> SchemaViolation {
        let allowed: Vec<String> = allowed
            .iter()
            .map(|allowed| match allowed {
                Value::String(text) => text.clone(),
                other => other.to_string(),
            })
            .collect();

        let message = format!("{} in body should be one of {allowed:?}", self.path);
        let error = FieldError::not_supported(self.full_path(self.path), value.clone(), &allowed);
        SchemaViolation { error, message }
    }

    /// Creates an error for a failed `anyOf`, `oneOf`, `allOf` or `not`.
    fn junctor_violation(self, detail: &str) -> SchemaViolation {
        let message = format!("{:?} {detail}", self.path);
        let error = FieldError::invalid(self.full_path(""), "", message.as_str());
        SchemaViolation { error, message }
    }
}
