//! CEL functions on optional values.

use std::sync::Arc;

use super::{BuiltinFunction, FunctionCallResult};
use crate::values::value::Value;

/// Calls `hasValue` or `value` on an optional. The evaluator handles `or` and `orValue` itself, because they
/// evaluate their argument lazily.
pub(super) fn call<'d>(
    function: BuiltinFunction,
    inner: Option<&Arc<Value<'d>>>,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    Ok(match (function, rest, inner) {
        (BuiltinFunction::HasValue, [], inner) => Some(Value::Bool(inner.is_some())),
        (BuiltinFunction::InnerValue, [], Some(inner)) => Some((**inner).clone()),
        (BuiltinFunction::InnerValue, [], None) => {
            return Err("optional.none() dereference".to_owned().into());
        }
        _ => None,
    })
}
