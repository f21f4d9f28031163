//! CEL functions on lists, sets and maps.

use std::cmp::Ordering;
use std::sync::Arc;

use super::{BuiltinFunction, FunctionCallResult, to_cel_int};
use crate::error::Failure;
use crate::interpreter::evaluate::{ELEMENT_BYTES, EvalResult, Evaluator, no_overload};
use crate::values::size::value_size;
use crate::values::value::Value;

/// About the most times that sorting compares one key. Building a longer list would exceed the cost limit.
const MAX_COMPARISONS_PER_KEY: usize = 20;

/// Calls a function on a list, or on a map, which has only the size and set functions.
pub(super) fn call<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    list: &Value<'d>,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    if let (BuiltinFunction::Size | BuiltinFunction::SizeOf, []) = (function, rest) {
        return Ok(list.len().map(|count| Value::Int(to_cel_int(count))));
    }
    evaluator.charge_decoding(list)?;
    let items = list.elements().unwrap_or_default();
    evaluator.charge_alloc(items.len())?;
    Ok(Some(match (function, rest) {
        (BuiltinFunction::SetsContains, [other]) => Value::Bool(is_subset(evaluator, other, list)?),
        (BuiltinFunction::SetsEquivalent, [other]) => {
            Value::Bool(is_subset(evaluator, other, list)? && is_subset(evaluator, list, other)?)
        }
        (BuiltinFunction::SetsIntersects, [other]) => {
            let found: Result<Vec<_>, _> = items.iter().map(|item| evaluator.contains(other, item)).collect();
            Value::Bool(found?.contains(&true))
        }
        _ if list.is_list() => return call_on_elements(function, evaluator, items, rest),
        _ => return Ok(None),
    }))
}

/// Calls a function that only lists have.
fn call_on_elements<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    items: Vec<Value<'d>>,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    Ok(Some(match (function, rest) {
        (BuiltinFunction::Join, []) => join_strings(evaluator, &items, "")?,
        (BuiltinFunction::Join, [Value::Text(separator)]) => join_strings(evaluator, &items, separator)?,
        (BuiltinFunction::IsSorted, []) => Value::Bool(is_sorted(&items)?),
        (BuiltinFunction::Min, []) => min_or_max("min", &items, Ordering::Less)?,
        (BuiltinFunction::Max, []) => min_or_max("max", &items, Ordering::Greater)?,
        // The compiler passes the zero of the element type, which an empty list does not reveal.
        (BuiltinFunction::Sum, [zero]) if items.is_empty() => zero.clone(),
        (BuiltinFunction::Sum, _) => sum_elements(evaluator, &items)?,
        (BuiltinFunction::IndexOf, [needle]) => {
            Value::Int(items.iter().position(|item| item.equals(needle)).map_or(-1, to_cel_int))
        }
        (BuiltinFunction::LastIndexOf, [needle]) => {
            Value::Int(items.iter().rposition(|item| item.equals(needle)).map_or(-1, to_cel_int))
        }
        (BuiltinFunction::First, []) => Value::Optional(items.into_iter().next().map(Arc::new)),
        (BuiltinFunction::Last, []) => Value::Optional(items.into_iter().next_back().map(Arc::new)),
        (BuiltinFunction::Unwrap | BuiltinFunction::UnwrapOpt, []) => unwrap_optionals(items)?,
        _ => return call_transform(function, evaluator, items, rest),
    }))
}

/// Calls `slice`, `flatten`, `distinct`, `sort` or `reverse`, which build a new list from the elements.
fn call_transform<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    mut items: Vec<Value<'d>>,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    evaluator.charge_alloc(ELEMENT_BYTES * items.len())?;
    Ok(Some(match (function, rest) {
        (BuiltinFunction::Slice, [Value::Int(from), Value::Int(to)]) => slice(&items, *from, *to)?,
        (BuiltinFunction::Flatten, []) => flatten(evaluator, &items, 1)?,
        (BuiltinFunction::Flatten, [Value::Int(depth)]) => {
            let Ok(depth) = u64::try_from(*depth) else {
                return Err(Failure::Error("level must be non-negative".to_owned()));
            };
            flatten(evaluator, &items, depth)?
        }
        (BuiltinFunction::Distinct, []) => distinct(evaluator, items)?,
        (BuiltinFunction::Sort, []) => {
            let keys = items.clone();
            sort_by_keys(evaluator, items, keys)?
        }
        (BuiltinFunction::Reverse, []) => {
            items.reverse();
            Value::list(items)
        }
        _ => return Ok(None),
    }))
}

/// Implements `lists.range`: the integers from 0 up to, but excluding, `end`.
pub(super) fn range<'d>(evaluator: &mut Evaluator<'d, '_>, end: i64) -> EvalResult<'d> {
    evaluator.charge_alloc(usize::try_from(end).unwrap_or(0).saturating_mul(ELEMENT_BYTES))?;
    Ok(Value::list((0..end).map(Value::Int).collect()))
}

fn slice<'d>(items: &[Value<'d>], from: i64, to: i64) -> EvalResult<'d> {
    let failed = |reason: &str| Failure::Error(format!("cannot slice({from}, {to}), {reason}"));
    let (Ok(start), Ok(end)) = (usize::try_from(from), usize::try_from(to)) else {
        return Err(failed("negative indexes not supported"));
    };
    if start > end {
        return Err(failed("start index must be less than or equal to end index"));
    }
    let Some(part) = items.get(start..end) else {
        return Err(failed(&format!("list is length {}", items.len())));
    };
    Ok(Value::list(part.to_vec()))
}

/// Flattens nested lists by up to `depth` levels.
fn flatten<'d>(evaluator: &mut Evaluator<'d, '_>, items: &[Value<'d>], depth: u64) -> EvalResult<'d> {
    fn collect<'d>(
        evaluator: &mut Evaluator<'d, '_>,
        items: &[Value<'d>],
        depth: u64,
        found: &mut Vec<Value<'d>>,
    ) -> Result<(), Failure> {
        evaluator.charge_alloc(ELEMENT_BYTES * items.len())?;
        for item in items {
            match item {
                inner if depth > 0 && inner.is_list() => {
                    collect(evaluator, &inner.elements().unwrap_or_default(), depth - 1, found)?;
                }
                other => found.push(other.clone()),
            }
        }
        Ok(())
    }
    let mut found = Vec::new();
    collect(evaluator, items, depth, &mut found)?;
    Ok(Value::list(found))
}

fn distinct<'d>(evaluator: &mut Evaluator<'d, '_>, items: Vec<Value<'d>>) -> EvalResult<'d> {
    let mut found: Vec<Value<'d>> = Vec::new();
    for item in items {
        // Each item is compared with all that have been kept so far.
        let comparison_bytes = value_size(&item).saturating_add(ELEMENT_BYTES);
        evaluator.charge_read(comparison_bytes.saturating_mul(found.len()))?;
        if !found.iter().any(|other| other.equals(&item)) {
            found.push(item);
        }
    }
    Ok(Value::list(found))
}

/// Sorts `items` by `keys`, which holds one key for each item.
pub(crate) fn sort_by_keys<'d>(
    evaluator: &mut Evaluator<'d, '_>,
    items: Vec<Value<'d>>,
    keys: Vec<Value<'d>>,
) -> EvalResult<'d> {
    if let Some(first) = keys.first() {
        if !first.is_comparable() {
            return Err("list elements must be comparable".to_owned().into());
        }
        if keys.iter().any(|key| key.type_name() != first.type_name()) {
            return Err("list elements must have the same type".to_owned().into());
        }
    }

    let mut compared_bytes: usize = 0;
    for key in &keys {
        compared_bytes = compared_bytes.saturating_add(MAX_COMPARISONS_PER_KEY * (value_size(key) + 1));
    }
    evaluator.charge_alloc(compared_bytes)?;

    let mut pairs: Vec<_> = keys.into_iter().zip(items).collect();
    // NaN goes last, because sorting panics unless the order is total.
    pairs.sort_by(|(a, _), (b, _)| a.compare(b).unwrap_or_else(|| is_nan(a).cmp(&is_nan(b))));
    Ok(Value::list(pairs.into_iter().map(|(_, item)| item).collect()))
}

fn is_nan(value: &Value<'_>) -> bool {
    matches!(value, Value::Double(number) if number.is_nan())
}

fn is_sorted(items: &[Value<'_>]) -> Result<bool, Failure> {
    for [first, second] in items.array_windows() {
        if compare_elements(first, second)?.is_gt() {
            return Ok(false);
        }
    }
    Ok(true)
}

fn unwrap_optionals(items: Vec<Value<'_>>) -> EvalResult<'_> {
    let mut found = Vec::new();
    for item in items {
        match item {
            Value::Optional(Some(inner)) => found.push((*inner).clone()),
            Value::Optional(None) => {}
            _ => return Err(no_overload()),
        }
    }
    Ok(Value::list(found))
}

fn compare_elements(a: &Value<'_>, b: &Value<'_>) -> Result<Ordering, Failure> {
    if !a.is_comparable() {
        return Err(no_overload());
    }
    a.compare(b).ok_or_else(no_overload)
}

fn min_or_max<'d>(name: &str, items: &[Value<'d>], ordering: Ordering) -> EvalResult<'d> {
    let (first, rest) =
        items.split_first().ok_or_else(|| Failure::Error(format!("{name} called on empty list")))?;
    if !first.is_comparable() {
        return Err(no_overload());
    }

    let mut best = first;
    for item in rest {
        if compare_elements(item, best)? == ordering {
            best = item;
        }
    }
    Ok(best.clone())
}

fn join_strings<'d>(
    evaluator: &mut Evaluator<'d, '_>,
    items: &[Value<'d>],
    separator: &str,
) -> EvalResult<'d> {
    let mut texts = Vec::with_capacity(items.len());
    for item in items {
        let Value::Text(text) = item else { return Err(no_overload()) };
        texts.push(&**text);
    }
    evaluator.charge_alloc(texts.iter().map(|text| text.len() + separator.len()).sum())?;
    Ok(Value::text(texts.join(separator)))
}

fn sum_elements<'d>(evaluator: &mut Evaluator<'d, '_>, items: &[Value<'d>]) -> EvalResult<'d> {
    let Some((first, rest)) = items.split_first() else { return Ok(Value::Int(0)) };
    if !matches!(first, Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::Duration(_)) {
        return Err(no_overload());
    }
    rest.iter().try_fold(first.clone(), |sum, item| evaluator.add(&sum, item))
}

/// Whether the list `outer` contains every element of `inner`.
fn is_subset<'d>(
    evaluator: &mut Evaluator<'d, '_>,
    inner: &Value<'d>,
    outer: &Value<'d>,
) -> Result<bool, Failure> {
    for item in inner.elements().ok_or_else(no_overload)? {
        if !evaluator.contains(outer, &item)? {
            return Ok(false);
        }
    }
    Ok(true)
}
