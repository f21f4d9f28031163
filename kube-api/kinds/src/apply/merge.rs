//! Merges an applied configuration into an object, and removes fields from an object.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::element;
use super::field_set::FieldSet;
use super::merge_strategy::MergeStrategy;

/// Merges every field of `config` into `live`.
pub(super) fn merge(live: &mut Value, config: &Value, shape: MergeStrategy<'_>) {
    match (shape, &mut *live, config) {
        // A `null` leaves a non-empty map or list unchanged, because other managers may own its children.
        (
            MergeStrategy::Struct(_) | MergeStrategy::Map(_) | MergeStrategy::Deduced,
            Value::Object(map),
            Value::Null,
        ) if !map.is_empty() => {}
        (MergeStrategy::Set | MergeStrategy::Keyed(..), Value::Array(items), Value::Null)
            if !items.is_empty() => {}
        (
            MergeStrategy::Struct(_) | MergeStrategy::Map(_) | MergeStrategy::Deduced,
            Value::Object(map),
            Value::Object(config),
        ) => {
            merge_maps(map, config, shape);
        }
        (MergeStrategy::Set | MergeStrategy::Keyed(..), Value::Array(items), Value::Array(config)) => {
            merge_lists(items, config, shape);
        }
        _ => *live = config.clone(),
    }
}

fn merge_maps(live: &mut Map<String, Value>, config: &Map<String, Value>, shape: MergeStrategy<'_>) {
    for (name, value) in config {
        match live.get_mut(name) {
            Some(existing) => merge(existing, value, shape.field(name)),
            None => _ = live.insert(name.clone(), value.clone()),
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

/// Merges a `set` or `map` list. The configuration's items take its order, and each other item stays after
/// the item that it followed.
fn merge_lists(live: &mut Vec<Value>, config: &[Value], shape: MergeStrategy<'_>) {
    let config: Vec<(String, &Value)> =
        config.iter().filter_map(|item| Some((shape.path_element(item)?, item))).collect();
    let (items, mut existing) =
        partition_live_items(live, config.iter().map(|(element, _)| element.as_str()), shape);
    let shared: Vec<&String> = config.iter().map(|(e, _)| e).filter(|e| existing.contains_key(*e)).collect();
    let mut items = items.into_iter().peekable();
    let mut shared = shared.into_iter().peekable();
    let is_next = |item: &LiveListItem, next: Option<&&String>| matches!((item, next), (LiveListItem::Applied(e), Some(next)) if e == *next);
    for (element, item) in &config {
        while let Some(other) = items.next_if(|item| !is_next(item, shared.peek())) {
            live.extend(other.into_value());
        }
        if shared.next_if(|next| *next == element).is_some() {
            items.next_if(|item| matches!(item, LiveListItem::Applied(next) if next == element));
        }
        let mut merged = existing.remove(element).flatten().unwrap_or_default();
        merge(&mut merged, item, shape.items());
        live.push(merged);
    }
    live.extend(items.filter_map(LiveListItem::into_value));
}

impl LiveListItem {
    fn into_value(self) -> Option<Value> {
        match self {
            Self::Kept(value) => Some(value),
            Self::Applied(_) => None,
        }
    }
}

/// Separates the live items that are also in the configuration from the others. Live items with a duplicate
/// key are replaced by the applied item.
fn partition_live_items<'c>(
    live: &mut Vec<Value>,
    applied: impl Iterator<Item = &'c str>,
    shape: MergeStrategy<'_>,
) -> (Vec<LiveListItem>, HashMap<String, Option<Value>>) {
    let applied: HashSet<&str> = applied.collect();
    let mut existing: HashMap<String, Option<Value>> = HashMap::new();
    let mut sort = |value: Value| match shape.path_element(&value).filter(|e| applied.contains(e.as_str())) {
        Some(element) => {
            existing.entry(element.clone()).and_modify(|existing| *existing = None).or_insert(Some(value));
            LiveListItem::Applied(element)
        }
        None => LiveListItem::Kept(value),
    };
    let items = live.drain(..).map(&mut sort).collect();
    (items, existing)
}

/// Removes `fields` from a value; `None` if nothing is left.
pub(super) fn remove(value: Value, fields: &FieldSet, shape: MergeStrategy<'_>) -> Option<Value> {
    match value {
        Value::Object(map) if !matches!(shape, MergeStrategy::Atomic) => {
            let kept = map.into_iter().filter_map(|(name, value)| {
                let value =
                    remove_from_child(value, fields.child(&element::field(&name)), shape.field(&name))?;
                Some((name, value))
            });
            let map: Map<String, Value> = kept.collect();
            (!map.is_empty()).then_some(Value::Object(map))
        }
        Value::Array(items) if matches!(shape, MergeStrategy::Set | MergeStrategy::Keyed(..)) => {
            let kept = items.into_iter().filter_map(|item| {
                let part = shape.path_element(&item).and_then(|element| fields.child(&element));
                remove_from_child(item, part, shape.items())
            });
            let items: Vec<Value> = kept.collect();
            (!items.is_empty()).then_some(Value::Array(items))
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
