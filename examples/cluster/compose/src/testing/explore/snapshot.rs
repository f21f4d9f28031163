//! Normalized end states, and the differences between two of them.

use std::collections::{BTreeMap, BTreeSet};

use super::State;
use super::fields::{Fields, IgnoreRules};
use super::generated::GeneratedValues;
use super::state::ObjectKey;

/// The normalized objects of some resources. Objects whose names differ only in a generated part form a group,
/// which is compared as a whole.
#[derive(Debug, Default)]
pub(super) struct Snapshot(BTreeMap<ObjectKey, Group>);

#[derive(Debug, Default)]
struct Group {
    count: usize,
    fields: Fields,
}

/// A difference from the clean run. The variants are ordered by importance.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Difference {
    /// A PVC that survives the clean run was deleted, even if it was created again.
    DeletedClaim(ObjectKey),
    Missing {
        object: ObjectKey,
        expected: usize,
        actual: usize,
    },
    Leaked {
        object: ObjectKey,
        expected: usize,
        actual: usize,
    },
    Field {
        object: ObjectKey,
        path: String,
        expected: String,
        actual: String,
    },
    /// Something happened to an object more or less often.
    Count {
        object: ObjectKey,
        event: &'static str,
        expected: usize,
        actual: usize,
    },
    /// A field no longer contains the random value of another.
    Diverged {
        source: String,
        copy: String,
    },
    /// A random value was replaced in only one of the runs.
    Replacement {
        object: ObjectKey,
        path: String,
        is_replaced: bool,
    },
    /// A deletion left fewer pods of a workload ready.
    Unavailable {
        pods: ObjectKey,
        expected: usize,
        actual: usize,
    },
    /// A field had another value for a while.
    Reverted {
        object: ObjectKey,
        path: String,
        detour: String,
    },
}

impl Snapshot {
    pub(super) fn new(
        state: &State,
        resources: &BTreeSet<&str>,
        generated: &GeneratedValues,
        rules: &IgnoreRules,
    ) -> Self {
        let mut groups = BTreeMap::<ObjectKey, Group>::new();
        for (key, object) in resources.iter().flat_map(|resource| state.entries(resource)) {
            let group = groups.entry(normalize_key(key, generated)).or_default();
            group.count += 1;
            group.fields.add(&key.resource, object, generated, rules);
        }
        Self(groups)
    }

    pub(super) fn keys(&self) -> BTreeSet<&ObjectKey> {
        self.0.keys().collect()
    }

    pub(super) fn differences(&self, actual: &Self) -> Vec<Difference> {
        let empty = Group::default();
        let keys: BTreeSet<_> = self.0.keys().chain(actual.0.keys()).collect();

        let mut differences = Vec::new();
        for key in keys {
            let expected_group = self.0.get(key).unwrap_or(&empty);
            let actual_group = actual.0.get(key).unwrap_or(&empty);
            differences.extend(expected_group.differences(key, actual_group));
        }
        differences
    }
}

impl Group {
    fn differences(&self, key: &ObjectKey, other: &Self) -> Vec<Difference> {
        let expected = self.count;
        let actual = other.count;

        // A group's fields hold the values of all its objects, so groups of unequal size differ in every field.
        if actual < expected {
            return vec![Difference::Missing { object: key.clone(), expected, actual }];
        }
        if actual > expected {
            return vec![Difference::Leaked { object: key.clone(), expected, actual }];
        }

        let mut differences = Vec::new();
        for path in self.fields.differing_paths(&other.fields) {
            differences.push(Difference::Field {
                object: key.clone(),
                path: path.to_owned(),
                expected: self.fields.display(path),
                actual: other.fields.display(path),
            });
        }
        differences
    }
}

impl Difference {
    /// Returns the object or field that differs, without the values.
    pub(super) fn location(&self) -> String {
        match self {
            Self::DeletedClaim(object) | Self::Missing { object, .. } | Self::Leaked { object, .. } => {
                object.to_string()
            }
            Self::Field { object, path, .. } => format!("{object} {path}"),
            Self::Count { object, event, .. } => format!("{event} of {object}"),
            Self::Diverged { source, copy } => format!("{copy} and {source}"),
            Self::Replacement { object, path, .. } => format!("changes of {object} {path}"),
            Self::Unavailable { pods, .. } => format!("availability of {pods}"),
            Self::Reverted { object, path, .. } => format!("reverts of {object} {path}"),
        }
    }

    pub(super) fn describe(&self) -> String {
        let location = self.location();
        match self {
            Self::DeletedClaim(_) => format!("{location} was deleted with its data; the clean run keeps it"),
            Self::Missing { actual: 0, .. } => format!("{location} is missing"),
            Self::Leaked { expected: 0, .. } => format!("{location} exists, but not after the clean run"),
            Self::Missing { expected, actual, .. } | Self::Leaked { expected, actual, .. } => {
                format!("{location}: {actual} exist, but {expected} after the clean run")
            }
            Self::Count { expected, actual, .. } => {
                format!("{location}: {actual}, but {expected} in the clean run")
            }
            Self::Diverged { .. } => format!("{location} share a random value only in the clean run"),
            Self::Replacement { object, path, is_replaced: true } => {
                format!("{object} {path} got a new random value; the clean run keeps the first")
            }
            Self::Replacement { object, path, .. } => {
                format!("{object} {path} kept its random value; the clean run replaces it")
            }
            Self::Unavailable { pods, expected, actual } => {
                format!("a deletion left {actual} of {pods} ready, but at least {expected} in the clean run")
            }
            Self::Reverted { object, path, detour } => {
                format!("{object} {path} was {detour} for a while, unlike in the clean run")
            }
            Self::Field { expected, actual, .. } => {
                format!("{location} is {actual}, but {expected} after the clean run")
            }
        }
    }
}

pub(super) fn normalize_key(key: &ObjectKey, generated: &GeneratedValues) -> ObjectKey {
    ObjectKey::new(&key.resource, &generated.replace(&key.namespace), &generated.replace(&key.name))
}
