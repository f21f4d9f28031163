//! CEL functions on optional values.

use std::sync::Arc;

use super::{CallResult, Function};
use crate::value::Value;

/// Calls `hasValue` or `value` on an optional. The evaluator handles `or` and `orValue` itself, because they
/// evaluate their argument lazily.
pub(super) fn call<'d>(
    function: Function,
    inner: Option<&Arc<Value<'d>>>,
    rest: &[Value<'d>],
) -> CallResult<'d> {
    Ok(match (function, rest, inner) {
        (Function::HasValue, [], inner) => Some(Value::Bool(inner.is_some())),
        (Function::InnerValue, [], Some(inner)) => Some((**inner).clone()),
        (Function::InnerValue, [], None) => return Err("optional.none() dereference".to_owned().into()),
        _ => None,
    })
}
