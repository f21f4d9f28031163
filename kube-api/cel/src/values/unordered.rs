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
        let candidates = by_hash.get(&hash(element, &state));
        candidates.into_iter().flatten().any(|other| element.equals(other))
    })
}

/// Returns a hash that equal values share: it ignores the type of a number, and the order in lists and maps.
fn hash(value: &Value<'_>, state: &RandomState) -> u64 {
    // Adding zero turns -0.0 into 0.0.
    let number = |number: f64| state.hash_one((number + 0.0).to_bits());
    match value {
        Value::Bool(value) => state.hash_one(value),
        Value::Int(value) => number(*value as f64),
        Value::Uint(value) => number(*value as f64),
        Value::Double(value) => number(*value),
        Value::Text(text) => state.hash_one(&**text),
        Value::Bytes(bytes) => state.hash_one(bytes),
        Value::Duration(nanos) => state.hash_one(nanos),
        Value::Timestamp(timestamp) => state.hash_one(timestamp.seconds()),
        _ => {
            let entry = |(key, element): &(Value<'_>, Value<'_>)| {
                let key = if value.is_list() { 0 } else { hash(key, state) };
                state.hash_one((key, hash(element, state)))
            };
            value.pairs().iter().flatten().flatten().map(entry).fold(0, u64::wrapping_add)
        }
    }
}
