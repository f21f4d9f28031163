//! CEL functions on timestamps and durations.

use super::{BuiltinFunction, FunctionCallResult};
use crate::scalars::timestamp::CelTimestamp;
use crate::values::value::Value;

pub(super) fn call_on_duration<'d>(function: BuiltinFunction, nanos: i64) -> Option<Value<'d>> {
    let unit = match function {
        BuiltinFunction::GetMilliseconds => 1_000_000,
        BuiltinFunction::GetSeconds => 1_000_000_000,
        BuiltinFunction::GetMinutes => 60_000_000_000,
        BuiltinFunction::GetHours => 3_600_000_000_000,
        _ => return None,
    };
    Some(Value::Int(nanos / unit))
}

/// Calls a date or time accessor on a timestamp. Days and months are zero-based, except for `getDate`.
pub(super) fn call_on_timestamp<'d>(
    function: BuiltinFunction,
    timestamp: CelTimestamp,
    rest: &[Value<'d>],
) -> FunctionCallResult<'d> {
    let zone = match rest {
        [] => None,
        [Value::Text(zone)] => Some(&**zone),
        _ => return Ok(None),
    };
    let local = timestamp.in_time_zone(zone)?;
    Ok(Some(Value::Int(match function {
        BuiltinFunction::GetFullYear => i64::from(local.year()),
        BuiltinFunction::GetMonth => i64::from(local.month()) - 1,
        BuiltinFunction::GetDayOfYear => i64::from(local.day_of_year()) - 1,
        BuiltinFunction::GetDayOfMonth => i64::from(local.day()) - 1,
        BuiltinFunction::GetDate => i64::from(local.day()),
        BuiltinFunction::GetDayOfWeek => i64::from(local.weekday().to_sunday_zero_offset()),
        BuiltinFunction::GetHours => i64::from(local.hour()),
        BuiltinFunction::GetMinutes => i64::from(local.minute()),
        BuiltinFunction::GetSeconds => i64::from(local.second()),
        BuiltinFunction::GetMilliseconds => i64::from(local.millisecond()),
        _ => return Ok(None),
    })))
}
