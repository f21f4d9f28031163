//! Finds fields that the operator changes and then changes back, such as a setting that falls back to its default
//! after a failed read.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::State;
use super::fields::{Fields, IgnoreRules};
use super::snapshot::{Difference, normalize_key};
use super::state::{ObjectKey, Transition, uid};

/// The returns of fields to an earlier value, by normalized object and path.
#[derive(Debug, Default)]
pub(super) struct Reverts {
    /// The objects that the run has changed.
    objects: BTreeSet<ObjectKey>,
    fields: BTreeMap<(ObjectKey, String), FieldReverts>,
}

#[derive(Debug, Default)]
struct FieldReverts {
    count: usize,
    /// Whether a value left and returned within one step. In a clean run, that marks a lock or a progress record.
    is_within_step: bool,
    /// The value before the latest return.
    detour: String,
}

/// A value that a field of one object has had.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct FormerValue {
    uid: String,
    path: String,
    values: Vec<String>,
}

impl FormerValue {
    /// Returns `None` if the field is unset.
    fn new(uid: &str, path: &str, fields: &Fields) -> Option<Self> {
        let values = fields.values(path)?.to_vec();
        Some(Self { uid: uid.to_owned(), path: path.to_owned(), values })
    }
}

/// An update that changes an object's [settings].
struct SettingsUpdate<'a> {
    uid: &'a str,
    old: Fields,
    new: Fields,
}

impl<'a> SettingsUpdate<'a> {
    /// Returns `None` for a creation, a deletion, or an update that leaves the settings as they are.
    fn of(state: &State, transition: &Transition<'a>, rules: &IgnoreRules) -> Option<Self> {
        let resource = &transition.key.resource;
        let old_object = transition.old?;
        let new_object = transition.new?;

        let old = settings(resource, old_object);
        let new = settings(resource, new_object);
        if old == new {
            return None;
        }

        Some(Self {
            uid: uid(new_object),
            old: Fields::of(resource, &old, &state.generated, rules),
            new: Fields::of(resource, &new, &state.generated, rules),
        })
    }
}

impl Reverts {
    pub(super) fn new(state: &State, resources: &BTreeSet<&str>, rules: &IgnoreRules) -> Self {
        let mut reverts = Self::default();
        // The step in which each value was last replaced.
        let mut replaced_in = BTreeMap::new();

        for transition in state.transitions(resources) {
            let key = normalize_key(transition.key, &state.generated);
            reverts.objects.insert(key.clone());
            let Some(update) = SettingsUpdate::of(state, &transition, rules) else { continue };

            for path in update.old.differing_paths(&update.new) {
                if let Some(value) = FormerValue::new(update.uid, path, &update.new)
                    && let Some(step) = replaced_in.get(&value)
                {
                    let field = reverts.fields.entry((key.clone(), path.to_owned())).or_default();
                    field.count += 1;
                    field.is_within_step |= transition.step == *step;
                    field.detour = update.old.display(path);
                }

                if let Some(value) = FormerValue::new(update.uid, path, &update.old) {
                    replaced_in.insert(value, transition.step);
                }
            }
        }
        reverts
    }

    /// Returns the fields that return to a value more often in `actual`.
    pub(super) fn excess(&self, clean: &State, actual: &Self) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (key, field) in &actual.fields {
            let (object, path) = key;
            let is_known = self.objects.contains(object) || clean.value(object).is_some();
            let is_excess =
                self.fields.get(key).is_none_or(|own| !own.is_within_step && own.count < field.count);

            if is_known && is_excess {
                differences.push(Difference::Reverted {
                    object: object.clone(),
                    path: path.clone(),
                    detour: field.detour.clone(),
                });
            }
        }
        differences
    }
}

/// Leaves out the status and the metadata, in which operators record errors and progress. The labels of a pod
/// stay, because they route traffic.
fn settings(resource: &str, object: &Value) -> Value {
    let members = object.as_object().into_iter().flatten();
    let members = members.filter(|(key, _)| *key != "status" && *key != "metadata");

    let mut settings = Value::Object(members.map(|(key, member)| (key.clone(), member.clone())).collect());
    if resource == "pods" {
        settings["metadata"] = json!({"labels": object["metadata"]["labels"]});
    }
    settings
}
