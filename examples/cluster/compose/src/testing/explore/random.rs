//! Checks random values, such as passwords. They cannot be compared between runs, but their copies must stay
//! equal, and a value that a clean run sets once must not be replaced.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::ByteString;
use serde::Deserialize;
use serde_json::Value;

use super::State;
use super::fields::{Fields, IgnoreRules};
use super::snapshot::{Difference, normalize_key};
use super::state::{ObjectKey, uid};

/// Shorter values are equal by chance too often.
const MIN_LENGTH: usize = 6;
/// Two numbers that share this many leading digits are times, not random.
const TIME_PREFIX: usize = 5;

/// The string fields of the objects that a run wrote, except those with generated names.
#[derive(Debug, Default)]
pub(super) struct Strings(BTreeMap<Location, FieldHistory>);

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Location {
    object: ObjectKey,
    path: String,
}

#[derive(Debug, Default)]
struct FieldHistory {
    /// The UID of the object that had the latest values.
    uid: String,
    /// The latest values. A path into a list has several.
    latest: BTreeSet<String>,
    /// The values that an update replaced.
    replaced: BTreeSet<String>,
}

/// The properties of the random values that hold in two clean runs.
#[derive(Debug, Default)]
pub(super) struct RandomValues {
    /// The strings that are not random.
    constants: BTreeSet<String>,
    /// Each random field, and whether its value is ever replaced.
    fields: BTreeMap<Location, bool>,
    copies: Vec<CopiedValue>,
}

/// A random field, and another field that contains its value.
#[derive(Debug)]
struct CopiedValue {
    source: Location,
    copy: Location,
}

impl Strings {
    pub(super) fn new(state: &State, resources: &BTreeSet<&str>, rules: &IgnoreRules) -> Self {
        let generated = state.generated.keeping_uuids();
        let mut strings = BTreeMap::<Location, FieldHistory>::new();

        for transition in state.transitions(resources) {
            let key = transition.key;
            let Some(object) = transition.new else { continue };
            let has_generated_name = normalize_key(key, &state.generated) != *key;
            if has_generated_name {
                continue;
            }

            let fields = Fields::of(&key.resource, &decode_secret(key, object), &generated, rules);
            for (path, values) in fields.strings().filter(|(path, _)| !is_uid(path)) {
                let field =
                    strings.entry(Location { object: key.clone(), path: path.to_owned() }).or_default();
                if field.uid == uid(object) {
                    field.replaced.extend(&field.latest - &values);
                }
                field.uid = uid(object).to_owned();
                field.latest = values;
            }
        }
        Self(strings)
    }

    fn all(&self) -> BTreeSet<String> {
        self.0.values().flat_map(|field| field.latest.iter().chain(&field.replaced)).cloned().collect()
    }
}

impl RandomValues {
    pub(super) fn learn(clean: &Strings, other: &Strings) -> Self {
        let mut learned = Self { constants: &clean.all() & &other.all(), ..Self::default() };

        for (location, field) in &clean.0 {
            let Some(counterpart) = other.0.get(location) else { continue };
            if learned.is_random(field, counterpart) {
                learned.fields.insert(location.clone(), learned.is_replaced(field));
            }
        }

        learned.copies = learned.find_copies(&[clean, other]);
        learned
    }

    /// Returns the pairs of random fields in which one contains the other's value in all `runs`.
    fn find_copies(&self, runs: &[&Strings]) -> Vec<CopiedValue> {
        let mut copies = Vec::new();
        for source in self.fields.keys() {
            for copy in self.fields.keys() {
                if !self.is_always_copied(runs, source, copy) {
                    continue;
                }

                // Two fields that contain each other's value are one pair, and a field is no copy of itself.
                if source > copy || !self.is_always_copied(runs, copy, source) {
                    copies.push(CopiedValue { source: source.clone(), copy: copy.clone() });
                }
            }
        }
        copies
    }

    /// Returns the copies that `actual` lets diverge, and the values that only one of the runs replaces.
    pub(super) fn differences(&self, actual: &Strings) -> Vec<Difference> {
        let mut differences = Vec::new();
        for CopiedValue { source, copy } in &self.copies {
            if self.is_copied(actual, source, copy) == Some(false) {
                differences.push(Difference::Diverged {
                    source: format!("{} {}", source.object, source.path),
                    copy: format!("{} {}", copy.object, copy.path),
                });
            }
        }

        for (location, &expected) in &self.fields {
            let Some(field) = actual.0.get(location) else { continue };
            let is_replaced = self.is_replaced(field);
            if is_replaced != expected {
                let Location { object, path } = location.clone();
                differences.push(Difference::Replacement { object, path, is_replaced });
            }
        }
        differences
    }

    /// Returns the values that may be random: those that are not constants, and are long enough.
    fn variable<'a>(&'a self, values: &'a BTreeSet<String>) -> impl Iterator<Item = &'a String> {
        values.difference(&self.constants).filter(|value| value.len() >= MIN_LENGTH)
    }

    fn is_random(&self, field: &FieldHistory, counterpart: &FieldHistory) -> bool {
        let mut pairs = self.variable(&field.latest).zip(self.variable(&counterpart.latest));
        pairs.any(|(ours, theirs)| differ_randomly(ours, theirs))
    }

    fn is_replaced(&self, field: &FieldHistory) -> bool {
        self.variable(&field.replaced).next().is_some()
    }

    fn is_always_copied(&self, runs: &[&Strings], source: &Location, copy: &Location) -> bool {
        runs.iter().all(|run| self.is_copied(run, source, copy) == Some(true))
    }

    /// Returns whether `copy` contains a value of `source`, or `None` if the run never set the source.
    fn is_copied(&self, run: &Strings, source: &Location, copy: &Location) -> Option<bool> {
        let source = run.0.get(source)?;
        let Some(copy) = run.0.get(copy) else { return Some(false) };

        let mut values = self.variable(&source.latest);
        Some(values.any(|value| copy.latest.iter().any(|text| text.contains(value))))
    }
}

/// Whether two values differ in more than counters and times.
fn differ_randomly(ours: &str, theirs: &str) -> bool {
    words(ours).zip(words(theirs)).any(|(ours, theirs)| is_random_word(ours, theirs))
}

fn words(text: &str) -> impl Iterator<Item = &str> {
    text.split(|c: char| !c.is_alphanumeric() && c != '.')
}

fn is_random_word(ours: &str, theirs: &str) -> bool {
    let is_number = ours.bytes().all(|byte| byte.is_ascii_digit() || byte == b'.');
    let is_time = is_number && ours.get(..TIME_PREFIX) == theirs.get(..TIME_PREFIX);
    let is_counter = is_number && ours.len() < MIN_LENGTH;
    ours != theirs && !is_time && !is_counter
}

fn is_uid(path: &str) -> bool {
    path.ends_with(".uid") || path.ends_with("-uid")
}

/// Returns a copy of an object. In a Secret the text values are decoded, so that their copies can be found.
fn decode_secret(key: &ObjectKey, object: &Value) -> Value {
    let mut object = object.clone();
    if key.resource == "secrets"
        && let Some(Value::Object(data)) = object.get_mut("data")
    {
        for value in data.values_mut() {
            if let Ok(ByteString(bytes)) = ByteString::deserialize(&*value)
                && let Ok(text) = String::from_utf8(bytes)
            {
                *value = text.into();
            }
        }
    }
    object
}
