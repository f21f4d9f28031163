//! Whether values are those that a schema allows, and what is wrong with others in the words that clients know from upstream's validator.
//!
//! Of several alternatives (`anyOf`, `oneOf`) the complaints of the one are shown that fits best: the more checks were passed, the better.

mod formats;
mod number;
mod scalar;

#[cfg(test)]
mod tests;

use kube_api_schema::budget::errors::{charged, exempt, size};
use kube_api_schema::field::{FieldError, FieldErrorKind};
use serde_json::Value;

use super::lists;
use super::node::{Additional, Limits, Node};

pub(super) use formats::is_known as is_known_format;

/// More complaints are not named: each is compared with those before it, and a long list can be wrong in every element.
const MAX_COMPLAINTS: usize = 200;
/// Nor are more once they take so many bytes: each may show a whole value, or all that an `enum` allows.
const MAX_BYTES: usize = 1 << 20;

/// What is wrong with a value that lies at `base`; empty for a whole object.
pub(super) fn validate(schema: &Node, value: &Value, base: &str) -> Vec<FieldError> {
    validate_change(schema, value, None, base)
}

/// The same with validation ratcheting: a part that equals its counterpart in `old` is not looked at. Fields have one by name and items of
/// a map list by key; items of other lists have none.
pub(super) fn validate_change(
    schema: &Node,
    value: &Value,
    old: Option<&Value>,
    base: &str,
) -> Vec<FieldError> {
    let found = exempt(|| Place { base, path: "", old }.check(schema, value));
    found.complaints.into_iter().map(|complaint| charged(complaint.error)).collect()
}

/// A complaint, and the text by which upstream tells it from others.
struct Complaint {
    text: String,
    error: FieldError,
}

/// What checks say.
#[derive(Default)]
struct Outcome {
    complaints: Vec<Complaint>,
    bytes: usize,
    /// How many checks were passed, or at least made.
    passed: usize,
}

impl Outcome {
    fn passed() -> Self {
        Self { passed: 1, ..Self::default() }
    }

    fn add(&mut self, complaint: Complaint) {
        if self.complaints.len() < MAX_COMPLAINTS
            && self.bytes < MAX_BYTES
            && self.complaints.iter().all(|known| known.text != complaint.text)
        {
            self.bytes += size(&complaint.error);
            self.complaints.push(complaint);
        }
    }

    fn merge(&mut self, other: Self) {
        self.passed += other.passed;
        other.complaints.into_iter().for_each(|complaint| self.add(complaint));
    }

    fn is_fine(&self) -> bool {
        self.complaints.is_empty()
    }
}

/// Where a value is: `path` below `base`. Messages name the path alone.
#[derive(Clone, Copy)]
struct Place<'p> {
    base: &'p str,
    path: &'p str,
    /// What was there before.
    old: Option<&'p Value>,
}

impl Place<'_> {
    /// The path of errors; that of a whole object is none.
    fn whole(self, path: &str) -> String {
        match (self.base, path.trim_start_matches('.')) {
            ("", "") => "<nil>".to_owned(),
            ("", path) => path.to_owned(),
            (base, "") => base.to_owned(),
            (base, path) => format!("{base}.{path}"),
        }
    }

    /// `path in body …`
    fn invalid(self, value: impl Into<Value>, words: &str) -> Complaint {
        let text = format!("{} in body {words}", self.path);
        Complaint { error: FieldError::invalid(self.whole(self.path), value, text.as_str()), text }
    }

    /// A value of another type, or in another format.
    fn mistyped(self, wanted: &str, value: &str) -> Complaint {
        let text = format!("{} in body must be of type {wanted}: {value:?}", self.path);
        let (kind, path) = (FieldErrorKind::TypeInvalid, self.whole(self.path));
        Complaint { error: FieldError { kind, path, value: Some(value.into()), detail: text.clone() }, text }
    }

    /// A complaint about all alternatives together.
    fn alternatives(self, words: &str) -> Complaint {
        let text = format!("{:?} {words}", self.path);
        Complaint { error: FieldError::invalid(self.whole(""), "", text.as_str()), text }
    }

    fn check(self, schema: &Node, value: &Value) -> Outcome {
        if self.old == Some(value) {
            return Outcome::passed();
        }
        let mut all = Outcome::default();
        let limits = schema.limits.as_deref();
        let mistyped = scalar::mistyped(self, schema, value);
        let has_type =
            !schema.ty.is_empty() || schema.is_int_or_string || limits.is_some_and(|l| !l.format.is_empty());
        match mistyped {
            Some(complaint) => all.add(complaint),
            None if has_type => all.passed += 1,
            None => {}
        }
        if let Some(limits) = limits {
            if !value.is_null() {
                all.merge(Place { old: None, ..self }.combined(limits, value));
            }
            all.merge(self.limited(limits, value));
        }
        if value.is_null() {
            return all;
        }
        match value {
            Value::Object(map) => all.merge(self.object(schema, map)),
            Value::Array(items) => all.merge(self.list(schema, items)),
            _ => {}
        }
        // Each check counts as made.
        all.passed += 5;
        all
    }

    /// What has to do with one value alone.
    fn limited(self, limits: &Limits, value: &Value) -> Outcome {
        let mut all = Outcome::default();
        match value {
            Value::String(text) => scalar::text(self, limits, text).into_iter().for_each(|c| all.add(c)),
            Value::Number(number) => number::check(self, limits, number).into_iter().for_each(|c| all.add(c)),
            _ => {}
        }
        if !limits.values.is_empty() && !limits.values.iter().any(|known| number::is_same(known, value)) {
            let named = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            let values: Vec<String> = limits.values.iter().map(named).collect();
            let text = format!("{} in body should be one of {values:?}", self.path);
            all.add(Complaint {
                error: FieldError::not_supported(self.whole(self.path), value.clone(), &values),
                text,
            });
        }
        all
    }

    fn combined(self, limits: &Limits, value: &Value) -> Outcome {
        let mut all = Outcome::passed();
        if !limits.any_of.is_empty() {
            let (fitting, best) = self.alternative(&limits.any_of, value);
            if fitting == 0 {
                all.add(self.alternatives("must validate at least one schema (anyOf)"));
            }
            all.merge(best);
        }
        if !limits.one_of.is_empty() {
            let (fitting, best) = self.alternative(&limits.one_of, value);
            if fitting != 1 {
                let found = if fitting == 0 {
                    "Found none valid".to_owned()
                } else {
                    format!("Found {fitting} valid alternatives")
                };
                all.add(
                    self.alternatives(&format!("must validate one and only one schema (oneOf). {found}")),
                );
            }
            all.merge(best);
        }
        if !limits.all_of.is_empty() {
            let mut fitting = 0;
            for outcome in limits.all_of.iter().map(|schema| self.check(schema, value)) {
                fitting += usize::from(outcome.is_fine());
                all.merge(outcome);
            }
            if fitting < limits.all_of.len() {
                let none = if fitting == 0 { ". None validated" } else { "" };
                all.add(self.alternatives(&format!("must validate all the schemas (allOf){none}")));
            }
        }
        if limits.not.as_ref().is_some_and(|schema| self.check(schema, value).is_fine()) {
            all.add(self.alternatives("must not validate the schema (not)"));
        }
        all
    }

    /// How many alternatives fit, and what the first of these says, or else the one that fits best.
    fn alternative(self, schemas: &[Node], value: &Value) -> (usize, Outcome) {
        let (mut fitting, mut best): (usize, Option<Outcome>) = (0, None);
        for schema in schemas {
            let outcome = self.check(schema, value);
            if outcome.is_fine() {
                if fitting == 0 {
                    best = Some(outcome);
                }
                fitting += 1;
            } else if fitting == 0 && best.as_ref().is_none_or(|best| outcome.passed > best.passed) {
                best = Some(outcome);
            }
        }
        (fitting, best.unwrap_or_default())
    }

    fn object(self, schema: &Node, map: &serde_json::Map<String, Value>) -> Outcome {
        let mut all = Outcome::default();
        let below =
            |name: &str| if self.path.is_empty() { name.to_owned() } else { format!("{}.{name}", self.path) };
        let limits = schema.limits.as_deref();
        if let Some((least, most)) = limits.map(|limits| limits.properties) {
            let size = i64::try_from(map.len()).unwrap_or(i64::MAX);
            if let Some(least) = least.filter(|least| size < *least) {
                all.add(self.invalid(size, &format!("should have at least {least} properties")));
            }
            if let Some(most) = most.filter(|most| size > *most) {
                all.add(self.too_many(size, most, "properties"));
            }
        }
        for (name, value) in map {
            let path = below(name);
            let place = Place { path: &path, old: self.old.and_then(|old| old.get(name)), ..self };
            match (schema.properties.get(name), &schema.additional) {
                (Some(schema), _) => all.merge(place.check(schema, value)),
                (None, Additional::Schema(schema)) => all.merge(place.check(schema, value)),
                (None, Additional::Allowed(false)) => {
                    let text = format!("{}.{name} in body is a forbidden property", self.path);
                    let error = FieldError::invalid(self.whole(self.path), name.as_str(), text.as_str());
                    all.add(Complaint { error, text });
                }
                _ => {}
            }
        }
        let required = limits.into_iter().flat_map(|limits| &limits.required);
        for name in required.filter(|name| !map.contains_key(*name)) {
            let path = format!("{}.{name}", self.path);
            let error = FieldError::required(self.whole(&path), "");
            all.add(Complaint { error, text: format!("{path} in body is required") });
        }
        all
    }

    fn list(self, schema: &Node, items: &[Value]) -> Outcome {
        let (mut all, counterpart) = (Outcome::passed(), lists::counterparts(&schema.list, self.old));
        if let Some(schema) = schema.items.as_deref() {
            for (at, value) in items.iter().enumerate() {
                let path = format!("{}[{at}]", self.path);
                all.merge(Place { path: &path, old: counterpart(value), ..self }.check(schema, value));
            }
        }
        let Some(limits) = schema.limits.as_deref() else { return all };
        let size = i64::try_from(items.len()).unwrap_or(i64::MAX);
        if let Some(least) = limits.items.0.filter(|least| size < *least) {
            all.add(self.invalid(size, &format!("should have at least {least} items")));
        }
        if let Some(most) = limits.items.1.filter(|most| size > *most) {
            all.add(self.too_many(size, most, "items"));
        }
        if limits.has_unique_items && (1..items.len()).any(|at| items[..at].contains(&items[at])) {
            all.add(self.invalid("", "shouldn't contain duplicates"));
        }
        all
    }

    fn too_many(self, size: i64, most: i64, of: &str) -> Complaint {
        let count = |number: i64| usize::try_from(number).unwrap_or_default();
        let text = format!("{} in body should have at most {most} {of}", self.path);
        Complaint { error: FieldError::too_many(self.whole(self.path), count(size), count(most)), text }
    }
}
