//! Converts values to strings, as CEL's `string()` does.

use std::sync::Arc;

use crate::error::Failure;
use crate::scalars::text::Text;
use crate::scalars::timestamp::format_duration;
use crate::values::value::Value;

/// Converts a value as CEL's `string()` does; `None` if there is no overload for its type.
pub(crate) fn convert_to_string<'d>(value: &Value<'d>) -> Result<Option<Text<'d>>, Failure> {
    if let Value::Text(text) = value {
        return Ok(Some(text.clone()));
    }
    let text: Arc<str> = match value {
        Value::Bytes(bytes) => match std::str::from_utf8(bytes) {
            Ok(text) => text.into(),
            Err(_) => return Err("invalid UTF-8 in bytes, cannot convert to string".to_owned().into()),
        },
        Value::Bool(value) => value.to_string().into(),
        Value::Int(value) => value.to_string().into(),
        Value::Uint(value) => value.to_string().into(),
        Value::Double(value) => format_double(*value).into(),
        Value::Duration(nanos) => format_duration(*nanos).into(),
        Value::Timestamp(timestamp) => timestamp.to_string().into(),
        Value::Ip(address) => address.to_string().into(),
        Value::Cidr(range) => range.to_string().into(),
        _ => return Ok(None),
    };
    Ok(Some(Text::Shared(text)))
}

/// Formats a double with the fewest digits that round-trip, like Go's `%g`.
fn format_double(value: f64) -> String {
    if value.is_infinite() {
        return if value > 0.0 { "+Inf" } else { "-Inf" }.to_owned();
    }

    // Only NaN has no exponent.
    let scientific = format!("{value:e}");
    let Some((digits, exponent)) = scientific.split_once('e') else { return scientific };

    // Go writes small exponents out, and gives the others a sign and at least two digits.
    match exponent.parse::<i32>() {
        Ok(-4..6) | Err(_) => value.to_string(),
        Ok(exponent) => {
            let sign = if exponent < 0 { '-' } else { '+' };
            format!("{digits}e{sign}{:02}", exponent.abs())
        }
    }
}
