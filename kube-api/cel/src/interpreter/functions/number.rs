//! CEL functions on quantities and semantic versions.

use std::cmp::Ordering;
use std::sync::Arc;

use kube_api_values::quantity::{Quantity, parse_nanos};

use super::{BuiltinFunction, FunctionCallResult};
use crate::error::Failure;
use crate::scalars::semver::SemanticVersion;
use crate::values::value::Value;

/// The quantity `1` in nano-units, in which quantities are stored.
const NANOS_PER_UNIT: i128 = 1_000_000_000;

/// Calls a function that parses a string as a quantity or a semantic version.
pub(super) fn call_on_string<'d>(
    function: BuiltinFunction,
    text: &str,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    let value = match function {
        BuiltinFunction::Quantity => Value::Quantity(parse_quantity(text)?),
        BuiltinFunction::IsQuantity => Value::Bool(text.parse::<Quantity>().is_ok()),
        BuiltinFunction::Semver | BuiltinFunction::IsSemver => {
            let version = match rest {
                [Value::Bool(true)] => SemanticVersion::parse_normalized(text),
                [] | [Value::Bool(false)] => SemanticVersion::parse(text),
                _ => return Ok(None),
            };
            if function == BuiltinFunction::IsSemver {
                Value::Bool(version.is_ok())
            } else {
                Value::Version(Arc::new(version?))
            }
        }
        _ => return Ok(None),
    };
    Ok(Some(value))
}

/// Returns a quantity in nano-units.
fn parse_quantity(text: &str) -> Result<i128, Failure> {
    let quantity = text.parse::<Quantity>().map_err(|error| Failure::Error(error.to_string()))?;
    // Only an amount with a binary suffix is capped.
    if text.ends_with('i') {
        return Ok(quantity.nanos());
    }
    Ok(parse_nanos(text).unwrap_or(quantity.nanos()))
}

fn as_integer(amount: i128) -> Option<i64> {
    if amount % NANOS_PER_UNIT != 0 {
        return None;
    }
    i64::try_from(amount / NANOS_PER_UNIT).ok()
}

pub(super) fn call_on_quantity<'d>(
    function: BuiltinFunction,
    amount: i128,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    match rest {
        [] => call_quantity_accessor(function, amount),
        [Value::Quantity(other)] => Ok(call_on_two_quantities(function, amount, *other)),
        [Value::Int(other)] if matches!(function, BuiltinFunction::Add | BuiltinFunction::Sub) => {
            Ok(call_on_two_quantities(function, amount, i128::from(*other) * NANOS_PER_UNIT))
        }
        _ => Ok(None),
    }
}

fn call_on_two_quantities<'d>(function: BuiltinFunction, amount: i128, other: i128) -> Option<Value<'d>> {
    Some(match function {
        BuiltinFunction::CompareTo => Value::Int(ordering_to_int(amount.cmp(&other))),
        BuiltinFunction::IsGreaterThan => Value::Bool(amount > other),
        BuiltinFunction::IsLessThan => Value::Bool(amount < other),
        BuiltinFunction::Add => Value::Quantity(amount.saturating_add(other)),
        BuiltinFunction::Sub => Value::Quantity(amount.saturating_sub(other)),
        _ => return None,
    })
}

fn call_quantity_accessor<'d>(function: BuiltinFunction, amount: i128) -> FunctionCallResult<'d> {
    Ok(Some(match function {
        BuiltinFunction::Sign | BuiltinFunction::SignOf => Value::Int(ordering_to_int(amount.cmp(&0))),
        BuiltinFunction::IsInteger => Value::Bool(as_integer(amount).is_some()),
        BuiltinFunction::AsInteger => match as_integer(amount) {
            Some(integer) => Value::Int(integer),
            None => return Err(Failure::Error("cannot convert value to integer".to_owned())),
        },
        BuiltinFunction::AsApproximateFloat => Value::Double(to_approximate_float(amount)),
        _ => return Ok(None),
    }))
}

pub(super) fn call_on_semver<'d>(
    function: BuiltinFunction,
    version: &SemanticVersion,
    rest: &[Value<'d>],
) -> Option<Value<'d>> {
    match (function, rest) {
        (BuiltinFunction::Major, []) => Some(saturating_int(version.core.major)),
        (BuiltinFunction::Minor, []) => Some(saturating_int(version.core.minor)),
        (BuiltinFunction::Patch, []) => Some(saturating_int(version.core.patch)),
        (BuiltinFunction::CompareTo, [Value::Version(other)]) => {
            Some(Value::Int(ordering_to_int(version.cmp(other))))
        }
        (BuiltinFunction::IsGreaterThan, [Value::Version(other)]) => Some(Value::Bool(version > &**other)),
        (BuiltinFunction::IsLessThan, [Value::Version(other)]) => Some(Value::Bool(version < &**other)),
        _ => None,
    }
}

fn saturating_int<'d>(number: u64) -> Value<'d> {
    Value::Int(i64::try_from(number).unwrap_or(i64::MAX))
}

fn ordering_to_int(order: Ordering) -> i64 {
    match order {
        Ordering::Less => -1,
        Ordering::Equal => 0,
        Ordering::Greater => 1,
    }
}

#[expect(clippy::cast_precision_loss, reason = "approximate is what was asked for")]
fn to_approximate_float(amount: i128) -> f64 {
    amount as f64 / 1e9
}
