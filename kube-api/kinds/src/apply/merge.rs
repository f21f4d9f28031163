//! Merges an applied configuration into an object, and removes fields from an object.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::element;
use super::field_set::FieldSet;
use super::merge_strategy::MergeStrategy;

/// Merges every field of `config` into `live`.
pub(super) fn merge(live: &mut Value, config: &Value, shape: MergeStrategy<'_>) {
    match (&mut *live, config) {
        // A `null` leaves a non-empty map or list unchanged, because other managers may own its children.
        (Value::Object(map), Value::Null) if shape.is_granular_map() && !map.is_empty() => {}
        (Value::Array(items), Value::Null) if shape.is_granular_list() && !items.is_empty() => {}

        (Value::Object(map), Value::Object(config)) if shape.is_granular_map() => {
            merge_maps(map, config, shape);
        }
        (Value::Array(items), Value::Array(config)) if shape.is_granular_list() => {
            merge_lists(items, config, shape);
        }
        _ => *live = config.clone(),
    }
}

fn merge_maps(live: &mut Map<String, Value>, config: &Map<String, Value>, shape: MergeStrategy<'_>) {
    for (name, value) in config {
        if let Some(existing) = live.get_mut(name) {
            merge(existing, value, shape.field(name));
        } else {
            live.insert(name.clone(), value.clone());
        }
    }
}

/// An item of the live list during a merge.
enum LiveListItem {
    /// An item that is not in the configuration, and is kept.
    Kept(Value),
    /// The position of an item that is also in the configuration, with its path element.
    Applied(String),
}

impl LiveListItem {
    fn is_applied_as(&self, element: &str) -> bool {
        matches!(self, Self::Applied(applied) if applied == element)
    }

    fn into_value(self) -> Option<Value> {
        match self {
            Self::Kept(value) => Some(value),
            Self::Applied(_) => None,
        }
    }
}

/// Merges a `set` or `map` list. The configuration's items take its order, and each other item stays after
/// the item that it followed.
fn merge_lists(live: &mut Vec<Value>, config: &[Value], shape: MergeStrategy<'_>) {
    let config: Vec<(String, &Value)> =
        config.iter().filter_map(|item| Some((shape.path_element(item)?, item))).collect();
    let config_elements = config.iter().map(|(element, _)| element.as_str());
    let (items, mut existing) = partition_live_items(live, config_elements.clone(), shape);

    // The items that are in both lists, in the configuration's order.
    let shared: Vec<&str> = config_elements.filter(|element| existing.contains_key(*element)).collect();
    let mut shared = shared.into_iter().peekable();
    let mut items = items.into_iter().peekable();

    for (element, item) in &config {
        // Keep the live items that precede the next shared one.
        let next_shared = shared.peek().copied();
        while let Some(other) = items.next_if(|item| next_shared.is_none_or(|next| !item.is_applied_as(next)))
        {
            if let Some(kept) = other.into_value() {
                live.push(kept);
            }
        }
        if next_shared == Some(element.as_str()) {
            shared.next();
            items.next_if(|item| item.is_applied_as(element));
        }

        let mut merged = match existing.remove(element) {
            Some(LiveMatch::Unique(value)) => value,
            Some(LiveMatch::Duplicates) | None => Value::Null,
        };
        merge(&mut merged, item, shape.items());
        live.push(merged);
    }
    live.extend(items.filter_map(LiveListItem::into_value));
}

/// The live items that have the key of an applied item.
enum LiveMatch {
    /// The only one, into which the applied item is merged.
    Unique(Value),
    /// Several, which cannot be told apart, so the applied item replaces them all.
    Duplicates,
}

/// Empties the live list. Returns its positions, and the items that are also in the configuration by path
/// element.
fn partition_live_items<'c>(
    live: &mut Vec<Value>,
    applied: impl Iterator<Item = &'c str>,
    shape: MergeStrategy<'_>,
) -> (Vec<LiveListItem>, HashMap<String, LiveMatch>) {
    let applied: HashSet<&str> = applied.collect();
    let mut existing: HashMap<String, LiveMatch> = HashMap::new();
    let mut items = Vec::with_capacity(live.len());

    for value in live.drain(..) {
        match shape.path_element(&value) {
            Some(element) if applied.contains(element.as_str()) => {
                existing
                    .entry(element.clone())
                    .and_modify(|found| *found = LiveMatch::Duplicates)
                    .or_insert(LiveMatch::Unique(value));
                items.push(LiveListItem::Applied(element));
            }
            _ => items.push(LiveListItem::Kept(value)),
        }
    }
    (items, existing)
}

/// Removes `fields` from a value; `None` if nothing is left.
pub(super) fn remove(value: Value, fields: &FieldSet, shape: MergeStrategy<'_>) -> Option<Value> {
    match value {
        Value::Object(map) if !matches!(shape, MergeStrategy::Atomic) => {
            let kept = map.into_iter().filter_map(|(name, value)| {
                let removed = fields.child(&element::field(&name));
                let value = remove_from_child(value, removed, shape.field(&name))?;
                Some((name, value))
            });
            let map: Map<String, Value> = kept.collect();
            if map.is_empty() { None } else { Some(Value::Object(map)) }
        }
        Value::Array(items) if shape.is_granular_list() => {
            let kept = items.into_iter().filter_map(|item| {
                let removed = shape.path_element(&item).and_then(|element| fields.child(&element));
                remove_from_child(item, removed, shape.items())
            });
            let items: Vec<Value> = kept.collect();
            if items.is_empty() { None } else { Some(Value::Array(items)) }
        }
        other => Some(other),
    }
}

/// Removes `fields` from a child value. A child that loses all its content becomes `null`, which records
/// that it existed.
fn remove_from_child(value: Value, fields: Option<&FieldSet>, shape: MergeStrategy<'_>) -> Option<Value> {
    match fields {
        None => Some(value),
        Some(fields) if fields.is_member => None,
        Some(fields) => Some(remove(value, fields, shape).unwrap_or_default()),
    }
}
