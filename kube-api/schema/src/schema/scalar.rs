//! Scalars: whether a value is one, and how it is written.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::check::CheckError;
use super::node::Type;
use super::walk::Checked;

pub(super) fn scalar_fits(ty: &Type, value: &Value) -> bool {
    match ty {
        Type::String => value.is_string(),
        Type::Bool => value.is_boolean(),
        Type::Int32 => fits_i32(value),
        Type::Int64 => value.as_i64().is_some(),
        Type::Number => value.is_number(),
        Type::IntOrString => value.is_string() || fits_i32(value),
        Type::Object => value.is_object(),
        _ => true,
    }
}

fn fits_i32(value: &Value) -> bool {
    value.as_i64().is_some_and(|n| i32::try_from(n).is_ok())
}

/// `level`: as a number without a format, of which a client's `1Gi` has one and `1073741824` another.
pub(super) fn canonical_quantity(value: &mut Value, level: bool) -> Checked {
    let parsed = match value {
        Value::String(text) => text.trim().parse::<Quantity>(),
        ref other => other.to_string().parse(),
    };
    let quantity = parsed.map_err(|e| CheckError::Type(format!("{e}")))?;
    *value = if level { format!("{}n", quantity.nanos()) } else { quantity.to_string() }.into();
    Ok(())
}

/// The first second of year 1, which Go takes for no time at all.
const GO_ZERO: i64 = -62_135_596_800;

pub(super) fn canonical_time(value: &mut Value, micro: bool) -> Checked {
    let Value::String(text) = value else {
        let wanted = "json: cannot unmarshal value into Go value of type string";
        return Err(CheckError::Type(wanted.to_owned()));
    };
    let layout = if micro { "2006-01-02T15:04:05.000000Z07:00" } else { "2006-01-02T15:04:05Z07:00" };
    let time: Timestamp = text.parse().map_err(|_| {
        CheckError::Type(format!(
            "parsing time \"{text}\" as \"{layout}\": cannot parse \"{text}\" as \"2006\""
        ))
    })?;
    if time.as_second() == GO_ZERO {
        *value = Value::Null;
        return Ok(());
    }
    // As nearly all are written already; a leap second is the one before it.
    if !micro
        && matches!(
            text.as_bytes(),
            [_, _, _, _, b'-', _, _, b'-', _, _, b'T', _, _, b':', _, _, b':', ..=b'5', _, b'Z']
        )
    {
        return Ok(());
    }
    let format = if micro { "%Y-%m-%dT%H:%M:%S.%6fZ" } else { "%Y-%m-%dT%H:%M:%SZ" };
    *text = time.strftime(format).to_string();
    Ok(())
}

/// Bytes, of which Go reads more spellings than it writes.
pub(super) fn canonical_bytes(text: &mut String) -> Checked {
    if STANDARD.decode(&*text).is_err() {
        let bytes =
            kube_api_compat::base64::decode(text).map_err(|error| CheckError::Type(error.to_string()))?;
        *text = STANDARD.encode(bytes);
    }
    Ok(())
}
