//! The checks that a rule in a validation table can apply to a value.

use std::collections::BTreeSet;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use kube_api_schema::gates::BehaviorGate;
use serde_json::Value;

use super::rule_tree::ValidatedField;
use super::{ErrorList, FieldPath, formats, number};

/// One rule of a validation table: a field path (see [`super::rule_tree`]) and its check.
pub(super) type FieldRule = (&'static str, FieldConstraint);

/// A constraint on a value. An absent value passes, unless the variant says otherwise.
#[derive(Debug, Clone, Copy)]
pub(super) enum FieldConstraint {
    /// The value must be present and non-empty; the string is the error detail.
    Required(&'static str),
    /// The value must be absent, or else it is a `Forbidden` error with this detail.
    Forbidden(&'static str),
    /// The value must be absent, or else it is an `Invalid` error with this detail.
    Invalid(&'static str),
    /// The value must satisfy the predicate, or else it is an `Invalid` error with this detail.
    Satisfies(fn(&Value) -> bool, &'static str),
    /// The value is required and must be one of these strings.
    OneOf(&'static [&'static str]),
    /// The value, if present, must be one of these strings.
    OneOfIfSet(&'static [&'static str]),
    /// The value must be one of these strings; an absent value is reported as unsupported too.
    Supported(&'static [&'static str]),
    /// The number must be in this inclusive range.
    InRange(i64, i64),
    /// The number or quantity must not be negative.
    NotNegative,
    /// The number must be at least this minimum; the string is the error detail.
    AtLeast(i64, &'static str),
    /// The number must be at most this maximum; the string is the error detail.
    AtMost(i64, &'static str),
    /// The number must not exceed the named sibling field; the second string is the error detail. An absent
    /// value counts as 0.
    NotAbove(&'static str, &'static str),
    /// The string must match this format, even if it is empty.
    StrictFormat(formats::FormatValidator),
    /// The string must match this format or be empty.
    Format(formats::FormatValidator),
    /// The string is required and must match this format.
    RequiredFormat(formats::FormatValidator),
    /// The string must have at most this many bytes.
    MaxBytes(usize),
    /// The list must have at most this many items.
    MaxItems(usize),
    /// The list's items must be unique in this field. With an empty field name, the items are unique strings.
    Unique(&'static str),
    /// Runs a custom validation function on the value and its path.
    With(fn(&mut ErrorList, &Value, &FieldPath<'_>)),
    /// Like `With`, for an expensive function. An update that leaves the value unchanged skips it, since ratcheting
    /// would drop its errors.
    WithIfChanged(fn(&mut ErrorList, &Value, &FieldPath<'_>)),
    /// Runs a custom validation function on a whole object.
    Object(fn(&Value) -> Vec<FieldError>),
    /// Applies another table of rules to the value.
    Include(&'static [FieldRule]),
    /// Applies these rules if the value satisfies the predicate.
    When(fn(&Value) -> bool, &'static [FieldRule]),
    /// Applies these rules from this Kubernetes version on.
    Since(Level, &'static [FieldRule]),
    /// Applies the first rules if the feature gate is enabled, and otherwise the second.
    Gated(BehaviorGate, &'static [FieldRule], &'static [FieldRule]),
    /// Applies a check, reporting its errors under the field name that upstream uses.
    ReportAs(&'static str, &'static FieldConstraint),
    /// On update, the value must not change.
    Immutable,
    /// On update, the value must not change, or else it is a `Forbidden` error with this detail.
    ForbidChange(&'static str),
    /// On update, the number must not decrease; the string is the error detail.
    NonDecreasing(&'static str),
    /// On update, runs a custom validation function on the new and the old value.
    Update(fn(&Value, &Value) -> Vec<FieldError>),
}

impl FieldConstraint {
    /// Whether this check compares the new value with the old one.
    pub(super) fn is_update_check(self) -> bool {
        matches!(self, Self::Immutable | Self::ForbidChange(_) | Self::NonDecreasing(_) | Self::Update(_))
    }

    /// Checks one field. The constraints that can reject an absent value or need the old one are handled here,
    /// and all others in [`Self::run_if_present`].
    pub(super) fn run(self, errors: &mut ErrorList, cursor: ValidatedField<'_>, path: &FieldPath<'_>) {
        let value = cursor.value;
        let text = cursor.value.as_str().unwrap_or_default();
        match self {
            Self::Required(detail) => {
                if is_empty(value) {
                    errors.add(FieldError::required(path, detail));
                }
            }
            Self::OneOf(_) | Self::RequiredFormat(_) if text.is_empty() => {
                errors.add(FieldError::required(path, ""))
            }
            Self::OneOf(list) | Self::Supported(list) => errors.check_supported(path, text, list),
            Self::RequiredFormat(validate) => errors.add_invalid(path, text, validate(text)),
            Self::NotAbove(field, detail) => {
                let max = number(cursor.parent, field).unwrap_or(0);
                errors.ensure(path, cursor.as_number(), cursor.as_number() <= max, detail);
            }
            Self::NonDecreasing(detail) => {
                let previous = cursor.old.as_i64().unwrap_or(0);
                errors.ensure(path, cursor.as_number(), cursor.as_number() >= previous, detail);
            }
            Self::Immutable => errors.immutable(value, cursor.old, path),
            Self::ForbidChange(detail) => {
                if value != cursor.old {
                    errors.add(FieldError::forbidden(path, detail));
                }
            }
            Self::Update(check) => errors.0.extend(check(value, cursor.old)),
            Self::WithIfChanged(check) => {
                if !value.is_null() && value != cursor.old {
                    check(errors, value, path);
                }
            }
            _ => {
                if !value.is_null() {
                    self.run_if_present(errors, value, text, path);
                }
            }
        }
    }

    /// Runs the checks that apply only to a present value.
    fn run_if_present(self, errors: &mut ErrorList, value: &Value, text: &str, path: &FieldPath<'_>) {
        let integer = value.as_i64().unwrap_or(0);
        let list = value.as_array().map(Vec::as_slice).unwrap_or_default();
        match self {
            Self::Forbidden(detail) => errors.add(FieldError::forbidden(path, detail)),
            Self::Invalid(detail) => errors.invalid(path, value, detail),
            Self::Satisfies(predicate, detail) => errors.ensure(path, value, predicate(value), detail),
            Self::OneOfIfSet(allowed) => errors.check_supported(path, text, allowed),
            Self::InRange(min, max) if !(min..=max).contains(&integer) => {
                let detail = format!("must be between {min} and {max}, inclusive");
                errors.add(FieldError::invalid(path, integer, detail));
            }
            // A quantity is a string, so its sign is its first character.
            Self::NotNegative if integer < 0 || text.starts_with('-') => {
                errors.invalid(path, value, NOT_NEGATIVE);
            }
            Self::AtLeast(min, detail) => errors.ensure(path, integer, integer >= min, detail),
            Self::AtMost(max, detail) => errors.ensure(path, integer, integer <= max, detail),
            Self::Format(validate) if !text.is_empty() => errors.add_invalid(path, text, validate(text)),
            Self::StrictFormat(validate) => errors.add_invalid(path, text, validate(text)),
            Self::MaxBytes(max) if text.len() > max => errors.add(FieldError::too_long(path, max)),
            Self::MaxItems(max) if list.len() > max => {
                errors.add(FieldError::too_many(path, list.len(), max))
            }
            Self::Unique(key) if list.len() > 1 => validate_unique(errors, list, key, path),
            Self::With(check) => check(errors, value, path),
            Self::Object(check) => errors.0.extend(check(value)),

            // The value satisfies the constraint.
            Self::InRange(..)
            | Self::NotNegative
            | Self::Format(_)
            | Self::MaxBytes(_)
            | Self::MaxItems(_)
            | Self::Unique(_) => {}

            // `run` handles these itself.
            Self::Required(_)
            | Self::OneOf(_)
            | Self::Supported(_)
            | Self::RequiredFormat(_)
            | Self::NotAbove(..)
            | Self::NonDecreasing(_)
            | Self::Immutable
            | Self::ForbidChange(_)
            | Self::Update(_)
            | Self::WithIfChanged(_) => {}

            // These are compiled into inner nodes of the rule tree, and never run as checks.
            Self::Include(_) | Self::When(..) | Self::Since(..) | Self::Gated(..) | Self::ReportAs(..) => {}
        }
    }
}

const NOT_NEGATIVE: &str = "must be greater than or equal to 0";

fn validate_unique(errors: &mut ErrorList, list: &[Value], key: &str, path: &FieldPath<'_>) {
    let mut seen = BTreeSet::new();
    for (at, element) in list.iter().enumerate() {
        let name = element.get(key).unwrap_or(element).as_str().unwrap_or_default();
        if !seen.insert(name) {
            errors.add(FieldError::duplicate(path.index(at).child(key), name));
        }
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}
