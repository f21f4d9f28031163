//! Compares lists whose order does not matter, in the linear time that the comparison is charged for.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};

use crate::values::value::Value;

/// Whether each element of `inner` equals one of `outer`.
pub(crate) fn is_subset<'d>(inner: &[Value<'d>], outer: &[Value<'d>]) -> bool {
    let state = RandomState::new();
    let mut by_hash: HashMap<_, Vec<_>> = HashMap::new();
    for element in outer {
        by_hash.entry(hash(element, &state)).or_default().push(element);
    }

    inner.iter().all(|element| {
        let Some(candidates) = by_hash.get(&hash(element, &state)) else { return false };
        candidates.iter().any(|other| element.equals(other))
    })
}

/// Returns a hash that equal values share: it ignores the type of a number, and the order in lists and maps.
fn hash(value: &Value<'_>, state: &RandomState) -> u64 {
    match value {
        Value::Bool(value) => state.hash_one(value),
        Value::Int(value) => hash_number(*value as f64, state),
        Value::Uint(value) => hash_number(*value as f64, state),
        Value::Double(value) => hash_number(*value, state),
        Value::Text(text) => state.hash_one(&**text),
        Value::Bytes(bytes) => state.hash_one(bytes),
        Value::Duration(nanos) => state.hash_one(nanos),
        Value::Timestamp(timestamp) => state.hash_one(timestamp.seconds()),
        _ => hash_collection(value, state),
    }
}

fn hash_number(number: f64, state: &RandomState) -> u64 {
    // Adding zero turns -0.0 into 0.0.
    state.hash_one((number + 0.0).to_bits())
}

/// All values that are not lists or maps share one hash.
fn hash_collection(value: &Value<'_>, state: &RandomState) -> u64 {
    let Ok(Some(pairs)) = value.pairs() else { return 0 };

    // A sum does not depend on the order of its terms.
    let mut sum = 0_u64;
    for (key, element) in &pairs {
        let key = if value.is_list() { 0 } else { hash(key, state) };
        sum = sum.wrapping_add(state.hash_one((key, hash(element, state))));
    }
    sum
}
