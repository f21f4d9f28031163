//! What a line of a table can ask of a value.

use std::collections::BTreeSet;

use kube_api_schema::Level;
use kube_api_schema::field::FieldError;
use serde_json::Value;

use super::checks::Spot;
use super::{Errors, Path, formats, number};

/// Where a value lies (see [`super::checks`]), and what it must be.
pub(super) type Line = (&'static str, Check);

/// What a value must be. That it is missing is a fault only for those that say so.
#[derive(Debug, Clone, Copy)]
pub(super) enum Check {
    /// There and not empty; the text says why.
    Required(&'static str),
    /// Not there; the text says why.
    Forbidden(&'static str),
    /// Not there, or else invalid for this reason.
    Invalid(&'static str),
    /// Such that this holds, or else invalid for this reason.
    Must(fn(&Value) -> bool, &'static str),
    /// One of these; it is required.
    OneOf(&'static [&'static str]),
    /// One of these.
    Known(&'static [&'static str]),
    /// One of these; nothing is unsupported, too.
    Supported(&'static [&'static str]),
    /// A number from the first to the second.
    Within(i64, i64),
    /// A number or an amount that is not negative.
    NotNegative,
    /// A number not below this, or else the text.
    AtLeast(i64, &'static str),
    /// A number not above this, or else the text.
    AtMost(i64, &'static str),
    /// A number not above that in this field beside it, or else the text. What is missing is 0.
    NotAbove(&'static str, &'static str),
    /// A text that this has no complaints about.
    Text(formats::Format),
    /// The same, or the empty text.
    Format(formats::Format),
    /// The same, and required.
    Named(formats::Format),
    /// A text of at most so many bytes.
    MaxBytes(usize),
    /// A list of at most so many elements.
    MaxItems(usize),
    /// A list whose elements differ in this field; without one, a list of different texts.
    Unique(&'static str),
    /// Whatever this says about a value and its path.
    With(fn(&mut Errors, &Value, &Path<'_>)),
    /// Whatever this says about a whole object.
    Object(fn(&Value) -> Vec<FieldError>),
    /// What these lines say.
    Like(&'static [Line]),
    /// What these lines say, if this holds of the value.
    When(fn(&Value) -> bool, &'static [Line]),
    /// What these lines say, from this level on.
    Since(Level, &'static [Line]),
    /// What these lines say, below this level.
    Before(Level, &'static [Line]),
    /// What this says, under the name that upstream's complaints give the field.
    Called(&'static str, &'static Check),
    /// In an update: as it was.
    Immutable,
    /// In an update: as it was, or else forbidden for this reason.
    Frozen(&'static str),
    /// In an update: a number that is not less than it was, or else the text.
    Grows(&'static str),
    /// In an update: whatever this says about the new value and the old one.
    Update(fn(&Value, &Value) -> Vec<FieldError>),
}

impl Check {
    /// Whether it is about what an update changes.
    pub(super) fn compares(self) -> bool {
        matches!(self, Self::Immutable | Self::Frozen(_) | Self::Grows(_) | Self::Update(_))
    }

    pub(super) fn run(self, errors: &mut Errors, spot: Spot<'_>, path: &Path<'_>) {
        let (value, text) = (spot.value, spot.value.as_str().unwrap_or_default());
        match self {
            Self::Required(why) if is_empty(value) => errors.add(FieldError::required(path, why)),
            Self::OneOf(_) | Self::Named(_) if text.is_empty() => errors.add(FieldError::required(path, "")),
            Self::OneOf(list) | Self::Supported(list) => errors.supported(path, text, list),
            Self::NotAbove(field, why) => {
                errors.must(path, spot.count(), spot.count() <= number(spot.holder, field).unwrap_or(0), why)
            }
            Self::Grows(why) => {
                errors.must(path, spot.count(), spot.count() >= spot.old.as_i64().unwrap_or(0), why)
            }
            Self::Immutable => errors.immutable(value, spot.old, path),
            Self::Frozen(why) if value != spot.old => errors.add(FieldError::forbidden(path, why)),
            Self::Update(check) => errors.0.extend(check(value, spot.old)),
            _ if value.is_null() => {}
            _ => self.given(errors, value, text, path),
        }
    }

    /// The checks of a value that is there.
    fn given(self, errors: &mut Errors, value: &Value, text: &str, path: &Path<'_>) {
        let (n, list) = (value.as_i64().unwrap_or(0), value.as_array().map_or(&[][..], Vec::as_slice));
        match self {
            Self::Forbidden(why) => errors.add(FieldError::forbidden(path, why)),
            Self::Invalid(why) => errors.must(path, value, false, why),
            Self::Must(holds, why) => errors.must(path, value, holds(value), why),
            Self::Known(list) => errors.supported(path, text, list),
            Self::Within(from, to) if !(from..=to).contains(&n) => {
                errors.add(FieldError::invalid(
                    path,
                    n,
                    format!("must be between {from} and {to}, inclusive"),
                ));
            }
            Self::NotNegative => errors.must(path, value, n >= 0 && !text.starts_with('-'), NOT_NEGATIVE),
            Self::AtLeast(least, why) => errors.must(path, n, n >= least, why),
            Self::AtMost(most, why) => errors.must(path, n, n <= most, why),
            Self::Format(_) if text.is_empty() => {}
            Self::Text(of) | Self::Format(of) | Self::Named(of) => errors.complaints(path, text, of(text)),
            Self::MaxBytes(most) if text.len() > most => errors.add(FieldError::too_long(path, most)),
            Self::MaxItems(most) if list.len() > most => {
                errors.add(FieldError::too_many(path, list.len(), most))
            }
            Self::Unique(key) if list.len() > 1 => unique(errors, list, key, path),
            Self::With(check) => check(errors, value, path),
            Self::Object(check) => errors.0.extend(check(value)),
            _ => {}
        }
    }
}

const NOT_NEGATIVE: &str = "must be greater than or equal to 0";

fn unique(errors: &mut Errors, list: &[Value], key: &str, path: &Path<'_>) {
    let mut seen = BTreeSet::new();
    for (at, element) in list.iter().enumerate() {
        let name = element.get(key).unwrap_or(element).as_str().unwrap_or_default();
        if !seen.insert(name) {
            errors.add(FieldError::duplicate(path.item(at).to(key), name));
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
