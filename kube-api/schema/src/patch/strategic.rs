//! Strategic merge patch: a merge patch that knows which lists are keyed.
//!
//! The directives are `$patch: replace|delete|merge`, `$retainKeys`, `$setElementOrder/LIST` and
//! `$deleteFromPrimitiveList/LIST`. What is new in a list stands first, as upstream has it. Keys and strategies come from the schema; where there is no schema (below maps of
//! anything, in unknown fields) lists are replaced.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::PatchError;
use crate::schema::{Definition, PatchStrategy, Schema, Type};

const DIRECTIVE: &str = "$patch";
const RETAIN: &str = "$retainKeys";
const ORDER: &str = "$setElementOrder/";
const DELETE: &str = "$deleteFromPrimitiveList/";

const RETAIN_FORMAT: &str = "invalid patch format of retainKeys";

type Object = Map<String, Value>;

/// What `patch` makes of an object of this definition.
///
/// # Errors
/// [`PatchError::Malformed`] when a directive is not valid or an element lacks its merge key.
pub fn strategic_merge(object: &Value, patch: &Value, definition: &Definition) -> Result<Value, PatchError> {
    let Value::Object(patch) = patch else {
        return Err(PatchError::Malformed(
            "cannot unmarshal non-object into Go value of type map[string]interface {}".into(),
        ));
    };
    let mut merged = object.as_object().cloned().unwrap_or_default();
    merge_object(&mut merged, patch, Shape::Struct(definition))?;
    Ok(Value::Object(merged))
}

/// What is known about the object at hand.
#[derive(Clone, Copy)]
enum Shape<'s> {
    Struct(&'s Definition),
    /// A map whose values look like this.
    Map(&'s Schema),
    Unknown,
}

impl<'s> Shape<'s> {
    fn of(schema: Option<&'s Schema>) -> Self {
        match schema.map(|s| &s.ty) {
            Some(Type::Struct(definition)) if definition.scalar.is_none() => Self::Struct(definition.get()),
            Some(Type::Map(values)) => Self::Map(values),
            _ => Self::Unknown,
        }
    }

    fn field(self, name: &str) -> Option<&'s Schema> {
        match self {
            Self::Struct(definition) => definition.property(name).map(|p| &p.schema),
            Self::Map(values) => Some(values),
            Self::Unknown => None,
        }
    }
}

fn malformed(text: String) -> PatchError {
    PatchError::Malformed(text)
}

fn unknown_type(directive: &str, patch: &Object) -> PatchError {
    malformed(format!("unknown patch type: {directive} in map: {}", show(patch)))
}

fn merge_object(target: &mut Object, patch: &Object, shape: Shape<'_>) -> Result<(), PatchError> {
    match patch.get(DIRECTIVE).map(|d| d.as_str().unwrap_or_default()) {
        None | Some("merge") => {}
        Some("replace") => {
            *target = without_directives(patch);
            return Ok(());
        }
        Some("delete") => {
            target.clear();
            return Ok(());
        }
        Some(other) => return Err(unknown_type(other, patch)),
    }
    retain_keys(target, patch)?;
    for (key, value) in patch {
        if key == DIRECTIVE || key == RETAIN {
            continue;
        }
        if let Some(list) = key.strip_prefix(DELETE) {
            delete_primitives(target, list, value)?;
        } else if let Some(list) = key.strip_prefix(ORDER) {
            if !patch.contains_key(list) {
                merge_field(target, list, &Value::Array(Vec::new()), patch, shape)?;
            }
        } else {
            merge_field(target, key, value, patch, shape)?;
        }
    }
    Ok(())
}

fn retain_keys(target: &mut Object, patch: &Object) -> Result<(), PatchError> {
    let Some(retain) = patch.get(RETAIN) else { return Ok(()) };
    let Value::Array(keys) = retain else {
        return Err(malformed(RETAIN_FORMAT.to_owned()));
    };
    let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();
    let stays = |(key, value): (&String, &Value)| {
        !key.starts_with('$') && !value.is_null() && !keys.contains(key.as_str())
    };
    if patch.iter().any(stays) {
        return Err(malformed(RETAIN_FORMAT.to_owned()));
    }
    target.retain(|key, _| keys.contains(key.as_str()));
    Ok(())
}

fn delete_primitives(target: &mut Object, list: &str, values: &Value) -> Result<(), PatchError> {
    let Value::Array(values) = values else {
        return Err(malformed(format!("invalid patch format of primitive list: {list}")));
    };
    if let Some(Value::Array(items)) = target.get_mut(list) {
        let values: HashSet<&Value> = values.iter().collect();
        items.retain(|item| !values.contains(item));
    }
    Ok(())
}

fn merge_field(
    target: &mut Object,
    key: &str,
    value: &Value,
    patch: &Object,
    shape: Shape<'_>,
) -> Result<(), PatchError> {
    let schema = shape.field(key);
    match value {
        Value::Null => {
            target.remove(key);
        }
        Value::Object(inner) if schema.is_none_or(|s| !s.patch.replace) => {
            let is_delete = inner.get(DIRECTIVE).is_some_and(|d| d == "delete");
            if is_delete {
                target.remove(key);
                return Ok(());
            }
            let slot = target.entry(key).or_insert(Value::Null);
            let mut object = match slot.take() {
                Value::Object(object) => object,
                _ => Map::new(),
            };
            merge_object(&mut object, inner, Shape::of(schema))?;
            *slot = Value::Object(object);
        }
        Value::Array(items) => {
            let order = patch.get(&format!("{ORDER}{key}"));
            let merged = merge_list(target.remove(key), items, order, schema)?;
            if let Some(merged) = merged {
                target.insert(key.to_owned(), merged);
            }
        }
        other => {
            target.insert(key.to_owned(), other.clone());
        }
    }
    Ok(())
}

/// The list after the patch; `None` when there is none.
fn merge_list(
    before: Option<Value>,
    patch: &[Value],
    order: Option<&Value>,
    schema: Option<&Schema>,
) -> Result<Option<Value>, PatchError> {
    let strategy = schema.map_or(PatchStrategy::default(), |s| s.patch);
    if !strategy.merge || strategy.replace {
        return Ok(Some(Value::Array(patch.iter().map(strip).collect())));
    }
    let mut items = match before {
        Some(Value::Array(items)) => items,
        None if patch.is_empty() && order.is_some() => return Ok(None),
        _ => Vec::new(),
    };
    let key = schema.and_then(|s| s.merge_key.as_deref());
    let before = places(&items, key);
    match key {
        Some(key) => merge_keyed(&mut items, patch, key, item_shape(schema))?,
        None => {
            let mut known: HashSet<Value> = items.iter().cloned().collect();
            items.extend(patch.iter().filter(|v| !v.is_null() && known.insert((*v).clone())).cloned());
        }
    }
    let order = match order {
        None => patch,
        Some(Value::Array(order)) if follows(patch, order, key) => order,
        Some(Value::Array(order)) => {
            let (patch, order) = (Value::from(patch), Value::from(order.as_slice()));
            let text = format!(
                "The order in patch list:\n{patch}\n doesn't match $setElementOrder list:\n{order}\n"
            );
            return Err(malformed(text));
        }
        Some(_) => return Err(malformed("invalid patch format of setElementOrder list".to_owned())),
    };
    Ok(Some(Value::Array(arrange(items, order, &before, key))))
}

fn item_shape(schema: Option<&Schema>) -> Shape<'_> {
    match schema.map(|s| &s.ty) {
        Some(Type::List(item)) => Shape::of(Some(item)),
        _ => Shape::Unknown,
    }
}

fn merge_keyed(
    items: &mut Vec<Value>,
    patch: &[Value],
    key: &str,
    shape: Shape<'_>,
) -> Result<(), PatchError> {
    let replaces = |item: &Value| item.get(DIRECTIVE).is_some_and(|d| d == "replace");
    if patch.iter().any(replaces) {
        *items = patch.iter().filter(|i| !is_bare_replace(i)).map(strip).collect();
        return Ok(());
    }
    let mut elements = Elements::new(std::mem::take(items), key);
    for element in patch {
        let Value::Object(element) = element else {
            return Err(malformed(format!("expected a map with merge key {key} as list element")));
        };
        let id = element.get(key).ok_or_else(|| {
            malformed(format!("map: {} does not contain declared merge key: {key}", show(element)))
        })?;
        match element.get(DIRECTIVE).and_then(Value::as_str) {
            Some("delete") => elements.remove(id),
            None | Some("merge") => {
                if let Value::Object(item) = elements.get_or_add(id) {
                    merge_object(item, element, shape)?;
                }
            }
            Some(other) => return Err(unknown_type(other, element)),
        }
    }
    *items = elements.slots.into_iter().flatten().collect();
    Ok(())
}

/// A list with an index by merge key, so that a patch takes as long as both lists together.
struct Elements {
    /// What is removed leaves a gap, so that the index stays right.
    slots: Vec<Option<Value>>,
    /// Where the elements of a key are; lists that were not made by a patch may have several.
    places: HashMap<Value, Vec<usize>>,
}

impl Elements {
    fn new(items: Vec<Value>, key: &str) -> Self {
        let mut places: HashMap<Value, Vec<usize>> = HashMap::with_capacity(items.len());
        for (at, item) in items.iter().enumerate() {
            if let Some(id) = item.get(key) {
                places.entry(id.clone()).or_default().push(at);
            }
        }
        Self { slots: items.into_iter().map(Some).collect(), places }
    }

    fn remove(&mut self, id: &Value) {
        for at in self.places.remove(id).unwrap_or_default() {
            if let Some(slot) = self.slots.get_mut(at) {
                *slot = None;
            }
        }
    }

    /// The first element of this key, or a new one at the end.
    fn get_or_add(&mut self, id: &Value) -> &mut Value {
        let at = match self.places.get(id).and_then(|places| places.first()) {
            Some(at) => *at,
            None => {
                self.places.insert(id.clone(), vec![self.slots.len()]);
                self.slots.push(None);
                self.slots.len() - 1
            }
        };
        self.slots[at].get_or_insert_with(|| Value::Object(Map::new()))
    }
}

/// `{"$patch": "replace"}` alone only announces that the list is replaced.
fn is_bare_replace(item: &Value) -> bool {
    item.as_object().is_some_and(|o| o.len() == 1 && o.contains_key(DIRECTIVE))
}

fn show(element: &Object) -> String {
    let fields: Vec<String> =
        element.iter().map(|(k, v)| format!("{k}:{}", v.to_string().trim_matches('"'))).collect();
    format!("map[{}]", fields.join(" "))
}

/// Where the elements of a list are, the first of each key.
fn places(list: &[Value], key: Option<&str>) -> HashMap<Value, usize> {
    let mut places = HashMap::with_capacity(list.len());
    for (at, item) in list.iter().enumerate() {
        places.entry(id(item, key)).or_insert(at);
    }
    places
}

/// Whether the elements of a patch that stay are all in `order`, and in that order.
fn follows(patch: &[Value], order: &[Value], key: Option<&str>) -> bool {
    let mut order = order.iter();
    let mut staying = patch.iter().filter(|item| item.get(DIRECTIVE).is_none());
    patch.is_empty()
        || order.len() == 0
        || staying.all(|item| order.any(|next| id(next, key) == id(item, key)))
}

fn id(item: &Value, key: Option<&str>) -> Value {
    match key {
        Some(key) => item.get(key).cloned().unwrap_or_default(),
        None => item.clone(),
    }
}

/// Puts the elements that `order` names into that order. Each of the others (the server's own) comes before the first of these that it
/// came before, so that what is new stands first.
fn arrange(
    items: Vec<Value>,
    order: &[Value],
    before: &HashMap<Value, usize>,
    key: Option<&str>,
) -> Vec<Value> {
    let ranks = places(order, key);
    let (mut listed, mut others) = (Vec::new(), Vec::new());
    for item in items {
        let id = id(&item, key);
        let (rank, place) = (ranks.get(&id).copied(), before.get(&id).copied());
        match rank {
            Some(rank) => listed.push((rank, place, item)),
            None => others.push((place, item)),
        }
    }
    listed.sort_by_key(|(rank, ..)| *rank);
    let mut arranged = Vec::with_capacity(listed.len() + others.len());
    let mut others = others.into_iter().peekable();
    for (_, place, item) in listed {
        let is_earlier = |other: &(Option<usize>, Value)| other.0.zip(place).is_some_and(|(a, b)| a < b);
        while let Some((_, other)) = others.next_if(is_earlier) {
            arranged.push(other);
        }
        arranged.push(item);
    }
    arranged.extend(others.map(|(_, item)| item));
    arranged
}

/// A value without directives at any depth, for places where a patch becomes the value.
fn strip(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(without_directives(map)),
        Value::Array(items) => Value::Array(items.iter().map(strip).collect()),
        other => other.clone(),
    }
}

fn without_directives(map: &Object) -> Object {
    let kept = map.iter().filter(|(key, value)| {
        !(*key == DIRECTIVE
            || *key == RETAIN
            || key.starts_with(ORDER)
            || key.starts_with(DELETE)
            || value.is_null())
    });
    kept.map(|(key, value)| (key.clone(), strip(value))).collect()
}
