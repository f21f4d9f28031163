//! Strategic merge patch: a merge patch that merges lists by their merge keys.
//!
//! The directives are `$patch: replace|delete|merge`, `$retainKeys`, `$setElementOrder/LIST` and
//! `$deleteFromPrimitiveList/LIST`. As upstream, new list elements come first. Merge keys and patch
//! strategies come from the schema. Lists without a schema (in free-form maps or unknown fields) are
//! replaced.

use std::collections::{HashMap, HashSet};

use serde_json::{Map, Value};

use super::PatchError;
use crate::schema::{Definition, PatchStrategy, Schema, Type};

const DIRECTIVE: &str = "$patch";
const RETAIN_KEYS: &str = "$retainKeys";
const SET_ELEMENT_ORDER_PREFIX: &str = "$setElementOrder/";
const DELETE_FROM_LIST_PREFIX: &str = "$deleteFromPrimitiveList/";

const INVALID_RETAIN_KEYS: &str = "invalid patch format of retainKeys";

type JsonObject = Map<String, Value>;

/// Applies a strategic merge patch to an object with the given schema, and returns the result.
///
/// # Errors
/// Returns [`PatchError::Malformed`] if a directive is invalid or a list element lacks its merge key.
pub fn strategic_merge(object: &Value, patch: &Value, definition: &Definition) -> Result<Value, PatchError> {
    let Value::Object(patch) = patch else {
        return Err(PatchError::Malformed(
            "cannot unmarshal non-object into Go value of type map[string]interface {}".into(),
        ));
    };
    let mut merged = object.as_object().cloned().unwrap_or_default();
    merge_object(&mut merged, patch, MergeSchema::Struct(definition))?;
    Ok(Value::Object(merged))
}

/// The schema of the JSON object that is being merged, if known.
#[derive(Clone, Copy)]
enum MergeSchema<'s> {
    Struct(&'s Definition),
    /// A map whose values have this schema.
    Map(&'s Schema),
    Unknown,
}

impl<'s> MergeSchema<'s> {
    fn from_schema(schema: Option<&'s Schema>) -> Self {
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

fn unknown_type(directive: &str, patch: &JsonObject) -> PatchError {
    malformed(format!("unknown patch type: {directive} in map: {}", format_go_map(patch)))
}

fn merge_object(
    target: &mut JsonObject,
    patch: &JsonObject,
    merge_schema: MergeSchema<'_>,
) -> Result<(), PatchError> {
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
        if key == DIRECTIVE || key == RETAIN_KEYS {
            continue;
        }
        if let Some(list) = key.strip_prefix(DELETE_FROM_LIST_PREFIX) {
            delete_primitives(target, list, value)?;
        } else if let Some(list) = key.strip_prefix(SET_ELEMENT_ORDER_PREFIX) {
            // Merging a list applies its order, so a patch that only reorders merges an empty list.
            if !patch.contains_key(list) {
                merge_field(target, list, &Value::Array(Vec::new()), patch, merge_schema)?;
            }
        } else {
            merge_field(target, key, value, patch, merge_schema)?;
        }
    }
    Ok(())
}

fn retain_keys(target: &mut JsonObject, patch: &JsonObject) -> Result<(), PatchError> {
    let Some(retain) = patch.get(RETAIN_KEYS) else { return Ok(()) };
    let Value::Array(keys) = retain else {
        return Err(malformed(INVALID_RETAIN_KEYS.to_owned()));
    };
    let keys: HashSet<&str> = keys.iter().filter_map(Value::as_str).collect();

    // A patch contradicts itself if it sets a field that it does not retain.
    for (key, value) in patch {
        if !key.starts_with('$') && !value.is_null() && !keys.contains(key.as_str()) {
            return Err(malformed(INVALID_RETAIN_KEYS.to_owned()));
        }
    }

    target.retain(|key, _| keys.contains(key.as_str()));
    Ok(())
}

fn delete_primitives(target: &mut JsonObject, list: &str, values: &Value) -> Result<(), PatchError> {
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
    target: &mut JsonObject,
    key: &str,
    value: &Value,
    patch: &JsonObject,
    merge_schema: MergeSchema<'_>,
) -> Result<(), PatchError> {
    let schema = merge_schema.field(key);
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
            merge_object(&mut object, inner, MergeSchema::from_schema(schema))?;
            *slot = Value::Object(object);
        }
        Value::Array(items) => {
            let order = patch.get(&format!("{SET_ELEMENT_ORDER_PREFIX}{key}"));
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

/// Merges a patch into a list. Returns `None` if the field should stay absent.
fn merge_list(
    before: Option<Value>,
    patch: &[Value],
    order: Option<&Value>,
    schema: Option<&Schema>,
) -> Result<Option<Value>, PatchError> {
    let strategy = schema.map_or(PatchStrategy::default(), |s| s.patch);
    if !strategy.merge || strategy.replace {
        return Ok(Some(Value::Array(patch.iter().map(strip_directives).collect())));
    }
    let mut items = match before {
        Some(Value::Array(items)) => items,
        None if patch.is_empty() && order.is_some() => return Ok(None),
        _ => Vec::new(),
    };
    let key = schema.and_then(|s| s.merge_key.as_deref());
    let before = first_positions(&items, key);
    match key {
        Some(key) => merge_keyed(&mut items, patch, key, item_merge_schema(schema))?,
        None => {
            let mut seen: HashSet<Value> = items.iter().cloned().collect();
            for value in patch.iter().filter(|value| !value.is_null()) {
                if seen.insert(value.clone()) {
                    items.push(value.clone());
                }
            }
        }
    }

    // Without a `$setElementOrder` directive, the patch's own elements give the order.
    let order = match order {
        None => patch,
        Some(Value::Array(order)) if matches_element_order(patch, order, key) => order,
        Some(Value::Array(order)) => {
            let patch = Value::from(patch);
            let order = Value::from(order.as_slice());
            let text = format!(
                "The order in patch list:\n{patch}\n doesn't match $setElementOrder list:\n{order}\n"
            );
            return Err(malformed(text));
        }
        Some(_) => return Err(malformed("invalid patch format of setElementOrder list".to_owned())),
    };
    Ok(Some(Value::Array(apply_element_order(items, order, &before, key))))
}

fn item_merge_schema(schema: Option<&Schema>) -> MergeSchema<'_> {
    match schema.map(|s| &s.ty) {
        Some(Type::List(item)) => MergeSchema::from_schema(Some(item)),
        _ => MergeSchema::Unknown,
    }
}

fn merge_keyed(
    items: &mut Vec<Value>,
    patch: &[Value],
    key: &str,
    merge_schema: MergeSchema<'_>,
) -> Result<(), PatchError> {
    if patch.iter().any(|item| item[DIRECTIVE] == "replace") {
        *items = patch.iter().filter(|item| !is_bare_replace(item)).map(strip_directives).collect();
        return Ok(());
    }

    let mut elements = MergeKeyIndexedList::new(std::mem::take(items), key);
    for element in patch {
        let Value::Object(element) = element else {
            return Err(malformed(format!("expected a map with merge key {key} as list element")));
        };
        let id = element.get(key).ok_or_else(|| {
            malformed(format!("map: {} does not contain declared merge key: {key}", format_go_map(element)))
        })?;
        match element.get(DIRECTIVE).and_then(Value::as_str) {
            Some("delete") => elements.remove(id),
            None | Some("merge") => {
                if let Value::Object(item) = elements.get_or_add(id) {
                    merge_object(item, element, merge_schema)?;
                }
            }
            Some(other) => return Err(unknown_type(other, element)),
        }
    }
    *items = elements.slots.into_iter().flatten().collect();
    Ok(())
}

/// A list indexed by merge key, so that merging takes linear time.
struct MergeKeyIndexedList {
    /// The list's elements. A removed element leaves `None`, so that indices stay valid.
    slots: Vec<Option<Value>>,
    /// The indices of the elements with each merge key. A list that was not built by a patch may have duplicates.
    positions: HashMap<Value, Vec<usize>>,
}

impl MergeKeyIndexedList {
    fn new(items: Vec<Value>, key: &str) -> Self {
        let mut positions: HashMap<Value, Vec<usize>> = HashMap::with_capacity(items.len());
        for (at, item) in items.iter().enumerate() {
            if let Some(id) = item.get(key) {
                positions.entry(id.clone()).or_default().push(at);
            }
        }
        Self { slots: items.into_iter().map(Some).collect(), positions }
    }

    fn remove(&mut self, id: &Value) {
        for at in self.positions.remove(id).unwrap_or_default() {
            if let Some(slot) = self.slots.get_mut(at) {
                *slot = None;
            }
        }
    }

    /// Returns the first element with this merge key, appending an empty one if there is none.
    fn get_or_add(&mut self, id: &Value) -> &mut Value {
        let at = match self.positions.get(id).and_then(|positions| positions.first()) {
            Some(at) => *at,
            None => {
                self.positions.insert(id.clone(), vec![self.slots.len()]);
                self.slots.push(None);
                self.slots.len() - 1
            }
        };
        self.slots[at].get_or_insert_with(|| Value::Object(Map::new()))
    }
}

/// Returns whether `item` is just the `{"$patch": "replace"}` marker rather than a real element.
fn is_bare_replace(item: &Value) -> bool {
    item.as_object().is_some_and(|o| o.len() == 1 && o.contains_key(DIRECTIVE))
}

fn format_go_map(element: &JsonObject) -> String {
    let fields: Vec<String> =
        element.iter().map(|(k, v)| format!("{k}:{}", v.to_string().trim_matches('"'))).collect();
    format!("map[{}]", fields.join(" "))
}

/// Maps each merge key (or scalar value) to the index of its first occurrence in `list`.
fn first_positions(list: &[Value], key: Option<&str>) -> HashMap<Value, usize> {
    let mut positions = HashMap::with_capacity(list.len());
    for (at, item) in list.iter().enumerate() {
        positions.entry(element_key(item, key)).or_insert(at);
    }
    positions
}

/// Returns whether the patch's elements, except directives, all appear in `order` and in that order.
fn matches_element_order(patch: &[Value], order: &[Value], key: Option<&str>) -> bool {
    if order.is_empty() {
        return true;
    }

    // Each search continues where the previous one stopped.
    let mut remaining = order.iter();
    let mut elements = patch.iter().filter(|item| item.get(DIRECTIVE).is_none());
    elements.all(|item| remaining.any(|next| element_key(next, key) == element_key(item, key)))
}

/// An element of a merged list that is being sorted.
struct MergedElement {
    value: Value,
    /// The element's index before the merge, or `None` if it is new.
    old_index: Option<usize>,
}

impl MergedElement {
    /// Whether both elements existed before the merge, and this one came first.
    fn preceded(&self, other: &Self) -> bool {
        match (self.old_index, other.old_index) {
            (Some(index), Some(other_index)) => index < other_index,
            _ => false,
        }
    }
}

fn element_key(item: &Value, key: Option<&str>) -> Value {
    match key {
        Some(key) => item.get(key).cloned().unwrap_or_default(),
        None => item.clone(),
    }
}

/// Sorts a merged list by its `$setElementOrder` directive. An element that exists only on the server is
/// placed before the first ordered element that it originally preceded, so new elements come first.
fn apply_element_order(
    items: Vec<Value>,
    order: &[Value],
    before: &HashMap<Value, usize>,
    key: Option<&str>,
) -> Vec<Value> {
    let ranks = first_positions(order, key);
    let mut listed = Vec::new();
    let mut others = Vec::new();
    for value in items {
        let id = element_key(&value, key);
        let element = MergedElement { value, old_index: before.get(&id).copied() };
        match ranks.get(&id) {
            Some(&rank) => listed.push((rank, element)),
            None => others.push(element),
        }
    }
    listed.sort_by_key(|(rank, _)| *rank);

    let mut arranged = Vec::with_capacity(listed.len() + others.len());
    let mut others = others.into_iter().peekable();
    for (_, element) in listed {
        while let Some(other) = others.next_if(|other| other.preceded(&element)) {
            arranged.push(other.value);
        }
        arranged.push(element.value);
    }
    arranged.extend(others.map(|other| other.value));
    arranged
}

/// Removes directives such as `$patch` at every depth, for a part of a patch that is inserted as the new value.
fn strip_directives(value: &Value) -> Value {
    match value {
        Value::Object(map) => Value::Object(without_directives(map)),
        Value::Array(items) => Value::Array(items.iter().map(strip_directives).collect()),
        other => other.clone(),
    }
}

fn without_directives(map: &JsonObject) -> JsonObject {
    let kept = map.iter().filter(|(key, value)| !is_directive(key) && !value.is_null());
    kept.map(|(key, value)| (key.clone(), strip_directives(value))).collect()
}

fn is_directive(key: &str) -> bool {
    key == DIRECTIVE
        || key == RETAIN_KEYS
        || key.starts_with(SET_ELEMENT_ORDER_PREFIX)
        || key.starts_with(DELETE_FROM_LIST_PREFIX)
}
