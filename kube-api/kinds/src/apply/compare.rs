//! What differs between two values.

use std::collections::BTreeMap;

use serde_json::{Map, Value};

use super::element;
use super::fields::Fields;
use super::shape::Shape;

/// The fields in which two values differ.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Changes {
    /// Those that are new or have another value.
    pub(super) set: Fields,
    /// Those that are gone.
    pub(super) removed: Fields,
}

impl Changes {
    pub(super) fn is_empty(&self) -> bool {
        self.set.is_empty() && self.removed.is_empty()
    }

    fn of_leaf(new: Option<&Value>) -> Self {
        match new {
            Some(_) => Self { set: Fields::member(), ..Self::default() },
            None => Self { removed: Fields::member(), ..Self::default() },
        }
    }
}

/// Changes of parts, as they are found.
#[derive(Debug, Default)]
pub(super) struct Found {
    set: Vec<(String, Fields)>,
    removed: Vec<(String, Fields)>,
}

impl Found {
    pub(super) fn add(&mut self, element: impl Fn() -> String, changes: Changes) {
        if !changes.set.is_empty() {
            self.set.push((element(), changes.set));
        }
        if !changes.removed.is_empty() {
            self.removed.push((element(), changes.removed));
        }
    }
}

impl From<Found> for Changes {
    fn from(found: Found) -> Self {
        Self { set: Fields::of(found.set), removed: Fields::of(found.removed) }
    }
}

/// What a change of a value changes. What is equal costs no more than the comparison.
pub(super) fn compare(old: Option<&Value>, new: Option<&Value>, shape: Shape<'_>) -> Changes {
    if old == new {
        return Changes::default();
    }
    let mut changes = match shape {
        Shape::Atomic => return Changes::of_leaf(new),
        Shape::Set | Shape::Keyed(..) => {
            let (before, after) = (items(old), items(new));
            if before.is_empty() && after.is_empty() {
                return Changes::of_leaf(new);
            }
            lists(before, after, shape)
        }
        Shape::Struct(_) | Shape::Map(_) | Shape::Deduced => {
            let (before, after) = (old.and_then(Value::as_object), new.and_then(Value::as_object));
            if before.is_none_or(Map::is_empty) && after.is_none_or(Map::is_empty) {
                return Changes::of_leaf(new);
            }
            let mut changes = maps(before, after, shape, &|_| true);
            changes.set.is_member |= is_scalar(old) != is_scalar(new) && old.is_some() && new.is_some();
            changes
        }
    };
    // Whatever comes or goes does so with its parts.
    changes.set.is_member |= old.is_none();
    changes.removed.is_member |= new.is_none();
    changes
}

fn items(value: Option<&Value>) -> &[Value] {
    value.and_then(Value::as_array).map(Vec::as_slice).unwrap_or_default()
}

fn is_scalar(value: Option<&Value>) -> bool {
    value.is_some_and(|value| !value.is_object() && !value.is_null())
}

/// What changes in an object, as far as its fields are tracked.
pub(super) fn maps(
    old: Option<&Map<String, Value>>,
    new: Option<&Map<String, Value>>,
    shape: Shape<'_>,
    is_tracked: &dyn Fn(&str) -> bool,
) -> Changes {
    let mut found = Found::default();
    for (name, value) in new.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        let before = old.and_then(|map| map.get(name));
        found.add(|| element::field(name), compare(before, Some(value), shape.field(name)));
    }
    for (name, value) in old.into_iter().flatten().filter(|(name, _)| is_tracked(name)) {
        if !new.is_some_and(|map| map.contains_key(name)) {
            found.add(|| element::field(name), compare(Some(value), None, shape.field(name)));
        }
    }
    found.into()
}

/// What changes in a list whose items have names, in whatever order they are. Items of one name belong together.
fn lists(old: &[Value], new: &[Value], shape: Shape<'_>) -> Changes {
    let mut named: BTreeMap<String, [Vec<&Value>; 2]> = BTreeMap::new();
    for (side, list) in [old, new].into_iter().enumerate() {
        for item in list {
            if let Some(element) = shape.element(item)
                && let Some(items) = named.entry(element).or_default().get_mut(side)
            {
                items.push(item);
            }
        }
    }
    let mut found = Found::default();
    for (element, [before, after]) in named {
        let mut add = |changes| found.add(|| element.clone(), changes);
        match (before.as_slice(), after.as_slice()) {
            ([] | [_], [] | [_]) => {
                add(compare(before.first().copied(), after.first().copied(), shape.items()));
            }
            ([_, _, ..], [_, _, ..]) if before == after => {}
            ([_, _, ..], [_, _, ..]) | ([], _) => add(Changes::of_leaf(Some(&Value::Null))),
            ([_, _, ..], _) => {
                add(compare(None, after.first().copied(), shape.items()));
                add(Changes::of_leaf(None));
            }
            ([one], _) => {
                add(compare(Some(one), None, shape.items()));
                add(Changes::of_leaf(Some(&Value::Null)));
            }
        }
    }
    found.into()
}
