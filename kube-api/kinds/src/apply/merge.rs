//! Merging an applied configuration into an object, and taking fields out of one.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::element;
use super::fields::Fields;
use super::shape::Shape;

/// Writes all that `config` says into `live`.
pub(super) fn merge(live: &mut Value, config: &Value, shape: Shape<'_>) {
    match (shape, &mut *live, config) {
        // Nothing, or nothing in particular, leaves the parts of others alone.
        (Shape::Struct(_) | Shape::Map(_) | Shape::Deduced, Value::Object(map), Value::Null)
            if !map.is_empty() => {}
        (Shape::Set | Shape::Keyed(..), Value::Array(items), Value::Null) if !items.is_empty() => {}
        (Shape::Struct(_) | Shape::Map(_) | Shape::Deduced, Value::Object(map), Value::Object(config)) => {
            merge_maps(map, config, shape);
        }
        (Shape::Set | Shape::Keyed(..), Value::Array(items), Value::Array(config)) => {
            merge_lists(items, config, shape);
        }
        _ => *live = config.clone(),
    }
}

fn merge_maps(live: &mut Map<String, Value>, config: &Map<String, Value>, shape: Shape<'_>) {
    for (name, value) in config {
        match live.get_mut(name) {
            Some(known) => merge(known, value, shape.field(name)),
            None => _ = live.insert(name.clone(), value.clone()),
        }
    }
}

/// An item of the list that a configuration is merged into.
enum Item {
    /// It is not applied and stays.
    Other(Value),
    /// Here was the applied item of this name.
    Applied(String),
}

/// The items of the configuration in its order, between those of others, which stay behind what they came after.
fn merge_lists(live: &mut Vec<Value>, config: &[Value], shape: Shape<'_>) {
    let config: Vec<(String, &Value)> =
        config.iter().filter_map(|item| Some((shape.element(item)?, item))).collect();
    let (items, mut known) = sort_out(live, config.iter().map(|(element, _)| element.as_str()), shape);
    let both: Vec<&String> = config.iter().map(|(e, _)| e).filter(|e| known.contains_key(*e)).collect();
    let (mut items, mut both) = (items.into_iter().peekable(), both.into_iter().peekable());
    let is_next = |item: &Item, next: Option<&&String>| matches!((item, next), (Item::Applied(e), Some(next)) if e == *next);
    for (element, item) in &config {
        while let Some(other) = items.next_if(|item| !is_next(item, both.peek())) {
            live.extend(other.value());
        }
        if both.next_if(|next| *next == element).is_some() {
            items.next_if(|item| matches!(item, Item::Applied(next) if next == element));
        }
        let mut merged = known.remove(element).flatten().unwrap_or_default();
        merge(&mut merged, item, shape.items());
        live.push(merged);
    }
    live.extend(items.filter_map(Item::value));
}

impl Item {
    fn value(self) -> Option<Value> {
        match self {
            Self::Other(value) => Some(value),
            Self::Applied(_) => None,
        }
    }
}

/// Parts the items of a list from those that are applied, too. Several of these that have one name give way to the applied one.
fn sort_out<'c>(
    live: &mut Vec<Value>,
    applied: impl Iterator<Item = &'c str>,
    shape: Shape<'_>,
) -> (Vec<Item>, HashMap<String, Option<Value>>) {
    let applied: HashSet<&str> = applied.collect();
    let mut known: HashMap<String, Option<Value>> = HashMap::new();
    let mut sort = |value: Value| match shape.element(&value).filter(|e| applied.contains(e.as_str())) {
        Some(element) => {
            known.entry(element.clone()).and_modify(|known| *known = None).or_insert(Some(value));
            Item::Applied(element)
        }
        None => Item::Other(value),
    };
    let items = live.drain(..).map(&mut sort).collect();
    (items, known)
}

/// The value without these fields; `None`: nothing is left of it.
pub(super) fn remove(value: Value, fields: &Fields, shape: Shape<'_>) -> Option<Value> {
    match value {
        Value::Object(map) if !matches!(shape, Shape::Atomic) => {
            let kept = map.into_iter().filter_map(|(name, value)| {
                let value = remove_part(value, fields.part(&element::field(&name)), shape.field(&name))?;
                Some((name, value))
            });
            let map: Map<String, Value> = kept.collect();
            (!map.is_empty()).then_some(Value::Object(map))
        }
        Value::Array(items) if matches!(shape, Shape::Set | Shape::Keyed(..)) => {
            let kept = items.into_iter().filter_map(|item| {
                let part = shape.element(&item).and_then(|element| fields.part(&element));
                remove_part(item, part, shape.items())
            });
            let items: Vec<Value> = kept.collect();
            (!items.is_empty()).then_some(Value::Array(items))
        }
        other => Some(other),
    }
}

/// A part that loses all it has stays as `null`, which says that there was something.
fn remove_part(value: Value, fields: Option<&Fields>, shape: Shape<'_>) -> Option<Value> {
    match fields {
        None => Some(value),
        Some(fields) if fields.is_member => None,
        Some(fields) => Some(remove(value, fields, shape).unwrap_or_default()),
    }
}
