//! Computes the set of fields that differ between two values.

use std::collections::BTreeMap;

use kube_api_schema::pointer::map_key;
use serde_json::{Map, Value};

use super::element;
use super::field_set::FieldSet;
use super::merge_strategy::MergeStrategy;

/// The fields that differ between two values.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FieldChanges {
    /// The fields that were added or modified.
    pub(super) added_or_modified: FieldSet,
    /// The fields that were removed.
    pub(super) removed: FieldSet,
}

impl FieldChanges {
    pub(super) fn is_empty(&self) -> bool {
        self.added_or_modified.is_empty() && self.removed.is_empty()
    }

    /// Returns the change of a field without children, given its new value.
    fn for_leaf(new: Option<&Value>) -> Self {
        if new.is_some() { Self::leaf_modified() } else { Self::leaf_removed() }
    }

    fn leaf_modified() -> Self {
        Self { added_or_modified: FieldSet::member(), ..Self::default() }
    }

    fn leaf_removed() -> Self {
        Self { removed: FieldSet::member(), ..Self::default() }
    }
}

/// Accumulates the changes of a value's child fields.
#[derive(Debug, Default)]
pub(super) struct FieldChangesBuilder {
    added_or_modified: Vec<(String, FieldSet)>,
    removed: Vec<(String, FieldSet)>,
}

impl FieldChangesBuilder {
    pub(super) fn add(&mut self, element: impl Fn() -> String, changes: FieldChanges) {
        if !changes.added_or_modified.is_empty() {
            self.added_or_modified.push((element(), changes.added_or_modified));
        }
        if !changes.removed.is_empty() {
            self.removed.push((element(), changes.removed));
        }
    }
}

impl From<FieldChangesBuilder> for FieldChanges {
    fn from(builder: FieldChangesBuilder) -> Self {
        Self {
            added_or_modified: FieldSet::from_children(builder.added_or_modified),
            removed: FieldSet::from_children(builder.removed),
        }
    }
}

/// Returns the fields that differ between `old` and `new`. Equal values cost only the equality check.
pub(super) fn compare(old: Option<&Value>, new: Option<&Value>, shape: MergeStrategy<'_>) -> FieldChanges {
    if old == new {
        return FieldChanges::default();
    }
    let mut changes = match shape {
        MergeStrategy::Atomic => return FieldChanges::for_leaf(new),
        MergeStrategy::Set | MergeStrategy::Keyed(..) => {
            let before = items(old);
            let after = items(new);
            if before.is_empty() && after.is_empty() {
                return FieldChanges::for_leaf(new);
            }
            compare_lists(before, after, shape)
        }
        MergeStrategy::Struct(_) | MergeStrategy::Map(_) | MergeStrategy::Deduced => {
            let before = old.and_then(Value::as_object);
            let after = new.and_then(Value::as_object);
            if before.is_none_or(Map::is_empty) && after.is_none_or(Map::is_empty) {
                return FieldChanges::for_leaf(new);
            }
            let mut changes = compare_maps(before, after, shape, &|_| true);
            // Where a scalar and an object replace each other, the field itself is modified too.
            if is_scalar(old) != is_scalar(new) && old.is_some() && new.is_some() {
                changes.added_or_modified.is_member = true;
            }
            changes
        }
    };

    // A value that is added or removed is itself a change, in addition to its children.
    changes.added_or_modified.is_member |= old.is_none();
    changes.removed.is_member |= new.is_none();
    changes
}

fn items(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn is_scalar(value: Option<&Value>) -> bool {
    value.is_some_and(|value| !value.is_object() && !value.is_null())
}

/// Compares two JSON objects, considering only the fields for which `is_tracked` is true.
pub(super) fn compare_maps(
    old: Option<&Map<String, Value>>,
    new: Option<&Map<String, Value>>,
    shape: MergeStrategy<'_>,
    is_tracked: &dyn Fn(&str) -> bool,
) -> FieldChanges {
    let mut builder = FieldChangesBuilder::default();
    for (name, value) in new.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        let before = old.and_then(|map| map.get(map_key(name)));
        builder.add(|| element::field(name), compare(before, Some(value), shape.field(name)));
    }
    for (name, value) in old.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        if !new.is_some_and(|map| map.contains_key(map_key(name))) {
            builder.add(|| element::field(name), compare(Some(value), None, shape.field(name)));
        }
    }
    builder.into()
}

/// The items of the old and the new list that have the same key.
#[derive(Default)]
struct ItemsWithKey<'v> {
    before: Vec<&'v Value>,
    after: Vec<&'v Value>,
}

/// Compares two lists of type `set` or `map`, ignoring order. Items with the same key are
/// treated as one.
fn compare_lists(old: &[Value], new: &[Value], shape: MergeStrategy<'_>) -> FieldChanges {
    let mut by_key: BTreeMap<String, ItemsWithKey<'_>> = BTreeMap::new();
    for item in old {
        if let Some(element) = shape.path_element(item) {
            by_key.entry(element).or_default().before.push(item);
        }
    }
    for item in new {
        if let Some(element) = shape.path_element(item) {
            by_key.entry(element).or_default().after.push(item);
        }
    }

    let mut builder = FieldChangesBuilder::default();
    for (element, ItemsWithKey { before, after }) in by_key {
        let mut add = |changes| builder.add(|| element.clone(), changes);
        match (before.as_slice(), after.as_slice()) {
            ([] | [_], [] | [_]) => {
                add(compare(before.first().copied(), after.first().copied(), shape.items()));
            }
            // Duplicates cannot be told apart, so together they count as one field without children.
            ([_, _, ..], [_, _, ..]) if before == after => {}
            ([_, _, ..], [_, _, ..]) | ([], _) => add(FieldChanges::leaf_modified()),
            // The duplicates are gone, and at most one item takes their place.
            ([_, _, ..], _) => {
                add(compare(None, after.first().copied(), shape.items()));
                add(FieldChanges::leaf_removed());
            }
            // Duplicates take the place of a single item.
            ([one], _) => {
                add(compare(Some(one), None, shape.items()));
                add(FieldChanges::leaf_modified());
            }
        }
    }
    builder.into()
}
