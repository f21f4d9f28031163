//! CEL type conversions, and the functions that accept a value of any type.

use std::sync::Arc;

use super::{BuiltinFunction, FunctionCallResult};
use crate::error::Failure;
use crate::interpreter::evaluate::Evaluator;
use crate::scalars::timestamp::{CelTimestamp, parse_duration};
use crate::type_system::type_names::{DURATION, TIMESTAMP};
use crate::values::to_string::convert_to_string;
use crate::values::value::Value;

/// Calls a conversion function, `type`, `dyn` or an `optional.of` function on `value`.
pub(super) fn call<'d>(
    function: BuiltinFunction,
    evaluator: &mut Evaluator<'d, '_>,
    value: &Value<'d>,
) -> FunctionCallResult<'d> {
    Ok(match function {
        BuiltinFunction::Dyn => Some(value.clone()),
        BuiltinFunction::TypeOf => Some(Value::Type(value.type_name())),
        BuiltinFunction::OptionalOfNonZero if value.is_zero() => Some(Value::Optional(None)),
        BuiltinFunction::OptionalOf | BuiltinFunction::OptionalOfNonZero => {
            Some(Value::Optional(Some(Arc::new(value.clone()))))
        }
        BuiltinFunction::ToText => convert_to_string(value)?.map(Value::Text),
        BuiltinFunction::ToBytes => to_bytes(evaluator, value)?,
        BuiltinFunction::ToInt => to_int(value)?.map(Value::Int),
        BuiltinFunction::ToUint => to_uint(value)?.map(Value::Uint),
        BuiltinFunction::ToDouble => to_double(value)?.map(Value::Double),
        BuiltinFunction::ToBool => to_bool(value)?,
        BuiltinFunction::ToDuration => to_duration(value)?,
        BuiltinFunction::ToTimestamp => to_timestamp(value)?.map(Value::Timestamp),
        _ => None,
    })
}

fn conversion_error(from: &str, to: &str) -> Failure {
    Failure::Error(format!("type conversion error from '{from}' to '{to}'"))
}

fn overflow() -> Failure {
    Failure::Error("integer overflow".to_owned())
}

fn unsigned_overflow() -> Failure {
    Failure::Error("unsigned integer overflow".to_owned())
}

fn to_bytes<'d>(evaluator: &mut Evaluator<'d, '_>, value: &Value<'d>) -> FunctionCallResult<'d> {
    Ok(match value {
        Value::Bytes(_) => Some(value.clone()),
        Value::Text(text) => {
            evaluator.charge_alloc(text.len())?;
            Some(Value::Bytes(text.as_bytes().into()))
        }
        _ => None,
    })
}

#[expect(clippy::cast_possible_truncation, reason = "the range is checked, and the fraction is to go")]
fn to_int(value: &Value<'_>) -> Result<Option<i64>, Failure> {
    const BOUND: f64 = 9_223_372_036_854_775_808.0;
    Ok(Some(match value {
        Value::Int(value) => *value,
        Value::Uint(value) => i64::try_from(*value).map_err(|_| overflow())?,
        Value::Double(value) if *value > -BOUND && *value < BOUND => *value as i64,
        Value::Double(_) => return Err(overflow()),
        Value::Text(text) => text.parse().map_err(|_| conversion_error("string", "int"))?,
        Value::Duration(nanos) => *nanos,
        Value::Timestamp(timestamp) => timestamp.seconds(),
        _ => return Ok(None),
    }))
}

#[expect(
    clippy::cast_possible_truncation,
    clippy::cast_sign_loss,
    reason = "the range is checked, and the fraction is to go"
)]
fn to_uint(value: &Value<'_>) -> Result<Option<u64>, Failure> {
    const BOUND: f64 = 18_446_744_073_709_551_616.0;
    Ok(Some(match value {
        Value::Uint(value) => *value,
        Value::Int(value) => u64::try_from(*value).map_err(|_| unsigned_overflow())?,
        Value::Double(value) if *value >= 0.0 && *value < BOUND => *value as u64,
        Value::Double(_) => return Err(unsigned_overflow()),
        // Go's `ParseUint` rejects a leading `+`.
        Value::Text(text) if text.starts_with('+') => return Err(conversion_error("string", "uint")),
        Value::Text(text) => text.parse().map_err(|_| conversion_error("string", "uint"))?,
        _ => return Ok(None),
    }))
}

#[expect(clippy::cast_precision_loss, reason = "the nearest number is what is asked for")]
fn to_double(value: &Value<'_>) -> Result<Option<f64>, Failure> {
    Ok(Some(match value {
        Value::Double(value) => *value,
        Value::Int(value) => *value as f64,
        Value::Uint(value) => *value as f64,
        Value::Text(text) => text.parse().map_err(|_| conversion_error("string", "double"))?,
        _ => return Ok(None),
    }))
}

fn to_bool<'d>(value: &Value<'d>) -> FunctionCallResult<'d> {
    Ok(match value {
        Value::Bool(_) => Some(value.clone()),
        Value::Text(text) => match &**text {
            "1" | "t" | "T" | "true" | "True" | "TRUE" => Some(Value::Bool(true)),
            "0" | "f" | "F" | "false" | "False" | "FALSE" => Some(Value::Bool(false)),
            _ => return Err(conversion_error("string", "bool")),
        },
        _ => None,
    })
}

fn to_duration<'d>(value: &Value<'d>) -> FunctionCallResult<'d> {
    Ok(match value {
        Value::Duration(_) => Some(value.clone()),
        Value::Text(text) => {
            Some(Value::Duration(parse_duration(text).ok_or_else(|| conversion_error("string", DURATION))?))
        }
        Value::Int(_) => return Err(conversion_error("int", DURATION)),
        _ => None,
    })
}

fn to_timestamp(value: &Value<'_>) -> Result<Option<CelTimestamp>, Failure> {
    Ok(Some(match value {
        Value::Timestamp(timestamp) => *timestamp,
        Value::Text(text) => {
            CelTimestamp::parse(text).ok_or_else(|| conversion_error("string", TIMESTAMP))??
        }
        Value::Int(seconds) => CelTimestamp::from_unix_seconds(*seconds)?,
        _ => return Ok(None),
    }))
}
